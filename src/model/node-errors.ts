// Writes and reads the errors in the records and responses of nodes. The text of such an error is
// data, and is shown as a quotation. Only the remedy beside it leads to a hint.
import {
  asData,
  causeOf,
  describeFault,
  formatCause,
  MeshError,
  printable,
  quote,
  withRemedy,
  type Cause,
} from '#mesh/base/mesh-error.ts'
import { wordRemedy, type Remedy } from './remedies.ts'

/** An error that a node reports to others. */
export interface NodeError {
  readonly text: string
  readonly remedy?: Remedy | undefined
}

/** An error that has a remedy, and is told from others by its class and not by a fault's code. */
export class RemediableError extends Error {
  readonly remedy: Remedy | undefined

  constructor(message: string, remedy?: Remedy) {
    super(message)
    this.remedy = remedy
  }
}

/**
 * Converts a caught value to the error that this node reports. A hint that has no code stays in
 * the text.
 *
 * @param prefix - Context to put in front of the text.
 */
export function toNodeError(error: unknown, prefix = ''): NodeError {
  const carrier =
    error instanceof MeshError ? error.fault : error instanceof RemediableError && error
  const remedy = carrier && carrier.remedy
  if (!remedy) return { text: prefix + describeFault(error) }
  return { text: prefix + causeOf(error).why, remedy }
}

/** Joins an error of this node and its remedy, for a log or a message. */
export const formatNodeError = ({ text, remedy }: NodeError): string =>
  withRemedy(text, wordRemedy(remedy))

/**
 * Reads an error that a node reports. Use it as
 * `{ what: 'overlay networks are not available', ...readNodeError(error, remedy, 'read its log') }`.
 *
 * @returns `why`, the text as a quotation on one line, and `hint`, the words of the remedy, or else
 *   `fallback`.
 */
export const readNodeError = (
  text: string,
  remedy: Remedy | undefined,
  fallback = '',
): Required<Cause> => ({ why: quote(text), hint: wordRemedy(remedy) || fallback })

/** Formats an error that a node reports as one string: the quotation, and the remedy. */
export const showNodeError = (text: string, remedy: Remedy | undefined): string =>
  formatCause(readNodeError(text, remedy))

/** Quotes a task's `Status.Err`, which is already joined with its remedy for display. */
export const quoteTaskError = (err: string): string => JSON.stringify(printable(err))

/** Returns a path that a node reports. It is quoted if it could be read as words of the sentence. */
export const showPath = (path: string): string => (/^[\w/.@+-]+$/.test(path) ? path : quote(path))

/**
 * Formats a node's warnings about a port. Most are plain states. Only the first can be an error
 * with a remedy, and is then quoted.
 */
export function showPortWarnings(port: {
  readonly Warnings: readonly string[]
  readonly Remedy?: Remedy | undefined
}): string {
  const show = (warning: string, at: number): string =>
    at === 0 && port.Remedy ? showNodeError(warning, port.Remedy) : asData(warning)
  return port.Warnings.map(show).join('; ')
}
