// The responses that the proxy generates itself, which Envoy calls local replies.
import { STATUS_CODES } from 'node:http'
import type { FailureKind } from '../../wire/ingress-counts.ts'

/** A response that the proxy generates instead of forwarding one from a task. */
export interface LocalReply {
  readonly status: number
  /** Shown to the client. It is a constant, and never contains bytes of the request. */
  readonly reason: string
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
  414: reply(414, 'bad-request', 'the request target is too long'),
  417: reply(417, 'bad-request', 'only the expectation 100-continue is supported'),
  431: reply(431, 'bad-request', 'the request head is too large'),
  501: reply(501, 'bad-request', 'the method or transfer coding is not supported'),
  505: reply(505, 'bad-request', 'only HTTP/1.1 and HTTP/1.0 are supported'),
}

const responseTimeoutReason = 'the task did not respond in time'

/** All other replies, by cause. */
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
  upstreamReset: reply(502, 'broken-answer', 'the task closed the connection without a response'),
  malformedResponse: reply(502, 'broken-answer', 'the task sent an invalid response'),
}

/** Returns the header fields and the plain-text body of a reply, for a codec to encode. */
export function renderLocalReply(
  { status, reason }: LocalReply,
  requestId: string,
): { readonly fields: Readonly<Record<string, string>>; readonly body: string } {
  const body = `${status} ${STATUS_CODES[status]}: ${reason} (request ${requestId})\n`
  const fields = {
    'Content-Type': 'text/plain; charset=utf-8',
    'Cache-Control': 'no-store',
    'Content-Length': String(body.length),
    'X-Request-Id': requestId,
  }
  return { fields, body }
}
