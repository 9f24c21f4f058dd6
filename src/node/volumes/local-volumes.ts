// The disk and the engine of this node, as a `VolumeKeeper` sees them. `src/node/data` implements it.
import type { Mount } from '#model/container-spec.ts'
import type { VolumeMarker, VolumeRecord } from '#model/observed.ts'
import type { ForeignWriter } from '#model/volumes/foreign-writers.ts'
import type { EngineVolumes } from '../containers/engine-volumes.ts'

/** What a `VolumeKeeper` needs of its node. Methods throw the errors of the engine and the disk. */
export interface LocalVolumes extends Pick<EngineVolumes, 'list' | 'watch' | 'takeOver'> {
  /** Lists the kept folders of which this node has a marker or a copy. */
  listFolders(): Promise<readonly string[]>
  /** Creates the volume of a mount, with its labels and options. An existing one is left as it is. */
  create(mount: Mount): Promise<void>
  /**
   * Inspects a volume, and returns its record.
   *
   * @param device - A folder that is checked for data if the volume does not exist.
   */
  look(name: string, device?: string): Promise<VolumeRecord>
  /**
   * Lists the running containers that are no tasks of this node, and write to a volume or to a part of a folder.
   *
   * @param device - The folder of a volume with `o=bind`.
   */
  foreignWritersOf(source: string, device?: string): Promise<readonly ForeignWriter[]>
  /** Writes the marker, with a new secret. */
  mark(name: string, marker: VolumeMarker): Promise<void>
  /**
   * Notes in the marker of a valid copy which folder has the data, and that its transfer has succeeded.
   *
   * @param parts - The paths in a kept folder that tasks mount, whose folders are noted too.
   */
  confirm(name: string, record: VolumeRecord, parts: readonly string[]): Promise<void>
  /** Whether a path in a kept folder is empty, and is not the folder that had its data. */
  lacksPart(name: string, path: string): Promise<boolean>
  /**
   * Moves the data to `suffix` beside `_data`, and leaves an empty directory.
   *
   * @throws MeshError `engine/refused` while a container uses the volume.
   */
  setAside(name: string, suffix: string, signal: AbortSignal): Promise<void>
}
