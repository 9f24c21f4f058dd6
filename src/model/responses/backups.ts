// The requests and responses of `/mesh/backups` and `/mesh/backup-targets`.
import type { Problem } from '#mesh/base/mesh-error.ts'
import type { BackupRepository, BackupRun } from '../backup/repository.ts'
import type { BackupTarget } from '../backup/target.ts'
import type { ApiHealth } from '../health.ts'
import type { BackupMethod } from '../labels/backup-labels.ts'

/** A backup target as the API returns it, without its password. */
export type ApiBackupTarget = Omit<
  BackupTarget,
  'Password' | 'HostKeys' | 'StoreRemovedAtMs' | 'IsPasswordGiven'
>

/** The body of `POST /mesh/backup-targets`. */
export interface NewBackupTarget {
  readonly Name: string
  readonly Address: string
  readonly Secret?: string | undefined
  readonly Schedule?: string | undefined
  readonly TimeZone?: string | undefined
  /**
   * The password of the backups that the address already has. By default, a new password is
   * generated.
   */
  readonly Password?: string | undefined
}

/** The body of `POST /mesh/backup-targets/{name}/update`. An absent field stays as it is, and an empty `Secret` is removed. */
export type BackupTargetUpdate = {
  readonly [Field in 'Address' | 'Secret' | 'Schedule' | 'TimeZone']?: string | undefined
}

/** One entry of `GET /mesh/backups/gaps`: a writable mount that no backup holds. */
export interface SkippedMount {
  readonly Service: string
  /** The name of the volume or the path, or the mount's target if it has neither. */
  readonly Mount: string
  readonly Reason: string
  readonly Remedy: string
  /** A label has decided that. Only a request with `excluded` gets such entries. */
  readonly IsExcluded?: true
}

/** The response to `POST /mesh/backup-targets`. */
export interface AddedBackupTarget {
  /** The target's password, if it was newly generated. No other response has it. */
  readonly Password?: string
  /** The repositories that will get backups. */
  readonly Repositories: readonly BackupReport[]
  readonly Skipped: readonly SkippedMount[]
  readonly Warnings: readonly string[]
}

/**
 * The state of the backups in one repository.
 *
 * - `pending`: the first backup has yet to end.
 * - `off`: a label excludes the volume from the target, or no task uses the included mount.
 *   `removed`: the volume no longer exists.
 * - `shrunken`: the newest backup has lost most of its size, and no operator has accepted that.
 * - `unrestorable`: the last trial restore failed.
 */
export type BackupStatus =
  | 'ok'
  | 'pending'
  | 'off'
  | 'removed'
  | 'failed'
  | 'empty'
  | 'shrunken'
  | 'overdue'
  | 'unrestorable'

/** One entry of `GET /mesh/backups`: a repository. */
export interface BackupReport extends Omit<
  BackupRepository,
  'Run' | 'Restore' | 'Labels' | 'Expired'
> {
  /** The name of the volume's home. */
  readonly Node?: string
  readonly Services: readonly string[]
  readonly Method?: BackupMethod | 'dump'
  readonly Status: BackupStatus
  /** What is wrong. Present exactly if the status is an error. */
  readonly Problem?: string
  /** What to try, if `Problem` is in a manager's own words. The error of a run has its `Remedy`. */
  readonly Hint?: string | undefined
  /** `Problem` is one of the target, and so that of all its repositories. */
  readonly IsTargetProblem?: true
  /** Why no run can start or go on now, such as a home that is down. */
  readonly Obstacle?: Problem
  readonly Running?: { readonly ID: string; readonly Action: BackupRun['Action'] }
}

/** A report with the verdict of the doctor's rules. */
export interface JudgedBackup extends BackupReport {
  readonly Health: ApiHealth
}

/** What `doctor` knows about backups. Volumes and services are given by name. */
export interface BackupOverview {
  readonly reports: readonly BackupReport[]
  readonly keptVolumes: number
  readonly skipped: readonly SkippedMount[]
  /** The services with backup labels that have no target, or no kept volume. */
  readonly unserved: readonly string[]
  /** The volumes of services whose only target is their own home. */
  readonly storedAtHome: readonly string[]
}
