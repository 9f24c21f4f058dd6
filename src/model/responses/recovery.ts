// The requests and responses of restores, failovers and the recovery of a cluster.
import type { ChangedImage } from '../backup/image-sets.ts'
import type { ShrunkenRun } from '../backup/size-check.ts'
import type { VolumeCopy } from '../volumes/copies.ts'

/** One backup that was chosen for one volume. Times are RFC 3339. */
export interface ChosenBackup {
  readonly Volume: string
  readonly Target: string
  readonly Repository: string
  readonly Snapshot: string
  readonly TakenAt: string
  readonly IsVerified: boolean
  readonly IsDump: boolean
  /** The size of its data, if that is known. */
  readonly Bytes?: number
  /** `UID.GID` of the `userns-remap` under which it was taken, or empty. Absent unless its target has shown it. */
  readonly IdRange?: string
}

/** One copy on a node's disk that was chosen for one volume. */
export interface ChosenCopy extends VolumeCopy {
  readonly Volume: string
}

/** Narrows the choice of a backup. The default is the newest one on any target. */
export interface BackupFilter {
  /** The newest backup up to this RFC 3339 time, or the id of a backup. */
  readonly At?: string | undefined
  readonly Target?: string | undefined
}

/** The body of `POST /mesh/volumes/{reference}/restore` and `/failover`. */
export interface VolumeRestoreRequest extends BackupFilter {
  /** The copy on a node's disk to restore from, by its `ID`. */
  readonly From?: string | undefined
  /** The named volume starts without data. */
  readonly Empty?: boolean | undefined
  /** Restores only the named volume. The other volumes of its task keep their data. */
  readonly Only?: boolean | undefined
  /** The name of a new volume that receives the data. For a stack, that of the stack whose volumes do. */
  readonly As?: string | undefined
  readonly Node?: string | undefined
  /**
   * Confirms the restore by repeating the `Backups` of an earlier response. Without them, nothing
   * is changed.
   */
  readonly Confirmed?: readonly ChosenBackup[] | undefined
  /** With `Confirmed`, for a stack: the `NodeID` of each part, by the first of its `VolumeIDs`. */
  readonly ConfirmedNodes?: Readonly<Record<string, string>> | undefined
}

/** What a restore will do, or has begun to do. */
export interface VolumeRestorePlan {
  /**
   * The volumes that are restored from a backup. Each volume that shares a task with the named
   * volume is here, in `Copies` or in `Emptied`.
   */
  readonly Backups: readonly ChosenBackup[]
  readonly Copies: readonly ChosenCopy[]
  readonly Emptied: readonly string[]
  /** The volumes that receive the data. */
  readonly VolumeIDs: readonly string[]
  /** A transfer copies the data. Otherwise the node continues with what it has, or with nothing. */
  readonly IsCopied: boolean
  readonly IsHomeDown: boolean
  /** The home is not only down, but was removed, so it cannot return. */
  readonly IsHomeRemoved?: true
  /** The name and id of the node that receives the data. Empty if the scheduler chooses it. */
  readonly Node: string
  readonly NodeID: string
  /** The name of the current home, or its id if it was removed. Empty if the volume is new. */
  readonly Home: string
  /** The services whose image has changed since the backups were taken. Absent if there are none. */
  readonly ChangedImages?: readonly ChangedImage[]
  readonly ShrunkenRun?: ShrunkenRun
  /** With `ShrunkenRun`, in a failover: the command that restores these volumes, and none whose home is up. */
  readonly RestoreCommand?: string
  /** The services that will be restarted. */
  readonly Services: readonly string[]
  readonly Warnings: readonly string[]
  /** The manager's time. */
  readonly Now: string
  /**
   * The id of the transfer that has begun. Only after a request with `Confirmed`, and only if the
   * data is copied.
   */
  readonly TransferID?: string
}

/** What the restore of a stack will do, or has begun to do. */
export interface StackRestorePlan {
  /** The stack whose volumes are replaced. */
  readonly Stack: string
  /** The restores that begin, one for the volumes of each task. */
  readonly Parts: readonly VolumeRestorePlan[]
  /** The volumes for which the tasks wait. An earlier request has begun those that are not `planned`. */
  readonly Volumes: readonly {
    readonly ID: string
    readonly Name: string
    readonly State: 'planned' | 'running' | 'restored'
  }[]
  /** The names or paths of the stack's mounts that keep their data. */
  readonly LeftAlone: readonly string[]
  /** The warnings about the stack as a whole. Each part has its own too. */
  readonly Warnings: readonly string[]
}

