// The input of the tracker: what is wrong at this moment.
import { summarizeError } from '#model/diagnosis/redaction.ts'
import type { Finding } from '#model/diagnosis/report.ts'
import type { AlertKind, AlertText } from '#model/notify/alert.ts'

/** A problem that exists now, or one that cannot be judged now. */
export interface AlertCondition {
  /** See `Alert.Key`. */
  readonly key: string
  /** Null if it is undecided. */
  readonly problem: AlertProblem | null
}

/** A problem, and when it is worth a message. */
export interface AlertProblem extends AlertText {
  /** How long it must last before it is reported, like `for` in a rule of Prometheus. */
  readonly holdMs: number
  /** See `Alert.Occurrence`. */
  readonly Occurrence?: string
}

/** Longer than an election, the restart of a daemon, or the start of a stack in the wrong order. */
export const defaultHoldMs = 60_000
/** The time for work on a drained node. */
export const maintenanceMs: number = 30 * 60_000

/** @param id - Identifies the subject among those of its kind. */
export const present = (id: string, problem: AlertProblem): AlertCondition => ({
  key: `${problem.Kind}/${id}`,
  problem,
})

/** Keeps the alert of a subject as it is. */
export const undecided = (kind: AlertKind, id: string): AlertCondition => ({
  key: `${kind}/${id}`,
  problem: null,
})

/** Words a finding of the doctor. Its whole problem is the title. */
export function textOf(
  { Severity, Problem, Remedy }: Finding,
  Detail = '',
): Omit<AlertText, 'Kind' | 'Subject'> {
  return { Severity, Title: Problem.charAt(0).toUpperCase() + Problem.slice(1), Detail, Remedy }
}

/**
 * Returns the detail for an error that may quote the output of a task or of another program.
 *
 * @param command - The one that shows the whole error.
 */
export const detailOfError = (error: string, command: string): string =>
  error && (summarizeError(error) || `its error may quote a secret, so only ${command} shows it`)
