import { assert } from '#mesh/base/assert.ts'
import type { BufferingPolicy } from '#model/edge/middleware.ts'
import type { EntryPoint } from '#model/edge/route-model.ts'
import type { ByteStream, DialFailure, DialHandler } from '#platform/io/byte-stream.ts'
import type { Slab } from '#platform/io/loop.ts'
import type { Endpoint } from '#wire/tables/route-table.ts'
import type { FailureKind } from '#wire/ingress-series.ts'
import { Permit } from '../limits/permit.ts'
import type { WaitingDownload } from '../limits/stalled-downloads.ts'
import { withBucketCookie } from '../router/canary-cookie.ts'
import { EdgeFilter, type EdgeFilterHandler } from '../router/edge-filter.ts'
import { phases, type RequestTrace } from '../tap/request-trace.ts'
import { Connector, type ConnectFailure, type ConnectorHandler } from '../upstream/connector.ts'
import type { CancelDial, DialRequest } from '../upstream/local-dialer.ts'
import type { RequestListener, Route } from '../upstream/route-index.ts'
import {
  BufferedRequest,
  hasBufferedBody,
  type BufferingDeps,
} from '../http/buffering/buffered-request.ts'
import {
  BufferedResponse,
  type BufferedResponseHandler,
} from '../http/buffering/buffered-response.ts'
import type { SpoolFault } from '../http/buffering/spooled-body.ts'
import type { BodyStart, EdgeRequest } from '../http/message/edge-request.ts'
import {
  connectFailureReplies,
  lateResponseOf,
  localReplies,
  refusalReplyOf,
  renderLocalReply,
  resetDetails,
  type DirectResponse,
  type LocalReply,
} from '../http/message/local-reply.ts'
import {
  plainBody,
  type BodyData,
  type BodyFormat,
  type BufferSlice,
  type RequestHead,
  type ResponseHead,
} from '../http/message/message.ts'
import type {
  DownstreamStream,
  ResponseHandler,
  StreamResetReason,
  UpstreamStream,
} from '../http/message/streams.ts'
import { admitRequest } from './admission.ts'
import { AssetRepeat, mayRepeat, type AssetRepeatHandler } from './asset-repeat.ts'
import { ErrorReporter, isListedStatus, taskErrorOf } from './error-reporter.ts'
import type { HttpContext } from './http-context.ts'
import type { UpstreamHost } from './http-upstream.ts'
import { OutcomeReader } from './outcome-reader.ts'
import { OutgoingRequest } from './outgoing-request.ts'
import { RequestRecord } from './request-record.ts'
import { ResponseDrain } from './response-drain.ts'
import {
  abandonedTimeoutMs,
  IdleTicks,
  latePartyOf,
  requestTickMs,
  type WaitState,
} from './timeouts.ts'
import { UpstreamRequest } from './upstream-request.ts'

/**
 * How many 1xx responses to one request are always forwarded. Further ones are sent only while the
 * client keeps up with them.
 */
const maxQueuedInterims = 64

/** How a body is kept that a middleware reads. */
const collectedBodyPolicy: BufferingPolicy = {
  requestMemoryBytes: 1024 * 1024,
  responseMemoryBytes: 0,
  maxResponseBytes: 0,
}

/**
 * Proxies one HTTP request and its response, like Envoy's router filter. It resolves the route,
 * obtains an upstream stream, forwards both bodies with back-pressure, retries where that is safe,
 * and otherwise sends a local reply. It does not parse or write any HTTP version.
 *
 * A busy connection reuses its exchanges, so that a request does not allocate.
 */
