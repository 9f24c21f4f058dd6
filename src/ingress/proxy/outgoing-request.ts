import { assert } from '#mesh/base/assert.ts'
import { loopLimits } from '#platform/io/loop.ts'
import { hasConnectionAuth, type ClientAffinity } from '../http/message/client-affinity.ts'
import type { DownstreamPeer, ForwardingInfo } from '../http/message/forwarding.ts'
import { rejectionOf, type DirectResponse, type LocalReply } from '../http/message/local-reply.ts'
import type { RequestHead, ResponseHead } from '../http/message/message.ts'
import type { EncodedHead, StreamResetReason } from '../http/message/streams.ts'
import type { RequestPriority } from '../limits/request-limiter.ts'
import { isPageRequest, requestedBucket } from '../router/canary-cookie.ts'
import type { EdgeFilter } from '../router/edge-filter.ts'
import { asleepReplyOf } from '../router/ignored-requests.ts'
import type { ConnectOptions } from '../upstream/connector.ts'
import type { RequestListener, Route } from '../upstream/route-index.ts'
import { priorityOf } from './admission.ts'
import type { HttpDial } from './host-dialer.ts'
import type { HttpContext } from './http-context.ts'
import type { HttpUpstream, UpstreamHost } from './http-upstream.ts'
import { asksForEventStream } from './response-drain.ts'
import { RetryBuffer } from './retry-buffer.ts'

/** How often a request may be sent, including the first time. */
const maxAttempts = 3

/**
 * What all attempts at one request share: where it goes, what is sent, and whether it may be sent
 * again. An `Exchange` reuses it, so that a request does not allocate.
 */
export class OutgoingRequest implements ConnectOptions {
  listener: RequestListener
  route: Route
  upstream: HttpUpstream
  stickyTask: string | null = null
  isLongLived = false
  bucket: number | null = null
  isTraffic = true
  priority: RequestPriority | null = null
  retryMs = 0
  /** During a canary: whether the request is for a page. */
  wantsPage = false
  maxBodyBytes: number | null = null
  /** The request head, encoded for the upstream. Null unless a request is in flight. */
  head: EncodedHead | null = null
  isIdempotent = false
  /**
   * Whether the client authenticates its connections to the upstream, and so has private
   * connections to one task.
   */
  isBound = false
  /** The request has no length and asks for trailers, as a gRPC call does. */
  mayBeCall = false
  attempts = 0
  readonly retryBuffer = new RetryBuffer()
  readonly forwarding: { -readonly [Key in keyof ForwardingInfo]: ForwardingInfo[Key] }
  readonly #peer: DownstreamPeer
  readonly #context: HttpContext

  constructor(peer: DownstreamPeer, listener: RequestListener, context: HttpContext) {
    this.#peer = peer
    this.#context = context
    this.listener = listener
    this.route = listener.route
    this.upstream = context.upstreamOf(this.route.upstream)
    const { requestIdPrefix } = context
    this.forwarding = { peer, via: this.upstream.via, requestIdPrefix, requestNumber: 0 }
  }

  get id(): string {
    return this.#context.formatRequestId(this.forwarding.requestNumber)
  }

  /** Whether a middleware has made the request, and no client. */
  get isSubrequest(): boolean {
    return this.listener.port === 0
  }

  get affinity(): ClientAffinity {
    return this.#peer.affinity
  }

  /**
   * The scheme on which the request is sent. `http` stands for HTTP/1.1, also over TLS. An upgrade
   * needs HTTP/1.1, and servers such as IIS refuse to authenticate an HTTP/2 connection. A gRPC
   * call works only with HTTP/2. An internal port may serve both versions, so the caller's is kept.
   */
  get scheme(): HttpDial['scheme'] {
    const { scheme, options, isInternal } = this.route.upstream
    if (isInternal) return this.#peer.isHttp2 ? 'h2c' : 'http'
    if (scheme === 'https' && options.connections?.isHttp1Only === true) return 'http'
    const isLoginOverTls = this.isBound && scheme === 'https' && !this.mayBeCall
    return isLoginOverTls || this.head?.upgrade ? 'http' : scheme
  }

  /**
   * Whether the request must dial instead of using the pool. A retry must, because a task that has
   * closed one idle connection may have closed the others too. So must a head that is large enough
   * to overflow the send queue of a shared connection.
   */
  get needsNewConnection(): boolean {
    const isLarge = (this.head?.length ?? 0) > loopLimits.highWaterBytes
    return this.attempts > 1 || (isLarge && !this.isBound)
  }

  /** Starts a request on the route of its listener. */
  begin(listener: RequestListener): void {
    this.listener = listener
    this.setRoute(listener.route)
    this.forwarding.requestNumber = this.#context.nextRequestNumber()
    this.stickyTask = null
    this.isLongLived = false
    this.retryMs = 0
    this.attempts = 0
  }

