// The `backup-repository` kind: the backups of one volume, or of the cluster's state, on one target,
// and the run that a node is to perform on them. It holds no password.
import type { NodeId } from '#mesh/base/ids.ts'
import type { CatalogReader, Change, StoredObject } from '#mesh/catalog/types.ts'
import type { NodeError } from '../node-errors.ts'
import type { Remedy } from '../remedies.ts'
import { memoize, newObject, typedBody } from '../catalog-object.ts'
import type { ContainerSettings } from '../container-spec.ts'
import type { ResourceLimits } from '../task-spec.ts'

/** The catalog kind of backup repositories. For the id, see `repositoryId`. */
export const repositoryKind = 'backup-repository'

declare module '../catalog-object.ts' {
  interface BodyByKind {
    readonly [repositoryKind]: BackupRepository
  }
}

/** The name of the repository of the cluster's state. */
export const stateRepositoryName = 'cluster'

/**
 * The name of a volume's repository. It has a part of the id, so that a new volume of the same name
 * cannot displace the backups of an earlier one.
 */
export const volumeRepositoryName = (name: string, id: string): string =>
  `${name.startsWith('/') ? `folder-${pathInName(name)}` : `volume-${name.slice(0, 100)}`}-${id.slice(0, 8)}`

/** Shortens a path or a volume's name to a part of a repository's name. It cannot be reversed. */
export const pathInName = (path: string): string =>
  path
    .replace(/^\//, '')
    .replaceAll(/[^\w-]/g, '_')
    .slice(-60)

/**
 * The folder of the target that takes a volume's backups in one epoch. Each folder is a restic repository
 * with a key of its own, so a former home can neither open nor damage the backups of a later one.
 */
export const epochFolder = (name: string, epoch: number): string =>
  epoch > 1 ? `${name}.${epoch}` : name

/** Returns the volume's epoch from the name of a backup folder. It reverses `epochFolder`. */
export const epochOfFolder = (folder: string): number => Number(/\.(\d+)$/.exec(folder)?.[1] ?? 1)

/** The folder of the target that holds a backup. */
export const folderOf = ({ Name }: Pick<BackupRepository, 'Name'>, backup?: Backup): string =>
  backup?.Folder ?? Name

/** Lists the folders of a repository's backups, that of the newest first. */
export const foldersOf = (repository: Pick<BackupRepository, 'Name' | 'Backups'>): string[] => [
  ...new Set(repository.Backups.map((backup) => folderOf(repository, backup))),
]

/** Returns the name of the repository that has this folder in one of its epochs. */
export const repositoryOfFolder = (folder: string): string => folder.replace(/\.\d+$/, '')

/** Whether `folder` is that of any epoch of this repository. */
export const hasFolder = ({ Name }: BackupRepository, folder: string): boolean =>
  repositoryOfFolder(folder) === Name

/** The id of a repository's object in the catalog, or of the access to one folder. */
export const repositoryId = (target: string, name: string): string => `${target}/${name}`

/** The run that has taken several volumes at one instant. See `complete-runs.ts`. */
export interface SharedRun {
  readonly ID: string
  /**
   * The number of volumes that the run is to have on this target. A volume without an earlier backup does not
   * count and has no `Size`, so that one which cannot be backed up does not hold the others back.
   */
  readonly Size?: number
}

/** One backup: a volume's data in a run that succeeded. */
export interface Backup {
  /** The first 8 digits of restic's snapshot id. The backups of an unchanged volume share a snapshot. */
  readonly ID: string
  /** The folder of the target that holds the snapshot. Absent if it is the repository's name. */
  readonly Folder?: string
  /** When the data was copied. It lies within the run, by the leader's clock. */
  readonly AtMs: number
  /** Absent if the volume had a run of its own, and in the backups of releases before 1.4. */
  readonly Run?: SharedRun
  /** The size of the data before compression, if it is known. */
  readonly Bytes?: number
  /** The snapshot holds the file `dump`, the output of `mesh.backup.dump`, and not `_data`. */
  readonly IsDump?: boolean
  /** When a manager found its snapshot on the target. */
  readonly ConfirmedAtMs?: number
  /** When a trial restore of it last succeeded. */
  readonly VerifiedAtMs?: number
  /**
   * Since when the backup has been missing from the target, as while the target's disk is not
   * mounted. Retention does not count a missing backup.
   */
  readonly MissingSinceMs?: number
  /** With `MissingSinceMs`: the target has its snapshot, but restic cannot read that. It stays listed. */
  readonly IsUnreadable?: true
  /** The size of the last large backup, if this one has lost most of that and no operator has accepted it. */
  readonly ShrunkFromBytes?: number
  /** It was the last large backup before a shrunken one. Retention spares it until an operator accepts the change. */
  readonly IsSpared?: true
  /** A person or a deploy asked for it, so it stays for some days whatever follows. */
  readonly IsRequested?: true
  /** The id of its images; see `image-sets.ts`. */
  readonly ImageSet?: string
}

/** The images of services, by the services' names. */
export type ImageSet = Readonly<Record<string, string>>

/** Whether a backup has lost most of its size. It is neither good nor verified; see `size-check.ts`. */
export const isShrunken = (backup?: Backup): boolean => backup?.ShrunkFromBytes !== undefined

/**
 * What a run does: `backup` takes a backup, and `verify` is a trial restore of the newest backup.
 */
export type BackupAction = 'backup' | 'verify'

/** Why a target has not taken a backup: it has said that it has no room, or for any other reason. */
export type UploadFailure = 'full' | 'failed'

/** A bind mount or a per-node volume on one node. It has no home, and no object in the catalog. */
export interface NodeMount {
  readonly Node: NodeId
  /** An absolute path, or the name of a volume. It comes from a spec. */
  readonly Source: string
}

/** The restore of a backup of a `NodeMount`. */
export interface MountRestore extends BackupRun {
  readonly Action: 'restore'
  readonly Snapshot: string
  /** The path or the volume that receives the data. */
  readonly Into: string
  /** When the leader first saw that the restoring node is down. Absent while the node is up. */
  readonly DownAtMs?: number
}

/**
 * A backup, trial restore or restore that one node is to perform. Volumes that are taken together have
 * runs with the same id on all targets, and are copied once.
 */
export interface BackupRun {
  readonly ID: string
  /** What the run does. `restore` is only in `BackupRepository.Restore`. */
  readonly Action: BackupAction | 'restore'
  readonly Node: NodeId
  readonly StartedAtMs: number
  /** The folder that the run writes or reads. */
  readonly Folder: string
  /**
   * Present in the second step of a backup, whose `Node` is a manager. It confirms the newest backup
   * and removes expired ones. With `Error` the snapshot is incomplete, and only that is removed.
   */
  readonly Pruning?: Partial<RunError> & {
    /** Why no snapshot was stored. The step removes what has expired all the same, to make room. */
    readonly Upload?: UploadFailure
    /**
     * The step only confirms the backup and removes nothing, because the repository has been pruned today,
     * or a restore is reading it.
     */
    readonly IsReadOnly?: true
    /**
     * The step is a retry, so an earlier attempt may have removed backups without reporting that.
     */
    readonly IsRepeated?: boolean
  }
  /** The `Backup.Run` of its backup. */
  readonly Shared?: SharedRun
  /** The newest snapshot, if the target has confirmed it within a day. A node reports it again for unchanged data. */
  readonly Base?: string
  /** Present if the run has several nodes. They finish their copies once it has a time, so that their pauses overlap. */
  readonly Instant?: { readonly AtMs?: number }
  /** The next run is due soon, so the node keeps its copy to build on. */
  readonly KeepsCopy?: true
  /** The volume has had a backup, so no limit of size applies to it. */
  readonly WasBackedUp?: true
  /** The dump command whose output the backup stores, and the service in whose task it runs. */
  readonly Dump?: {
    readonly ServiceID: string
    readonly Command: string
    /** The service has just woken, so its task may not be ready for the command yet. */
    readonly IsWaking?: true
  }
  readonly Checks?: readonly TrialCheck[]
  /** The id of the images that ran when a backup began. */
  readonly ImageSet?: string
  /** Those images themselves, in a run that 1.3 has started. */
  readonly Images?: ImageSet
  /** The leader is still adding volumes to the run, so its node must not begin. See `start-runs.ts`. */
  readonly IsPending?: true
  /** The restore point whose copy the backup stores in place of the present data, and when that was finished. */
  readonly RestorePoint?: { readonly ID: string; readonly AtMs: number }
}

/** The `mesh.backup.verify` of one service, with the parts of its spec that a worker may lack. */
export interface TrialCheck {
  readonly ServiceID: string
  readonly Command: string
  /** The command expects a dump, and not the volume's files. */
  readonly IsDump: boolean
  /** Where the service mounts the volume. */
  readonly Target: string
  /** The part of a kept folder that the service mounts. */
  readonly Subpath?: string
  readonly Image: string
  readonly Env: readonly string[]
  readonly User: string
  readonly Dir: string
  /** The resource and security limits of the check's container. */
  readonly Limits: TrialLimits
}

/**
 * The resource and security limits of a service's tasks. They also confine the container that
 * checks the data which those tasks have written.
 */
export interface TrialLimits {
  readonly Resources: ResourceLimits
  readonly Settings: Pick<ContainerSettings, (typeof trialSettings)[number]>
  /** Docker's security options, from the service's labels. */
  readonly SecurityOptions: readonly string[]
}

/**
 * The container settings that the check of a trial restore inherits from its service. `ReadOnly` is
 * left out, because a check lacks the mounts in which such a task writes temporary files.
 */
export const trialSettings = [
  'CapabilityAdd',
  'CapabilityDrop',
  'Groups',
  'OomScoreAdj',
  'Privileges',
  'Ulimits',
] as const

/** What went wrong in a run, and what to try. */
export interface RunError {
  readonly Error: string
  readonly Remedy?: Remedy | undefined
}

/** Converts a node's error to the fields of a run's result. */
export const toRunError = ({ text, remedy }: NodeError): RunError => ({
  Error: text,
  ...(remedy && { Remedy: remedy }),
})

/** Returns only the error of a result with its remedy, or undefined if it has none. */
export const runErrorOf = ({ Error, Remedy }: Partial<RunError> = {}): RunError | undefined =>
  Error === undefined ? undefined : toRunError({ text: Error, remedy: Remedy })

/** How the last run of an action ended. */
export interface BackupOutcome {
  readonly RunID: string
  readonly EndedAtMs: number
  /** Whether the run succeeded. `empty`: there was no data, so nothing was stored. */
  readonly Result: 'succeeded' | 'failed' | 'empty'
  /** What went wrong. A run that succeeded has one if its cleanup failed, or found earlier backups missing. */
  readonly Error?: string
  readonly Remedy?: Remedy | undefined
  /** The number of runs in a row that did not succeed, this one included. */
  readonly Failures: number
}

/** The last run of an action was interrupted. It has no outcome, and the leader repeats it. */
export interface RunInterruption extends RunError {
  readonly RunID: string
  readonly AtMs: number
  /**
   * The number of interrupted runs in a row. It is 0 once the leader has stopped repeating a trial
   * restore.
   */
  readonly Count: number
}

/** The body of a `backup-repository` object. It outlives its volume, but not its target. */
export interface BackupRepository {
  readonly Target: string
  readonly Name: string
  /**
   * The volume that is backed up. Absent for the cluster's state. With `Mount`, the name is
   * `SOURCE@NODE`, and no volume has the id.
   */
  readonly Volume?: { readonly ID: string; readonly Name: string }
  readonly Mount?: NodeMount
  /**
   * Present if the repository has the dumps of a service beside its files. They are taken on the home of the
   * volume with this id. `Volume` then only names them, and no volume has its id.
   */
  readonly DumpOf?: { readonly Service: string; readonly VolumeID: string }
  /** The `mesh.backup` labels of the volume's services. They stay in force when those are removed. */
  readonly Labels?: Readonly<Record<string, string>>
  /** The backups, the last one taken first. Only the leader adds one, and at most one for each run. */
  readonly Backups: readonly Backup[]
  /** The ids of the snapshots that have left `Backups`, and that the next pruning removes. */
  readonly Expired?: readonly string[]
  /** When a pruning last succeeded. */
  readonly PrunedAtMs?: number
  /** Of the cluster's state: a digest of the specs and homes that its last run has taken. */
  readonly StateDigest?: number
  /** The containers that could write to the data during the last backup, because they are no tasks. */
  readonly UnpausedWriters?: readonly string[]
  /** The images of the backups that 1.3 has taken, by their `ImageSet`. */
  readonly ImageSets?: Readonly<Record<string, ImageSet>>
  /** The next backup is one that a person or a deploy has asked for. */
  readonly IsNextRequested?: true
  /** The id of the last restore point that a run has tried to store. */
  readonly LastRestorePoint?: string
  /** The folders to which a lost cluster may have added backups that are not listed. The next backup lists those. */
  readonly RecoveredFolders?: readonly string[]
  /** With `Mount`: the ids of the services that a recovery has stopped until the mount is restored. */
  readonly AwaitedBy?: readonly string[]
  /** When the next scheduled backup is due. Absent if there is none. */
  readonly NextAtMs?: number
  /** The actions that an operator has asked for, and that have not started. */
  readonly Requested?: readonly BackupAction[]
  readonly Run?: BackupRun
  /**
   * The restore of the mount that is under way. It is apart from `Run`, because the node that had
   * the mount may be gone.
   */
  readonly Restore?: MountRestore
  readonly Outcomes: { readonly [Action in BackupRun['Action']]?: BackupOutcome }
  readonly Interruptions?: { readonly [Action in BackupRun['Action']]?: RunInterruption }
}

const bodiesOf = memoize((objects: readonly StoredObject[]): readonly BackupRepository[] =>
  objects.map((object) => typedBody(repositoryKind, object)),
)

/** Lists the repositories of all targets. A worker has only those on which it is to run. */
export const repositoriesOf = (catalog: CatalogReader): readonly BackupRepository[] =>
  bodiesOf(catalog.list(repositoryKind))

/** Builds the change that replaces a stored repository. It applies only to the version in `catalog`. */
export function updateRepository(catalog: CatalogReader, body: BackupRepository): Change {
  const id = repositoryId(body.Target, body.Name)
  const object = newObject(repositoryKind, id, body)
  return { kind: 'update', object, ifVersion: catalog.get(repositoryKind, id)?.version ?? null }
}

/** Lists a volume's repositories: one on each target that it is or was backed up to. */
export const repositoriesOfVolume = (
  catalog: CatalogReader,
  volumeId: string,
): readonly BackupRepository[] => byVolumeId(repositoriesOf(catalog)).get(volumeId) ?? []

const byVolumeId = memoize((all: readonly BackupRepository[]) =>
  Map.groupBy(all, ({ Volume }) => Volume?.ID),
)

/** Lists the repositories whose volume or included mount has this name. */
export const repositoriesNamed = (
  catalog: CatalogReader,
  name: string,
): readonly BackupRepository[] => byName(repositoriesOf(catalog)).get(name) ?? []

const byName = memoize((all: readonly BackupRepository[]) => {
  const groups = new Map<string | undefined, BackupRepository[]>()
  for (const it of all) {
    const names = new Set([it.Volume?.Name, it.Mount?.Source])
    for (const name of names) groups.getOrInsert(name, []).push(it)
  }
  return groups
})

/** The id of the volume on whose home a repository's runs take place. */
export const sourceVolumeIdOf = ({ DumpOf, Volume }: BackupRepository): string =>
  DumpOf?.VolumeID ?? Volume?.ID ?? ''

/** Whether a target has a backup of a volume's files. */
export const wasBackedUp = (catalog: CatalogReader, volumeId: string): boolean =>
  repositoriesOfVolume(catalog, volumeId).some(({ Backups }) => Backups.some((it) => !it.IsDump))

/** The newest good backup in any of these repositories. */
export const lastBackupOf = (repositories: readonly BackupRepository[]): Backup | undefined =>
  newest(repositories.flatMap(({ Backups }) => Backups.find((it) => !isShrunken(it)) ?? []))

/** The newest backup in any of these repositories that passed a trial restore, and is not missing. */
export const lastVerifiedOf = (repositories: readonly BackupRepository[]): Backup | undefined =>
  newest(
    repositories.flatMap(
      ({ Backups }) =>
        Backups.find((it) => it.VerifiedAtMs !== undefined && it.MissingSinceMs === undefined) ??
        [],
    ),
  )

/** The backup that the last trial restore read, if that failed. */
export const unrestorableOf = ({
  Backups,
  Outcomes: { verify },
}: Pick<BackupRepository, 'Backups' | 'Outcomes'>): Backup | undefined =>
  verify?.Result === 'failed' ? Backups.find(({ AtMs }) => AtMs <= verify.EndedAtMs) : undefined

/** Why old backups were not removed, if nothing else is wrong with the last backup. */
export const cleanupErrorOf = ({
  Backups,
  Outcomes: { backup },
}: Pick<BackupRepository, 'Backups' | 'Outcomes'>): string | undefined =>
  backup?.Result === 'succeeded' && Backups.every((it) => it.MissingSinceMs === undefined)
    ? backup.Error
    : undefined

const newest = (backups: readonly Backup[]): Backup | undefined =>
  backups.toSorted((left, right) => right.AtMs - left.AtMs)[0]
