// What each check of the doctor declares.
import type { ClusterPortKind, Examination } from '#model/diagnosis/observations.ts'
import { listOf, type Finding, type NodeProblem } from '#model/diagnosis/report.ts'

/** One row of the doctor's report. */
export interface DoctorCheck {
  /** Scripts rely on it. */
  readonly name: string
  /** Whether a worker skips the check, because its catalog has only parts of the objects. */
  readonly needsManager?: boolean
  /** Whether it judges the nodes' observations, so that a node without one is a gap. */
  readonly needsNodes?: boolean
  /** Returns the problems, without those that `reachability` explains. */
  findings(examination: Examination, reachability: Reachability): readonly Finding[]
  /** Names what was checked, or why nothing was. */
  summary(examination: Examination): CheckSummary
  /** Lists what it has no evidence of. A check with a gap is never `ok`. */
  gaps?(examination: Examination, findings: readonly Finding[]): readonly Gap[]
}

/** A part of a check that was not checked. It is printed as `what (why)`. */
export interface Gap {
  readonly what: string
  readonly why: string
}

/** Returns one gap for all of `names`, or none if there are none. */
export const gapOf = (prefix: string, names: readonly string[], why: string): Gap[] =>
  names.length === 0 ? [] : [{ what: `${prefix} ${listOf(names)}`.trim(), why }]

/** The reason of a gap whose probes have failed for a cause that another check reports. */
export const explainedElsewhere = 'another finding explains it'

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
  /** The ids of nodes that are off, stopped, starting or hung. */
  readonly down: ReadonlySet<string>
  /** Whether a finding covers this port between two nodes, in either direction. */
  isBlocked(kind: ClusterPortKind, one: string, other: string): boolean
}
