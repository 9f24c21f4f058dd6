// The list of all copies of a volume. Every plan of a restore, and every hint that names one, comes from it.
import { nodeId, type NodeId } from '#mesh/base/ids.ts'
import type { CatalogReader } from '#mesh/catalog/types.ts'
import {
  isShrunken,
  repositoriesNamed,
  type Backup,
  type BackupRepository,
} from '../backup/repository.ts'
import { backupTargetByName } from '../backup/target.ts'
import { memoize } from '../catalog-object.ts'
import { formatRfc3339 } from '../formats/rfc3339.ts'
import { nodeById, type NodeView } from '../node.ts'
import { isPresent, presenceOf, type ClusterView, type VolumeRecord } from '../observed.ts'
import { serviceById } from '../service.ts'
import { tasksOfNode, type TaskView } from '../task.ts'
import { candidatesFor, type HomeCandidate } from './evidence.ts'
import { dataFolder, isExpiring, setAsideAtMs } from './folders.ts'
import { isKeptFolder } from './kept-folders.ts'
import { classifyTaskMounts } from './mounts.ts'
import { restorePointFolder, restorePointsOf, type RestorePoint } from './restore-point.ts'
import { servicesOfVolume } from './users.ts'
import { findDataFault, volumeById, volumesNamed, type VolumeView } from './volume.ts'

/**
 * What a copy of a volume's data is.
 *
 * - `live`: the data at the home, on which tasks start.
 * - `current`: another node has the marker of this epoch or a later one, as a home that has joined
 *   again.
 * - `former`: the data of an earlier home, as after a failover.
 * - `stray`: data under the volume's name that has no marker of it.
 * - `set-aside`: a folder that a move or a restore has left beside the data.
 * - `restore-point`: the data from before a deploy.
 */
export type CopyKind =
  | 'live'
  | 'current'
  | 'former'
  | 'stray'
  | 'set-aside'
  | 'restore-point'
  | 'backup'

/** One copy of a volume. What it says about a disk is the word of that node. */
export interface VolumeCopy {
  /** What `volume restore --from` takes: `NODE`, `NODE/FOLDER`, or the id of a backup. */
  readonly ID: string
  readonly Kind: CopyKind
  /** The name of its node or its backup target. */
  readonly Place: string
  /** The time of its last write, or of the backup. RFC 3339. Empty for the live copy, and until it is known. */
  readonly At: string
  /** Why it cannot be read now. Empty if it can. */
  readonly Unavailable: string
  /**
   * Where the copy lies: the node's id and name, and the entry of the volume's directory. All three
   * are empty for a backup, except `Node` for the backup of a per-node volume.
   */
  readonly NodeID: string
  readonly Node: string
  readonly Folder: string
  readonly HasData: boolean
  readonly SizeBytes: number | undefined
  /** The epoch in the copy's marker. */
  readonly Epoch?: number
  /** Of a `current` copy: what its marker proves. */
  readonly Proof?: HomeCandidate['kind']
  /** Of a restore point: its id, and the name of its stack or service. */
  readonly RestorePoint?: string
  readonly Owner?: string
  /** The number of the release that has made the restore point. The API adds it. */
  readonly Release?: number
  readonly IsVerified?: boolean
  readonly IsDump?: true
  /** The backup has lost most of its size, so no hint names it. */
  readonly IsShrunken?: true
  /** The backup is that of a removed volume of the same name. */
  readonly IsOfEarlierVolume?: true
}

/** Whether a node is removed or down. A node that a new leader has not seen yet is neither. */
export function isNodeLost({ catalog, observed }: ClusterView, id: NodeId): boolean {
  const presence = presenceOf(observed, id)
  const state = nodeById(catalog, id)?.state ?? 'down'
  return state === 'down' || (!isPresent(presence) && presence !== 'unseen')
}

/** Whether a node's daemon runs, but has not heard from its engine yet. After a reboot, it is still Down then. */
export function isNodeStarting({ catalog, observed }: ClusterView, id: NodeId): boolean {
  if (!nodeById(catalog, id) || presenceOf(observed, id) !== 'alive') return false
  const record = observed.nodes.get(id)
  return record === undefined || (!record.engineReady && record.phase === 'starting')
}

