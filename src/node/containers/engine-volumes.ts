import type { NodeError } from '#model/node-errors.ts'
import type { ForeignWriter } from '#model/volumes/foreign-writers.ts'
import type { Mount } from '#model/container-spec.ts'

/** A volume as the engine describes it. */
export interface EngineVolume {
  readonly driver: string
  readonly options: Readonly<Record<string, string>>
  readonly labels: Readonly<Record<string, string>>
}

/** The labels and the mount options of a new volume. */
export interface NewVolumeSettings {
  readonly labels?: EngineVolume['labels'] | undefined
  readonly options?: EngineVolume['options'] | undefined
}

/** A running or paused container that mounts a volume. */
export interface VolumeUser extends ForeignWriter {
  readonly id: string
  /** The id of the container's task. Empty if the container is not a task. */
  readonly taskId: string
  /** It is a task of this node. */
  readonly isOwnTask: boolean
  readonly isWriter: boolean
  readonly isPaused: boolean
}

/** The anonymous volume of a task's container, and the kept volume that is to get its files. */
export interface AnonymousVolumeSource {
  readonly containerId: string
  readonly mount: Mount
  /** The folder beside `_data` for files that the kept volume already has. */
  readonly setAsideAs: string
}

/** The SQLite journals that running tasks have beside a file that they mount. They are parts of that file. */
export interface FileJournals {
  exist(): Promise<boolean>
  /** Whether a running task has a database that another file has replaced at the path. Its journals do not count. */
  isReplaced(): Promise<boolean>
  /** Applies them to a copy of the file. The tasks must be paused since before that copy. */
  applyTo(copy: string): Promise<void>
}

/** The named volumes of an engine. Every method fails as those of `ContainerEngine` do. */
export interface EngineVolumes {
  /** The directory that has the engine's `volumes` folder. */
  dataRoot(): Promise<string>
  /** The names of the local driver's volumes, without the anonymous ones. */
  list(): Promise<readonly string[]>
  /** Returns a volume's driver, options and labels, or null if there is no such volume. */
  inspect(name: string): Promise<EngineVolume | null>
  /** Creates a volume of the local driver. An existing one is left as it is. */
  create(name: string, settings: NewVolumeSettings): Promise<void>
  /**
   * Moves the files of an anonymous volume into a named volume, while its container runs on. It does
   * nothing if the container has no such volume, or if it was moved before.
   */
  takeOver?(source: AnonymousVolumeSource): Promise<void>
  /**
   * Removes a volume. The engine refuses while any container refers to it. A missing volume is no
   * error.
   */
  remove(name: string): Promise<void>
  /**
   * Lists the users of any of the volumes, also those that are not tasks. A path selects the bind mounts, and the
   * volumes with `o=bind`, at or in it. The files there have the journals of the containers that are not listed.
   *
   * @param ignored - Folders in those paths whose bind mounts do not count.
   */
  usersOf(names: readonly string[], ignored?: readonly string[]): Promise<readonly VolumeUser[]>
  /** Returns the journals of the file at a clean path. */
  journalsOf?(path: string): FileJournals | undefined
  /**
   * Finds files that a running task has in a volume, and that are not in `folder` as this daemon sees it.
   * It finds none if the daemon cannot see the engine's processes.
   */
  findHiddenFiles(name: string, folder: string): Promise<NodeError | null>
  /**
   * Calls `listener` when a volume may have been created or removed, with null if it may be any volume.
   * Returns the way to stop.
   */
  watch(listener: (name: string | null) => void): () => void
}

/** Whether a volume has the local driver and no mount options, so that its data is in the data root. */
export const isPlainVolume = ({ driver, options }: EngineVolume): boolean =>
  driver === 'local' && Object.keys(options).length === 0

/** Returns the folder of a local volume with `o=bind`. */
export function boundFolderOf({
  driver,
  options: { o = '', device },
}: EngineVolume): string | undefined {
  return driver === 'local' && /(?:^|,)r?bind(?:,|$)/.test(o) ? device : undefined
}

/** Returns the `UID.GID` of a container's root, in which the data root ends with `userns-remap`; else ''. */
export const idRangeOf = (dataRoot: string): string => /\/(\d+\.\d+)$/.exec(dataRoot)?.[1] ?? ''
