import { retryWhile } from '#mesh/base/backoff.ts'
import type { ErrorParts } from '#model/responses/system.ts'

/** Why an API call failed. */
export type ClientFault =
  /** The connection failed, or the server is not a meshd. */
  | {
      readonly kind: 'unreachable'
      readonly host: string
      readonly reason: string
      readonly hint?: string
    }
  /** The daemon sent an error response. `code` is stable, and the texts are for the user. */
  | ({ readonly kind: 'refused'; readonly status: number } & ErrorParts)

/** The error with which every method of `MeshClient` rejects. */
export class ClientError extends Error {
  override readonly name = 'ClientError'
  readonly fault: ClientFault

  constructor(fault: ClientFault) {
    super(fault.kind === 'refused' ? fault.what : `${fault.host}: ${fault.reason}`)
    this.fault = fault
  }
}

/** Returns the daemon's error response, or undefined if `error` is anything else. */
export const refusalOf = (error: unknown) =>
  error instanceof ClientError && error.fault.kind === 'refused' ? error.fault : undefined

/** Whether `error` is a 404 response. */
export const isNotFound = (error: unknown): boolean => refusalOf(error)?.status === 404

/** Turns a 404 response into null, and throws any other error again. */
export function nullIfNotFound(error: unknown): null {
  if (isNotFound(error)) return null
  throw error
}

/** Whether an update failed because the object changed after it was read. */
export const isOutOfSequence = (error: unknown): boolean =>
  refusalOf(error)?.code === 'api/out-of-sequence' ||
  // A real Swarm sends no code.
  refusalOf(error)?.what.endsWith('update out of sequence') === true

/** Whether the cluster is unavailable, which a later attempt may find resolved. */
export const isTransient = (error: unknown): boolean =>
  error instanceof ClientError && (error.fault.kind === 'unreachable' || error.fault.status === 503)

const maxAttempts = 4

/** Repeats a read-modify-write while it loses to a concurrent update, at most 4 times. */
export const retryOutOfSequence = <T>(write: () => Promise<T>): Promise<T> =>
  retryWhile(isOutOfSequence, maxAttempts, write)