/** Whether a node may be the machine of an earlier entry, after `swarm leave` and a join. */
export const isLaterEntryOf = (node: NodeView, earlier: NodeView): boolean =>
  node.hostname === earlier.hostname && node.createdAtMs > earlier.createdAtMs

/**
 * The repositories of a volume, and those of removed volumes of its name. A kept folder also has the
 * backups that `mesh.backup.include` took of it before it had a home.
 */
export const repositoriesFor = (
  { catalog }: { readonly catalog: CatalogReader },
  owner: { readonly id: string | null; readonly name: string },
): BackupRepository[] =>
  repositoriesNamed(catalog, owner.name).filter(({ Volume, Mount, NextAtMs }) => {
    if (Volume?.Name === owner.name) {
      return Volume.ID === owner.id || volumeById(catalog, Volume.ID) === undefined
    }
    const hasEnded = Mount?.Source === owner.name && NextAtMs === undefined
    return hasEnded && isKeptFolder(owner.name) && volumeById(catalog, owner.id ?? '') !== undefined
  })

/** Whether a repository has the dumps that are stored beside a volume's files. That of a replica belongs to one volume. */
export const hasDumpsBeside = (
  { DumpOf, Volume }: Pick<BackupRepository, 'DumpOf' | 'Volume'>,
  { id, body }: VolumeView,
): boolean =>
  DumpOf !== undefined &&
  (DumpOf.VolumeID === id ||
    (Volume?.Name === `${DumpOf.Service}.dump` && body.Services.includes(DumpOf.Service)))

/**
 * Lists the copies of a volume, the newest first. It reads only the catalog and the nodes' records.
 *
 * @param volume - It need not be stored, and need not have a home.
 * @param hasRestorePoints - Adds those. An operator may choose one, but no hint or verdict relies on
 *   it, because no node reports that it is still there.
 */
export function listCopies(
  view: ClusterView,
  volume: VolumeView,
  { hasRestorePoints = false }: { readonly hasRestorePoints?: boolean } = {},
): VolumeCopy[] {
  const backups = repositoriesFor(view, volume).flatMap((repository) =>
    repository.Backups.map((backup) => backupCopy(view, volume, repository, backup)),
  )
  const isForced = volume.body.ForcedRecovery?.Epoch === volume.epoch
  const rankOf = ({ Kind, Epoch = 0, IsOfEarlierVolume }: VolumeCopy): number => {
    if (Kind === 'current') return isForced && Epoch > volume.epoch ? 0 : 2
    if (Kind === 'live') return 1
    return IsOfEarlierVolume ? 4 : 3
  }

  const onDisks = diskCopies(view, volume)
  const points = hasRestorePoints ? restorePointCopies(view, volume) : []
  return [...onDisks, ...points, ...backups]
    .map((copy) => ({ copy, rank: rankOf(copy), atMs: orderOf(copy, onDisks) }))
    .sort(
      (left, right) =>
        left.rank - right.rank ||
        Number(right.copy.Proof === 'valid') - Number(left.copy.Proof === 'valid') ||
        right.atMs - left.atMs ||
        left.copy.ID.localeCompare(right.copy.ID),
    )
    .map(({ copy }) => copy)
}

/**
 * Lists the copies of a name without a home. The data that a running task mounts is live, and the backups are those
 * that `mesh.backup.include` has taken on any node.
 */
