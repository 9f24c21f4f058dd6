import { readFile } from 'node:fs/promises'
import { join } from 'node:path'
import type Docker from 'dockerode'
import QuickLRU from 'quick-lru'
import { isInCacheFolder } from '#model/data-paths.ts'
import { cleanPath, containsPath } from '#model/formats/posix-path.ts'
import { dataRemedies } from '#model/remedies.ts'
import type { NodeError } from '#model/node-errors.ts'
import { shareReads } from '#platform/runtime/shared-reads.ts'
import { linkProjectFolder } from '../../volumes/project-folder.ts'
import { volumePaths } from '../../volumes/volume-files.ts'
import {
  boundFolderOf,
  type AnonymousVolumeSource,
  type EngineVolume,
  type EngineVolumes,
  type FileJournals,
  type NewVolumeSettings,
  type VolumeUser,
} from '../engine-volumes.ts'
import { findHiddenFolder } from '../task-mounts.ts'
import type { DockerCalls } from './calls.ts'
import { anonymousName, imageVolumesOf, isOwnedBy, type ContainerOwner } from './container-state.ts'
import type { DockerClient } from './docker-client.ts'
import { MountedFiles } from './mounted-files.ts'
import { mayBeNameForPath, projectPathLabel } from '#model/anonymous-volumes.ts'
import { AnonymousVolumes, isTakenOver, withTakenOverNames } from './anonymous-volumes.ts'

/** The mounts of a container, which stay the same while its process runs. */
interface RunningMounts extends Pick<Docker.ContainerInspectInfo, 'Mounts' | 'HostConfig'> {
  readonly pid: number
}

const maxCachedContainers = 500

function ownerOf(labels: Readonly<Record<string, string>>): VolumeUser['owner'] {
  // The tasks of meshd have Swarm's labels too.
  if ('mesh.task' in labels) return undefined
  if ('com.docker.swarm.service.id' in labels) return 'swarm'
  return 'com.docker.compose.project' in labels ? 'compose' : undefined
}

/** Whether a volume stands for a project's folder. If that cannot be linked, it is as safe as any named volume. */
const isProjectFolder = ({ labels, options = {} }: NewVolumeSettings): boolean =>
  labels?.[projectPathLabel] !== undefined && Object.keys(options).length === 0