  setRoute(route: Route): void {
    this.route = route
    this.upstream = this.#context.upstreamOf(route.upstream)
    this.forwarding.via = this.upstream.via
  }

  /**
   * Returns the reply if the route must not get the request.
   *
   * @param edgeMaxBodyBytes - The limit of the edge's middlewares, if any.
   */
  check(head: RequestHead, edgeMaxBodyBytes: number | null): LocalReply | null {
    const { maxBodyBytes: max } = this.route.options
    this.maxBodyBytes = max === null ? edgeMaxBodyBytes : Math.min(max, edgeMaxBodyBytes ?? max)
    // A service may call itself with the headers of the request that it serves.
    const via = this.route.upstream.isInternal ? null : this.upstream.via
    return rejectionOf(head, via, this.maxBodyBytes)
  }

  /**
   * Reads what a canary, sleep and `mesh.max-requests` need of the head. Returns the reply if the
   * service is asleep, and the request does not wake it.
   */
  applyControl(head: RequestHead, edge: EdgeFilter | null): DirectResponse | null {
    const { control } = this.route.upstream
    this.bucket = control?.split ? requestedBucket(head, control.split) : null
    this.wantsPage = control?.split ? isPageRequest(head) : false
    this.priority = control?.maxRequests ? priorityOf(head, this.listener, edge) : null

    const asleepReply = control?.sleep ? asleepReplyOf(head, control.sleep) : null
    this.isTraffic = asleepReply === null
    return control?.sleep?.isAsleep ? asleepReply : null
  }

  /**
   * Encodes the head for the first attempt. The upstream counts the request as in flight until `end`.
   *
   * @param isRepeatable - The body can be sent twice.
   */
  encode(head: RequestHead, isRepeatable: boolean): void {
    this.head = this.#context.upstreamCodec.encodeHead(head, this.forwarding)
    this.isIdempotent = head.isIdempotent
    this.mayBeCall = head.acceptsTrailers && head.framing === 'chunked'
    this.attempts = 1
    const hasChoice = this.route.upstream.endpoints.length > 1
    this.isLongLived ||= head.upgrade !== '' || (hasChoice && asksForEventStream(head))

    const boundTask = this.affinity.taskOf(this.upstream.key)
    if (boundTask !== null) this.stickyTask = boundTask
    this.isBound = boundTask !== null || hasConnectionAuth(head.fields, 'request')
    this.retryBuffer.isRetryable = isRepeatable && (head.isIdempotent || this.scheme !== 'http')
    this.#countInFlight()
  }

  /** Moves a request in flight to the route that its port has now. */
  reroute(listener: RequestListener): void {
    this.upstream.counters.inFlight -= 1
    this.listener = listener
    this.setRoute(listener.route)
    this.#countInFlight()
  }

  requireHead(): EncodedHead {
    assert(this.head !== null, 'no attempt outlasts its request')
    return this.head
  }

  /**
   * Binds the client to the task if a 401 asks for connection-based authentication, such as NTLM.
   * Its later requests use private connections, because such a server may bind any login to the
   * connection.
   */
  bindOnChallenge({ fields }: ResponseHead, task: string): void {
    const { key } = this.upstream
    if (this.affinity.taskOf(key) === null && hasConnectionAuth(fields, 'response')) {
      this.affinity.bind(key, task)
    }
  }

  /**
   * Returns whether the request may be sent again. Unless the task has refused it, the task may have
   * processed it, so it must be idempotent (RFC 9110 §9.2.2) and is charged to the retry budget.
   *
   * @param wasStale - A pooled connection was dead. The retry is free, because the pool's size bounds such
   *   retries, and after a server's reboot they would exhaust the budget.
   */
  acquireRetry(reason: StreamResetReason, wasStale: boolean): boolean {
    if (!this.retryBuffer.isRetryable || this.attempts >= maxAttempts) return false
    if (reason === 'refused') return true
    if (!this.isIdempotent) return false
    return wasStale || this.upstream.retryBudget.tryRetry(this.#context.nowMs())
  }

  /** Counts a further attempt, after that at `failed`. */
  beginRetry(failed: UpstreamHost): void {
    this.attempts += 1
    this.upstream.counters.retries += 1
    failed.counters.retries += 1
  }

  /** Ends a request in flight, and frees its head and its saved body. */
  end(): void {
    this.upstream.counters.inFlight -= 1
    this.head?.release()
    this.head = null
    this.retryBuffer.clear()
  }

  #countInFlight(): void {
    const { counters, retryBudget } = this.upstream
    counters.requests += 1
    counters.inFlight += 1
    retryBudget.recordRequest()
  }
}