export function listPerNodeCopies(view: ClusterView, volume: VolumeView): VolumeCopy[] {
  const { catalog } = view
  const mountsIt = (task: TaskView): boolean => {
    const service = serviceById(catalog, task.serviceId)
    const mounts = service && task.state === 'running' ? classifyTaskMounts(task, service) : []
    return mounts.some(({ source }) => source === volume.name)
  }
  const copies = listCopies(view, volume).map((copy): VolumeCopy => {
    const isLive = copy.Kind === 'stray' && tasksOfNode(catalog, nodeId(copy.NodeID)).some(mountsIt)
    return isLive ? { ...copy, Kind: 'live', At: '' } : copy
  })
  const backups = repositoriesNamed(catalog, volume.name).flatMap((repository) => {
    if (repository.Mount?.Source !== volume.name) return []
    const { ID: id = '', Name = '' } = repository.Volume ?? {}
    const Node = Name.slice(volume.name.length + 1)
    return repository.Backups.map((it) => ({ ...backupCopy(view, { id }, repository, it), Node }))
  })
  return [...copies, ...backups].toSorted((left, right) => timeOf(right) - timeOf(left))
}

/** Returns the time by which copies are compared. An unknown time counts as the latest. */
export const timeOf = ({ At }: VolumeCopy): number =>
  At === '' ? Number.MAX_SAFE_INTEGER : Date.parse(At)

/**
 * Returns the time by which a copy is sorted. A restore brings back old modification times, so a
 * state of the volume ranks above the states that its node has set aside before it, whatever their
 * last writes were.
 */
function orderOf(copy: VolumeCopy, onDisks: readonly VolumeCopy[]): number {
  if (copy.Kind !== 'former' && !isExpiring(copy.Folder)) return timeOf(copy)
  const leftAtMs = ({ Folder }: VolumeCopy): number => setAsideAtMs(Folder) ?? Infinity
  const earlier = onDisks.filter(
    (it) => it.NodeID === copy.NodeID && isExpiring(it.Folder) && leftAtMs(it) < leftAtMs(copy),
  )
  return Math.max(timeOf(copy), ...earlier.map((it) => timeOf(it) + earlier.length))
}

function diskCopies(view: ClusterView, volume: VolumeView): VolumeCopy[] {
  const { catalog, observed } = view
  const { name, home } = volume
  const homes = volumesNamed(catalog, name).map((other) => other.home)
  const candidates = new Set([...observed.volumes.keys(), ...(home === null ? [] : [home])])
  const hasCopy = (id: NodeId): boolean =>
    observed.volumes.get(id)?.get(name)?.exists === true && !homes.includes(id)
  const holders = [...candidates]
    .filter((id) => id === home || hasCopy(id))
    .flatMap((id) => nodeById(catalog, id) ?? [])

  // The former entry of a machine that has joined again describes the same disk as the new one.
  const isSuperseded = (node: NodeView): boolean =>
    node.id !== home &&
    isNodeLost(view, node.id) &&
    holders.some((other) => isLaterEntryOf(other, node))

  return holders
    .filter((node) => !isSuperseded(node))
    .flatMap((node) => {
      const record = observed.volumes.get(node.id)?.get(name)
      const isLost = isNodeLost(view, node.id)
      // A machine that has joined again has the name of its former entry, which is down.
      const isAmbiguous = holders.some(
        (other) =>
          other !== node && other.name === node.name && (isLost || !isNodeLost(view, other.id)),
      )
      const label = isAmbiguous ? node.id : node.name

      const copyOf = (Folder: string, Kind: CopyKind, atMs: number | undefined): VolumeCopy => ({
        ID: Folder === dataFolder ? label : `${label}/${Folder}`,
        Kind,
        Place: node.name,
        At: atMs === undefined ? '' : formatRfc3339(atMs),
        Unavailable: isLost ? `${node.name} is down` : '',
        NodeID: node.id,
        Node: node.name,
        Folder,
        HasData: true,
        SizeBytes: undefined,
      })

      const copies = (record?.folders ?? []).map((folder) => {
        const atMs = Math.min(setAsideAtMs(folder) ?? 0, record?.writtenAtMs?.[folder] ?? Infinity)
        return copyOf(folder, 'set-aside', atMs)
      })

      // A restore was interrupted while it replaced this data.
      if (record?.isUnconfirmed && record.marker?.epoch === 0) return copies
      const { Kind, ...marked } = classify(view, volume, node, record)
      const HasData =
        record?.hasData ?? (volume.body.HasHadData === true || volume.body.MarkerKey === undefined)
      // A move leaves an empty volume. Without a home, each node's volume is shown.
      if (HasData || Kind === 'live' || (home === null && copies.length === 0)) {
        const atMs = Kind === 'live' ? undefined : record?.writtenAtMs?.[dataFolder]
        const SizeBytes = record?.sizeBytes
        copies.push({ ...copyOf(dataFolder, Kind, atMs), HasData, SizeBytes, ...marked })
      }
      return copies
    })
}

