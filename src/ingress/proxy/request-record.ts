import type { EntryPoint } from '#model/edge/route-model.ts'
import { clientClosedRequest } from '#model/stats/client-left.ts'
import { isClientFailure, unroutedId, type FailureKind } from '#wire/ingress-series.ts'
import type { Endpoint } from '#wire/tables/route-table.ts'
import { HttpCounters } from '../stats/counters.ts'
import type { RequestTrace } from '../tap/request-trace.ts'
import { reasonOf } from '../tap/tap-line.ts'
import { resolveClientAddress } from '../http/message/forwarding.ts'
import type { RequestHead } from '../http/message/message.ts'
import type { DownstreamStream } from '../http/message/streams.ts'
import type { EdgeRequest } from '../http/message/edge-request.ts'
import type { CompiledRoute } from '../router/edge-router.ts'
import { describeRequest, type AccessLine } from './access-log.ts'
import {
  captureRefusedLine,
  captureRequest,
  formatLine,
  type CapturedRequest,
} from './access-line.ts'
import type { HttpContext } from './http-context.ts'
import type { UpstreamHost } from './http-upstream.ts'
import type { OutgoingRequest } from './outgoing-request.ts'
import type { UpstreamRequest } from './upstream-request.ts'

/**
 * What one request adds to the taps, to the access log and to the counters of its route, upstream and host. It is
 * reused for each request, and allocates only for one that is logged.
 */
export class RequestRecord {
  /** The peer's address, or the one that a trusted proxy has stated. */
  client = ''
  /** What a tap shows of the request. Null between requests, and for a subrequest. */
  trace: RequestTrace | null = null
  /** The last host that received the request. */
  host: UpstreamHost | null = null
  endpoint: Endpoint | null = null
  responseBytes = 0
  /** The client left before the head of the response. What follows is not counted or logged. */
  hasClientLeft = false
  readonly #request: OutgoingRequest
  readonly #downstream: DownstreamStream
  readonly #context: HttpContext
  #startedAtMs = 0
  /** The part of `elapsedMs` that `host` has not caused, such as a login or a wait for a task. */
  #beforeAttemptMs = 0
  #status = 0
  #timeToHeadersMs: number | null = null
  /** The method and path to log. Null if the request is not sampled for the access log. */
  #sampled: Pick<AccessLine, 'method' | 'path'> | null = null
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

  constructor(request: OutgoingRequest, downstream: DownstreamStream, context: HttpContext) {
    this.#request = request
    this.#downstream = downstream
    this.#context = context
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

  /** Starts a request. `head` is null if it was invalid. */
  begin(head: RequestHead | null): void {
    const { peer } = this.#downstream
    this.client = head === null ? peer.address : resolveClientAddress(head.fields, peer)
    this.#mayCountError = head !== null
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

    const { isSubrequest, forwarding } = this.#request
    if (isSubrequest) return
    this.trace = this.#context.taps.begin(forwarding.requestNumber, this.client, peer)
  }

  /** Selects one request in `every` for the access log. `head` is null if it was invalid. */
  #sample(head: RequestHead | null, every: number | null): void {
    if (every === null || this.#context.deps.random.below(every) !== 0) return
    this.#sampled = describeRequest(head)
  }

  /** Copies what the edge's access log file needs of a request, if there is such a file. */
  #capture(head: RequestHead, entryPoint: EntryPoint): void {
    const { peer } = this.#downstream
    const format = this.#context.deps.routes.table?.edge?.accessLog
    if (format !== undefined) this.#captured = captureRequest(format, head, peer, entryPoint.name)
  }

