// The `volume` kind: the home of a kept volume. The object outlives the services that use it.
import type { NodeId } from '#mesh/base/ids.ts'
import type {
  ObjectVersion,
  CatalogIndex,
  CatalogReader,
  Change,
  StoredObject,
} from '#mesh/catalog/types.ts'
import { namedRemedy, type Remedy } from '../remedies.ts'
import { memoize, newObject, putChange, typedBody } from '../catalog-object.ts'
import type { Observed, VolumeRecord } from '../observed.ts'
import type { TaskView } from '../task.ts'
import { findAwaited, type OperationFields } from './operations.ts'

/** The body of a `volume` object. Its id is random, because one name can have several homes. */
export interface Volume extends OperationFields {
  /** The engine's name of the volume, or the path of a kept folder, with templates expanded. */
  readonly Name: string
  /**
   * The node that has the data; it may have been removed. Null while the nodes are searched for
   * existing data, until a task is assigned, and for a shared volume.
   */
  readonly Home: NodeId | null
  /** The home at the time of its `node rm`, whose name the catalog no longer has. */
  readonly RemovedHome?: { readonly ID: string; readonly Name: string }
  /**
   * The generation of the volume's data. It starts at 1, and rises whenever another copy becomes
   * the valid copy.
   */
  readonly Epoch: number
  /** The names of the services that use this home, or did. They may have been removed. */
  readonly Services: readonly string[]
  /** The ids of the existing services that have run a task on it. Absent until a leader notes that. */
  readonly StartedServices?: readonly string[]
  /** The ids of the services whose replicas have shared it. Removing their label drives none of them off the home. */
  readonly ColocatedServices?: readonly string[]
  /** By service id: the slot of the replica that has the volume, if that is not slot 1. */
  readonly Slots?: Readonly<Record<string, number>>
  /** The directory or block device that the specs of its services name. Such a volume never moves. */
  readonly Device?: string
  /** The folder that has its data, if a link leads to that. A node has reported it, so it counts only on that node. */
  readonly RealPath?: { readonly Node: string; readonly Path: string }
  /** The path of this kept folder leads to a single file. */
  readonly IsFile?: true
  /** The paths in it, relative to its top, that no backup and no restore point has. A restore leaves them alone. */
  readonly ExcludedParts?: readonly string[]
  /** The paths that were excluded earlier. The restore of a copy that lacks one leaves it alone too. */
  readonly FormerlyExcludedParts?: readonly string[]
  /** The public key of the secret in the home's marker, and the epoch in which the home reported it. */
  readonly MarkerKey?: { readonly Epoch: number; readonly Key: string }
  /** A home has reported data in it, since an operator last chose to start empty. It may be empty now. */
  readonly HasHadData?: true
  /** It comes from a snapshot, and its home has not reported since. A later epoch may exist. */
  readonly IsRestored?: true
  /**
   * `--force-new-cluster` was run in this epoch, so a later one may exist. `Destination` is that of a
   * transfer which may have ended.
   */
  readonly ForcedRecovery?: { readonly Epoch: number; readonly Destination?: NodeId }
  /** The workers for whose answer the search for existing data no longer waits. */
  readonly SilentNodes?: readonly NodeId[]
  /** The host name, in lower case, of the machine that had it in a Swarm. Only until it has a home. */
  readonly FormerHost?: string
  /** It lies on a shared file system, or has another driver. It has no home. */
  readonly IsShared?: true
  /**
   * The epoch in which only the home, a worker, has reported the volume as shared. That node stays
   * the home, and has no marker.
   */
  readonly SharedInEpoch?: number
  /** The folder in which the last rollback has set the data aside. */
  readonly SetAside?: {
    readonly Folder: string
    /** The id of the images that wrote that data; see `backup/image-sets.ts`. */
    readonly ImageSet?: string
    /** Those images themselves, after a rollback by 1.3. */
    readonly Images?: Readonly<Record<string, string>>
  }
}

declare module '../catalog-object.ts' {
  interface BodyByKind {
    readonly volume: Volume
  }
}

/** A volume of the catalog. */
export interface VolumeView extends ObjectVersion {
  readonly id: string
  readonly name: string
  readonly home: NodeId | null
  readonly epoch: number
  readonly body: Volume
}

/** Builds a view without caching it, for a body that is not stored. */
export function buildVolumeView(
  object: Pick<StoredObject, 'id' | 'version' | 'createdAtMs' | 'updatedAtMs'>,
  body: Volume,
): VolumeView {
  const { id, version, createdAtMs, updatedAtMs } = object
  const { Name: name, Home: home, Epoch: epoch } = body
  return { id, version, createdAtMs, updatedAtMs, name, home, epoch, body }
}

/** Builds the view of a volume that the catalog does not have yet. Its version is 0. */
export const unstoredVolume = (id: string, Name: string): VolumeView =>
  buildVolumeView(
    { id, version: 0, createdAtMs: 0, updatedAtMs: 0 },
    { Name, Home: null, Epoch: 1, Services: [] },
  )

/** Returns the cached view of a volume. */
export const volumeView: (object: StoredObject) => VolumeView = memoize((object) =>
  buildVolumeView(object, typedBody('volume', object)),
)

/** Lists all volumes in order of creation, including shared ones and those without a home yet. */
export const volumesOf = (catalog: CatalogReader): VolumeView[] =>
  catalog.list('volume').map(volumeView)

/** Looks up a volume by its id. */
export function volumeById(catalog: CatalogReader, id: string): VolumeView | undefined {
  const object = catalog.get('volume', id)
  return object && volumeView(object)
}

