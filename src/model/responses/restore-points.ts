// The requests and responses of `/mesh/restore-points`.
import type { ServiceSpec } from '../docker.ts'
import type {
  OmittedData,
  RestorePointObstacle,
  RestorePointPhase,
} from '../volumes/restore-point.ts'

/** What a deploy says about itself before its first write. */
export interface RestorePointRequest {
  /** Its number, with which it marks the services. */
  readonly Deploy: number
  readonly ChangesImage: boolean
  /** The names of the services whose tasks it replaces. */
  readonly Replaced: readonly string[]
  /** The names of the services whose failed update may return the stack to the restore point. */
  readonly Undo: readonly string[]
  /** It changes only the services in `Undo`, and can submit its site before the others have started. */
  readonly IsJoint: boolean
}

/** A restore point, as operators see it. */
export interface RestorePointReport {
  readonly ID: string
  readonly Phase: RestorePointPhase
  /** The time since the copies were finished. Absent until then. */
  readonly AgeMs?: number
  readonly Volumes: readonly { readonly Name: string; readonly Node: string }[]
  /** The data that it lacks, each with the age of its newest backup if it has one. */
  readonly Omitted: readonly (OmittedData & { readonly BackupAgeMs?: number })[]
  /** The services that a rollback would change, with the spec that each would get. */
  readonly Specs: readonly ServiceSpec[]
  /** The names of the services for which the leader lets the site's new task wait. */
  readonly Dependencies?: readonly string[]
  /** Why a failed update does not return to it by itself. */
  readonly UndoObstacle?: string
  /** See `RestorePoint.Obstacle`. */
  readonly Obstacle?: RestorePointObstacle
  /** The folder in which a rollback sets the present data of each volume aside. */
  readonly SetAside?: string
}
