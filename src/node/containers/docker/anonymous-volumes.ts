// The node's part in keeping anonymous volumes: it takes over the files of a running task, and keeps
// such a volume from freezing the code that an image has at its path.
import { existsSync } from 'node:fs'
import { rename } from 'node:fs/promises'
import { join } from 'node:path'
import type { ContainerInfo, ContainerInspectInfo } from 'dockerode'
import QuickLRU from 'quick-lru'
import { MeshError } from '#mesh/base/mesh-error.ts'
import type { Mount } from '#model/container-spec.ts'
import { cleanPath } from '#model/formats/posix-path.ts'
import { anonymousPathLabel, nameForPath, rollbackLabel } from '#model/anonymous-volumes.ts'
import { copyName } from '#model/volumes/folders.ts'
import { howToLabel, howToMount } from '#model/volumes/mount-hints.ts'
import { emptyFolder, syncFileSystem } from '../../copy/programs.ts'
import { copyAside, setAside } from '../../volumes/set-aside.ts'
import {
  readMarker,
  syncFolder,
  volumePaths,
  type VolumePaths,
} from '../../volumes/volume-files.ts'
import {
  clearOrigin,
  readOrigin,
  writeOrigin,
  type VolumeOrigin,
} from '../../volumes/volume-origin.ts'
import type { ContainerRequest } from '../container-engine.ts'
import type { AnonymousVolumeSource, EngineVolumes } from '../engine-volumes.ts'
import type { DockerCalls } from './calls.ts'
import { anonymousName, type ContainerOwner } from './container-state.ts'
import { FolderReader, type FolderDigest } from './folder-digest.ts'

/** The image and the mounts of a container, which need not exist yet. */
interface MountingContainer {
  readonly imageId: string
  readonly reference: string
  readonly mounts: readonly Mount[]
}

/**
 * How a volume relates to the files that a new container's image has at its path.
 *
 * - `current`: the volume came from the same files.
 * - `unwritten`: it has only the files of an earlier image.
 * - `written`: it came from other files, and a task has changed it.
 */
interface Comparison {
  readonly kind: 'current' | 'unwritten' | 'written'
  readonly paths: VolumePaths
  /** The origin that the volume has once it has the image's files. */
  readonly next: VolumeOrigin
  readonly isSameReference: boolean
}

const maxCachedDigests = 100
const neverAborted = new AbortController().signal

/** Whether a mount stands for an anonymous volume that the engine fills from the image. */
const isFilledFromImage = ({ VolumeOptions }: Mount): boolean =>
  VolumeOptions?.Labels?.[anonymousPathLabel] !== undefined && VolumeOptions.NoCopy !== true

const userOf = ({ Image, Config, HostConfig }: ContainerInspectInfo): MountingContainer => ({
  imageId: Image,
  reference: Config.Image,
  mounts: (HostConfig.Mounts ?? []) as readonly Mount[],
})

/** The kept volumes of an engine that stand for anonymous volumes. */
export class AnonymousVolumes {
  readonly #calls: DockerCalls
  readonly #volumes: EngineVolumes
  readonly #reader: FolderReader
  readonly #imageDigests = new QuickLRU<string, FolderDigest>({ maxSize: maxCachedDigests })

  constructor(owner: ContainerOwner, calls: DockerCalls, volumes: EngineVolumes) {
    this.#calls = calls
    this.#volumes = volumes
    this.#reader = new FolderReader(owner, calls)
  }

  /**
   * Checks that a new container would get both its data and its image's files. Its predecessor still
   * runs. A restart of the same version passes, even if its tag has moved, and so does a rollback.
   *
   * @throws MeshError `engine/refused` with the choices.
   */
  async check({ image, settings, labels, isUpdate }: ContainerRequest): Promise<void> {
    if (rollbackLabel in labels) return
    const { Mounts: mounts = [] } = settings
    for (const mount of mounts.filter(isFilledFromImage)) {
      const found = await this.#calls.find(() => this.#calls.docker.getImage(image).inspect())
      if (found === null) return
      const user = { imageId: found.Id, reference: image, mounts }
      const result = await this.#compare(mount, user)
      if (result?.kind === 'written' && (isUpdate || !result.isSameReference)) throw conflict(mount)
    }
  }

