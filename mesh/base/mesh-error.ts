/**
 * The second halves of the fault codes, by area. These are the mesh's own. A program that uses the
 * mesh adds its areas with `declare module`.
 */
export interface FaultAreas {
  readonly ca: 'unavailable'
  readonly catalog: 'claim-taken' | 'exists' | 'not-found' | 'version-conflict'
  readonly control: 'bad-message' | 'unreachable'
  readonly discovery: 'bad-answer' | 'bad-question'
  readonly join:
    | 'bad-reply'
    | 'clocks-differ'
    | 'data-path-port'
    | 'member-elsewhere'
    | 'no-path'
    | 'not-now'
    | 'other-cluster'
    | 'refused'
    | 'server-not-trusted'
    | 'token-malformed'
    | 'unreachable'
  readonly membership: 'bad-answer' | 'bad-question' | 'identity-in-use' | 'meta-too-long'
  readonly raft:
    | 'invalid-transaction'
    | 'malformed'
    | 'no-leader'
    | 'not-a-manager'
    | 'not-leader'
    | 'outcome-unknown'
    | 'overloaded'
    | 'stopped'
    | 'too-large'
    | 'unknown-entry'
    | 'unknown-snapshot'
  readonly recovery: 'no-state' | 'not-a-manager' | 'refused' | 'too-often'
  readonly renewal: 'not-trusted'
  readonly storage:
    | 'corrupt'
    | 'full'
    | 'hanging'
    | 'io'
    | 'key-missing'
    | 'locked'
    | 'newer-format'
    | 'sync-failed'
    | 'wrong-key'
  readonly transport:
    | 'bad-address'
    | 'cannot-listen'
    | 'failed'
    | 'not-served'
    | 'timeout'
    | 'unreachable'
}

/** The stable code of a fault, in the form `area/what`, such as `raft/no-leader`. */
export type FaultCode = {
  [Area in keyof FaultAreas]: `${Area}/${FaultAreas[Area]}`
}[keyof FaultAreas]

/**
 * An expected failure of the environment (disk, network, engine, operator input), as data. The code
 * is stable API. The other fields are the details that an operator needs. The API server, `meshd`
 * and `meshctl` turn faults into messages, HTTP statuses and exit codes.
 */
export interface Fault {
  readonly code: FaultCode
  /** What went wrong, as text for the operator. */
  readonly reason?: string | undefined
  /** What the operator can do about it, such as a command. */
  readonly hint?: string | undefined
  readonly [fact: string]: unknown
}

/** What is wrong and what to do about it, as the operator reads it. */
export interface Problem {
  /** What is wrong, in meshd's own words. */
  readonly what: string
  /** The cause. It may quote a container, a worker, an engine or an outside program. */
  readonly why?: string | undefined
  /** What to try. It comes only from meshd's own code, because an admin will run what it says. */
  readonly hint?: string | undefined
}

/** The part of a `Problem` that a caught error or a node's record gives. */
export type Cause = { readonly why: string; readonly hint?: string }

/** The exception that carries a `Fault`. Its message is the code, followed by the details. */
export class MeshError<F extends Fault = Fault> extends Error {
  /**
   * Makes `instanceof` narrow to `MeshError<Fault>`. By default it narrows to `MeshError<any>`,
   * whose code is not checked.
   */
  declare static [Symbol.hasInstance]: (value: unknown) => value is MeshError
  override readonly name = 'MeshError'
  readonly fault: F

  constructor(fault: F, options?: ErrorOptions) {
    super(formatFault(fault), options)
    this.fault = fault
  }
}

/** Whether `error` is a `MeshError` with the given code. */
export function isFault<Code extends FaultCode>(
  error: unknown,
  code: Code,
): error is MeshError<Fault & { code: Code }> {
  return error instanceof MeshError && error.fault.code === code
}

function formatFault(fault: Fault): string {
  const { code, ...details } = fault
  const pairs = Object.entries(details)
    .filter(([, value]) => value !== undefined)
    .map(([name, value]) => `${name}=${JSON.stringify(value)}`)
  return pairs.length === 0 ? code : `${code} (${pairs.join(', ')})`
}

/** Returns the message of a caught value, which need not be an `Error`. */
export const errorMessage = (error: unknown): string =>
  error instanceof Error ? error.message : String(error)

/** Returns the cause of a caught value. Only a `MeshError` has a hint; no message is searched for one. */
export function causeOf(error: unknown, fallbackHint = ''): Required<Cause> {
  if (!(error instanceof MeshError)) return { why: errorMessage(error), hint: fallbackHint }
  const { hint = fallbackHint, ...fault } = error.fault
  return { why: fault.reason ?? formatFault(fault), hint }
}

/**
 * Returns a caught value as one string, for a log or a message: a fault's reason and hint, joined by
 * `withRemedy`. Add context in front, so that the hint stays last.
 */
export const describeFault = (error: unknown): string => formatCause(causeOf(error))

/**
 * Joins a problem and its remedy as `problem (try: remedy)`. This form is for places that hold only
 * one string, such as `Status.Err` and a log line. It is for display: no code takes it apart.
 */
export const withRemedy = (problem: string, remedy = ''): string =>
  remedy === '' ? problem : `${problem} (try: ${remedy})`

/** Returns a problem as one string, in the form of `withRemedy`. */
export const formatProblem = ({ what, why, hint }: Problem): string =>
  withRemedy(why ? `${what}: ${why}` : what, hint)

/** Returns a cause as one string, in the form of `withRemedy`. */
export const formatCause = ({ why, hint }: Cause): string => withRemedy(why, hint)

/** Changes a text from outside meshd so that no part of it has the form of a remedy. */
export const asData = (text: string): string => text.replaceAll(/\(try:/gi, '(quoted:')

/** Joins the lines of a text, so that a text from elsewhere cannot begin a line such as `try:`. */
export const oneLine = (text: string): string => text.replaceAll(/\r?\n|[\p{Zl}\p{Zp}]/gu, ' ')

/** Replaces control characters, line separators and changes of the writing direction by spaces. */
export const printable = (text: string): string =>
  text.replaceAll(/[\p{Cc}\p{Zl}\p{Zp}\p{Bidi_Control}]/gu, ' ')

/**
 * Returns a text from outside meshd as a quotation on one line. The text cannot close it, or pose
 * as a remedy.
 */
export const quote = (text: string): string => JSON.stringify(printable(asData(text)))

/** Calls a parser that throws on malformed input, and returns null in that case. */
export function orNull<T>(parse: () => T): T | null {
  try {
    return parse()
  } catch {
    return null
  }
}
