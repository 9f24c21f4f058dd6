// The calls to Docker that the cleanup needs.
import { readFile } from 'node:fs/promises'
import { join } from 'node:path'
import type { Clock } from '#mesh/base/clock.ts'
import type { EngineImage, ImageUser } from '#model/disk/cleanup.ts'
import { imageName } from '#model/formats/image-reference.ts'
import { DockerCalls, httpStatusOf } from '../containers/docker/calls.ts'
import { hasTaskName } from '../containers/docker/container-state.ts'
import { dataRootOf, type DockerClient } from '../containers/docker/docker-client.ts'

/** A container of the engine. `taskId` is empty if it is no task. */
export type StoredContainer = Omit<ImageUser, 'endedAtMs'> & { readonly taskId: string }

/**
 * The engine's images and containers, as the cleanup needs them. Every method rejects with an
 * `EngineFault`.
 */
export interface EngineStorage {
  /** The directories in which the engine keeps containers and images. */
  directories(): Promise<readonly string[]>
  images(): Promise<readonly EngineImage[]>
  /** Inspects an image. Returns null if there is no such image. */
  image(reference: string): Promise<EngineImage | null>
  /** Lists all containers, running or not. */
  containers(): Promise<readonly StoredContainer[]>
  /** Removes an image name by name, without force. Returns false if something depends on it. */
  removeImage(image: EngineImage): Promise<boolean>
}

/**
 * Time limit for listing or removing images. The containerd store measures every image for a
 * listing, and deletes files before it responds.
 */
const slowTimeoutMs = 120_000

interface ImageFields {
  readonly Id: string
  readonly RepoTags?: readonly string[] | null | undefined
  readonly RepoDigests?: readonly string[] | null | undefined
  readonly Size: number
}

interface StorageInfo {
  readonly DriverStatus?: readonly (readonly string[])[] | null
  readonly Containerd?: { readonly Address?: string }
}

/** Returns the `EngineStorage` of a Docker engine. */
export function dockerStorage({ docker }: DockerClient, clock: Clock): EngineStorage {
  const calls = new DockerCalls(docker, clock)
  return {
    async directories() {
      const info = (await calls.run(() => docker.info())) as StorageInfo
      const isContainerd = info.DriverStatus?.some((row) => row[1]?.startsWith('io.containerd.'))
      return [dataRootOf(info), ...(isContainerd === true ? [await containerdRoot(info)] : [])]
    },

    images: async () =>
      (await calls.run((abortSignal) => docker.listImages({ abortSignal }), slowTimeoutMs)).map(
        imageOf,
      ),

    async image(reference) {
      const found = await calls.find(() => docker.getImage(encodeURI(reference)).inspect())
      return found && imageOf(found)
    },

    async containers() {
      const all = await calls.listContainers({ all: true })
      return all.map(({ Id, Names, ImageID, State, Labels }) => ({
        id: Id,
        name: Names[0]?.slice(1) ?? Id,
        imageId: ImageID,
        isRunning: !['created', 'exited', 'dead'].includes(State),
        taskId: hasTaskName(Labels, Names) ? (Labels['mesh.task'] ?? '') : '',
      }))
    },

    async removeImage({ id, names }) {
      try {
        // An image whose tag has moved on may have no name. Otherwise it goes with its last one.
        const references = names.length > 0 ? names : [id]
        for (const name of references) {
          // Without `noprune`, the engine also removes parents that have no name.
          const remove = () => docker.getImage(encodeURI(name)).remove({ noprune: true })
          await calls.find(remove, slowTimeoutMs)
        }
        return true
      } catch (error) {
        if (httpStatusOf(error) === 409) return false
        throw error
      }
    },
  }
}

/**
 * Converts the engine's description of an image, and normalizes its names. The containerd store
 * lists `name:tag@digest` as a tag, and the bare id as a digest if a pull needed none of the
 * layers. Older engines list `<none>`.
 */
function imageOf({ Id, RepoTags, RepoDigests, Size }: ImageFields): EngineImage {
  const names = [...(RepoTags ?? []), ...(RepoDigests ?? [])].filter(
    (name) => name[0] !== '<' && name !== Id,
  )
  return { id: Id, names: [...new Set(names.map(imageName))], sizeBytes: Size }
}

/**
 * Returns the directory in which containerd keeps images, which the engine does not report. The
 * system's containerd has a root of its own (containerd-config(5)).
 */
async function containerdRoot(info: StorageInfo): Promise<string> {
  if (info.Containerd?.Address?.replace(/^\/var/, '') !== '/run/containerd/containerd.sock') {
    return join(dataRootOf(info), 'containerd')
  }
  const config = await readFile('/etc/containerd/config.toml', 'utf8').catch(() => '')
  const [topLevel = ''] = config.split(/^\s*\[/m)
  return /^\s*root\s*=\s*["'](.+?)["']/m.exec(topLevel)?.[1] ?? '/var/lib/containerd'
}
