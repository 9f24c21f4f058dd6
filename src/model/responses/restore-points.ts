// The responses of `/mesh/restore-points`.
import type { ServiceSpec } from '../docker.ts'
import type {
  OmittedData,
  RestorePointObstacle,
  RestorePointPhase,
} from '../volumes/restore-point.ts'

/** A restore point, as operators see it. */
export interface RestorePointReport {
  readonly ID: string
  readonly Phase: RestorePointPhase
  /** The time since the copies were finished. Absent until then. */
  readonly AgeMs?: number
  readonly Volumes: readonly { readonly Name: string; readonly Node: string }[]
  /** The data that it lacks, each with the age of its newest backup if it has one. */
  readonly Omitted: readonly (OmittedData & { readonly BackupAgeMs?: number })[]
  /** For the restore point of a service: the spec that a rollback would give it, if that is another. */
  readonly Specs: readonly ServiceSpec[]
  /** The names of other owners' services that use its volumes. A releaser does not get them. */
  readonly OtherUsers?: readonly string[]
  /** See `RestorePoint.Obstacle`. */
  readonly Obstacle?: RestorePointObstacle
  /** The folder in which a rollback sets the present data of each volume aside. */
  readonly SetAside?: string
}
