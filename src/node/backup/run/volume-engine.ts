// The calls to Docker that backups need.
import type { Readable } from 'node:stream'
import { json } from 'node:stream/consumers'
import type Docker from 'dockerode'
import type { TrialCheck } from '#model/backup/repository.ts'
import { DockerCalls } from '../../containers/docker/calls.ts'
import {
  backupCheckLabel,
  backupCheckLabels,
  ownerFilter,
} from '../../containers/docker/container-state.ts'
import { limitsConfig } from '../../containers/docker/create-options.ts'
import { dial, type Modem } from '../../containers/docker/docker-client.ts'
import { readLastLine } from '../../containers/docker/log.ts'
import type { EngineVolumes } from '../../containers/engine-volumes.ts'
import { ContainerPauses, type ContainerPausesOptions } from '../../data/container-pauses.ts'
import type { TaskPause } from '../../data/pause.ts'
import { shellCommand } from './shell-command.ts'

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

interface DockerVolumeEngineOptions extends ContainerPausesOptions {
  readonly volumes: EngineVolumes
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
  readonly #pauses: ContainerPauses

  constructor(options: DockerVolumeEngineOptions) {
    this.#options = options
    this.volumes = options.volumes
    this.#docker = options.client.docker
    this.#calls = new DockerCalls(options.client.docker, options.clock)
    this.#pauses = new ContainerPauses(options)
  }

  pause(ids: readonly string[]): Promise<TaskPause> {
    return this.#pauses.pause(ids)
  }

  async check(
    request: CheckRequest,
    signal: AbortSignal,
  ): Promise<readonly [number, string | null]> {
    const { ServiceID, Command, Env, User, Dir: WorkingDir, Limits, mounts } = request
    // The registry may be unreachable, and the image of a task's container is never pruned.
    const ofService = [...ownerFilter(this.#options), `com.docker.swarm.service.id=${ServiceID}`]
    const [newest] = await this.#list(ofService)
    const options = {
      Image: newest?.ImageID ?? this.#options.pulls.idOf(request.Image) ?? request.Image,
      Entrypoint: shellCommand(Command),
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
    await this.#pauses.cleanUp()
    for (const { Id } of await this.#list([`${backupCheckLabel}=${this.#options.node}`])) {
      await this.#calls.removeContainer(Id)
    }
  }

  /** Lists the containers that have these labels, newest first. */
  #list(label: string[]): Promise<Docker.ContainerInfo[]> {
    return this.#calls.listContainers({ all: true, filters: { label } })
  }
}