/** The volumes of a Docker engine. */
export class DockerVolumes implements EngineVolumes {
  readonly anonymous: AnonymousVolumes
  /** Null without a folder for its notes. */
  readonly files: MountedFiles | null
  readonly #owner: ContainerOwner
  readonly #client: DockerClient
  readonly #docker: Docker
  readonly #calls: DockerCalls
  readonly #listeners = new Set<(name: string | null) => void>()
  /** By container id. A deploy asks for those of each volume of its stack. */
  readonly #mounts = new QuickLRU<string, RunningMounts>({ maxSize: maxCachedContainers })
  readonly #listRunning = shareReads(() => this.#calls.listContainers())
  readonly #listLocal = shareReads(async () => {
    const { Volumes } = await this.#calls.run((abortSignal) =>
      this.#docker.listVolumes({ filters: { driver: ['local'] }, abortSignal }),
    )
    return Volumes ?? []
  })
  #linking: Promise<void> | undefined

  constructor(owner: ContainerOwner, client: DockerClient, calls: DockerCalls, dataDir?: string) {
    this.#owner = owner
    this.#client = client
    this.#docker = client.docker
    this.#calls = calls
    this.anonymous = new AnonymousVolumes(owner, calls, this)
    this.files = dataDir === undefined ? null : new MountedFiles(calls, dataDir)
  }

  journalsOf(path: string): FileJournals | undefined {
    return this.files?.journalsOf(path)
  }

  takeOver(source: AnonymousVolumeSource): Promise<void> {
    return this.anonymous.takeOver(source)
  }

  async dataRoot(): Promise<string> {
    const root = await this.#calls.run(() => this.#client.dataRoot())
    // Every operation on data begins here, so none sees a folder move.
    await (this.#linking ??= this.#linkProjectFolders(root))
    return root
  }

  /** Links the projects' folders that an earlier release has created, or that a crash has left half linked. */
  async #linkProjectFolders(root: string): Promise<void> {
    const volumes = await this.#listLocal().catch((error: unknown) => {
      this.#linking = undefined
      throw error
    })
    for (const { Name, Labels, Options } of volumes) {
      if (!isProjectFolder({ labels: Labels, options: Options ?? {} })) continue
      await linkProjectFolder(volumePaths(root, Name)).catch(() => {})
    }
  }

  async list(): Promise<readonly string[]> {
    const names = (await this.#listLocal()).map(({ Name }) => Name)
    return names.filter((name) => !anonymousName.test(name))
  }

  async inspect(name: string): Promise<EngineVolume | null> {
    const info = await this.#calls.find(() =>
      this.#docker.getVolume(encodeURIComponent(name)).inspect(),
    )
    return info && { driver: info.Driver, options: info.Options ?? {}, labels: info.Labels ?? {} }
  }

  async create(Name: string, settings: NewVolumeSettings): Promise<void> {
    const { labels: Labels, options: DriverOpts } = settings
    await this.#calls.run((abortSignal) =>
      this.#docker.createVolume({ Name, Labels, DriverOpts, abortSignal }),
    )
    if (!isProjectFolder(settings)) return
    await linkProjectFolder(volumePaths(await this.dataRoot(), Name)).catch(() => {})
  }

  async remove(name: string): Promise<void> {
    await this.#calls.find(() => this.#docker.getVolume(encodeURIComponent(name)).remove())
  }

  async usersOf(
    names: readonly string[],
    ignored: readonly string[] = [],
  ): Promise<readonly VolumeUser[]> {
    const paths = names.filter((name) => name.startsWith('/'))
    const bound = paths.length > 0 ? await this.#volumesBoundIn(paths) : []
    const isWanted = ({
      Name = '',
      Type,
      Source,
    }: Docker.ContainerInfo['Mounts'][number]): boolean =>
      [...names, ...bound].includes(Name) ||
      (Type === 'bind' && isIn(paths, Source) && !isIn(ignored, Source))
    const isFiltered = paths.length === 0 && !names.some(mayBeNameForPath)
    const listed = isFiltered
      ? await this.#calls.listContainers({ filters: { volume: [...names] } })
      : await this.#listRunning()
    const running = listed.map(withTakenOverNames)
    await this.files?.settle(paths)

    const users = running.filter(({ Mounts }) => isFiltered || Mounts.some(isWanted))
    return users.map((container) => ({
      id: container.Id,
      name: container.Names[0]?.slice(1) ?? '',
      owner: ownerOf(container.Labels),
      taskId: container.Labels['mesh.task'] ?? '',
      isOwnTask: isOwnedBy(container, this.#owner),
      isWriter: container.Mounts.some((mount) => mount.RW && isWanted(mount)),
      isPaused: container.State === 'paused',
    }))
  }

  async #volumesBoundIn(paths: readonly string[]): Promise<string[]> {
    return (await this.#listLocal()).flatMap(({ Name, Driver, Options }) => {
      const folder = boundFolderOf({ driver: Driver, options: Options ?? {}, labels: {} })
      return folder && paths.some((path) => containsPath(path, folder)) ? Name : []
    })
  }

  async findHiddenFiles(name: string, folder: string): Promise<NodeError | null> {
    const isWanted = ({ Name, Source }: { Name?: string | undefined; Source: string }): boolean =>
      (Name ?? cleanPath(Source)) === name
    for (const container of await this.#listRunning()) {
      if (!container.Mounts.some(isWanted) || !isOwnedBy(container, this.#owner)) continue
      const info = await this.#findMounts(container.Id)
      if (info === null) continue
      const { pid } = info
      const task = container.Names[0]?.slice(1) ?? ''

      // No backup and no move has the files of an image's volume, so they count as those of the folder around it.
      const unkept = info.Mounts.filter((it) => !isTakenOver(it))
      const ofImage = imageVolumesOf({ ...info, Mounts: unkept }).filter(
        (it) => !isInCacheFolder(it),
      )
      const targets = info.Mounts.map((it) => it.Destination).filter((it) => !ofImage.includes(it))
      for (const { Destination: target } of info.Mounts.filter(isWanted)) {
        const spec = info.HostConfig.Mounts?.find(
          ({ Target }) => join(Target, '.') === join(target, '.'),
        )
        const { Subpath = '' } = (spec?.VolumeOptions ?? {}) as { Subpath?: string }
        const hidden = await findHiddenFolder({ pid, target, targets }, join(folder, Subpath))
        if (hidden === null) continue

        if (ofImage.includes(hidden.inTask)) {
          return {
            text: `task ${task} has files in ${hidden.inTask} that are not in ${name}, because its image declares a VOLUME there`,
            remedy: dataRemedies.keepImageVolume,
          }
        }
        return {
          text: `task ${task} has files in ${hidden.inTask} that are not in ${hidden.onHost}, where meshd reads them`,
          remedy: dataRemedies.revealFiles,
        }
      }
    }
    return null
  }

  /** Returns null unless this daemon sees a process of the container. */
  async #findMounts(id: string): Promise<RunningMounts | null> {
    const runs = async (pid: number): Promise<boolean> =>
      (await readFile(`/proc/${pid}/cgroup`, 'latin1').catch(() => '')).includes(id)
    const known = this.#mounts.get(id)
    if (known !== undefined && (await runs(known.pid))) return known

    const info = await this.#calls.inspectContainer(id)
    if (info === null || !(await runs(info.State.Pid))) return null
    const { State, Mounts, HostConfig } = info
    const found = { pid: State.Pid, Mounts, HostConfig: { Mounts: HostConfig.Mounts } }
    this.#mounts.set(id, found)
    return found
  }

  watch(listener: (name: string | null) => void): () => void {
    this.#listeners.add(listener)
    return () => void this.#listeners.delete(listener)
  }

  /** Passes on an event of the engine. Null means that events may have been missed. */
  notify(name: string | null): void {
    if (name !== null && anonymousName.test(name)) return
    for (const listener of this.#listeners) listener(name)
  }
}

const isIn = (folders: readonly string[], path: string): boolean =>
  folders.some((it) => containsPath(it, path))
