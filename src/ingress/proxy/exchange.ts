import { assert } from '#mesh/base/assert.ts'
import type { BufferingPolicy } from '#model/edge/middleware.ts'
import type { EntryPoint } from '#model/edge/route-model.ts'
import type { ByteStream, DialHandler } from '#platform/io/byte-stream.ts'
import { loopLimits, type Slab } from '#platform/io/loop.ts'
import type { Endpoint } from '#wire/tables/route-table.ts'
import { unroutedId, type FailureKind } from '#wire/ingress-series.ts'
import { Permit } from '../limits/permit.ts'
import type { WaitingDownload } from '../limits/stalled-downloads.ts'
import { isPageRequest, requestedBucket, withBucketCookie } from '../router/canary-cookie.ts'
import { EdgeFilter, type EdgeFilterHandler } from '../router/edge-filter.ts'
import { asleepReplyOf } from '../router/ignored-requests.ts'
import { phases, type RequestTrace } from '../tap/request-trace.ts'
import {
  Connector,
  showsClient,
  type ConnectFailure,
  type ConnectorHandler,
} from '../upstream/connector.ts'
import type { CancelDial, DialRequest } from '../upstream/local-dialer.ts'
import type { RequestListener, Route } from '../upstream/route-index.ts'
import {
  BufferedRequest,
  hasBufferedBody,
  type BufferingDeps,
} from '../http/buffering/buffered-request.ts'
import { BufferedResponse } from '../http/buffering/buffered-response.ts'
import type { SpoolFault } from '../http/buffering/spooled-body.ts'
import { hasConnectionAuth } from '../http/message/client-affinity.ts'
import type { EdgeRequest } from '../http/message/edge-request.ts'
import { resolveClientAddress, type ForwardingInfo } from '../http/message/forwarding.ts'
import {
  connectFailureReplies,
  lateResponseOf,
  localReplies,
  refusalReplyOf,
  rejectionOf,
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
  EncodedHead,
  ResponseHandler,
  StreamResetReason,
  UpstreamStream,
} from '../http/message/streams.ts'
import { AbandonedRequest } from './abandoned-request.ts'
import { admitRequest, priorityOf } from './admission.ts'
import { AssetRepeat, isAssetRequest, type AssetRepeatHandler } from './asset-repeat.ts'
import type { ConnectionPool } from './connection-pool.ts'
import { ErrorReporter } from './error-reporter.ts'
import type { HttpDial } from './host-dialer.ts'
import type { HttpContext } from './http-context.ts'
import type { HttpUpstream, UpstreamHost } from './http-upstream.ts'
import { OutcomeReader } from './outcome-reader.ts'
import type { FoundRepeat, RepeatTarget } from './repeat-attempt.ts'
import { RequestRecord } from './request-record.ts'
import { ResponseDrain } from './response-drain.ts'
import { RetryBuffer } from './retry-buffer.ts'
import { IdleTicks, latePartyOf, requestTickMs, type WaitState } from './timeouts.ts'

/** How often a request may be sent, including the first time. */
const maxAttempts = 3
/**
 * How many 1xx responses to one request are always forwarded. Further ones are sent only while the
 * client keeps up with them.
 */
const maxQueuedInterims = 64

/**
 * Proxies one HTTP request and its response, like Envoy's router filter. It resolves the route,
 * obtains an upstream stream, forwards both bodies with back-pressure, retries where that is safe,
 * and otherwise sends a local reply. It does not parse or write any HTTP version.
 *
 * A downstream stream reuses its exchange for each request, so that a request does not allocate.
 */