const volumesByName: CatalogIndex = {
  kind: 'volume',
  keyOf: (object) => typedBody('volume', object).Name,
}

/** Lists the homes of one name, oldest first. There are several if constraints keep services apart. */
export const volumesNamed = (catalog: CatalogReader, name: string): VolumeView[] =>
  catalog.lookup(volumesByName, name).map(volumeView)

/** Finds a service's own among the volumes of one name: the one that lists it, also from before a `stack rm`. */
export const findOwnVolume = (
  named: readonly VolumeView[],
  serviceName: string,
): VolumeView | undefined => named.find(({ body }) => body.Services.includes(serviceName))

/** The kept volumes of a task. An unassigned task has none yet. */
export const volumesOfTask = (catalog: CatalogReader, task: TaskView): VolumeView[] =>
  (task.body.KeptVolumes ?? []).flatMap((id) => volumeById(catalog, id) ?? [])

/**
 * Returns the name that a volume's home had before it was removed, or else its id. Undefined unless
 * the home was removed.
 */
export function removedHomeOf(
  catalog: CatalogReader,
  { home, body }: VolumeView,
): string | undefined {
  if (home === null || catalog.get('node', home) !== undefined) return undefined
  return body.RemovedHome?.ID === home ? body.RemovedHome.Name : home
}

/** Whether the tasks of a volume must be stopped, and none may be assigned, created or started. */
export const isHeld = (volume: VolumeView): boolean => findAwaited('task', volume) !== undefined

/** The directory or block device that a volume has on its home. It says nothing about other nodes. */
export const deviceAtHome = (
  observed: Observed,
  { name, home, body }: VolumeView,
): string | undefined =>
  (home === null ? undefined : observed.volumes.get(home)?.get(name)?.device) ?? body.Device

/** Builds the change that stores a new volume. */
export const createVolume = (id: string, body: Volume): Change => ({
  kind: 'create',
  object: newObject('volume', id, body),
})

/** Why the copy at a volume's home is not the valid one. */
export interface DataFault {
  readonly kind: 'deleted' | 'outdated' | 'unmounted' | 'incomplete'
  readonly text: string
  /** What brings the data back without a restore. */
  readonly repair?: string
  /** The hint that a node gives, which does not know the volume's other copies. */
  readonly remedy: Remedy
}

/**
 * Returns why the data at a volume's home is not valid, or null, by comparing its marker with the
 * catalog. A higher epoch is valid, because a transfer writes the marker before the catalog, and a
 * catalog can come from a snapshot.
 */
export function findDataFault(volume: VolumeView, record: VolumeRecord): DataFault | null {
  const { id, name, epoch } = volume
  const { marker, exists, isOpaque } = record
  if (exists && record.isShared === true && isOnSharedStorage(volume.body)) return null
  const ofFolder = marker?.id === id ? findFolderFault(volume, record) : null
  if (ofFolder !== null) return ofFolder
  if ((exists && isOpaque === true) || (marker?.id === id && marker.epoch >= epoch)) return null
  const remedy = namedRemedy('inspectVolume', name)
  if (marker?.id === id) return { kind: 'outdated', text: `volume ${name} has older data`, remedy }
  const text = `volume ${name} was deleted${exists ? ' and created again' : ''}`
  return { kind: 'deleted', text, remedy }
}

/**
 * Detects a data folder that is not mounted, or that a failed restore has left incomplete. The
 * marker lies beside the folder, so it does not prove that the data is in it.
 */
function findFolderFault(
  { name, epoch, body }: VolumeView,
  record: VolumeRecord,
): DataFault | null {
  if (record.isUnconfirmed === true && record.marker?.epoch !== epoch) {
    const text = `a failed restore of volume ${name} is not undone yet`
    const repair = "mount its disk if it has one, and wait; that node's log says what hinders it"
    return { kind: 'incomplete', text, repair, remedy: namedRemedy('awaitUndo', name) }
  }
  if (record.isOtherFolder !== true) return null
  // The text reaches the catalog, so it has no path from a record.
  const folder = body.Device ?? (record.device ? 'its device' : `volumes/${name}/_data`)
  const text = `volume ${name} is empty, because ${folder} is not the folder that had its data`
  const repair = 'mount its disk, and the task starts by itself'
  return {
    kind: 'unmounted',
    text,
    repair,
    remedy: namedRemedy('mountDisk', name),
  }
}

/**
 * Whether a volume lies on shared storage, so that meshd neither moves, backs up nor restores its
 * data.
 */
export const isOnSharedStorage = ({ IsShared, SharedInEpoch, Epoch }: Volume): boolean =>
  IsShared === true || SharedInEpoch === Epoch

/** Builds the change that replaces a volume's body. It applies only to the version that was read. */
export function updateVolume({ id, version }: VolumeView, body: Volume): Change {
  return putChange(newObject('volume', id, body), version)
}

/**
 * Returns the body with which an operator's choice of data takes effect, in a new epoch.
 *
 * @param home - The node whose copy becomes the valid one. With null, the scheduler chooses a node.
 * @param setup - `empty` starts without data; it is required if `home` is null.
 */
export function adoptedVolume(
  { body }: VolumeView,
  home: NodeId | null,
  setup: NonNullable<Volume['Setup']>,
): Volume {
  const { Transfer: _cancelled, IsShared: _shared, FormerHost: _imported, ...rest } = body
  const { HasHadData: _forgotten, ...empty } = rest
  return { ...(setup === 'empty' ? empty : rest), Home: home, Epoch: body.Epoch + 1, Setup: setup }
}
