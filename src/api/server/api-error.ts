import { causeOf, MeshError } from '#mesh/base/mesh-error.ts'
import type { ErrorParts, ErrorResponse } from '#model/responses/system.ts'
import { engineError, invalidArgument, rpcError, type SwarmError } from './swarm-errors.ts'

/** An error with its HTTP status, which is not repeated in the JSON body. */
export interface ErrorBody extends ErrorParts {
  readonly status: number
  /** Swarm's message for the same error. By default, the parts are joined. */
  readonly message?: string
}

/** Thrown by a handler to send an error response. */
export class ApiError extends Error {
  override readonly name = 'ApiError'
  readonly body: ErrorBody

  constructor(body: ErrorBody) {
    super(formatErrorMessage(body))
    this.body = body
  }

  /** Gives the error Swarm's status and `message`, if Swarm has it too. The other parts stay. */
  asInSwarm(error: SwarmError | null): ApiError {
    return new ApiError({ ...this.body, ...error })
  }
}

/** Joins the parts into the single `message` that Docker's clients show. */
function formatErrorMessage({ what, why, hint }: ErrorBody): string {
  const reasons = [why, hint].filter((part) => part !== undefined && part !== '')
  return [what, ...reasons.map(capitalize)].join('. ')
}

/** Returns the JSON body of an error response. */
export function renderError(error: ErrorBody): ErrorResponse {
  const { status: _status, ...parts } = error
  return { message: formatErrorMessage(error), ...parts }
}

/**
 * Capitalises the first word of a sentence. It leaves a word such as `n1`, `shop_db` or `meshd` as
 * it is, because that is a name.
 */
