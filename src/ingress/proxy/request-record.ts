import type { EntryPoint } from '#model/edge/route-model.ts'
import { clientClosedRequest } from '#model/stats/client-left.ts'
import { isClientFailure, unroutedId, type FailureKind } from '#wire/ingress-series.ts'
import type { Endpoint } from '#wire/tables/route-table.ts'
import { HttpCounters } from '../stats/counters.ts'
import type { RequestTrace } from '../tap/request-trace.ts'
import type { RequestListener } from '../upstream/route-index.ts'
import type { DownstreamPeer } from '../http/message/forwarding.ts'
import type { RequestHead } from '../http/message/message.ts'
import { describeRequest, type AccessLine } from './access-log.ts'
import {
  captureRefusedLine,
  captureRequest,
  formatLine,
  type CapturedRequest,
  type FinishedRequest,
} from './access-line.ts'
import type { HttpContext } from './http-context.ts'
import type { HttpUpstream, UpstreamHost } from './http-upstream.ts'

/** The part of an access log line that the exchange knows when the request ends. */
type Outcome = Pick<
  AccessLine,
  'requestId' | 'service' | 'port' | 'client' | 'bytesIn' | 'waitMs' | 'isComplete'
>

/**
 * What one request adds to the access log and to the counters of its route, upstream and host. It is
 * reused for each request, and allocates only for one that is logged.
 */
export class RequestRecord {
  /** The last host that received the request. */
  host: UpstreamHost | null = null
  endpoint: Endpoint | null = null
  responseBytes = 0
  /** The client left before the head of the response. What follows is not counted or logged. */
  hasClientLeft = false
  readonly #context: HttpContext
  #startedAtMs = 0
  /** The part of `elapsedMs` that `host` has not caused, such as a login or a wait for a task. */
  #beforeAttemptMs = 0
  #status = 0
  #timeToHeadersMs: number | null = null
  /** The method and path to log. Null if the request is not sampled for the access log. */
  #request: Pick<AccessLine, 'method' | 'path'> | null = null
  #routeName: string | null = null
  /** The counters of the request's route or port. Null once it has ended. */
  #counters: HttpCounters | null = null
  /** False once it counts as an error, and for an invalid head, whose 501 or 505 is the client's fault. */
  #mayCountError = false
  /** The copied parts of the head. Null unless the request goes to the edge's access log file. */
  #captured: CapturedRequest | null = null
  /**
   * The key of the upstream that the request is forwarded to. Null until the request has passed the
   * middlewares.
   */
  #upstreamKey: string | null = null
  #overheadMs = 0
  #retries = 0
  /** The size of the body that the proxy has generated. Null if the response is a task's. */
  #localBytes: number | null = null

  constructor(context: HttpContext) {
    this.#context = context
  }

  get isLogged(): boolean {
    return this.#request !== null
  }

  get isCaptured(): boolean {
    return this.#captured !== null
  }

  get elapsedMs(): number {
    return this.#context.nowMs() - this.#startedAtMs
  }

  /** Whether the request has lasted longer than a timeout. An absent one, or 0, never passes. */
  isOlderThan(timeoutMs = 0): boolean {
    return timeoutMs > 0 && this.elapsedMs > timeoutMs
  }

  begin(isValid: boolean): void {
    this.#mayCountError = isValid
    this.#startedAtMs = this.#context.nowMs()
    this.host = null
    this.responseBytes = 0
    this.hasClientLeft = false
    this.#status = 0
    this.#timeToHeadersMs = null
    this.#routeName = null
    this.endpoint = null
    this.#captured = null
    this.#upstreamKey = null
    this.#retries = 0
    this.#localBytes = null
  }

