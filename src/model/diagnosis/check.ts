// What each check of the doctor declares.
import type { ClusterPortKind, Examination } from './observations.ts'
import type { Finding, NodeProblem } from './report.ts'

/** One row of the doctor's report. */
export interface DoctorCheck {
  /** Scripts rely on it. */
  readonly name: string
  /** Whether a worker skips the check, because its catalog has only parts of the objects. */
  readonly needsManager?: boolean
  /** Returns the problems, without those that `reachability` explains. */
  findings(examination: Examination, reachability: Reachability): readonly Finding[]
  /** Names what was checked, or why nothing was. */
  summary(examination: Examination): CheckSummary
}

/** A check that is skipped has the status `skipped`, unless it has findings. */
export type CheckSummary = string | { readonly skipped: string }

/** The summary of a check that a worker cannot run. */
export const skippedOnWorker: CheckSummary = { skipped: 'needs a manager' }

/** What the probes between nodes show. It lets a check omit the consequences of an outage. */
export interface Reachability {
  /** The nodes that did not respond, each with the likely cause. */
  readonly nodeProblems: readonly NodeProblem[]
  /** The cluster ports that are blocked, and the paths that lose large packets. */
  readonly pathFindings: readonly Finding[]
  /** The ids of nodes that are off, stopped or hung. */
  readonly down: ReadonlySet<string>
  /** Whether a finding covers this port between two nodes, in either direction. */
  isBlocked(kind: ClusterPortKind, one: string, other: string): boolean
}