/** The body of `POST /mesh/backups/restore`, which restores a bind mount or a per-node volume. */
export interface MountRestoreRequest extends BackupFilter {
  /** The mount to restore, as `SOURCE@NODE`. */
  readonly Name: string
  /** The name of a new volume that receives the data. */
  readonly As?: string | undefined
  /** The node that receives the data. The default is the node in `Name`. */
  readonly Node?: string | undefined
  /** Carries the restore out. Without it, only the plan is returned. */
  readonly IsConfirmed?: boolean
}

/** What the restore of an included mount will do, or has begun to do. */
export interface MountRestorePlan {
  readonly Backup: ChosenBackup
  readonly ShrunkenRun?: ShrunkenRun
  /** The name of the repository whose report has the outcome. */
  readonly Repository: string
  /** The path or the volume that receives the data. */
  readonly Into: string
  readonly Node: string
  readonly NodeID: string
  readonly Warnings: readonly string[]
  /** The manager's time. */
  readonly Now: string
}

/** The body of `POST /mesh/recovery`. */
export interface RecoveryRequest {
  readonly Address: string
  readonly Password: string
  /** The content of the target's secret. */
  readonly Credentials?: string | undefined
  /** Selects the newest backup up to this RFC 3339 time, or the backup with this id. */
  readonly At?: string | undefined
  /** Makes the recovery a drill: the cluster never writes to the backup targets that it gets. */
  readonly IsDrill?: boolean | undefined
  /**
   * Confirms the recovery by repeating the `Snapshot` of an earlier response. Without it, nothing
   * is changed.
   */
  readonly Confirmed?: string | undefined
}

/** A volume whose home is not a node of this cluster. */
export interface LostVolume {
  readonly ID: string
  readonly Name: string
  /** The id of the node that has the name of its former home. */
  readonly NodeID?: string
  /** The time of the newest backup that the saved state lists. The target may have a later one. */
  readonly BackupAt?: string
  /** The run of that backup has a shrunken one, so an operator must choose the run. */
  readonly HasShrunkenRun?: true
  /** A constraint of one of its services that keeps its backup from every node. */
  readonly TiedBy?: { readonly Service: string; readonly Constraint: string }
  /** The name of a node that still has its valid copy. No backup is then restored. */
  readonly FoundOn?: string
  /**
   * An operator must choose the data, because the node in `FoundOn` cannot prove that its copy is
   * valid, or a constraint excludes that node.
   */
  readonly NeedsAdoption?: true
}

/** An included bind mount or per-node volume of a lost cluster. */
export interface LostMount {
  /** The mount's name, `SOURCE@NODE`. */
  readonly Name: string
  /** The names of the services that the recovery has stopped for it, and that have not been started since. */
  readonly Services: readonly string[]
  /** It has been restored, or the operator has started one of its services. */
  readonly IsSettled: boolean
  /** It is a volume that has data on its node, which may be newer than any backup. */
  readonly HasData: boolean
}

/** What a recovery will do, or has done. */
export interface RecoveryPlan {
  readonly Snapshot: string
  readonly TakenAt: string
  readonly Now: string
  /** The name of the target that has the given address. */
  readonly Target: string
  /** An earlier recovery has restored the state, which now stays as it is. */
  readonly IsResumed: boolean
  /** The numbers of objects in the backup, by kind. */
  readonly Counts: Readonly<Record<'service' | 'network' | 'secret' | 'config', number>>
  readonly Volumes: readonly LostVolume[]
  /**
   * The lost cluster's bind mounts and per-node volumes that were backed up. Only after a request
   * with `Confirmed`.
   */
  readonly Mounts?: readonly LostMount[]
  /**
   * Only from a worker. With `Confirmed`, it has left its cluster and created an empty one, to which the
   * client sends the request again.
   */
  readonly Takeover?: {
    /** The names of its managers, which do not answer. */
    readonly Managers: readonly string[]
    /** The names of the other workers that still run. */
    readonly Workers: readonly string[]
  }
  /** This node stops the lost cluster's nodes when they reach it. Only after a request with `Confirmed`. */
  readonly StopsFormerNodes?: true
  /** The names of former nodes that no node of this cluster has. */
  readonly MissingNodes: readonly string[]
  /** Warnings for the operator. Absent if there are none. */
  readonly Warnings?: readonly string[]
}

/** One entry of `GET /mesh/backups/passwords`: what restic needs, besides the credentials. */
export interface RepositoryPassword {
  readonly Target: string
  readonly Name: string
  /** restic's `--repo`. For a `node:` target, a path on that node. */
  readonly Repository: string
  readonly Password: string
}

/** The response header of `GET /mesh/volumes/{reference}/dump`: a `DumpOrigin`, as JSON in Base64. */
export const dumpOriginHeader = 'mesh-dump-origin'

/** The backup that a downloaded dump comes from. */
export interface DumpOrigin {
  readonly Backup: ChosenBackup
  readonly Warnings: readonly string[]
  /** The manager's time. */
  readonly Now: string
}