const capitalize = (text = ''): string =>
  text.replace(/^(?!mesh(?:d|ctl)\b)[a-z](?=[a-z']*(?:[ ,;]|$))/, (first) => first.toUpperCase())

/** 400: the request is malformed or invalid. */
export const badRequest = (what: string, why?: string, hint?: string): ApiError =>
  new ApiError({ status: 400, code: 'api/bad-request', what, why, hint })

/** 400, where `what` is the description of SwarmKit's error `InvalidArgument`. */
export const invalid = (what: string, why?: string, hint?: string): ApiError =>
  badRequest(what, why, hint).asInSwarm(invalidArgument(what))

/** 403: the request is valid, but the cluster does not allow it. */
export const forbidden = (what: string, why?: string, hint?: string): ApiError =>
  new ApiError({ status: 403, code: 'api/forbidden', what, why, hint })

/** 404: the request names something that does not exist. */
export const missing = (what: string, why?: string, hint?: string): ApiError =>
  new ApiError({ status: 404, code: 'api/not-found', what, why, hint })

/** 404, in Docker's wording. */
export const notFound = (kind: string, reference: string): ApiError =>
  missing(`${kind} ${reference} not found`)

/**
 * 400: several objects match a name or a prefix of an id.
 *
 * @param choices - The ids of those objects, as a list in words.
 */
export const ambiguous = (kind: string, reference: string, count: number, choices = ''): ApiError =>
  badRequest(
    `${kind} ${reference} is ambiguous`,
    `${count} objects match it${choices && `: ${choices}`}`,
    'use the full ID',
  ).asInSwarm(engineError(`${kind} ${reference} is ambiguous (${count} matches found)`))

/** 409: the request conflicts with the state of the cluster. */
export const conflict = (what: string, why?: string, hint?: string): ApiError =>
  new ApiError({ status: 409, code: 'api/conflict', what, why, hint })

/** 413: the request, or what it would store, exceeds a limit. */
export const tooLarge = (what: string, hint: string): ApiError =>
  new ApiError({ status: 413, code: 'api/too-large', what, hint })

/** 501: Docker supports this and meshd does not yet. Such input is rejected, never ignored. */
export const notImplemented = (what: string, hint?: string): ApiError =>
  new ApiError({ status: 501, code: 'api/no-effect-yet', what, hint })

/** 503: the request may succeed later, or on another node. */
export const unavailable = (what: string, why?: string, hint?: string): ApiError =>
  new ApiError({ status: 503, code: 'api/unavailable', what, why, hint })

/** The response to an exception that no handler expected. */
export const internalError: ErrorBody = {
  status: 500,
  code: 'api/bug',
  what: 'internal error in meshd',
}

/** Converts an `ApiError` or a `MeshError` to a response. Returns null for any other error. */
export function toErrorBody(error: unknown): ErrorBody | null {
  if (error instanceof ApiError) return error.body
  if (!(error instanceof MeshError)) return null
  const { code, reason: _reason, hint: _hint, remedy: _remedy, ...details } = error.fault
  // A reason such as `EIO` means little without the other details, which only the message has.
  const hasDetails = Object.keys(details).length > 0
  const { why, hint } = causeOf(error)
  const what = hasDetails ? error.message : why
  return knownErrorBody(error) ?? { status: 500, code, what, ...(hint && { hint }) }
}

/** Swarm's error for a request that needs a manager and was sent to a worker. */
export const notManagerError: SwarmError = engineError(
  "This node is not a swarm manager. Worker nodes can't be used to view or modify cluster state. Please run this command on a manager node or promote the current node to a manager.",
  503,
)

/**
 * Swarm's message for a cluster without a leader. Swarm sends it with 500, and meshd with 503,
 * which tells a client to try again.
 */
const noLeaderText =
  "The swarm does not have a leader. It's possible that too few managers are online. Make sure more than half of the managers are online."

function knownErrorBody(error: MeshError): ErrorBody | null {
  const { code } = error.fault
  // oxlint-disable-next-line typescript/switch-exhaustiveness-check -- other faults are a plain 500
  switch (code) {
    case 'raft/no-leader':
      return {
        ...rpcError('Unknown', noLeaderText),
        status: 503,
        code,
        what: 'the cluster has no leader, so nothing was read or written',
        why: describeUnreachable(error.fault['unreachable']),
        hint: 'restore a majority of the managers; running services are not affected',
      }

    case 'raft/stopped':
      return {
        status: 503,
        code,
        what: 'this manager is stopping, so nothing was read or written',
        hint: 'run the command on another manager',
      }

    case 'raft/outcome-unknown':
      return {
        status: 503,
        code,
        what: 'it is not known whether the change took effect',
        why: error.fault.reason ?? 'the leader was lost before it confirmed the commit',
        hint: 'inspect the object, and repeat the request if the change is missing',
      }

    case 'raft/overloaded':
      return {
        status: 503,
        code,
        what: 'the managers are overloaded, so nothing was read or written',
        why: error.fault.reason ?? 'this manager has too many pending requests',
        hint: 'try again in a moment; running services are not affected',
      }

    case 'storage/full':
      return {
        status: 507,
        code,
        what: 'the disk of this manager is full, so nothing was written',
        why: describeFreeSpace(error.fault),
        hint: 'free some disk space; writes resume within seconds, and running tasks stay',
      }

    case 'storage/hanging':
      return {
        status: 503,
        code,
        what: 'the disk of this manager hangs, so nothing was read or written',
        why: `a write to ${String(error.fault['where'])} has not completed for more than 5 s`,
        hint: 'read `dmesg` there, or run the command on another manager',
      }

    case 'raft/too-large':
      return {
        status: 413,
        code,
        what: 'the change is too large for one Raft log entry',
        why: `it has ${String(error.fault['bytes'])} bytes, and the limit is ${String(error.fault['limitBytes'])}`,
      }

    case 'raft/not-a-manager':
      return { ...notManagerError, code, what: 'This node is not a swarm manager' }

    default:
      return null
  }
}

function describeFreeSpace(fault: MeshError['fault']): string {
  const { where, freeBytes, reserveBytes } = fault
  const reservedMb = Number(reserveBytes) >> 20
  return `${String(where)} has ${String(freeBytes)} bytes left, and the last ${reservedMb} MB are reserved for elections and for replacing tasks`
}

function describeUnreachable(unreachable: unknown): string {
  const names = Array.isArray(unreachable) ? unreachable.map(String) : []
  if (names.length === 0) return 'no leader was elected within 4 s'
  return `managers that cannot be reached: ${names.join(', ')}`
}

/** Whether `error` is an `ApiError` with this HTTP status. */
export const hasStatus = (error: unknown, status: number): boolean =>
  error instanceof ApiError && error.body.status === status
