// Summarises the files that an image or a volume has at a path. The engine reads them, so a task's
// links cannot lead the daemon elsewhere.
import { createHash } from 'node:crypto'
import { posix } from 'node:path'
import { pipeline } from 'node:stream'
import { SerialQueue } from '#mesh/base/fifo.ts'
import type { Mount } from '#model/container-spec.ts'
import type { DockerCalls } from './calls.ts'
import { backupCheckLabel, backupCheckLabels, type ContainerOwner } from './container-state.ts'
import { engineFault } from '../engine-fault.ts'

/** The names and contents of a folder's files and links. Owners, modes, times and empty folders do not count. */
export interface FolderDigest {
  readonly digest: string
  readonly files: number
  readonly bytes: number
}

/** A path of a container that is only created, and never started. */
export interface FolderSource {
  readonly image: string
  readonly path: string
  /** A volume whose files count as those of `path`, wherever it is mounted. Without it, the image's do. */
  readonly mount?: Mount
}

/** Creating a container copies the image's files into its volumes, and reading visits them all. */
const timeoutMs = 600_000

/** Reads the folders of images and volumes through containers that never start. */
export class FolderReader {
  readonly #calls: DockerCalls
  readonly #owner: ContainerOwner
  readonly #queue = new SerialQueue()

  constructor(owner: ContainerOwner, calls: DockerCalls) {
    this.#owner = owner
    this.#calls = calls
  }

  /**
   * Returns the digest of a folder. A folder that an image lacks is empty.
   *
   * @param mountPoints - Empty files at these paths do not count, because the engine creates them.
   * @param limit - Once the folder has more files or bytes, the reading ends with a partial digest.
   */
  digest(
    source: FolderSource,
    mountPoints: readonly string[],
    limit: Omit<FolderDigest, 'digest'> = { files: Infinity, bytes: Infinity },
  ): Promise<FolderDigest> {
    const read = async (id: string, abortSignal: AbortSignal): Promise<FolderDigest> => {
      const container = this.#calls.docker.getContainer(id)
      const archive = await container.getArchive({
        path: `${source.mount?.Target ?? source.path}/.`,
        abortSignal,
      })
      const entries = (await import('tar-stream')).extract()
      pipeline(archive, entries, () => {})

      // The sum of the entries' hashes does not depend on their order.
      let sum = 0n
      let files = 0
      let bytes = 0
      for await (const entry of entries) {
        const { name, type, size, linkname } = entry.header
        const path = posix.join(source.path, name)
        if (type === 'directory' || (size === 0 && mountPoints.includes(path))) {
          entry.resume()
          continue
        }
        files++
        bytes += size
        if (files > limit.files || bytes > limit.bytes) break
        const hash = createHash('sha256').update(JSON.stringify([path, type, linkname]))
        for await (const chunk of entry) hash.update(chunk as Buffer)
        sum += BigInt(`0x${hash.digest('hex')}`)
      }
      return { digest: sum.toString(36), files, bytes }
    }

    return this.withContainer(source, async (id) => {
      const found = await this.#calls.find((signal) => read(id, signal), timeoutMs)
      if (found !== null) return found

      // A prune may have taken the container. That must not make a volume look empty.
      const isMissing = !source.mount && (await this.#calls.inspectContainer(id)) !== null
      if (isMissing) return { digest: '0', files: 0, bytes: 0 }
      throw engineFault('engine/refused', `cannot read the files in ${source.path}`)
    })
  }

  /** Creates a container, calls `use` with its id, and removes it. The calls take turns. */
  withContainer<T>(source: FolderSource, use: (id: string) => Promise<T>): Promise<T> {
    return this.#queue.run(() => this.#useContainer(source, use))
  }

  async #useContainer<T>(
    { image, mount }: FolderSource,
    use: (id: string) => Promise<T>,
  ): Promise<T> {
    // With one name, the next call removes what a crash has left.
    const name = `meshd-read-${this.#owner.node}`
    await this.#calls.removeContainer(name)
    const options = {
      name,
      Image: image,
      Entrypoint: ['none'],
      Labels: { ...backupCheckLabels(this.#owner), [backupCheckLabel]: '' },
      HostConfig: { NetworkMode: 'none', Mounts: (mount ? [mount] : []) as never },
    }
    const { id } = await this.#calls.run(
      (abortSignal) => this.#calls.docker.createContainer({ ...options, abortSignal }),
      timeoutMs,
    )
    try {
      return await use(id)
    } finally {
      await this.#calls.removeContainer(id)
    }
  }
}
