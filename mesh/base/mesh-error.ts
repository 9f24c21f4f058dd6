/**
 * An expected failure of the environment (disk, network, engine, operator input), as data. The code
 * is stable API. The other fields are the details that an operator needs. The API server, `meshd`
 * and `meshctl` turn faults into messages, HTTP statuses and exit codes.
 */
export interface Fault {
  /** `area/what`, such as `raft/no-leader`. */
  readonly code: string
  readonly [fact: string]: unknown
}

/** The exception that carries a `Fault`. Its message is the code, followed by the details. */
export class MeshError<F extends Fault = Fault> extends Error {
  override readonly name = 'MeshError'
  readonly fault: F

  constructor(fault: F, options?: ErrorOptions) {
    super(formatFault(fault), options)
    this.fault = fault
  }
}

/** Whether `error` is a `MeshError` with the given code. */
export function isFault<Code extends string>(
  error: unknown,
  code: Code,
): error is MeshError<Fault & { code: Code }> {
  return error instanceof MeshError && error.fault.code === code
}

function formatFault(fault: Fault): string {
  const { code, ...details } = fault
  const pairs = Object.entries(details).map(([name, value]) => `${name}=${JSON.stringify(value)}`)
  return pairs.length === 0 ? code : `${code} (${pairs.join(', ')})`
}

/** Returns the message of a caught value, which need not be an `Error`. */
export const errorMessage = (error: unknown): string =>
  error instanceof Error ? error.message : String(error)
