import type { DialFailure } from '#platform/io/byte-stream.ts'
import { isDialTimeout } from '../upstream/connect-timeout.ts'
import type { ConnectFailure } from '../upstream/connector.ts'
import type { DirectResponse, LocalReply } from '../http/message/local-reply.ts'
import type { HttpDeps } from './http-context.ts'
import type { OutgoingRequest } from './outgoing-request.ts'
import type { RequestRecord } from './request-record.ts'

/** A dial that has failed. */
interface FailedDial {
  readonly task: string
  readonly cause: string
  readonly isTimeout: boolean
}

/** Whether a task's response with this status joins the list of recent errors. */
export const isListedStatus = (status: number): boolean =>
  status === 404 || (status >= 500 && status <= 504)

/** Describes such a response for that list. */
export const taskErrorOf = (status: number): DirectResponse => ({
  status,
  reason: 'the application itself sent this status',
  code: 'from-task',
})

/**
 * Collects why a request fails, and tells the operator: in the node's log, and in the list of recent
 * error responses. An `Exchange` reuses it, so that a request does not allocate.
 */
export class ErrorReporter {
  /** The dial that explains why the request has no connection, or null. */
  failedDial: FailedDial | null = null
  /** The cause of the last upstream reset. */
  resetDetail = ''
  /** What the log has said about the local reply that is about to be sent. */
  replyDetail = ''
  readonly #request: OutgoingRequest
  readonly #record: RequestRecord
  readonly #deps: Pick<HttpDeps, 'onGatewayError' | 'onErrorResponse'>

  constructor(
    request: OutgoingRequest,
    record: RequestRecord,
    deps: Pick<HttpDeps, 'onGatewayError' | 'onErrorResponse'>,
  ) {
    this.#request = request
    this.#record = record
    this.#deps = deps
  }

  /** Notes a failed dial. Like the connector, the log names a timeout whatever the later dials meet. */
  onDialFailed(task: string, failure: DialFailure): void {
    if (this.failedDial?.isTimeout === true) return
    const cause = failure.kind === 'failed' ? (failure.detail ?? failure.cause) : failure.kind
    this.failedDial = { task, cause, isTimeout: isDialTimeout(failure) }
  }

  /** Logs the reply to a request that got no connection. */
  logConnectFailure(reply: LocalReply, failure: ConnectFailure): void {
    // The log has the refusal already.
    if (failure === 'overloaded') return

    const dial = this.failedDial
    if (dial !== null) this.#log(reply, `connect: ${dial.cause}`, dial.task)
    else this.#log(reply, failure === 'reset' ? this.resetDetail : 'no reachable task')
  }

  /** Logs a 502, 503 or 504 of the ingress itself, unless its client has left. */
  logGatewayError(reply: LocalReply, detail: string): void {
    if (!this.#record.hasClientLeft) this.#log(reply, detail)
  }

  #log({ status, reason }: LocalReply, detail: string, task = this.#record.host?.task): void {
    const { serviceName: service, port, isRemoved } = this.#request.route.upstream
    if (isRemoved) return
    this.replyDetail = detail
    const error = { service, port, status, reason, detail, ...(task !== undefined && { task }) }
    this.#deps.onGatewayError(error)
  }

  /**
   * Adds a response to the list of recent errors.
   *
   * @param refusal - The target and the detail, if the edge has refused the request before it had an upstream.
   */
  recordResponse(
    { status, reason: Reason, code: Code }: DirectResponse,
    refusal: readonly [target: string, detail: string] | null | undefined,
  ): void {
    const { hasClientLeft, client: Client } = this.#record
    if (hasClientLeft) return

    const { serviceName, port } = this.#request.route.upstream
    const [Target, Detail] = refusal ?? [`${serviceName}:${port}`, this.replyDetail]
    this.replyDetail = ''
    this.#deps.onErrorResponse?.({ Status: `${status}`, Reason, Code, Target, Detail, Client })
  }
}
