// The findings that are also alerts, and what the rules for alerts read.
import type { NodeId } from '#mesh/base/ids.ts'
import { quote } from '#mesh/base/mesh-error.ts'
import type { Examination, NodeObservation } from '#model/diagnosis/observations.ts'
import { summarizeError } from '#model/diagnosis/redaction.ts'
import type { Finding } from '#model/diagnosis/report.ts'
import type { AlertKind } from '#model/notify/alert.ts'
import { isPresent, presenceOf, type ClusterView, type NodeRecord } from '#model/observed.ts'

/** A finding that is worth a notification once it has lasted. */
export interface Condition extends Finding {
  readonly kind: AlertKind
  /** Identifies the subject among the subjects of its kind. */
  readonly id: string
  /** The name of the node, service, volume or certificate. */
  readonly subject: string
  /**
   * How long the condition must last before its alert fires, like `for` in a rule of Prometheus.
   * The default is `defaultHoldMs`.
   */
  readonly holdMs?: number
  /** Replaces `why` in a notification, which leaves the cluster; see `detailOfError`. */
  readonly detail?: string
  /**
   * Identifies one occurrence of the problem. An alert that is firing fires again when this
   * changes.
   */
  readonly occurrence?: string
}

/** A subject that cannot be judged now. Its alert stays as it is. */
interface Undecided extends Pick<Condition, 'kind' | 'id'> {
  readonly what?: never
}

/** What a rule tells the tracker of alerts about one subject. A healthy subject gets no verdict. */
export type Verdict = Condition | Undecided

/** Returns the verdict for a subject that cannot be judged now, which keeps its alert as it is. */
export const undecided = (kind: AlertKind, id: string): Verdict => ({ kind, id })

/** Whether the subject is known to have the problem. */
export const isCondition = (verdict: Verdict): verdict is Condition => verdict.what !== undefined

/** What every rule for an alert reads. An `Examination` has these fields too. */
export type HealthFacts = Pick<Examination, 'view' | 'nowMs' | 'caNotAfterMs'>

/** What one manager knows of itself. */
export interface ManagerFacts extends HealthFacts {
  readonly self: NodeId
  readonly hasLeader: boolean
  /**
   * Whether the manager cannot write its Raft log. A sole manager still leads then, but stores no
   * alert.
   */
  readonly isStalled: boolean
  /** The names of its controllers whose passes keep ending with a bug. */
  readonly failing: readonly string[]
  readonly certificate: NodeObservation['certificate']
}

/**
 * How long a condition must last before its alert fires, unless its rule says otherwise. Longer
 * than an election, the restart of a daemon, or the start of a stack in the wrong order.
 */
export const defaultHoldMs = 60_000
/** How long an alert waits if planned work may be its cause, such as work on a drained node. */
export const maintenanceMs: number = 30 * 60_000
/** A past event stays a condition for this long, so that the next leader reports it if this leader does not. */
export const eventConditionMs: number = 5 * 60_000

/** Returns the record of a node that is present. The last record of an absent node says nothing. */
export const liveRecordOf = ({ observed }: ClusterView, id: NodeId): NodeRecord | undefined =>
  isPresent(presenceOf(observed, id)) ? observed.nodes.get(id) : undefined

/**
 * Returns the detail for an error that may quote the output of a task or of another program.
 *
 * @param command - The command that shows the whole error.
 */
export function detailOfError(error: string, command: string): string {
  const summary = summarizeError(error)
  // The first words alone, such as `create v`, do not name the cause.
  if (/^[^:(]+$/.test(summary) && error.replace(/^"/, '').startsWith(`${summary}: `)) {
    return `${quote(`${summary}: …`)}; the rest may quote a secret, so only ${command} shows it`
  }
  if (summary !== '') return quote(summary)
  return error && `its error may quote a secret, so only ${command} shows it`
}