  /** Copies what the edge's access log file needs of a request line that the parser has refused. */
  #captureRefused(startLine: string, { name }: EntryPoint): void {
    const { peer } = this.#downstream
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
  #writeFileLine(isComplete: boolean, user: string, waitMs: number): void {
    const request = this.#captured
    if (request === null) return
    this.#captured = null
    const { clock, writeAccessLine } = this.#context.deps
    const durationMs = this.elapsedMs
    const line = formatLine(request, {
      number: this.#request.forwarding.requestNumber,
      id: request.format === 'json' ? this.#request.id : '',
      reason: this.trace === null ? '' : reasonOf(this.trace, isComplete),
      client: this.client,
      user,
      bytesIn: this.#downstream.requestBody.dataBytes,
      waitMs,
      startedAtMs: clock.nowMs() - durationMs,
      durationMs,
      overheadMs: this.#upstreamKey === null ? durationMs : this.#overheadMs + waitMs,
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

  /**
   * Counts the request against its route of the edge, where it is in flight until `end`, and copies what
   * the taps and the logs need of its head.
   *
   * @param every - One request in so many goes to the access log.
   */
  setRoute(
    route: CompiledRoute | null,
    head: RequestHead,
    normalised: EdgeRequest | null,
    every: number | null,
  ): void {
    const { edge } = this.#context
    const { entryPoint } = this.#request.listener
    this.#routeName = route?.config.name ?? unroutedId
    this.#countIn(route?.counters ?? edge.unroutedCounters)

    if (entryPoint !== null && route?.config.isUnlogged !== true) {
      this.#sample(head, every)
      this.#capture(normalised ?? head, entryPoint)
    }
    const hidesPath = edge.hidesPath(normalised, route)
    this.trace?.setRequest(normalised ?? head, route?.config ?? null, hidesPath)
  }

  /**
   * Does the same for a request for which no route is looked up, which counts against its listener.
   *
   * @param head - Of an invalid request, what has arrived of its first line.
   */
  setListener(head: RequestHead | string): void {
    const { entryPoint, options } = this.#request.listener
    this.#countInListener()
    if (typeof head === 'string') {
      if (entryPoint !== null) this.#captureRefused(head, entryPoint)
      return this.#sample(null, options.accessLogEvery)
    }

    const mayBeUnlogged = entryPoint !== null && this.#context.edge.hasUnloggedRoutes
    this.trace?.setRequest(head, null, mayBeUnlogged)
    this.#sample(head, options.accessLogEvery)
    if (entryPoint !== null) this.#capture(head, entryPoint)
  }

  #countInListener(): void {
    const { listener, upstream } = this.#request
    const { entryPoint } = listener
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
    this.trace?.respond(status)
    this.#counters?.recordResponse(status, this.elapsedMs)
    if (status >= 500) this.#countError()
    if (this.#sampled !== null) this.#timeToHeadersMs = roundToTenth(this.elapsedMs)
  }

  /** Records that the host of an attempt has received the request. */
  recordAttempt({ host, endpoint }: UpstreamRequest): void {
    this.host = host
    this.endpoint = endpoint
    this.#beforeAttemptMs = this.trace?.beforeAttemptMs ?? 0
  }

  /**
   * Counts a failure for the route or port, the upstream and the host.
   *
   * @param host - The host that has the request now, if any.
   */
  recordFailure(kind: FailureKind, host: UpstreamHost | null): void {
    const { upstream } = this.#request
    this.trace?.fail(kind)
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
  recordHostResponse(status: number, host: UpstreamHost): void {
    const { upstream } = this.#request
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
    this.trace?.retry()
    if (this.#counters !== null) this.#counters.retries += 1
  }

  /**
   * Ends the request in the counters, the taps and the logs. It does nothing the second time.
   *
   * @param user - The name under which the client has logged in at the edge, or empty.
   * @param waitMs - How long the request was pending.
   */
  end(isComplete: boolean, user: string, waitMs: number): void {
    this.#endCount()
    this.#writeFileLine(isComplete, user, waitMs)
    if (this.trace) this.#context.taps.end(this.trace, this.#request.route.upstream, isComplete)
    this.trace = null
    this.#log(isComplete, waitMs)
  }

  #endCount(): void {
    if (this.#counters === null) return
    if (this.#status === 0) {
      this.#status = clientClosedRequest
      this.#counters.recordResponse(clientClosedRequest, this.elapsedMs)
    }
    this.#counters.inFlight -= 1
    this.#counters = null
  }

  /** Writes the access log line, if the request was sampled and has none yet. */
  #log(isComplete: boolean, waitMs: number): void {
    if (this.#sampled === null) return
    const { accessLog, clock } = this.#context.deps
    const durationMs = roundToTenth(this.elapsedMs)
    accessLog.add({
      startedAtMs: clock.nowMs() - durationMs,
      requestId: this.#request.id,
      ...(this.#routeName !== null && { route: this.#routeName }),
      service: this.#request.route.upstream.serviceName,
      port: this.#request.listener.port,
      client: this.client,
      ...this.#sampled,
      status: this.#status,
      bytesIn: this.#downstream.requestBody.dataBytes,
      bytesOut: this.responseBytes,
      waitMs: roundToTenth(waitMs),
      timeToHeadersMs: this.#timeToHeadersMs,
      durationMs,
      task: this.host?.task ?? null,
      taskNode: this.host?.node ?? null,
      isComplete,
    })
    this.#sampled = null
  }
}

const roundToTenth = (value: number): number => Math.round(value * 10) / 10
