import type { DialFailure } from '#platform/io/byte-stream.ts'
import { isDialTimeout } from '../upstream/connect-timeout.ts'
import type { ConnectFailure } from '../upstream/connector.ts'
import type { Upstream } from '../upstream/route-index.ts'
import type { DirectResponse, LocalReply } from '../http/message/local-reply.ts'
import type { HttpDeps } from './http-context.ts'

/** A dial that has failed. */
interface FailedDial {
  readonly task: string
  readonly cause: string
  readonly isTimeout: boolean
}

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
  readonly #deps: Pick<HttpDeps, 'onGatewayError' | 'onErrorResponse'>

  constructor(deps: Pick<HttpDeps, 'onGatewayError' | 'onErrorResponse'>) {
    this.#deps = deps
  }

  /** Notes a failed dial. Like the connector, the log names a timeout whatever the later dials meet. */
  onDialFailed(task: string, failure: DialFailure): void {
    if (this.failedDial?.isTimeout === true) return
    const cause = failure.kind === 'failed' ? (failure.detail ?? failure.cause) : failure.kind
    this.failedDial = { task, cause, isTimeout: isDialTimeout(failure) }
  }

  /** Logs the reply to a request that got no connection. `task` had the request last, if any had. */
  logConnectFailure(
    upstream: Upstream,
    reply: LocalReply,
    failure: ConnectFailure,
    task: string | undefined,
  ): void {
    // The log has the refusal already.
    if (failure === 'overloaded') return

    const dial = this.failedDial
    if (dial !== null) this.logGatewayError(upstream, reply, `connect: ${dial.cause}`, dial.task)
    else if (failure === 'reset') this.logGatewayError(upstream, reply, this.resetDetail, task)
    else this.logGatewayError(upstream, reply, 'no reachable task', task)
  }

  /** Logs a 502, 503 or 504 of the ingress itself. */
  logGatewayError(
    { serviceName: service, port, isRemoved }: Upstream,
    { status, reason }: LocalReply,
    detail: string,
    task: string | undefined,
  ): void {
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
    { serviceName, port }: Upstream,
    { status, reason: Reason, code: Code }: DirectResponse,
    Client: string,
    refusal: readonly [target: string, detail: string] | null | undefined,
  ): void {
    const [Target, Detail] = refusal ?? [`${serviceName}:${port}`, this.replyDetail]
    this.replyDetail = ''
    this.#deps.onErrorResponse?.({ Status: `${status}`, Reason, Code, Target, Detail, Client })
  }
}