/** By the id of a volume: the node that has its copy for a restore point. */
const homesIn = memoize(
  ({ Volumes }: RestorePoint) => new Map(Volumes.map((it) => [it.ID, it.Home])),
)

function restorePointCopies(view: ClusterView, { id, name, home }: VolumeView): VolumeCopy[] {
  const node = nodeById(view.catalog, home ?? '')
  if (node === undefined) return []
  // They lie beside the marker, so `docker volume rm` takes them too.
  const record = view.observed.volumes.get(node.id)?.get(name)
  if (record !== undefined && record.marker?.id !== id) return []

  return restorePointsOf(view.catalog).flatMap(([pointId, point]) => {
    if (point.Phase !== 'ready' || homesIn(point).get(id) !== home) return []

    const Folder = restorePointFolder(point)
    const owner = point.Owner ?? pointId
    return {
      ID: `${node.name}/${Folder}`,
      Kind: 'restore-point',
      Owner: serviceById(view.catalog, owner)?.name ?? owner,
      RestorePoint: point.Id,
      Place: node.name,
      At: formatRfc3339(point.FinishedAtMs ?? point.StepAtMs),
      Unavailable: isNodeLost(view, node.id) ? `${node.name} is down` : '',
      NodeID: node.id,
      Node: node.name,
      Folder,
      HasData: true,
      SizeBytes: undefined,
    }
  })
}

function classify(
  { catalog, observed }: ClusterView,
  volume: VolumeView,
  node: NodeView,
  record: VolumeRecord | undefined,
): Pick<VolumeCopy, 'Kind'> & Partial<VolumeCopy> {
  const { id, home, epoch, body } = volume
  const isHome = node.id === home
  const isLive =
    isHome && (!record || body.Setup !== undefined || findDataFault(volume, record) === null)
  if (isLive) return { Kind: 'live', Epoch: epoch }
  if (isHome && record?.isOtherFolder && record.marker?.id === id) {
    return { Kind: 'live', Epoch: epoch, HasData: true, Unavailable: 'its disk is not mounted' }
  }
  if (record?.marker?.id !== id) return { Kind: 'stray' }
  const Epoch = record.marker.epoch
  if (isHome || Epoch < epoch) return { Kind: 'former', Epoch }
  const [candidate] = candidatesFor(observed, [node], {
    id,
    body,
    users: servicesOfVolume(catalog, body),
  })
  return { Kind: 'current', Epoch, Proof: candidate?.kind ?? 'unproven' }
}

function backupCopy(
  view: ClusterView,
  { id }: Pick<VolumeView, 'id'>,
  { Target, Volume }: BackupRepository,
  backup: Backup,
): VolumeCopy {
  const store = backupTargetByName(view.catalog, Target)?.StoreNode
  const reasons = [
    store !== undefined && isNodeLost(view, store) && `the node of ${Target} is down`,
    backup.MissingSinceMs !== undefined &&
      (backup.IsUnreadable ? `${Target} cannot read it` : `${Target} does not have it`),
  ]
  return {
    ID: backup.ID,
    Kind: 'backup',
    Place: Target,
    At: formatRfc3339(backup.AtMs),
    Unavailable: reasons.find((reason) => reason !== false) ?? '',
    NodeID: '',
    Node: '',
    Folder: '',
    HasData: backup.Bytes !== 0,
    SizeBytes: backup.Bytes,
    IsVerified: backup.VerifiedAtMs !== undefined,
    ...(isShrunken(backup) && { IsShrunken: true }),
    ...(backup.IsDump && { IsDump: true }),
    ...(Volume?.ID !== id && { IsOfEarlierVolume: true }),
  }
}
