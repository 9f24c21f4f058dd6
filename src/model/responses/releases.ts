// The requests and responses of `/mesh/releases`.
import type { StackTicket } from '../cluster/stack-ticket.ts'
import type { ServiceDependency } from '../dependencies.ts'
import type { ApiHealth } from '../health.ts'
import type { DeployState, ServiceSpec } from '../docker.ts'
import type { Release, ReleaseEntry } from '../releases/release.ts'
import type { RollbackChoice } from '../releases/rollback-target.ts'
import type { ResponseWarnings } from '../warnings.ts'
import type { RestorePointReport } from './restore-points.ts'

/** One service of a deploy's files. */
export interface RequestedService {
  readonly Name: string
  readonly Dependencies: readonly ServiceDependency[]
  /** The spec to write. A job then runs. Absent if the service stays as it is. */
  readonly Spec?: ServiceSpec
  /** The `SpecVersion` of the service for which the client has made its plan, or 0 if there was none. */
  readonly SpecVersion: number
  /** As the header `X-Registry-Auth` of an update. */
  readonly RegistryAuth?: string
  readonly HasFailureAction?: true
  readonly StopsBefore?: readonly string[]
}

/** A deploy, whole. */
export interface DeployRequest extends StackTicket {
  /** Equal for the same files. */
  readonly Digest: string
  readonly FollowsSwarm?: true
  /** Absent if no new code runs. With `optional`, the deploy goes on if the restore point cannot be made. */
  readonly RestorePoint?: 'required' | 'optional'
  readonly Services: readonly RequestedService[]
  /** The names of the services to remove. */
  readonly Pruned: readonly string[]
  /** The new versions of the files' secrets and configs. */
  readonly Staged: NonNullable<Release['Staged']>
}

/** The response to a deploy or a rollback. */
export interface StoredRelease {
  /** The release to wait for. Null if nothing changes. */
  readonly Number: number | null
  /** The warnings about the specs, by the names of their services. */
  readonly Services: readonly (ResponseWarnings & { readonly Name: string })[]
}

/** A release as a list shows it. It has no value of a spec, apart from images. */
export interface ReleaseSummary extends Pick<
  Release,
  'Stack' | 'Number' | 'User' | 'State' | 'Cause' | 'Rollback'
> {
  readonly AgeMs: number
  readonly Health: ApiHealth
}

/** A row of a stack's history. */
export interface ReleaseRecord extends ReleaseSummary, Pick<Release, 'HasLostRestorePoint'> {
  /** The services that it has added, changed or left out. */
  readonly Changes: readonly {
    readonly Service: string
    readonly Kind: 'added' | 'changed' | 'left out'
  }[]
  /** The images that differ from those before it, each with the name of its service. */
  readonly Images: readonly { readonly Service: string; readonly Image: string }[]
  /** Whether the restore point that it has made still exists. */
  readonly HasRestorePoint: boolean
  /** Why a release that has succeeded can no longer be deployed. */
  readonly Obstacle?: string
}

/** How far one service of a release has come. */
export interface ServiceProgressReport extends Pick<ReleaseEntry, 'Name' | 'Action' | 'Obstacle'> {
  /** Absent until its turn has come, and if the release leaves it as it is. */
  readonly State?: DeployState
  /** The services that it depends on, and that have not completed. */
  readonly Awaited: readonly string[]
  /** It did not serve before the release. */
  readonly IsNew?: true
  /** The release deploys it. */
  readonly IsOwn?: true
}

/** A release as the command sees it that waits for it. */
export interface ReleaseProgress
  extends ReleaseSummary, Pick<Release, 'IsFinishing' | 'HasReturned'> {
  readonly IsNewest: boolean
  /** The number of the release whose own set is what ran before this one. */
  readonly WayBack?: number | undefined
  readonly Services: readonly ServiceProgressReport[]
  readonly RestorePoint?: RestorePointReport
}

/** What a rollback would do. */
export interface RollbackPlan {
  /** The number of the stack's newest release, for which the plan was made. */
  readonly Newest: number
  /** The release whose own set returns, or with `IsBefore` the one whose start does. */
  readonly Target: { readonly Number: number; readonly IsBefore: boolean }
  /** Whether this rollback with data is going on already, as the newest release. */
  readonly IsGoingOn: boolean
  /** Whether the newest release is going on or paused, so that the rollback would end it. */
  readonly IsUnfinished: boolean
  /** The specs that would be written. */
  readonly Specs: readonly ServiceSpec[]
  /** The names of the services that would stop. */
  readonly Stopped: readonly string[]
  /** The changes by hand that it would undo. */
  readonly Undone: readonly {
    readonly Name: string
    readonly Fields: readonly string[]
    readonly IsRemoved?: true
  }[]
  /** The restore point that it takes, or without `HasData` the one that `--data` would take with these specs. */
  readonly RestorePoint?: RestorePointReport
  /** The command that returns these specs with that restore point. Absent if no command does. */
  readonly DataCommand?: string
  /** The services at which the newest release has paused, each with the reason why it did not go back. */
  readonly Paused: readonly { readonly Name: string; readonly Obstacle: string }[]
  /** The number of a release that had failed before that restore point was made, and whose own one still exists. */
  readonly EarlierFailure?: number | undefined
}

/** A rollback whose plan a person has seen. It is refused if a release or the restore point has changed since. */
export interface StackRollbackRequest extends RollbackChoice, Pick<RollbackPlan, 'Newest'> {
  readonly RestorePoint?: string | undefined
}
