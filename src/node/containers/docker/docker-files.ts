import { existsSync } from 'node:fs'
import { request, type ClientRequest, type IncomingMessage } from 'node:http'
import { basename, dirname, join } from 'node:path'
import type { Readable } from 'node:stream'
import { text } from 'node:stream/consumers'
import type { ContainerInspectInfo } from 'dockerode'
import { parseJsonObject } from '#mesh/base/json.ts'
import { asData } from '#mesh/base/mesh-error.ts'
import { containsPath } from '#model/formats/posix-path.ts'
import { inBatches } from '#platform/runtime/batched-pipe.ts'
import { responseTo } from '#platform/runtime/http-request.ts'
import { spool, spoolFolder } from '#platform/runtime/spool.ts'
import type { PathStat } from '#wire/task-session/protocol.ts'
import { engineFault } from '../engine-fault.ts'
import type { TaskFiles } from '../task-access.ts'
import { isTakenOver } from './anonymous-volumes.ts'
import type { DockerClient } from './docker-client.ts'
import { EngineAgent } from './engine-agent.ts'

/** Bits of Go's `fs.FileMode`, in which the engine reports a path's type. */
const directoryBit = 2 ** 31
const symlinkBit = 2 ** 27

/** The file systems in memory that every container has, such as the tmpfs at `/dev/shm`. */
const kernelMounts = ['/dev', '/proc', '/sys']

/** Runs a call, and repeats it if it is refused during meshd's own pause of the container. */
type AfterOwnPause = (call: () => Promise<void>, signal: AbortSignal) => Promise<void>

/**
 * Reads and writes the files of a container as tar archives. The engine keeps every path inside the container.
 * It holds the container's lock while an archive passes, so each is spooled, and no client sets that pace.
 */
export class DockerFiles implements TaskFiles {
  readonly #containerId: string
  readonly #mounts: ContainerInspectInfo['Mounts']
  /** Where the task's own tmpfs mounts are. */
  readonly #tmpfsPaths: readonly string[]
  readonly #client: DockerClient
  readonly #afterOwnPause: AfterOwnPause

  constructor(
    { Id, Mounts, HostConfig }: ContainerInspectInfo,
    client: DockerClient,
    afterOwnPause: AfterOwnPause,
  ) {
    this.#containerId = Id
    this.#mounts = Mounts
    this.#tmpfsPaths = [
      ...Mounts.filter(({ Type }) => Type === 'tmpfs').map(({ Destination }) => Destination),
      ...Object.keys(HostConfig.Tmpfs ?? {}),
    ]
    this.#client = client
    this.#afterOwnPause = afterOwnPause
  }

  async stat(path: string, signal: AbortSignal): Promise<PathStat | null> {
    await this.#requireOnDisk(path, signal)
    return this.#stat(path, signal)
  }

  async #stat(path: string, signal: AbortSignal): Promise<PathStat | null> {
    const response = await responseTo(await this.#open('HEAD', path, signal))
    if (response.statusCode === 404) return null
    const header = (await accepted(response)).resume().headers['x-docker-container-path-stat']
    const stat = parseJsonObject(Buffer.from(String(header), 'base64').toString())
    const { mode, linkTarget } = stat as { mode: number; linkTarget: string }
    const Type = mode & directoryBit ? 'directory' : mode & symlinkBit ? 'link' : 'file'
    return { Type, Mode: mode & 0o777, LinkTarget: linkTarget }
  }

  async read(path: string, signal: AbortSignal): Promise<Readable> {
    await this.#requireOnDisk(path, signal)
    const response = await accepted(await responseTo(await this.#open('GET', path, signal)))
    return spooled(response, signal).finally(() => response.destroy())
  }

  async write(folder: string, archive: Readable, signal: AbortSignal): Promise<void> {
    await this.#requireOnDisk(folder, signal)
    await using whole = await spooled(archive, signal)
    await this.#afterOwnPause(() => this.#requireUnpaused(signal), signal)

    const upload = await this.#open('PUT', folder, signal)
    const response = await new Promise<IncomingMessage>((resolve, reject) => {
      whole
        .on('error', reject)
        .pipe(inBatches(upload.once('response', resolve).on('error', reject)))
    })
    await text(await accepted(response))
  }

  /** Refuses a paused container. The engine would write into its data while a copy reads that. */
  async #requireUnpaused(abortSignal: AbortSignal): Promise<void> {
    const container = this.#client.docker.getContainer(this.#containerId)
    const { State } = await container.inspect({ abortSignal })
    if (State.Paused) throw engineFault('engine/refused', 'the container is paused')
  }

  /** Refuses a path in memory. The engine would use the folder that the mount hides, and report success. */
  async #requireOnDisk(path: string, signal: AbortSignal): Promise<void> {
    const paths = [path]
    // Each folder costs a request to the engine.
    if (this.#tmpfsPaths.length > 0) paths.push(await this.#resolveFolders(path, signal))

    const inMemory = [...this.#tmpfsPaths, ...kernelMounts]
    const innermost = [...inMemory, ...this.#mounts.map(({ Destination }) => Destination)]
      .toSorted((left, right) => right.length - left.length)
      .find((mount) => paths.some((each) => containsPath(mount, each)))
    if (innermost === undefined || !inMemory.includes(innermost)) return
    throw engineFault(
      'engine/refused',
      `the engine cannot copy in ${innermost}, which is a tmpfs or the like; use \`meshctl exec -i\` with tar`,
    )
  }

  /** Follows the links among the folders that lead to a path, such as `/var/run` to `/run`. */
  async #resolveFolders(path: string, signal: AbortSignal): Promise<string> {
    let folder = '/'
    for (const name of dirname(path).split('/').filter(Boolean)) {
      folder = join(folder, name)
      const found = await this.#stat(folder, signal)
      if (found?.Type === 'link') folder = found.LinkTarget
    }
    return join(folder, basename(path))
  }

  async #open(method: string, path: string, signal: AbortSignal): Promise<ClientRequest> {
    // The engine mounts every volume again for an archive, and would report each path as missing.
    const moved = this.#mounts.find(isTakenOver)
    if (moved !== undefined && existsSync(dirname(moved.Source))) {
      throw engineFault(
        'engine/refused',
        `the engine finds no files until the task is replaced, because its volume at ${moved.Destination} became a kept one while it ran`,
      )
    }

    const { minor } = await this.#client.api(signal)
    const query = new URLSearchParams({ path, noOverwriteDirNonDir: 'true' }).toString()
    const url = `/v1.${minor}/containers/${this.#containerId}/archive?${query}`
    const agent = new EngineAgent(this.#client.socketPath)
    return request({ agent, host: 'docker', method, path: url, signal })
  }
}

async function spooled(archive: Readable, signal: AbortSignal): Promise<Readable> {
  const whole = await spool(archive, signal)
  if (whole !== null) return whole
  throw engineFault(
    'engine/refused',
    `the node has too little room in ${spoolFolder} for the copy; use \`meshctl exec -i\` with tar`,
  )
}

async function accepted(response: IncomingMessage): Promise<IncomingMessage> {
  if (response.statusCode === 200) return response
  const { message } = parseJsonObject(await text(response)) ?? {}
  const reason =
    typeof message === 'string' ? message : `the engine answered ${response.statusCode}`
  throw engineFault('engine/refused', asData(reason))
}