export class Exchange
  implements AssetRepeatHandler, ConnectorHandler<UpstreamStream>, EdgeFilterHandler
{
  readonly isRequest = true
  readonly permit: Permit
  readonly #downstream: DownstreamStream
  readonly #context: HttpContext
  readonly #connector: Connector<UpstreamStream>
  readonly #request: OutgoingRequest
  readonly #record: RequestRecord
  readonly #drain: ResponseDrain
  readonly #errors: ErrorReporter
  /** The current attempt. It is replaced only by a repeat, or when it outlives its client. */
  #attempt: UpstreamRequest
  /**
   * Routes the request and runs its middlewares. Null unless the listener is an entry point of the
   * edge.
   */
  #edge: EdgeFilter | null = null
  /**
   * Tells from the response whether it counts for or against the task's version. Null unless the
   * service has a canary.
   */
  #outcome: OutcomeReader | null = null
  /** Receives the response first. Null unless the request is for an asset, during an update. */
  #repeat: AssetRepeat | null = null
  /**
   * The settings for buffering, and the buffers of both bodies. All three are null unless the route
   * has `buffering`, but a middleware that reads the body has an upload too.
   */
  #buffering: BufferingDeps | null = null
  #upload: BufferedRequest | null = null
  #download: BufferedResponse | null = null
  /** The client expects 100 Continue, and the task has not sent it yet. */
  #awaitsContinue = false
  #isUpstreamBlocked = false
  /** The head of the final response was sent, so a local reply is no longer possible. */
  #hasResponded = false
  #interims = 0
  readonly #idleTicks = new IdleTicks()

  constructor(downstream: DownstreamStream, listener: RequestListener, context: HttpContext) {
    this.#downstream = downstream
    this.#context = context
    this.#connector = new Connector(downstream.connection, context.deps, this)
    this.permit = new Permit(context.deps.load)
    this.#request = new OutgoingRequest(downstream.peer, listener, context)
    this.#attempt = new UpstreamRequest(this.#request, context)
    this.#record = new RequestRecord(this.#request, downstream, context)
    this.#drain = new ResponseDrain(context.deps.routes.disruptions)
    this.#errors = new ErrorReporter(this.#request, this.#record, context.deps)
  }

  get trace(): RequestTrace | null {
    return this.#record.trace
  }

  // Called by the downstream codec.

  /** Whether an upstream stream or a buffer is ready for the request body. */
  get isConnected(): boolean {
    const upload = this.#upload
    return upload === null || upload.isSent ? this.#attempt.stream !== null : upload.isCollecting
  }

  /** Whether no task has the request, because it waits for a connection or for a middleware. */
  get isUnsent(): boolean {
    return this.#connector.isConnecting || this.#edge?.isWaiting === true
  }

  get isPending(): boolean {
    return this.#connector.isPending
  }

  /** How long the request has waited for a task. The connector may still have an earlier request's time. */
  get waitedMs(): number {
    return this.#request.attempts === 0 ? 0 : this.#connector.waitedMs
  }

  /** Why the request's dials have failed, for the operator. */
  get dialError(): string | undefined {
    return this.#errors.failedDial?.cause
  }

  /** Starts a request. `head` is not used after the call returns. */
  onRequestHead(head: RequestHead, listener: RequestListener): void {
    this.#begin(head, listener)
    const { peer } = this.#downstream
    const refusal = admitRequest(this.permit, head, this.#record.client, peer, listener)
    if (refusal === null && listener.entryPoint !== null) {
      return this.#routeAtEdge(head, listener.entryPoint)
    }
    this.#edge = null
    this.#record.setListener(head)
    if (refusal === null) this.#forward(head, null)
    else this.#reject(refusal)
  }

  /** Sends a request to the upstream of its route, unless it must be rejected. */
  #forward(head: RequestHead, request: EdgeRequest | null): void {
    const { upstream } = this.#request.route
    const rejection =
      this.#request.check(head, request?.maxBodyBytes ?? null) ??
      refusalReplyOf(this.permit.takeTarget(upstream))
    if (rejection !== null) return this.#reject(rejection)

    this.#outcome = upstream.control?.split ? new OutcomeReader(head, this.#connector) : null
    const asleepReply = this.#request.applyControl(head, this.#edge)
    if (asleepReply !== null) return this.onDirectResponse(asleepReply)

    if (request?.buffering) this.#buffer(request, request.buffering)
    else this.#send(head)
  }

  #buffer(request: EdgeRequest, policy: BufferingPolicy): void {
    this.#buffering = this.#bufferingDeps(policy)
    if (!hasBufferedBody(request)) return this.#send(request)
    this.#upload ??= new BufferedRequest(request, this.#buffering)
    this.trace?.enter(phases.answer)
    this.#upload.collect(() => this.#send(request))
  }

  #bufferingDeps(policy: BufferingPolicy): BufferingDeps {
    const { spool, deps } = this.#context
    const { sourceKey } = this.permit
    const onFailed = (reply: LocalReply, detail: string): void => {
      this.#errors.logGatewayError(reply, detail)
      this.fail(reply)
    }
    const client = this.#record.client
    const onFault = (fault: SpoolFault): void => deps.load.recordRefusal(fault, client)
    const downstream = this.#downstream
    return { policy, loop: deps.loop, spool, downstream, sourceKey, onFailed, onFault }
  }

  #send(head: RequestHead): void {
    const request = this.#request
    // A body that is buffered only in part cannot be sent twice.
    request.encode(head, this.#upload === null || this.#downstream.requestBody.isDone)
    this.#drain.onRequest(head, request.route.upstream.serviceId)
    this.#awaitsContinue = head.expectsContinue
    this.#interims = 0
    if (mayRepeat(request, head)) {
      this.#repeat = new AssetRepeat(this, request, this.#connector, this.#context)
    }
    this.#connect()
  }

  /** Responds to a request whose head was invalid or did not arrive in time. */
  onInvalidRequest(reply: LocalReply, listener: RequestListener, startLine = ''): void {
    this.#begin(null, listener)
    this.#edge = null
    this.#record.setListener(startLine)
    this.#reject(reply)
  }

  /** Forwards a part of the request body, and takes ownership of the slab. Requires `isConnected`. */
  onRequestData(slab: Slab, body: BodyData): void {
    const { loop } = this.#context.deps
    // Checked first, because this part may complete the request, and the task would then process it.
    const isTooLarge = body.dataBytes > (this.#request.maxBodyBytes ?? Infinity)
    if (isTooLarge || this.#record.isOlderThan(this.#request.listener.options.uploadTimeoutMs)) {
      loop.release(slab)
      return this.fail(isTooLarge ? localReplies.bodyTooLarge : localReplies.bodyTimeout)
    }
    if (this.#upload?.isCollecting === true) return this.#upload.append(slab, body)
    const { stream } = this.#attempt
    assert(stream !== null, 'request data is read only while an upstream stream is connected')
    this.#request.retryBuffer.append(loop.bytesOf(slab), body)
    const hasRoom = this.#upload?.sendRest(stream, slab, body) ?? stream.sendData(slab, body)
    if (!hasRoom) this.#pauseRequest()
  }

  onDownstreamDrained(): void {
    if (this.#edge?.isBacklogged !== true) (this.#download ?? this.#attempt.stream)?.resume()
    this.#edge?.resumeOutput()
  }

  /**
   * Handles the client's FIN, which is how an HTTP/1.1 client gives up. The task still has the request,
   * and its response is still written, because the client may only have been slow to half-close.
   */
  onHalfClosed(hasLeft: boolean): void {
    if (hasLeft) this.#connector.canaryAttempt?.abandon()
    const isUnanswered = this.#request.head !== null && !this.#hasResponded
    if (hasLeft && isUnanswered) this.#recordFailure('client-gone')
    if (this.#record.hasClientLeft) this.#writeRecord(false)
    this.#download?.onHalfClosed()
  }

  /** Call this once when the downstream stream has ended, after `abort` if that was a failure. */
  onDownstreamClosed(isResponseComplete: boolean): void {
    this.#edge?.close()
    this.#finish()
    this.#endRecord(isResponseComplete)
  }

  /** Aborts the request and sends `reply`. If the response has begun, it resets the client instead. */
  fail(reply: LocalReply): void {
    this.abort(reply.kind)
    if (this.#record.hasClientLeft) this.#writeRecord(false)
    if (this.#hasResponded) this.#downstream.reset()
    else this.#sendLocalReply(reply, reply.kind !== 'client-gone')
    this.#errors.replyDetail = ''
  }

  /** Cancels the upstream side of a request in flight, and counts the failure. */
  abort(kind: FailureKind): void {
    this.#edge?.cancel()
    if (this.#request.head === null && this.#upload === null) return
    const { host, stream } = this.#attempt
    host?.outlierDetector.recordCancel()
    if (kind === 'answer-timeout' && host !== null) this.#recordLoss(host)
    this.#recordFailure(kind)
    if (kind !== 'client-gone' || !this.#abandon()) stream?.reset()
    this.#finish()
  }

  // Timeouts. The downstream codec owns the timer.

  /** The delay until the next `checkTimeout`, which is infinite if no timeout applies. */
  get timeoutTickMs(): number {
    const { listener, route } = this.#request
    return requestTickMs(this.#waitState, listener.options, route.options)
  }

  markActive(): void {
    this.#idleTicks.reset()
  }

  /** Fails the request if it has made no progress for its timeout. Returns whether it did. */
  checkTimeout(): boolean {
    // Interim responses are no progress, or a task could evade its response timeout with them.
    const toClient =
      this.#waitState === 'response-head' ? 0 : this.#downstream.connection.ackedBytes
    const ackedBytes = toClient + (this.#attempt.stream?.ackedBytes ?? 0)
    if (!this.#idleTicks.count(ackedBytes)) return false
    this.#onTimeout()
    return true
  }

  /**
   * Describes the response, which waits for its client. `ackedBytes` is the progress of this response
   * alone, and `resetClient` ends the downstream side.
   */
  asWaiting(ackedBytes: number, resetClient: () => void): WaitingDownload {
    const reset = (): void => {
      this.abort('client-timeout')
      resetClient()
    }
    return { permit: this.permit, ackedBytes, node: this.#connector.endpoint?.node ?? null, reset }
  }

  /** Retries an unanswered request to one of `nodes`, if that is safe and another task can take it. */
  leaveSilentNodes(nodes: ReadonlySet<string>): void {
    const { host, isUnanswered } = this.#attempt
    const { upstream, route } = this.#request
    if (host === null || !nodes.has(host.node) || !upstream.balancer.hasHost(route)) return
    if (this.#connector.isConnecting) return this.#connector.skipHost()
    if (!isUnanswered || !this.#acquireRetry('reset', false)) return
    this.#attempt.cancel()
    this.#errors.resetDetail = 'the node of the task stopped responding'
    this.#retry(host, false)
  }

  /** Applies the drain of the request's task, if it has begun. It may close a WebSocket or an event stream. */
  checkDrain(): void {
    const { host, stream } = this.#attempt
    if (host === null || host.drainStartedAtMs === null) return
    // A buffered response that is complete no longer depends on its task.
    if (this.#download !== null && stream === null) return this.#drain.release()
    if (!this.#drain.check(host, this.#request.upstream)) return

    this.#endStream()
    if (this.#drain.kind === 'websocket') this.#downstream.reset()
    else this.#downstream.resetAfterFlush()
  }

  /** Ends an endless response of a draining task. Unlike `abort`, it counts no failure of the task or the client. */
  #endStream(): void {
    this.trace?.endByDrain()
    this.#edge?.cancel()
    this.#attempt.stream?.reset()
    this.#finish()
  }

  // Called by the edge filter.

  onFiltered(
    request: EdgeRequest,
    route: Route,
    stickyTask: string | null,
    isSticky: boolean,
  ): void {
    this.#request.setRoute(route)
    this.#request.stickyTask = stickyTask
    this.#request.isLongLived = isSticky
    this.#record.recordForward(route.upstream.key)
    this.#forward(request, request)
  }

  collectBody(
    request: EdgeRequest,
    maxBytes: number,
    onCollected: (body: BodyStart) => void,
  ): void {
    this.#request.maxBodyBytes = request.maxBodyBytes
    this.#upload ??= new BufferedRequest(request, this.#bufferingDeps(collectedBodyPolicy))
    this.#upload.collectStart(maxBytes, onCollected)
  }

  onDirectResponse(response: DirectResponse): void {
    if (this.#upload !== null) this.#closeBuffers()
    this.#sendLocalReply(response)
  }

  // Called by the connector.

  get awaitsTask(): boolean {
    const state = this.#waitState
    return state !== 'request-body' && state !== 'downstream-drain'
  }

  get mayWait(): boolean {
    return this.#downstream.mayWait !== false && this.#edge?.isOwnProbe !== true
  }

  acquireHost(endpoint: Endpoint, isClientShown: boolean): UpstreamStream | null {
    this.trace?.connectTo(endpoint)
    this.#attempt.begin(endpoint, isClientShown)
    return this.#attempt.acquireStream()
  }

  releaseHost(): void {
    this.#drain.release()
    this.#attempt.release()
    this.#upload?.sendTo(null)
  }

  dial(_: Endpoint, request: DialRequest, handler: DialHandler<UpstreamStream>): CancelDial {
    return this.#attempt.dial(request, handler)
  }

  onDialFailed({ task }: Endpoint, failure: DialFailure): void {
    this.#errors.onDialFailed(task, failure)
    this.trace?.enter(phases.wait)
  }

  onHostSkipped(): void {
    this.#attempt.host?.outlierDetector.recordCancel()
    this.trace?.enter(phases.wait)
  }

  onConnected(stream: UpstreamStream): void {
    this.#errors.failedDial = null
    this.trace?.enter(phases.answer)
    this.#record.recordAttempt(this.#attempt)
    this.#attempt.send(stream, this.#bufferResponse(stream, this.#repeat ?? this))
    if (this.#connector.limitPermit !== null && !this.#isSent) this.#watchUpload()
    this.#upload?.sendTo(stream)
    this.#request.retryBuffer.sendTo(stream)
    // This forwards buffered body data together with the head. It may also end the request.
    this.#downstream.resume()
    if (this.#attempt.stream === stream && !stream.flush()) this.#pauseRequest()
    if (this.#attempt.stream === stream) stream.resume()
  }

  onConnectFailed(failure: ConnectFailure): void {
    const listener = this.#context.deps.routes.currentOf(this.#request.listener)
    const isPublished = this.#edge === null && !this.#request.route.upstream.isInternal
    if (failure === 'no-service' && !isPublished) return this.#reject(localReplies.noTask)
    if (failure === 'no-service' && listener?.entryPoint === null) {
      this.#request.reroute(listener)
      return this.#connect()
    }
    const reply = connectFailureReplies[failure]
    this.#errors.logConnectFailure(reply, failure)
    this.#reject(reply)
  }

  // Called by the upstream codec.

  onInterim(head: ResponseHead): void {
    if (head.status === 100 && this.#awaitsContinue) {
      this.#awaitsContinue = false
      this.#downstream.restartTimeout()
    }
    this.#downstream.sendInterim(head, ++this.#interims > maxQueuedInterims)
  }

  onResponseHead(head: ResponseHead): BodyFormat {
    this.#outcome?.onHead(head)
    const { task } = this.#attempt.requireHost()
    if (head.status === 401) this.#request.bindOnChallenge(head, task)
    if (this.#edge?.showErrorPage(head.status) === true) return this.#dropResponse(head.status)
    this.#recordResponse(head.status)
    this.#drain.onResponseHead(head)
    const { bucket } = this.#connector
    const sent = bucket === null ? head : withBucketCookie(head, bucket, this.#request.wantsPage)
    const format = this.#edge?.sendHead(sent, task) ?? this.#downstream.sendHead(sent)
    this.#downstream.restartTimeout()
    return format
  }

  onResponseData(slab: Slab, body: BodyData): void {
    this.#record.responseBytes = body.dataBytes
    this.#outcome?.onData(this.#context.deps.loop.bytesOf(slab), body)
    if (!(this.#edge ?? this.#downstream).sendData(slab, body)) this.pauseResponse()
    this.#downstream.restartTimeout()
  }

  onResponseBuffered(): void {
    this.#attempt.releaseStream(this.#isSent)
    this.#upload?.sendTo(null)
  }

  onResponseEnd(): void {
    this.#outcome?.onEnd()
    if (this.#attempt.stream) this.#drain.onEnd(this.#attempt.requireHost(), this.#context.nowMs)
    this.#attempt.releaseStream(this.#isSent)
    this.#finish()
    this.#endRecord(true)
    const output = this.#edge ?? this.#downstream
    output.end()
  }

  /**
   * Hands the task's connection to the downstream codec after a 101 response. The request counts as
   * in flight until `onDownstreamClosed`.
   */
  onUpgrade(head: ResponseHead, connection: ByteStream, rest: BufferSlice | null): void {
    if (this.#upload?.isSent === false) {
      // The client's next bytes would overtake the rest of the buffered body.
      if (rest !== null) this.#context.deps.loop.release(rest.slab)
      const detail = 'status 101 before the end of the body'
      this.#errors.logGatewayError(localReplies.malformedResponse, detail)
      return this.fail(localReplies.malformedResponse)
    }
    this.#closeBuffers()
    this.#outcome?.onHead(head)
    this.#recordResponse(head.status)
    this.#drain.onResponseHead(head)
    this.#attempt.stream = null
    const edited = this.#edge?.editHead(head, this.#attempt.requireHost().task) ?? head
    this.#downstream.upgrade(edited, connection, rest)
  }

  onUpstreamDrained(): void {
    this.#upload?.onUpstreamDrained()
    if (!this.#isUpstreamBlocked) return
    this.#isUpstreamBlocked = false
    this.#downstream.resume()
  }

  onUpstreamReset(reason: StreamResetReason): void {
    const { stream, isStale } = this.#attempt
    if (stream === null) return
    const host = this.#attempt.requireHost()
    const hasNoResponse = !stream.hasResponseBegun && reason !== 'malformed'
    // A server may close an idle connection at any time, so that does not count against it.
    const wasIdleClose = hasNoResponse && isStale
    if (!wasIdleClose && !this.#drain.endsStream(host)) this.#recordLoss(host)
    this.#errors.resetDetail = reason === 'malformed' ? stream.protocolError : resetDetails[reason]

    if (hasNoResponse && this.#acquireRetry(reason, wasIdleClose && !stream.isMultiplexed)) {
      // One request that ends its connection must not move the session. A dead task refuses the dial.
      const isSticky = host.task === this.#request.stickyTask
      this.#retry(host, wasIdleClose || (isSticky && this.#attempt.endpoint?.isCanary !== true))
      return
    }

    this.#drain.onBroken(host)
    if (this.#hasResponded) {
      if (this.#drain.endsStream(host)) this.#endStream()
      else this.abort('broken-answer')
      this.#downstream.resetAfterFlush()
    } else {
      const isCut = this.#download?.isHolding === true
      if (isCut && reason === 'closed') this.#errors.resetDetail = resetDetails.closedInBody
      const closed = isCut ? localReplies.incompleteResponse : localReplies.upstreamReset
      const reply = reason === 'malformed' ? localReplies.malformedResponse : closed
      this.#errors.logGatewayError(reply, this.#errors.resetDetail)
      // The client gets an error, even if the connection had been idle.
      this.#connector.canaryAttempt?.fail()
      this.#reject(reply)
    }
  }

  // Called by the repeat of a request for an asset.

  adoptRepeat(repeat: UpstreamRequest): ResponseHandler {
    const { endpoint, stream } = repeat
    assert(endpoint !== null && stream !== null, 'a repeat is adopted at the head of its response')
    this.#request.upstream.recordRepeat(this.#attempt.requireHost(), this.#record.elapsedMs)
    this.#record.recordRetry()
    this.#attempt.stream?.reset()
    this.#download?.close()
    this.releaseHost()

    this.#attempt = repeat
    this.trace?.connectTo(endpoint)
    this.#record.recordAttempt(repeat)
    this.#edge?.omitStickyCookie(endpoint.task)
    return this.#bufferResponse(stream, this)
  }

  pauseResponse(): void {
    ;(this.#download ?? this.#attempt.stream)?.pause()
  }

  resumeResponse(): void {
    if (!this.#downstream.isSendBlocked) this.onDownstreamDrained()
  }

  releaseResponse(): void {
    this.onResponseBuffered()
    this.#download?.close()
    this.#download = null
  }

  /** Returns the receiver of a stream's response: a buffer before `handler` if the route has `buffering`. */
  #bufferResponse(stream: UpstreamStream, handler: BufferedResponseHandler): ResponseHandler {
    this.#download = this.#buffering && new BufferedResponse(stream, this.#buffering, handler)
    return this.#download ?? handler
  }

  /** Resolves the route and resets the state. `head` is null if the request has no valid head. */
  #begin(head: RequestHead | null, listener: RequestListener): void {
    this.#request.begin(listener)
    this.#record.begin(head)
    this.#hasResponded = false
    this.#errors.failedDial = null
  }

  #routeAtEdge(head: RequestHead, entryPoint: EntryPoint): void {
    const request = this.#request
    this.#edge ??= new EdgeFilter(this.#downstream, this.#context, this)
    const route = this.#edge.resolve(head, entryPoint, request.forwarding, this.#record.client)
    const action = route?.config.action
    const { routes } = this.#context.deps
    const target = action?.kind === 'forward' ? routes.routeTo(action.upstream) : undefined
    if (target !== undefined) request.setRoute(target)
    if (action?.kind === 'forward') request.retryMs = action.waitMs ?? 0

    const every = target?.options.accessLogEvery ?? request.listener.options.accessLogEvery
    this.#record.setRoute(route, head, this.#edge.normalised, every)
    this.#edge.run()
  }

  /** Starts to look for a host. */
  #connect(): void {
    const { route, upstream } = this.#request
    this.trace?.enter(phases.wait)
    this.#connector.connect(route, upstream.balancer, this.#record.client, this.#request)
  }

  #pauseRequest(): void {
    this.#isUpstreamBlocked = true
    this.#downstream.pause()
  }

  get #waitState(): WaitState {
    const { isSendBlocked, isHalfClosed, requestBody } = this.#downstream
    const { stream } = this.#attempt
    if (this.#upload?.isCollecting === true) return 'request-body'
    if (this.#repeat?.isHolding === true) return 'connect'
    // A buffered or compressed response can outlast the task's stream.
    const hasOutput = this.#hasResponded && (this.#download !== null || isSendBlocked)
    if (stream === null && !hasOutput) return 'connect'
    if (isSendBlocked || stream === null) return 'downstream-drain'
    if (this.#isUpstreamBlocked) return 'upstream-drain'
    // The client of a streaming gRPC call may be silent for as long as that of a WebSocket.
    const isCall = this.#request.mayBeCall && stream.isMultiplexed
    if (!requestBody.isDone && !isCall) {
      if (!this.#awaitsContinue || requestBody.dataBytes > 0) return 'request-body'
      if (!this.#hasResponded) return 'continue'
    }
    if (!this.#hasResponded) return isHalfClosed ? 'half-closed-head' : 'response-head'
    return isHalfClosed ? 'half-closed-body' : 'response-body'
  }

  #onTimeout(): void {
    const late = latePartyOf(this.#waitState, this.#request.route.options)
    if (late === null) return
    if (late === 'sender') return this.fail(localReplies.bodyTimeout)
    if (late === 'receiver') {
      this.abort('client-timeout')
      return this.#downstream.reset()
    }
    if (this.#hasResponded) return this.fail(localReplies.responseTimeout)
    const [reply, detail] = lateResponseOf(this.#request.route.options.responseTimeoutMs)
    this.#errors.logGatewayError(reply, detail)
    this.fail(reply)
  }

  #acquireRetry(reason: StreamResetReason, wasStale: boolean): boolean {
    return !this.#record.hasClientLeft && this.#request.acquireRetry(reason, wasStale)
  }

  #retry(host: UpstreamHost, allowsSameHost: boolean): void {
    this.#request.beginRetry(host)
    this.#record.recordRetry()
    this.#isUpstreamBlocked = false
    this.#connector.reconnect(allowsSameHost)
  }

  /**
   * Lets a request that counts against `mesh.max-requests` outlive its client, and returns whether it
   * does. Most applications go on working on it, so impatient clients would otherwise pile up work in
   * the task whatever the limit.
   */
  #abandon(): boolean {
    const isInProgress = this.#attempt.isUnanswered && this.#isSent
    const permit = isInProgress ? this.#connector.takeLimitPermit() : null
    if (permit === null) return false

    const timeoutMs = abandonedTimeoutMs(this.#request.route.options)
    this.#attempt.abandon({ timeoutMs, onMissed: () => permit.release() })
    this.#attempt = new UpstreamRequest(this.#request, this.#context)
    return true
  }

  #watchUpload(): void {
    this.#connector.limitPermit?.watchUpload(() => this.#isSent)
  }

  /** Whether the whole request body has gone to the task. */
  get #isSent(): boolean {
    return this.#downstream.requestBody.isDone && this.#upload?.isSent !== false
  }

  /** Ends a request that has no open upstream stream and no response with a local reply. */
  #reject(reply: LocalReply): void {
    this.#recordFailure(reply.kind)
    this.#finish()
    this.#sendLocalReply(reply)
  }

  /** Ends the upstream side of a request whose response an error page replaces. */
  #dropResponse(status: number): BodyFormat {
    this.#recordHostResponse(status)
    this.#attempt.stream?.reset()
    this.#finish()
    this.#downstream.restartTimeout()
    return plainBody
  }

  #sendLocalReply(reply: DirectResponse, mayShowPage = true): void {
    // No client gets the reply to a subrequest. Its middleware reports the failure.
    const isListed = reply.status >= 400 && reply.reason !== '' && !this.#request.isSubrequest
    const refusal = isListed ? this.#edge?.describeRefusal() : null
    const missedRoute = reply.code === 'no-route' ? refusal?.[1] : undefined
    this.trace?.explain(reply.reason, missedRoute ?? this.#errors.replyDetail)
    if (isListed) this.#errors.recordResponse(reply, refusal)
    if (mayShowPage && this.#edge?.showErrorPage(reply.status) === true) {
      return this.#downstream.restartTimeout()
    }

    const requestId = this.#request.id
    const sent = this.#edge?.editDirect(reply, requestId) ?? reply
    this.#record.recordStatus(reply.status)
    if (this.#record.isCaptured) {
      this.#record.recordLocalBody(renderLocalReply(sent, requestId).body)
    }
    this.#endRecord(true)
    this.#downstream.sendLocalReply(sent, requestId)
  }

  /** Releases what a request in flight holds. It does nothing if there is none. */
  #finish(): void {
    if (this.#buffering !== null || this.#upload !== null) this.#closeBuffers()
    if (this.#request.head === null) return
    this.#repeat?.close()
    this.#repeat = null
    this.#request.end()
    this.#isUpstreamBlocked = false
    this.#connector.close()
  }

  #closeBuffers(): void {
    this.#upload?.close()
    this.#download?.close()
    this.#buffering = null
    this.#upload = null
    this.#download = null
  }

  // Statistics and logs.

  #recordResponse(status: number): void {
    this.#hasResponded = true
    this.#request.head?.discard()
    this.permit.releaseHead()
    this.#connector.limitPermit?.release()
    this.#recordHostResponse(status)
    this.#record.recordStatus(status)
  }

  #recordHostResponse(status: number): void {
    this.#record.recordHostResponse(status, this.#attempt.requireHost())
    if (!isListedStatus(status)) return
    this.#errors.recordResponse(taskErrorOf(status), this.#edge?.describeRefusal())
  }

  #recordLoss(host: UpstreamHost): void {
    this.#request.upstream.recordHostFailure(host, 'loss')
    this.#connector.canaryAttempt?.fail()
  }

  #recordFailure(kind: FailureKind): void {
    this.#record.recordFailure(kind, this.#connector.isConnecting ? null : this.#attempt.host)
  }

  #endRecord(isResponseComplete: boolean): void {
    this.permit.release()
    this.#writeRecord(isResponseComplete)
  }

  #writeRecord(isResponseComplete: boolean): void {
    this.#record.end(isResponseComplete, this.#edge?.userName ?? '', this.waitedMs)
  }
}