  /** Selects one request in `every` for the access log. `head` is null if it was invalid. */
  sample(head: RequestHead | null, every: number | null): void {
    if (every === null || this.#context.deps.random.below(every) !== 0) return
    this.#request = describeRequest(head)
  }

  /** Copies what the edge's access log file needs of a request, if there is such a file. */
  capture(head: RequestHead, peer: DownstreamPeer, entryPoint: EntryPoint): void {
    const format = this.#context.deps.routes.table?.edge?.accessLog
    if (format !== undefined) this.#captured = captureRequest(format, head, peer, entryPoint.name)
  }

  /** Copies what the edge's access log file needs of a request line that the parser has refused. */
  captureRefused(startLine: string, peer: DownstreamPeer, { name }: EntryPoint): void {
    const format = this.#context.deps.routes.table?.edge?.accessLog
    if (format !== undefined) this.#captured = captureRefusedLine(format, startLine, peer, name)
  }

  /**
   * Records that the request has passed the middlewares of its route, and goes to this upstream.
   */
  recordForward(upstreamKey: string): void {
    if (this.#captured === null) return
    this.#upstreamKey = upstreamKey
    this.#overheadMs = this.elapsedMs
  }

  recordLocalBody(body: string): void {
    this.#localBytes = this.#captured?.method === 'HEAD' ? 0 : body.length
  }

  /** Writes the line of the access log file, if the request was captured and has none yet. */
  writeFileLine(
    known: Pick<FinishedRequest, 'number' | 'client' | 'user' | 'bytesIn' | 'waitMs'>,
  ): void {
    const request = this.#captured
    if (request === null) return
    this.#captured = null
    const { clock, writeAccessLine } = this.#context.deps
    const durationMs = this.elapsedMs
    const line = formatLine(request, {
      number: known.number,
      client: known.client,
      user: known.user,
      bytesIn: known.bytesIn,
      waitMs: known.waitMs,
      startedAtMs: clock.nowMs() - durationMs,
      durationMs,
      overheadMs: this.#upstreamKey === null ? durationMs : this.#overheadMs + known.waitMs,
      status: this.#status,
      bytesOut: this.#localBytes ?? this.responseBytes,
      retries: this.#retries,
      route: this.#routeName === unroutedId ? null : this.#routeName,
      upstreamKey: this.#upstreamKey,
      scheme: this.#context.deps.routes.upstream(this.#upstreamKey ?? '')?.scheme ?? 'http',
      endpoint: this.endpoint,
    })
    writeAccessLine?.(line)
  }

  /** Counts the request against a route of the edge, where it is in flight until `end`. */
  setRoute(name: string, counters: HttpCounters): void {
    this.#routeName = name
    this.#countIn(counters)
  }

  /** Counts a request for which no route is looked up against its listener, which leads to `upstream`. */
  setListener({ entryPoint }: RequestListener, upstream: HttpUpstream): void {
    if (entryPoint !== null) return this.#countIn(this.#context.edge.unroutedCounters)
    upstream.downstreamCounters ??= new HttpCounters()
    this.#countIn(upstream.downstreamCounters)
  }

  #countIn(counters: HttpCounters): void {
    this.#counters = counters
    counters.requests += 1
    counters.inFlight += 1
  }

  /** Records the final response, whether a task or the proxy has sent it. */
  recordStatus(status: number): void {
    this.#status = status
    this.#counters?.recordResponse(status, this.elapsedMs)
    if (status >= 500) this.#countError()
    if (this.isLogged) this.#timeToHeadersMs = roundToTenth(this.elapsedMs)
  }

  /** Records that `host` has received the request. */
  recordAttempt(host: UpstreamHost, endpoint: Endpoint | null, trace: RequestTrace | null): void {
    this.host = host
    this.endpoint = endpoint
    this.#beforeAttemptMs = trace?.beforeAttemptMs ?? 0
  }

  /**
   * Counts a failure for the route or port, the upstream and the host.
   *
   * @param host - The host that has the request now, if any.
   */
  recordFailure(kind: FailureKind, upstream: HttpUpstream, host: UpstreamHost | null): void {
    if (this.hasClientLeft) return
    this.#counters?.recordFailure(kind)
    upstream.counters.recordFailure(kind)
    host?.counters.recordFailure(kind)
    if (!isClientFailure(kind)) this.#countError()
    if (kind !== 'client-gone' || this.#status !== 0) return

    this.hasClientLeft = true
    upstream.counters.recordResponse(clientClosedRequest, this.elapsedMs)
    host?.counters.recordResponse(clientClosedRequest, this.elapsedMs - this.#beforeAttemptMs)
  }

  /** Counts the response of a host. The load balancer also learns from a response that nobody awaits. */
  recordHostResponse(status: number, upstream: HttpUpstream, host: UpstreamHost): void {
    const { elapsedMs } = this
    const latencyMs = elapsedMs - this.#beforeAttemptMs
    upstream.observeResponse(host, status, latencyMs)
    if (this.hasClientLeft) return
    upstream.counters.recordResponse(status, elapsedMs)
    host.counters.recordResponse(status, latencyMs)
  }

  #countError(): void {
    if (this.#mayCountError && this.#counters !== null) this.#counters.errors += 1
    this.#mayCountError = false
  }

  recordRetry(): void {
    this.#retries += 1
    if (this.#counters !== null) this.#counters.retries += 1
  }

  /** Ends the request. It may be called again. */
  end(): void {
    if (this.#counters === null) return
    if (this.#status === 0) {
      this.#status = clientClosedRequest
      this.#counters.recordResponse(clientClosedRequest, this.elapsedMs)
    }
    this.#counters.inFlight -= 1
    this.#counters = null
  }

  /** Writes the access log line, if the request was sampled and has none yet. */
  log({ requestId, service, port, client, bytesIn, waitMs, isComplete }: Outcome): void {
    if (this.#request === null) return
    const { accessLog, clock } = this.#context.deps
    const durationMs = roundToTenth(this.elapsedMs)
    accessLog.add({
      startedAtMs: clock.nowMs() - durationMs,
      requestId,
      ...(this.#routeName !== null && { route: this.#routeName }),
      service,
      port,
      client,
      ...this.#request,
      status: this.#status,
      bytesIn,
      bytesOut: this.responseBytes,
      waitMs: roundToTenth(waitMs),
      timeToHeadersMs: this.#timeToHeadersMs,
      durationMs,
      task: this.host?.task ?? null,
      taskNode: this.host?.node ?? null,
      isComplete,
    })
    this.#request = null
  }
}

const roundToTenth = (value: number): number => Math.round(value * 10) / 10