export class Exchange
  implements AssetRepeatHandler, ConnectorHandler<UpstreamStream>, EdgeFilterHandler
{
  readonly isRequest = true
  readonly permit: Permit
  /** What a tap shows of the request. Null between requests, and for a subrequest. */
  trace: RequestTrace | null = null
  readonly #downstream: DownstreamStream
  readonly #context: HttpContext
  readonly #connector: Connector<UpstreamStream>
  readonly #retryBuffer = new RetryBuffer()
  readonly #record: RequestRecord
  readonly #drain: ResponseDrain
  readonly #errors: ErrorReporter
  readonly #forwarding: { -readonly [Key in keyof ForwardingInfo]: ForwardingInfo[Key] }
  #listener: RequestListener
  #route: Route
  #upstream: HttpUpstream
  /** The host that is being dialled or has the request. It counts the request as in flight. */
  #host: UpstreamHost | null = null
  /** The host's pool for this attempt. */
  #pool: ConnectionPool | null = null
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
  #wantsPage = false
  /** Receives the response first. Null unless the request is for an asset, during an update. */
  #repeat: AssetRepeat | null = null
  #stream: UpstreamStream | null = null
  /** The request head, encoded for the upstream. Null unless a request is in flight. */
  #head: EncodedHead | null = null
  /**
   * The settings for buffering, and the buffers of both bodies. All three are null unless the route
   * has `buffering`.
   */
  #buffering: BufferingDeps | null = null
  #upload: BufferedRequest | null = null
  #download: BufferedResponse | null = null
  #clientAddress = ''
  #isIdempotent = false
  /**
   * Whether the client authenticates its connections to the upstream, and so has private
   * connections to one task.
   */
  #isBound = false
  /** The client expects 100 Continue, and the task has not sent it yet. */
  #awaitsContinue = false
  /** The request has no length and asks for trailers, as a gRPC call does. */
  #mayBeCall = false
  #isUpstreamBlocked = false
  /** The head of the final response was sent, so a local reply is no longer possible. */
  #hasResponded = false
  #attempts = 0
  #interims = 0
  #maxBodyBytes: number | null = null
  readonly #idleTicks = new IdleTicks()

  constructor(downstream: DownstreamStream, listener: RequestListener, context: HttpContext) {
    this.#downstream = downstream
    this.#context = context
    this.#connector = new Connector(downstream.connection, context.deps, this)
    this.permit = new Permit(context.deps.load)
    this.#record = new RequestRecord(context)
    this.#drain = new ResponseDrain(context.deps.routes.disruptions)
    this.#errors = new ErrorReporter(context.deps)
    this.#listener = listener
    this.#route = listener.route
    this.#upstream = context.upstreamOf(this.#route.upstream)
    this.#forwarding = {
      peer: downstream.peer,
      via: this.#upstream.via,
      requestIdPrefix: context.requestIdPrefix,
      requestNumber: 0,
    }
  }

  // Called by the downstream codec.

  /** Whether an upstream stream or a buffer is ready for the request body. */
  get isConnected(): boolean {
    const upload = this.#upload
    return upload === null || upload.isSent ? this.#stream !== null : upload.isCollecting
  }

  /** Whether no task has the request, because it waits for a connection or for a middleware. */
  get isUnsent(): boolean {
    return this.#connector.isConnecting || this.#edge?.isWaiting === true
  }

  /** Whether the request has waited for a task. */
  get wasPending(): boolean {
    return this.#connector.waitedMs > 0
  }

  /** Why the request's dials have failed, for the operator. */
  get dialError(): string | undefined {
    return this.#errors.failedDial?.cause
  }

  /** Starts a request. `head` is not used after the call returns. */
  onRequestHead(head: RequestHead, listener: RequestListener): void {
    this.#begin(head, listener)
    const { peer } = this.#downstream
    const refusal = admitRequest(this.permit, head, this.#clientAddress, peer, listener)
    if (refusal === null && listener.entryPoint !== null) {
      return this.#routeAtEdge(head, listener.entryPoint)
    }
    this.#edge = null
    this.#record.setListener(listener, this.#upstream)
    const mayBeUnlogged = listener.entryPoint !== null && this.#context.edge.hasUnloggedRoutes
    this.trace?.setRequest(head, null, mayBeUnlogged)
    this.#record.sample(head, listener.options.accessLogEvery)
    if (listener.entryPoint !== null) this.#record.capture(head, peer, listener.entryPoint)
    if (refusal === null) this.#forward(head, null)
    else this.#reject(refusal)
  }

  /** Sends a request to the upstream of its route, unless it must be rejected. */
  #forward(head: RequestHead, request: EdgeRequest | null): void {
    const maxBodyBytes = request?.maxBodyBytes ?? null
    const { maxBodyBytes: max } = this.#route.options
    this.#maxBodyBytes = max === null ? maxBodyBytes : Math.min(max, maxBodyBytes ?? max)
    // A service may call itself with the headers of the request that it serves.
    const via = this.#route.upstream.isInternal ? null : this.#upstream.via
    const rejection =
      rejectionOf(head, via, this.#maxBodyBytes) ??
      refusalReplyOf(this.permit.takeTarget(this.#route.upstream))
    if (rejection !== null) return this.#reject(rejection)

    const { control } = this.#route.upstream
    this.#connector.bucket = control?.split ? requestedBucket(head, control.split) : null
    this.#wantsPage = control?.split ? isPageRequest(head) : false
    const asleepReply = control?.sleep ? asleepReplyOf(head, control.sleep) : null
    this.#outcome = control?.split ? new OutcomeReader(head, this.#connector) : null
    this.#connector.isTraffic = asleepReply === null
    this.#connector.priority = control?.maxRequests
      ? priorityOf(head, this.#listener, this.#edge)
      : null
    if (asleepReply !== null && control?.sleep?.isAsleep) return this.#sendLocalReply(asleepReply)

    if (request?.buffering) this.#buffer(request, request.buffering)
    else this.#send(head)
  }

  #buffer(request: EdgeRequest, policy: BufferingPolicy): void {
    const { spool, deps } = this.#context
    const { sourceKey } = this.permit
    const onFailed = (reply: LocalReply, detail: string): void => {
      this.#logGatewayError(reply, detail)
      this.fail(reply)
    }
    const client = this.#clientAddress
    const onFault = (fault: SpoolFault): void => deps.load.recordRefusal(fault, client)
    const downstream = this.#downstream
    this.#buffering = { policy, loop: deps.loop, spool, downstream, sourceKey, onFailed, onFault }
    if (!hasBufferedBody(request)) return this.#send(request)
    this.#upload = new BufferedRequest(request, this.#buffering, () => this.#send(request))
    this.trace?.enter(phases.answer)
    this.#upload.start()
  }

  #send(head: RequestHead): void {
    this.#head = this.#context.upstreamCodec.encodeHead(head, this.#forwarding)
    this.#isIdempotent = head.isIdempotent
    this.#drain.onRequest(head, this.#route.upstream.serviceId)
    const boundTask = this.#downstream.peer.affinity.taskOf(this.#upstream.key)
    if (boundTask !== null) this.#connector.stickyTask = boundTask
    this.#isBound = boundTask !== null || hasConnectionAuth(head.fields, 'request')
    this.#awaitsContinue = head.expectsContinue
    this.#mayBeCall = head.acceptsTrailers && head.framing === 'chunked'
    // A body that is buffered only in part cannot be sent twice.
    const isRepeatable = this.#upload === null || this.#downstream.requestBody.isDone
    this.#retryBuffer.isRetryable =
      isRepeatable && (head.isIdempotent || this.#upstreamScheme !== 'http')
    this.#attempts = 1
    this.#interims = 0
    if (this.#route.upstream.hasVersions) this.#prepareRepeat(head)
    this.#connect()
  }

  /** Responds to a request whose head was invalid or did not arrive in time. */
  onInvalidRequest(reply: LocalReply, listener: RequestListener, startLine = ''): void {
    this.#begin(null, listener)
    this.#edge = null
    this.#record.setListener(listener, this.#upstream)
    if (listener.entryPoint !== null) {
      this.#record.captureRefused(startLine, this.#downstream.peer, listener.entryPoint)
    }
    this.#record.sample(null, listener.options.accessLogEvery)
    this.#reject(reply)
  }

  /** Forwards a part of the request body, and takes ownership of the slab. Requires `isConnected`. */
  onRequestData(slab: Slab, body: BodyData): void {
    const { loop } = this.#context.deps
    // Checked first, because this part may complete the request, and the task would then process it.
    const isTooLarge = this.#maxBodyBytes !== null && body.dataBytes > this.#maxBodyBytes
    if (isTooLarge || this.#record.isOlderThan(this.#listener.options.uploadTimeoutMs)) {
      loop.release(slab)
      return this.fail(isTooLarge ? localReplies.bodyTooLarge : localReplies.bodyTimeout)
    }
    if (this.#upload?.isCollecting === true) return this.#upload.append(slab, body)
    assert(this.#stream !== null, 'request data is read only while an upstream stream is connected')
    this.#retryBuffer.append(loop.bytesOf(slab), body)
    if (!this.#stream.sendData(slab, body)) this.#pauseRequest()
  }

  onDownstreamDrained(): void {
    if (this.#edge?.isBacklogged !== true) (this.#download ?? this.#stream)?.resume()
    this.#edge?.resumeOutput()
  }

  /**
   * Handles the client's FIN, which is how an HTTP/1.1 client gives up. The task still has the request,
   * and its response is still written, because the client may only have been slow to half-close.
   */
  onHalfClosed(hasLeft: boolean): void {
    if (hasLeft) this.#connector.attempt?.abandon()
    if (hasLeft && this.#head !== null && !this.#hasResponded) this.#recordFailure('client-gone')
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
    if (this.#head === null && this.#upload === null) return
    if (kind !== 'client-gone' || !this.#abandon()) this.#stream?.reset()
    this.#host?.outlierDetector.recordCancel()
    if (kind === 'answer-timeout' && this.#host !== null) this.#recordLoss(this.#host)
    this.#recordFailure(kind)
    this.#finish()
  }

  // Timeouts. The downstream codec owns the timer.

  /** The delay until the next `checkTimeout`, which is infinite if no timeout applies. */
  get timeoutTickMs(): number {
    return requestTickMs(this.#waitState, this.#listener.options, this.#route.options)
  }

  markActive(): void {
    this.#idleTicks.reset()
  }

  /** Fails the request if it has made no progress for its timeout. Returns whether it did. */
  checkTimeout(): boolean {
    // Interim responses are no progress, or a task could evade its response timeout with them.
    const toClient =
      this.#waitState === 'response-head' ? 0 : this.#downstream.connection.ackedBytes
    const ackedBytes = toClient + (this.#stream?.ackedBytes ?? 0)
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
    const host = this.#host
    const stream = this.#stream
    if (host === null || !nodes.has(host.node) || !this.#upstream.balancer.hasHost(this.#route)) {
      return
    }
    if (this.#connector.isConnecting) return this.#connector.skipHost()
    if (stream?.hasResponseBegun !== false || !this.#acquireRetry('reset')) return
    stream.reset()
    host.outlierDetector.recordCancel()
    this.#errors.resetDetail = 'the node of the task stopped responding'
    this.#retry(host, false)
  }

  /** Applies the drain of the request's task, if it has begun. It may close a WebSocket or an event stream. */
  checkDrain(): void {
    const host = this.#host
    if (host === null || host.drainStartedAtMs === null) return
    // A buffered response that is complete no longer depends on its task.
    if (this.#download !== null && this.#stream === null) return this.#drain.release()
    if (!this.#drain.check(host, this.#upstream)) return

    // This is no failure of the task or of the client, so it does not go through `abort`.
    this.#edge?.cancel()
    this.#stream?.reset()
    this.#finish()
    if (this.#drain.kind === 'websocket') this.#downstream.reset()
    else this.#downstream.resetAfterFlush()
  }

  // Called by the edge filter.

  onFiltered(request: EdgeRequest, route: Route, stickyTask: string | null): void {
    this.#setRoute(route)
    this.#connector.stickyTask = stickyTask
    this.#record.recordForward(route.upstream.key)
    this.#forward(request, request)
  }

  onDirectResponse(response: DirectResponse): void {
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
    const { affinity } = this.#downstream.peer
    if (this.#isBound) affinity.bind(this.#upstream.key, endpoint.task)
    this.trace?.connectTo(endpoint)
    this.#host = this.#upstream.hostOf(endpoint)
    this.#pool = this.#host.beginAttempt(this.#isBound || isClientShown ? affinity : null)

    // Only a sweep takes a request from a silent node, and closes the pool of a client that has left.
    const isRemote = endpoint.node !== this.#context.deps.routes.table?.self
    if (isRemote || this.#pool.isPrivate) this.#context.sweeps.wake()

    // A retry dials: if the task has closed one idle connection, it may have closed the others too.
    if (this.#needsNewConnection) return null
    return this.#pool.acquireStream(this.#upstreamScheme, this.#context.nowMs(), this.#isIdempotent)
  }

  releaseHost(): void {
    this.#drain.release()
    if (this.#host !== null) this.#host.counters.inFlight -= 1
    this.#host = null
    this.#pool = null
    this.#stream = null
    this.#upload?.sendTo(null)
  }

  dial(endpoint: Endpoint, request: DialRequest, handler: DialHandler<UpstreamStream>): CancelDial {
    const host = this.#requireHost()
    const dial: HttpDial = {
      endpoint,
      request,
      scheme: this.#upstreamScheme,
      // A retry is the first stream of its connection, which no limit on streams can refuse.
      mayShare: !this.#needsNewConnection,
      onOpen: (stream) => handler.onOpen(stream),
      onFailed: (failure) => {
        this.#errors.onDialFailed(host.task, failure)
        this.#upstream.recordDialFailure(host, failure)
        this.trace?.enter(phases.wait)
        handler.onFailed(failure)
      },
    }
    return this.#requirePool().dialer.dial(dial, this.#context)
  }

  onHostSkipped(): void {
    this.#host?.outlierDetector.recordCancel()
    this.trace?.enter(phases.wait)
  }

  onConnected(stream: UpstreamStream): void {
    assert(this.#head !== null, 'the connector is closed when the request ends')
    this.#stream = stream
    this.#errors.failedDial = null
    this.trace?.enter(phases.answer)
    this.#record.recordAttempt(this.#requireHost(), this.#connector.endpoint, this.trace)
    this.#requireHost().counters.requests += 1
    const authority = this.#connector.endpoint?.server?.authority
    if (authority !== undefined) this.#head.setHost(authority)
    const handler = this.#repeat ?? this
    if (this.#buffering !== null) {
      this.#download = new BufferedResponse(stream, this.#buffering, handler)
    }
    stream.sendHead(this.#head, this.#listener.options.maxHeadBytes, this.#download ?? handler)
    if (this.#connector.limitPermit !== null && !this.#isSent) this.#watchUpload()
    this.#upload?.sendTo(stream)
    for (const chunk of this.#retryBuffer.chunks) stream.sendSaved(chunk)
    // This forwards buffered body data together with the head. It may also end the request.
    this.#downstream.resume()
    if (this.#stream === stream && !stream.flush()) this.#pauseRequest()
    if (this.#stream === stream) stream.resume()
  }

  onConnectFailed(failure: ConnectFailure): void {
    const listener = this.#context.deps.routes.currentOf(this.#listener)
    const isPublished = this.#edge === null && !this.#route.upstream.isInternal
    if (failure === 'no-service' && !isPublished) return this.#reject(localReplies.noTask)
    if (failure === 'no-service' && listener?.entryPoint === null) {
      this.#upstream.counters.inFlight -= 1
      this.#listener = listener
      this.#setRoute(listener.route)
      return this.#connect()
    }
    const reply = connectFailureReplies[failure]
    this.#errors.logConnectFailure(this.#route.upstream, reply, failure, this.#record.host?.task)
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
    if (head.status === 401) this.#bindOnChallenge(head)
    if (this.#edge?.showErrorPage(head.status) === true) return this.#dropResponse(head.status)
    this.#recordResponse(head.status)
    this.#drain.onResponseHead(head)
    const { task } = this.#requireHost()
    const { bucket } = this.#connector
    const sent = bucket === null ? head : withBucketCookie(head, bucket, this.#wantsPage)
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
    if (this.#stream) this.#releaseStream(this.#stream)
    this.#stream = null
    this.#upload?.sendTo(null)
  }

  onResponseEnd(): void {
    this.#outcome?.onEnd()
    if (this.#stream) this.#drain.onEnd(this.#requireHost(), this.#context.nowMs)
    if (this.#stream) this.#releaseStream(this.#stream)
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
      this.#logGatewayError(localReplies.malformedResponse, 'status 101 before the end of the body')
      return this.fail(localReplies.malformedResponse)
    }
    this.#closeBuffers()
    this.#outcome?.onHead(head)
    this.#recordResponse(head.status)
    this.#drain.onResponseHead(head)
    this.#stream = null
    const edited = this.#edge?.editHead(head, this.#requireHost().task) ?? head
    this.#downstream.upgrade(edited, connection, rest)
  }

  onUpstreamDrained(): void {
    this.#upload?.onUpstreamDrained()
    if (!this.#isUpstreamBlocked) return
    this.#isUpstreamBlocked = false
    this.#downstream.resume()
  }

  onUpstreamReset(reason: StreamResetReason): void {
    const stream = this.#stream
    if (stream === null) return
    const host = this.#requireHost()
    const hasNoResponse = !stream.hasResponseBegun && reason !== 'malformed'
    // A server may close an idle connection at any time, so that does not count against it.
    const wasIdleClose = hasNoResponse && stream.isReused
    if (!wasIdleClose) this.#recordLoss(host)
    this.#errors.resetDetail = reason === 'malformed' ? stream.protocolError : resetDetails[reason]

    if (hasNoResponse && this.#acquireRetry(reason, wasIdleClose && !stream.isMultiplexed)) {
      // One request that ends its connection must not move the session. A dead task refuses the dial.
      const { stickyTask, endpoint } = this.#connector
      this.#retry(host, wasIdleClose || (host.task === stickyTask && endpoint?.isCanary !== true))
    } else if (this.#hasResponded) {
      this.#drain.onBroken(host)
      this.abort('broken-answer')
      this.#downstream.resetAfterFlush()
    } else {
      this.#drain.onBroken(host)
      const isCut = this.#download?.isHolding === true
      if (isCut && reason === 'closed') this.#errors.resetDetail = resetDetails.closedInBody
      const closed = isCut ? localReplies.incompleteResponse : localReplies.upstreamReset
      const reply = reason === 'malformed' ? localReplies.malformedResponse : closed
      this.#logGatewayError(reply, this.#errors.resetDetail)
      // The client gets an error, even if the connection had been idle.
      this.#connector.attempt?.fail()
      this.#reject(reply)
    }
  }

  // Called by the repeat of a request for an asset.

  pickRepeatTarget(): RepeatTarget | null {
    const route = this.#route
    const first = this.#connector.endpoint
    const head = this.#head
    const upstream = this.#upstream
    const endpoint = first && upstream.balancer.pickOtherVersion(route, first, this.#clientAddress)
    if (endpoint === null || head === null) return null

    const request = this.#connector.buildDialRequest(endpoint, route.upstream)
    const owner = showsClient(route.upstream, endpoint) ? this.#downstream.peer.affinity : null
    const { maxHeadBytes } = this.#listener.options
    return { endpoint, request, scheme: this.#upstreamScheme, upstream, owner, head, maxHeadBytes }
  }

  adoptRepeat({ endpoint, host, pool, stream }: FoundRepeat): ResponseHandler {
    this.#upstream.recordRepeat(this.#requireHost(), this.#record.elapsedMs)
    this.#record.recordRetry()
    this.trace?.retry()
    this.#stream?.reset()
    this.#download?.close()
    this.releaseHost()

    this.#host = host
    this.#pool = pool
    this.#stream = stream
    this.trace?.connectTo(endpoint)
    this.#record.recordAttempt(host, endpoint, this.trace)
    this.#edge?.omitStickyCookie(host.task)
    this.#download = this.#buffering && new BufferedResponse(stream, this.#buffering, this)
    return this.#download ?? this
  }

  pauseResponse(): void {
    ;(this.#download ?? this.#stream)?.pause()
  }

  resumeResponse(): void {
    if (!this.#downstream.isSendBlocked) this.onDownstreamDrained()
  }

  releaseResponse(): void {
    this.onResponseBuffered()
    this.#download?.close()
    this.#download = null
  }

  /** A subrequest, which has no port, is not repeated: a 200 would let a client pass a login. */
  #prepareRepeat(head: RequestHead): void {
    const mayRepeat = this.#listener.port !== 0 && !this.#isBound && isAssetRequest(head)
    if (mayRepeat) this.#repeat = new AssetRepeat(this, this.#context)
  }

  /** Resolves the route and resets the state. `head` is null if the request has no valid head. */
  #begin(head: RequestHead | null, listener: RequestListener): void {
    const { peer } = this.#downstream
    this.#listener = listener
    this.#setRoute(listener.route)
    this.#forwarding.requestNumber = this.#context.nextRequestNumber()
    this.#clientAddress = head === null ? peer.address : resolveClientAddress(head.fields, peer)
    this.#hasResponded = false
    this.#errors.failedDial = null
    this.#connector.stickyTask = null
    this.#connector.retryMs = 0
    this.#connector.waitedMs = 0
    this.#record.begin(head !== null)
    if (listener.port === 0) return
    this.trace = this.#context.taps.begin(this.#forwarding.requestNumber, this.#clientAddress, peer)
  }

  #setRoute(route: Route): void {
    this.#route = route
    this.#upstream = this.#context.upstreamOf(route.upstream)
    this.#forwarding.via = this.#upstream.via
  }

  #routeAtEdge(head: RequestHead, entryPoint: EntryPoint): void {
    const { edge, deps } = this.#context
    this.#edge ??= new EdgeFilter(this.#downstream, this.#context, this)
    const route = this.#edge.resolve(head, entryPoint, this.#forwarding)
    const action = route?.config.action
    const target = action?.kind === 'forward' ? deps.routes.routeTo(action.upstream) : undefined
    if (target !== undefined) this.#setRoute(target)
    if (action?.kind === 'forward') this.#connector.retryMs = action.waitMs ?? 0
    if (route === null) this.#record.setRoute(unroutedId, edge.unroutedCounters)
    else this.#record.setRoute(route.config.name, route.counters)
    const every = target?.options.accessLogEvery ?? this.#listener.options.accessLogEvery
    if (route?.config.isUnlogged !== true) {
      this.#record.sample(head, every)
      this.#record.capture(this.#edge.normalised ?? head, this.#downstream.peer, entryPoint)
    }
    const { normalised } = this.#edge
    this.trace?.setRequest(
      normalised ?? head,
      route?.config ?? null,
      edge.hidesPath(normalised, route),
    )
    this.#edge.run()
  }

  /** Counts the request against its upstream, and starts to look for a host. */
  #connect(): void {
    const { counters, retryBudget, balancer } = this.#upstream
    counters.requests += 1
    counters.inFlight += 1
    retryBudget.recordRequest()
    this.trace?.enter(phases.wait)
    this.#connector.connect(this.#route, balancer, this.#clientAddress)
  }

  /**
   * Binds the client to the task if a 401 asks for connection-based authentication, such as NTLM.
   * Its later requests use private connections, because such a server may bind any login to the
   * connection.
   */
  #bindOnChallenge({ fields }: ResponseHead): void {
    const { affinity } = this.#downstream.peer
    if (affinity.taskOf(this.#upstream.key) === null && hasConnectionAuth(fields, 'response')) {
      affinity.bind(this.#upstream.key, this.#requireHost().task)
    }
  }

  /** Pools the connection of a finished request, or closes it. A private one is kept only for a login. */
  #releaseStream(stream: UpstreamStream): void {
    const pool = this.#requirePool()
    const isReusable = stream.isReusable && this.#isSent
    const isDraining = this.#context.isDraining || this.#requireHost().isDraining
    if (isReusable && !isDraining && (this.#isBound || !pool.isPrivate)) {
      pool.release(stream, this.#context.nowMs(), this.#route.upstream.options.connections)
    } else pool.close(stream, this.#context.nowMs())
  }

  /**
   * The scheme on which this request is sent. `http` stands for HTTP/1.1, also over TLS. An upgrade
   * needs HTTP/1.1, and servers such as IIS refuse to authenticate an HTTP/2 connection. A gRPC
   * call works only with HTTP/2. An internal port may serve both versions, so the caller's is kept.
   */
  get #upstreamScheme(): HttpDial['scheme'] {
    const { scheme, options, isInternal } = this.#route.upstream
    if (isInternal) return this.#downstream.peer.isHttp2 ? 'h2c' : 'http'
    if (scheme === 'https' && options.connections?.isHttp1Only === true) return 'http'
    const isLoginOverTls = this.#isBound && scheme === 'https' && !this.#mayBeCall
    return isLoginOverTls || this.#head?.upgrade ? 'http' : scheme
  }

  /**
   * Whether the request must dial instead of using the pool: it is a retry, or its head is so large
   * that it could overflow the send queue of a shared connection.
   */
  get #needsNewConnection(): boolean {
    const isLarge = (this.#head?.length ?? 0) > loopLimits.highWaterBytes
    return this.#attempts > 1 || (isLarge && !this.#isBound)
  }

  #requireHost(): UpstreamHost {
    assert(this.#host !== null, 'a host is acquired before it is dialled or used')
    return this.#host
  }

  #requirePool(): ConnectionPool {
    assert(this.#pool !== null, 'a pool is chosen together with the host')
    return this.#pool
  }

  #pauseRequest(): void {
    this.#isUpstreamBlocked = true
    this.#downstream.pause()
  }

  get #waitState(): WaitState {
    const { isSendBlocked, isHalfClosed, requestBody } = this.#downstream
    if (this.#upload?.isCollecting === true) return 'request-body'
    if (this.#repeat?.isHolding === true) return 'connect'
    // A buffered or compressed response can outlast the task's stream.
    const hasOutput = this.#hasResponded && (this.#download !== null || isSendBlocked)
    if (this.#stream === null && !hasOutput) return 'connect'
    if (isSendBlocked || this.#stream === null) return 'downstream-drain'
    if (this.#isUpstreamBlocked) return 'upstream-drain'
    // The client of a streaming gRPC call may be silent for as long as that of a WebSocket.
    const isCall = this.#mayBeCall && this.#stream.isMultiplexed
    if (!requestBody.isDone && !isCall) {
      if (!this.#awaitsContinue || requestBody.dataBytes > 0) return 'request-body'
      if (!this.#hasResponded) return 'continue'
    }
    if (!this.#hasResponded) return isHalfClosed ? 'half-closed-head' : 'response-head'
    return isHalfClosed ? 'half-closed-body' : 'response-body'
  }

  #onTimeout(): void {
    const late = latePartyOf(this.#waitState, this.#route.options)
    if (late === null) return
    if (late === 'sender') return this.fail(localReplies.bodyTimeout)
    if (late === 'receiver') {
      this.abort('client-timeout')
      return this.#downstream.reset()
    }
    if (this.#hasResponded) return this.fail(localReplies.responseTimeout)
    const [reply, detail] = lateResponseOf(this.#route.options.responseTimeoutMs)
    this.#logGatewayError(reply, detail)
    this.fail(reply)
  }

  /**
   * Returns whether the request may be sent again. Unless the task has refused it, the task may have
   * processed it, so it must be idempotent (RFC 9110 §9.2.2) and is charged to the retry budget.
   *
   * @param wasStale - A pooled connection was dead. The retry is free, because the pool's size bounds such
   *   retries, and after a server's reboot they would exhaust the budget.
   */
  #acquireRetry(reason: StreamResetReason, wasStale = false): boolean {
    if (!this.#retryBuffer.isRetryable || this.#attempts >= maxAttempts) return false
    if (this.#record.hasClientLeft) return false
    if (reason === 'refused') return true
    if (!this.#isIdempotent) return false
    return wasStale || this.#upstream.retryBudget.tryRetry(this.#context.nowMs())
  }

  #retry(host: UpstreamHost, allowsSameHost: boolean): void {
    this.#attempts += 1
    this.#upstream.counters.retries += 1
    host.counters.retries += 1
    this.#record.recordRetry()
    this.trace?.retry()
    this.#isUpstreamBlocked = false
    this.#connector.reconnect(allowsSameHost)
  }

  /** Lets a limited request outlive its client if the task is working on it. Returns whether it does. */
  #abandon(): boolean {
    const stream = this.#stream
    const permit = this.#connector.limitPermit
    if (permit === null || stream?.hasResponseBegun !== false || !this.#isSent) return false

    const { responseTimeoutMs } = this.#route.options
    stream.setHandler(new AbandonedRequest(stream, permit, responseTimeoutMs, this.#context.deps))
    this.#connector.limitPermit = null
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
    this.#stream?.reset()
    this.#finish()
    this.#downstream.restartTimeout()
    return plainBody
  }

  #sendLocalReply(reply: DirectResponse, mayShowPage = true): void {
    this.trace?.explain(reply.reason, this.#errors.replyDetail)
    // No client gets the reply to a subrequest, which has no port. Its middleware reports the failure.
    const isOwnError = reply.status >= 400 && reply.reason !== ''
    if (isOwnError && this.#listener.port !== 0) this.#recordError(reply)
    if (mayShowPage && this.#edge?.showErrorPage(reply.status) === true) {
      return this.#downstream.restartTimeout()
    }

    const requestId = this.#requestId
    const sent = this.#edge?.editDirect(reply, requestId) ?? reply
    this.#record.recordStatus(reply.status)
    this.trace?.respond(reply.status)
    if (this.#record.isCaptured) {
      this.#record.recordLocalBody(renderLocalReply(sent, requestId).body)
    }
    this.#endRecord(true)
    this.#downstream.sendLocalReply(sent, requestId)
  }

  /** Releases what a request in flight holds. It does nothing if there is none. */
  #finish(): void {
    if (this.#buffering !== null) this.#closeBuffers()
    if (this.#head === null) return
    this.#repeat?.close()
    this.#repeat = null
    this.#head.release()
    this.#head = null
    this.#isUpstreamBlocked = false
    this.#upstream.counters.inFlight -= 1
    this.#connector.close()
    this.#retryBuffer.clear()
  }

  #closeBuffers(): void {
    this.#upload?.close()
    this.#download?.close()
    this.#buffering = null
    this.#upload = null
    this.#download = null
  }

  // Statistics and logs.

  get #requestId(): string {
    return this.#context.formatRequestId(this.#forwarding.requestNumber)
  }

  #recordResponse(status: number): void {
    this.#hasResponded = true
    this.#head?.discard()
    this.permit.releaseHead()
    this.#connector.limitPermit?.release()
    this.#recordHostResponse(status)
    this.#record.recordStatus(status)
    this.trace?.respond(status)
  }

  #recordHostResponse(status: number): void {
    this.#record.recordHostResponse(status, this.#upstream, this.#requireHost())
    if (status === 404 || (status >= 500 && status <= 504)) {
      const reason = 'the application itself sent this status'
      this.#recordError({ status, reason, code: 'from-task' })
    }
  }

  #recordError(response: DirectResponse): void {
    if (this.#record.hasClientLeft) return
    const refusal = this.#edge?.describeRefusal()
    this.#errors.recordResponse(this.#route.upstream, response, this.#clientAddress, refusal)
  }

  #recordLoss(host: UpstreamHost): void {
    this.#upstream.recordHostFailure(host, 'loss')
    this.#connector.attempt?.fail()
  }

  #recordFailure(kind: FailureKind): void {
    const host = this.#connector.isConnecting ? null : this.#host
    this.#record.recordFailure(kind, this.#upstream, host)
    this.trace?.fail(kind)
  }

  #logGatewayError(reply: LocalReply, detail: string): void {
    if (this.#record.hasClientLeft) return
    this.#errors.logGatewayError(this.#route.upstream, reply, detail, this.#record.host?.task)
  }

  #endRecord(isResponseComplete: boolean): void {
    this.permit.release()
    this.#writeRecord(isResponseComplete)
  }

  /** Ends the request in the counters, the taps and the logs. It does nothing the second time. */
  #writeRecord(isResponseComplete: boolean): void {
    if (this.trace) this.#context.taps.end(this.trace, this.#route.upstream, isResponseComplete)
    this.trace = null
    this.#record.end()
    if (this.#record.isCaptured) {
      this.#record.writeFileLine({
        number: this.#forwarding.requestNumber,
        client: this.#clientAddress,
        user: this.#edge?.userName ?? '',
        bytesIn: this.#downstream.requestBody.dataBytes,
        waitMs: this.#connector.waitedMs,
      })
    }
    if (!this.#record.isLogged) return
    this.#record.log({
      requestId: this.#requestId,
      service: this.#route.upstream.serviceName,
      port: this.#listener.port,
      client: this.#clientAddress,
      bytesIn: this.#downstream.requestBody.dataBytes,
      waitMs: this.#connector.waitedMs,
      isComplete: isResponseComplete,
    })
  }
}
