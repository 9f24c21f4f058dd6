// What transfers need of the container engine.
import { DockerCalls } from '../containers/docker/calls.ts'
import { DockerClient } from '../containers/docker/docker-client.ts'
import {
  DockerImages,
  type DockerImagesDeps,
  type ImagePullOptions,
} from '../containers/docker/images.ts'

/** A running container that mounts a volume. */
export interface VolumeUser {
  readonly name: string
  /** Empty if it is no task. */
  readonly taskId: string
  readonly isWriter: boolean
}

/** Every method rejects with an `EngineFault`. */
export interface TransferEngine {
  /** The engine's `DockerRootDir`. */
  dataRoot(): Promise<string>
  /** Null if there is no such volume. `isPlain`: it has the driver `local`, without options. */
  inspect(name: string): Promise<{
    isPlain: boolean
    device?: string | undefined
    labels: Record<string, string>
  } | null>
  /** Leaves an existing volume as it is. `device` is the folder of `o=bind`. */
  create(name: string, labels: Readonly<Record<string, string>>, device?: string): Promise<void>
  /** The engine refuses while any container refers to the volume. */
  remove(name: string): Promise<void>
  usersOf(name: string): Promise<readonly VolumeUser[]>
  pull(image: ImagePullOptions, signal: AbortSignal): Promise<unknown>
}

/** With `userns-remap`, the data root ends in `UID.GID` of a container's root. Empty without it. */
export const idRangeOf = (dataRoot: string): string => /\/(\d+\.\d+)$/.exec(dataRoot)?.[1] ?? ''

/** Returns the `TransferEngine` of a Docker engine. */
export function dockerTransferEngine(socketPath: string, deps: DockerImagesDeps): TransferEngine {
  const { docker } = new DockerClient(socketPath)
  const calls = new DockerCalls(deps.clock)
  const images = new DockerImages(docker, calls, deps)
  return {
    dataRoot: () =>
      calls.run(async () => ((await docker.info()) as { DockerRootDir: string }).DockerRootDir),
    async inspect(name) {
      const found = await calls.find(() => docker.getVolume(name).inspect())
      if (found === null) return null
      const isPlain = found.Driver === 'local' && Object.keys(found.Options ?? {}).length === 0
      return { isPlain, device: found.Options?.['device'], labels: found.Labels ?? {} }
    },
    async create(Name, Labels, device) {
      const DriverOpts = device === undefined ? {} : { type: 'none', o: 'bind', device }
      await calls.run(() => docker.createVolume({ Name, Labels, DriverOpts }))
    },
    remove: async (name) => void (await calls.find(() => docker.getVolume(name).remove())),
    async usersOf(name) {
      const filters = { volume: [name] }
      const running = await calls.run(() => docker.listContainers({ filters }))
      return running.map(({ Names, Labels, Mounts }) => ({
        name: Names[0]?.slice(1) ?? '',
        taskId: Labels['com.docker.swarm.task.id'] ?? '',
        isWriter: Mounts.some(({ Name, RW }) => Name === name && RW),
      }))
    },
    pull: (image, signal) => images.ensure(image, { onProgress: () => {}, signal }),
  }
}
