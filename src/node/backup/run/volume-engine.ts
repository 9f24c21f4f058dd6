// The calls to Docker that backups need.
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { readFile, rm, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import type { Readable } from 'node:stream'
import { json } from 'node:stream/consumers'
import type Docker from 'dockerode'
import type { Clock } from '#mesh/base/clock.ts'
import type { TrialCheck } from '#model/backup/repository.ts'
import { entryScripts } from '#platform/runtime/paths.ts'
import { DockerCalls } from '../../containers/docker/calls.ts'
import {
  backupCheckLabel,
  backupCheckLabels,
  ownerFilter,
} from '../../containers/docker/container-state.ts'
import type { ContainerOwner } from '../../containers/docker/container-state.ts'
import { limitsConfig } from '../../containers/docker/create-options.ts'
import { dial, type DockerClient, type Modem } from '../../containers/docker/docker-client.ts'
import { readLastLine } from '../../containers/docker/log.ts'
import { engineFault } from '../../containers/engine-fault.ts'
import type { EngineVolumes } from '../../containers/engine-volumes.ts'

/** A pause of some containers, which `thaw` or a time limit ends. */
export interface TaskPause {
  /** Aborts when the time limit has thawed them. */
  readonly signal: AbortSignal
  /** Ends the pause. Resolves with whether the containers were paused until this call. */
  thaw(): Promise<boolean>
}

/** A command in a container of its own, with restored folders in place of the volumes. */
export interface CheckRequest extends Omit<TrialCheck, 'Target' | 'IsDump'> {
  readonly mounts: readonly { readonly Source: string; readonly Target: string }[]
}

/**
 * The operations of the container engine that backups need. Every method fails with an
 * `EngineFault`.
 */
export interface VolumeEngine {
  readonly volumes: Pick<
    EngineVolumes,
    'dataRoot' | 'inspect' | 'create' | 'usersOf' | 'findHiddenFiles'
  >
  pause(ids: readonly string[]): Promise<TaskPause>
  /** Runs a command without a network, and returns its exit code and its last line of output. */
  check(request: CheckRequest, signal: AbortSignal): Promise<readonly [number, string | null]>
  /** Thaws and removes what a killed daemon has left. */
  cleanUp(): Promise<void>
}

/**
 * Longest pause of a container for a backup. It leaves time to thaw within the 10 s that are
 * promised.
 */
export const maxPauseMs = 8000
/**
 * How long after its thaw a container still counts as paused by a backup. An inspection that began
 * during a pause may end after it.
 */
const pauseMemoryMs = 2000

interface DockerVolumeEngineOptions extends ContainerOwner {
  readonly client: DockerClient
  readonly volumes: EngineVolumes
  readonly dataDir: string
  readonly clock: Clock
  /** Gets the ids of the paused containers. The agent keeps those in the routes. */
  readonly paused: Set<string>
  /**
   * Finds the id of a pulled image by its reference. The engine has a pushed image under another
   * name than the spec's.
   */
  readonly pulls: { idOf(reference: string): string | undefined }
}

/** The `VolumeEngine` for Docker. */
export class DockerVolumeEngine implements VolumeEngine {
  readonly volumes: EngineVolumes
  readonly #options: DockerVolumeEngineOptions
  readonly #docker: Docker
  readonly #calls: DockerCalls
  /**
   * The path of a file that lists the paused containers, in case both the daemon and the pausing
   * process are killed.
   */
  readonly #pausedFile: string
  #cancelForgetting = (): void => {}

  constructor(options: DockerVolumeEngineOptions) {
    this.#options = options
    this.volumes = options.volumes
    this.#docker = options.client.docker
    this.#calls = new DockerCalls(options.client.docker, options.clock)
    this.#pausedFile = join(options.dataDir, 'paused-containers')
  }

  async pause(ids: readonly string[]): Promise<TaskPause> {
    const { client, paused, clock } = this.#options
    await writeFile(this.#pausedFile, ids.join('\n'))
    this.#cancelForgetting()
    for (const id of ids) paused.add(id)

    // A process of its own thaws the containers, even if this daemon is killed.
    const args = [entryScripts.backupPause, client.socketPath, String(maxPauseMs), ...ids]
    const child = spawn(process.execPath, args, {
      detached: true,
      cwd: '/',
      env: {},
      stdio: ['pipe', 'pipe', 'ignore'],
    })

    const ended = new AbortController()
    const exited = once(child, 'exit')
      .then(
        ([code]) => code === 0,
        () => false,
      )
      .then(async (isClean) => {
        ended.abort()
        if (!isClean) await this.#thaw(ids).catch(() => {})
        await rm(this.#pausedFile, { force: true }).catch(() => {})
        this.#cancelForgetting = clock.after(pauseMemoryMs, () => paused.clear())
        return isClean
      })
    const thaw = (): Promise<boolean> => {
      child.stdin?.on('error', () => {}).end()
      return exited
    }

    // Without free descriptors, the child has no pipes.
    const reply = child.pid === undefined ? [] : [once(child.stdout, 'data').then(String, String)]
    const line = await Promise.race([...reply, exited.then(() => 'no response')])
    if (line === 'paused\n') return { signal: ended.signal, thaw }
    await thaw()
    throw engineFault('engine/refused', `cannot pause the task: ${line.trim()}`)
  }

  async check(
    request: CheckRequest,
    signal: AbortSignal,
  ): Promise<readonly [number, string | null]> {
    const { ServiceID, Command, Env, User, Dir: WorkingDir, Limits, mounts } = request
    // The registry may be unreachable, and the image of a task's container is never pruned.
    const ofService = [...ownerFilter(this.#options), `com.docker.swarm.service.id=${ServiceID}`]
    const [newest] = await this.#list(ofService, true)
    const options = {
      Image: newest?.ImageID ?? this.#options.pulls.idOf(request.Image) ?? request.Image,
      Entrypoint: ['/bin/sh', '-c', Command],
      Env: [...Env],
      User,
      WorkingDir,
      Labels: backupCheckLabels(this.#options),
      Healthcheck: { Test: ['NONE'] },
      HostConfig: {
        ...limitsConfig(Limits.Resources, Limits.Settings, Limits.SecurityOptions),
        NetworkMode: 'none',
        LogConfig: { Type: 'json-file', Config: { 'max-size': '1m' } },
        Binds: mounts.map(({ Source, Target }) => `${Source}:${Target}:z`),
      },
    }

    const calls = this.#calls
    const container = await calls.run(() => this.#docker.createContainer(options), 600_000)
    try {
      await calls.run((abortSignal) => container.start({ abortSignal }), 600_000)
      signal.throwIfAborted()
      // `container.wait` never settles if the engine ends after the head of its response, because
      // docker-modem waits only for the body's `end`. So this reads the response itself.
      const path = `/containers/${container.id}/wait`
      const exit = (await calls.runUntil(signal, async (abortSignal) => {
        const wait = { path, method: 'POST', statusCodes: { 200: true }, isStream: true } as const
        return json((await dial(this.#docker.modem as Modem, { ...wait, abortSignal })) as Readable)
      })) as { StatusCode: number }
      const line = readLastLine({ container, isTerminal: false, calls, signal })
      return [exit.StatusCode, await line.catch(() => null)]
    } finally {
      await this.#calls.removeContainer(container.id)
    }
  }

  async cleanUp(): Promise<void> {
    const ids = await readFile(this.#pausedFile, 'utf8').catch(() => '')
    if (ids !== '') await this.#thaw(ids.split('\n'))
    await rm(this.#pausedFile, { force: true })
    for (const { Id } of await this.#list([`${backupCheckLabel}=${this.#options.node}`], true)) {
      await this.#calls.removeContainer(Id)
    }
  }

  async #thaw(ids: readonly string[]): Promise<void> {
    for (const { Id, State } of await this.#list(ownerFilter(this.#options), false)) {
      if (State !== 'paused' || !ids.includes(Id)) continue
      await this.#calls.find(() => this.#docker.getContainer(Id).unpause())
    }
  }

  /** Lists the containers that have these labels, newest first. */
  #list(label: string[], all: boolean): Promise<Docker.ContainerInfo[]> {
    return this.#calls.listContainers({ all, filters: { label } })
  }
}
