// The responses that the proxy generates itself, which Envoy calls local replies.
import { STATUS_CODES } from 'node:http'
import type { FailureKind, RefusalReason } from '#wire/ingress-series.ts'
import type { IngressErrorEvent } from '#wire/ingress-errors.ts'
import type { ConnectFailure } from '../../upstream/connector.ts'
import { isForwardingLoop } from './forwarding.ts'
import type { RequestHead, TextFields } from './message.ts'

/** A response that the proxy generates instead of forwarding one from a task. */
export interface DirectResponse {
  readonly status: number
  /**
   * The explanation that the client is shown. It is a constant, and never contains bytes of the
   * request.
   */
  readonly reason: string
  /** The code of `reason` in `GET /mesh/ingress`. */
  readonly code?: IngressErrorEvent['Code']
  /** Further header fields, without those that describe the framing or the connection. */
  readonly fields?: TextFields
  /**
   * The body, with one character for each byte. If absent, the body is a line of text with
   * `reason`.
   */
  readonly body?: string
  /** The client must use a new connection for further requests. */
  readonly endsConnection?: boolean
}

/** A response of the proxy to a request that has failed. */
export interface LocalReply extends DirectResponse {
  /** The failure counter that the reply increments. */
  readonly kind: FailureKind
}

const reply = (status: number, kind: FailureKind, reason: string): LocalReply => ({
  status,
  reason,
  kind,
})

/** The replies to an invalid request head, by status. */
export const invalidHeadReplies = {
  400: reply(400, 'bad-request', 'the request head is malformed'),
  417: reply(417, 'bad-request', 'only the expectation 100-continue is supported'),
  431: reply(431, 'bad-request', 'the request head is too large'),
  501: reply(501, 'bad-request', 'the method or transfer coding is not supported'),
  505: reply(505, 'bad-request', 'only HTTP/1.1 and HTTP/1.0 are supported'),
}

const responseTimeoutReason = 'the task did not respond in time'

/**
 * The proxy's own replies to failed requests, by cause. Invalid heads have `invalidHeadReplies`.
 */
export const localReplies = {
  headTimeout: reply(408, 'client-timeout', 'the request head did not arrive in time'),
  bodyTimeout: reply(408, 'client-timeout', 'the request body did not arrive in time'),
  malformedBody: reply(400, 'bad-request', 'the request body is malformed'),
  truncatedBody: reply(400, 'client-gone', 'the request body is incomplete'),
  bodyTooLarge: reply(413, 'bad-request', 'the request body exceeds the limit of this service'),
  loopDetected: reply(508, 'bad-request', 'the request has already passed through this port'),
  maxForwardsReached: reply(200, 'bad-request', 'Max-Forwards is 0'),
  responseTimeout: reply(504, 'answer-timeout', responseTimeoutReason),
  halfCloseTimeout: reply(504, 'client-timeout', responseTimeoutReason),
  noService: reply(404, 'no-task', 'the service no longer publishes this port'),
  noTask: reply(503, 'no-task', 'no task of this service is ready'),
  connectFailed: reply(502, 'connect', 'no task accepts a connection'),
  exhausted: reply(503, 'exhausted', 'this node is out of descriptors, local ports or memory'),
  noBufferSpace: reply(507, 'exhausted', 'this node has no space to buffer the body'),
  responseTooLarge: reply(500, 'broken-answer', 'the response exceeds the limit of this route'),
  upstreamReset: reply(502, 'broken-answer', 'the task closed the connection without a response'),
  incompleteResponse: reply(502, 'broken-answer', 'the response of the task is incomplete'),
  malformedResponse: reply(502, 'broken-answer', 'the task sent an invalid response'),
}

const retryLater = (status: number, kind: FailureKind, reason: string): LocalReply => ({
  ...reply(status, kind, reason),
  fields: [['Retry-After', '1']],
})
const busyUpstream = retryLater(503, 'exhausted', 'this service has too many requests in progress')
const busySource = retryLater(429, 'bad-request', 'this client has too many requests in progress')
const noHeadMemory = retryLater(429, 'bad-request', 'too many large request heads are in progress')

/** Returns the reply to a request that a limit has refused, or null if none has. */
export function refusalReplyOf(reason: RefusalReason | null): LocalReply | null {
  if (reason === null) return null
  if (reason === 'upstream-share') return busyUpstream
  return reason === 'header-memory' ? noHeadMemory : busySource
}

/** The reply for each reason why no connection was made. */
export const connectFailureReplies: Readonly<Record<ConnectFailure, LocalReply>> = {
  'no-service': localReplies.noService,
  'no-task': localReplies.noTask,
  'still-starting': retryLater(503, 'no-task', 'this service is still starting'),
  overloaded: busyUpstream,
  connect: localReplies.connectFailed,
  'timed-out': reply(504, 'connect', 'the server did not accept a connection in time'),
  exhausted: localReplies.exhausted,
  reset: localReplies.upstreamReset,
}

/**
 * Returns the reply and the log detail for a response that has not begun in time. Without a timeout
 * label, only a client that has sent FIN can meet this, and the task is not at fault.
 */
export const lateResponseOf = (timeoutMs: number | null): readonly [LocalReply, string] =>
  timeoutMs === null
    ? [localReplies.halfCloseTimeout, 'no response yet, and the client has closed its side']
    : [localReplies.responseTimeout, `no response within response-timeout (${timeoutMs} ms)`]

/** What the log says about an upstream stream that ended without a response. */
export const resetDetails = {
  closed: 'the task closed the connection before the response head was complete',
  closedInBody: 'the task closed the connection before the response body was complete',
  reset: 'the connection to the task was reset or lost',
  refused: 'the task refused the HTTP/2 stream',
} as const

/**
 * Returns the reply for a valid request that must not be forwarded, or null.
 *
 * @param via - The pseudonym of its upstream in Via, if it has one.
 */
export function rejectionOf(
  { fields, maxForwards, framing }: RequestHead,
  via: Uint8Array | null,
  maxBodyBytes: number | null,
): LocalReply | null {
  if (via !== null && isForwardingLoop(fields, via)) return localReplies.loopDetected
  if (maxForwards === 0) return localReplies.maxForwardsReached
  const isTooLarge = maxBodyBytes !== null && typeof framing === 'number' && framing > maxBodyBytes
  return isTooLarge ? localReplies.bodyTooLarge : null
}

/** Returns the header fields and the plain-text body of a reply, for a codec to encode. */
export function renderLocalReply(
  { status, reason, fields = [], body }: DirectResponse,
  requestId: string,
): { readonly fields: TextFields; readonly body: string } {
  // RFC 9110 §6.4.1.
  if (status === 204 || status === 304) return { fields, body: '' }
  if (body !== undefined) return { fields: [...fields, ['Content-Length', `${body.length}`]], body }
  const text = `${status} ${STATUS_CODES[status] ?? 'Error'}: ${reason} (request ${requestId})\n`
  const defaults: TextFields = [
    ['Content-Type', 'text/plain; charset=utf-8'],
    ['Cache-Control', 'no-store'],
    ['Content-Length', String(text.length)],
    ['X-Request-Id', requestId],
  ]
  const names = new Set(fields.map(([name]) => name.toLowerCase()))
  const missing = defaults.filter(([name]) => !names.has(name.toLowerCase()))
  return { fields: [...missing, ...fields], body: text }
}