  /**
   * Gives the unwritten volumes of a container that is about to start the files of its image. In a
   * rollback a written volume gets them too, and what it held is set aside for good.
   *
   * @throws MeshError as `check` does, if the predecessor has written since.
   */
  async refresh(info: ContainerInspectInfo): Promise<void> {
    const user = userOf(info)
    for (const mount of user.mounts.filter(isFilledFromImage)) {
      const result = await this.#compare(mount, user)
      if (result === null || result.kind === 'current') continue
      const isWritten = result.kind === 'written'
      if (isWritten && result.isSameReference) continue
      if (isWritten && !(rollbackLabel in info.Config.Labels)) throw conflict(mount)
      if ((await this.#volumes.usersOf([mount.Source ?? ''])).length > 0) throw conflict(mount)

      // The engine fills an empty volume when it creates a container.
      const { paths } = result
      if (isWritten) {
        const path = join(paths.directory, copyName('kept', Date.now()))
        await copyAside(paths, { folder: paths.data, path }, neverAborted)
        // Otherwise the task after a restore of this copy would set it aside again.
        await clearOrigin(path)
      }
      await emptyFolder(paths.data, neverAborted)
      const source = { image: user.imageId, path: mount.Target, mount }
      await this.#reader.withContainer(source, () => syncFileSystem(paths.data, neverAborted))
      await writeOrigin(paths.data, { ...result.next, filledAtMs: Date.now() })
    }
  }

  /** See `EngineVolumes.takeOver`. The container keeps its mount, which follows the renamed folder. */
  async takeOver({ containerId, mount, setAsideAs }: AnonymousVolumeSource): Promise<void> {
    const { Source: name = '', Target, VolumeOptions } = mount
    const info = await this.#calls.inspectContainer(containerId)
    const anonymous = info?.Mounts.find(({ Destination }) => cleanPath(Destination) === Target)
    if (!info || !anonymousName.test(anonymous?.Name ?? '')) return
    const root = await this.#volumes.dataRoot()
    const from = volumePaths(root, anonymous?.Name ?? '')
    if (!existsSync(from.data)) return

    await this.#volumes.create(name, { labels: VolumeOptions?.Labels })
    const paths = volumePaths(root, name)
    const user = userOf(info)
    const content = await this.#digestOfImage(mount, user)
    await writeOrigin(from.data, { imageId: user.imageId, reference: user.reference, content })

    // No link stays behind, because the engine would follow it when it removes the anonymous volume.
    await setAside(paths, join(paths.directory, setAsideAs), neverAborted)
    await rename(from.data, paths.data)
    for (const { directory } of [paths, from]) await syncFolder(directory)
  }

  /** Returns null if the daemon cannot read the engine's data root. */
  async #compare(mount: Mount, user: MountingContainer): Promise<Comparison | null> {
    const paths = volumePaths(await this.#volumes.dataRoot(), mount.Source ?? '')
    const marker = await readMarker(paths).catch(() => null)
    if (marker === null) return null
    const origin = await readOrigin(paths.data)

    const { imageId, reference } = user
    const isSameImage = origin?.imageId === imageId
    const content = isSameImage ? origin.content : await this.#digestOfImage(mount, user)
    const next = { imageId, reference, content }
    const facts = { paths, next, isSameReference: origin?.reference === reference }

    // A new volume belongs to the image of its first task.
    if (origin !== undefined && origin.content.digest !== content.digest) {
      const present = await this.#digestOfVolume(mount, user, [origin.content, content])
      const isUnwritten = present.files === 0 || present.digest === origin.content.digest
      if (present.digest !== content.digest) {
        return { ...facts, kind: isUnwritten ? 'unwritten' : 'written' }
      }
    }
    if (!isSameImage) await writeOrigin(paths.data, next)
    return { ...facts, kind: 'current' }
  }

  async #digestOfImage({ Target: path }: Mount, user: MountingContainer): Promise<FolderDigest> {
    const key = `${user.imageId} ${path}`
    const digest =
      this.#imageDigests.get(key) ??
      (await this.#reader.digest({ image: user.imageId, path }, targetsOf(user)))
    this.#imageDigests.set(key, digest)
    return digest
  }

  /** Reads no more of a volume than it takes to tell it from the `candidates`. */
  async #digestOfVolume(
    mount: Mount,
    user: MountingContainer,
    candidates: readonly FolderDigest[],
  ): Promise<FolderDigest> {
    const limit = {
      files: Math.max(...candidates.map(({ files }) => files)),
      bytes: Math.max(...candidates.map(({ bytes }) => bytes)),
    }
    // At its own target, another `VOLUME` of the image could hide some of its files.
    const unfilled = { ...mount, Target: '/meshd-volume', VolumeOptions: { NoCopy: true } }
    const source = { image: user.imageId, path: mount.Target, mount: unfilled }
    const found = await this.#reader.digest(source, targetsOf(user), limit)
    const isPartial = found.files > limit.files || found.bytes > limit.bytes
    return isPartial ? { ...found, digest: 'larger' } : found
  }
}

const targetsOf = ({ mounts }: MountingContainer): string[] =>
  mounts.map(({ Target }) => cleanPath(Target))

const conflict = ({ Source = '', Target }: Mount): MeshError =>
  new MeshError({
    code: 'engine/refused',
    reason: `the new image has other files in ${Target}, where a task has written data`,
    hint: `to take the image's files and leave the data behind, ${howToLabel('mesh.volume.cache', Target)}; to keep the data and its old files, ${howToMount(Source, Target)}`,
  })

/** Whether a container's mount is an anonymous volume whose folder has moved into a kept volume. */
export const isTakenOver = ({
  Name = '',
  Source,
}: {
  Name?: string | undefined
  Source: string
}): boolean => anonymousName.test(Name) && !existsSync(Source)

/** Gives the anonymous volumes that were taken over the names of their kept volumes. The engine does not know those. */
export function withTakenOverNames(container: ContainerInfo): ContainerInfo {
  const service = container.Labels['mesh.service']
  const Mounts = container.Mounts.map((mount) => {
    const isTaken = service && isTakenOver(mount)
    return isTaken ? { ...mount, Name: nameForPath(service, cleanPath(mount.Destination)) } : mount
  })
  return { ...container, Mounts }
}
