import type { Clock } from '#mesh/base/clock.ts'
import { probeUserAgent } from '#model/diagnosis/site-answer.ts'
import type { EntryPoint, ForwardAction } from '#model/edge/route-model.ts'
import type { Loop, Slab } from '#platform/io/loop.ts'
import { ObjectPool } from '#platform/io/object-pool.ts'
import { ascii } from '../http/message/char-classes.ts'
import { EdgeRequest, type BodyCollector } from '../http/message/edge-request.ts'
import { EdgeResponse, setCookieName } from '../http/message/edge-response.ts'
import type { ForwardingInfo } from '../http/message/forwarding.ts'
import { localReplies, type DirectResponse } from '../http/message/local-reply.ts'
import type { BodyData, BodyFormat, RequestHead, ResponseHead } from '../http/message/message.ts'
import type { DownstreamStream } from '../http/message/streams.ts'
import type { Permit } from '../limits/permit.ts'
import { BodyCompressor } from '../compression/body-compressor.ts'
import type { MiddlewareStep, PendingStep } from '../middleware/middleware-step.ts'
import { phases, type RequestTrace } from '../tap/request-trace.ts'
import type { Route, RouteIndex } from '../upstream/route-index.ts'
import { addDate, hasDate } from './date-field.ts'
import { CompiledRoute, edgeReplies, type EdgeRouter } from './edge-router.ts'
import { valueOf } from './field-value.ts'
import { countHop } from './server-loop.ts'
import { stickyCookieValue, stickyTaskOf } from './sticky-cookie.ts'
import { asPageFor } from './unavailable-page.ts'

/** The exchange, as an `EdgeFilter` sees it. One of the first two methods ends `run`. */
export interface EdgeFilterHandler extends BodyCollector {
  readonly permit: Permit
  readonly trace: RequestTrace | null
  /** The request has passed all middlewares. */
  onFiltered(request: EdgeRequest, route: Route, stickyTask: string | null, isSticky: boolean): void
  /** The entry point or a middleware answers the request. */
  onDirectResponse(response: DirectResponse): void
  /** Called when `sendData` accepts more of the response again. */
  onDownstreamDrained(): void
}

/** The part of the worker's `HttpContext` that an `EdgeFilter` uses. */
interface FilterContext {
  readonly edge: EdgeRouter
  readonly deps: { readonly loop: Loop; readonly routes: RouteIndex; readonly clock: Clock }
}

/** A request head may grow by this size in the middlewares. The codecs have room for it. */
const maxAddedBytes = 128 * 1024
const maxHostBytes = 253
const userAgentName = ascii('user-agent')

const requests = new ObjectPool(() => new EdgeRequest(), 512)
/**
 * Scratch space for a response head that is edited. One serves the thread, because a head is
 * encoded before the next arrives.
 */
const response = new EdgeResponse()
const noSteps: readonly MiddlewareStep[] = []

/**
 * The edge's part of one exchange. It finds the request's route and runs its middlewares, and it
 * passes the response back through the middlewares that the request has passed, in reverse order.
 * It is reused for each request, and allocates only what a middleware does.
 */
export class EdgeFilter {
  /**
   * The name with which the client has tried to log in, for the access log. It stays until the next
   * request.
   */
  userName = ''
  readonly #downstream: DownstreamStream
  readonly #context: FilterContext
  readonly #handler: EdgeFilterHandler
  /** The current request, which is held until the response head has been sent. */
  #request: EdgeRequest | null = null
  #resolved: CompiledRoute | DirectResponse = edgeReplies.noRoute
  #steps = noSteps
  /** How many of `#steps` have let the request pass. */
  #passed = 0
  #maxEditedBytes = 0
  /**
   * Whether the request has no TLS although its host requires a client certificate. The middlewares
   * may still redirect the request, but it reaches no task.
   */
  #lacksCertificate = false
  #pending: PendingStep | null = null
  /** Why the pending step has failed, after a colon; or empty. */
  #failure = ''
  #action: ForwardAction | null = null
  #stickyTask: string | null = null
  #compressor: BodyCompressor | null = null

  constructor(downstream: DownstreamStream, context: FilterContext, handler: EdgeFilterHandler) {
    this.#downstream = downstream
    this.#context = context
    this.#handler = handler
  }

  /** Copies a request and finds its route. Returns null if the entry point itself answers it. */
  resolve(
    head: RequestHead,
    entryPoint: EntryPoint,
    info: ForwardingInfo,
    client: string,
  ): CompiledRoute | null {
    this.close()
    const request = requests.acquire()
    this.#request = request
    request.permit = this.#handler.permit
    request.collector = this.#handler
    request.clientAddress = client
    this.#resolved = request.load(head, info)
      ? this.#context.edge.resolve(request, entryPoint, head, info.peer)
      : edgeReplies.malformedPath
    const route = this.#resolved instanceof CompiledRoute ? this.#resolved : null
    this.#steps = route?.steps ?? noSteps
    this.#maxEditedBytes = request.fields.length + maxAddedBytes
    this.#lacksCertificate = route !== null && this.#context.edge.lacksCertificate(request)
    this.#passed = 0
    this.#failure = ''
    this.#action = null
    this.userName = ''
    return route
  }

  /** The request with its normalised path, until `run`. Null if the path is malformed. */
  get normalised(): EdgeRequest | null {
    return this.#resolved === edgeReplies.malformedPath ? null : this.#request
  }

  /** Whether a middleware, such as a login, has not decided yet. */
  get isWaiting(): boolean {
    return this.#pending !== null
  }

  /** Whether meshctl has sent the request to check a site. It wants to know the site's state now. */
  get isOwnProbe(): boolean {
    return this.#request !== null && valueOf(this.#request, userAgentName) === probeUserAgent
  }

  /** For the operator: the site and the route of a request that the edge has not forwarded, or else null. */
  describeRefusal(): [site: string, detail: string] | null {
    const request = this.#request
    if (request === null || this.#action !== null || this.normalised === null) return null
    const { fields, hostFrom, domainTo, isTls } = request
    const host = fields.text(hostFrom, Math.min(domainTo, hostFrom + maxHostBytes))
    const site = `${isTls ? 'https' : 'http'}://${host}`
    const route = this.#resolved
    if (route instanceof CompiledRoute) return [site, `route ${route.config.name}${this.#failure}`]
    return [site, route === edgeReplies.noRoute ? this.#context.edge.explainMiss(request) : '']
  }

  /** Runs the remaining middlewares. The handler may be called before this returns. */
  run(): void {
    const request = this.#request
    const route = this.#resolved
    if (request === null) return
    if (!(route instanceof CompiledRoute)) return this.#handler.onDirectResponse(route)
    for (; this.#passed < this.#steps.length; this.#passed++) {
      const result = this.#runStep(route, request)
      this.userName = request.userName
      if (result !== null) {
        if (!route.isInvalid) this.#handler.trace?.stopAt(this.#passed)
        return 'status' in result ? this.#handler.onDirectResponse(result) : this.#await(result)
      }
      if (request.fields.length > this.#maxEditedBytes) break
    }
    this.#act(route, request)
  }

  /** Stops a middleware that is waiting, and the compression of the response. */
  cancel(): void {
    this.#compressor?.destroy()
    this.#compressor = null
    if (this.#pending === null) return
    this.#pending.cancel()
    this.#pending = null
    // The middleware may still hold the request, so it must not return to the pool.
    this.#request = null
  }

  /** Ends the request. It may be called again. */
  close(): void {
    this.cancel()
    this.#releaseRequest()
  }

  /**
   * Returns whether a middleware replaces the response that has this status. The handler then gets
   * the page later as a direct response, which passes only the middlewares before that one.
   */
  showErrorPage(status: number): boolean {
    const request = this.#request
    if (request === null) return false
    for (let at = this.#passed - 1; at >= 0; at--) {
      const page = this.#steps[at]?.replaceResponse?.(status, request)
      if (!page) continue
      this.#passed = at
      this.#await(page)
      return true
    }
    return false
  }

  /** Keeps a response of `task` from moving the client's session to that task. */
  omitStickyCookie(task: string): void {
    this.#stickyTask = task
  }

  /** Returns the head to send for a response of `task`. It is valid until the next call. */
  editHead(head: ResponseHead, task: string): ResponseHead {
    const cookie = task === this.#stickyTask ? undefined : this.#action?.stickyCookie
    const lacksDate = head.status !== 101 && !hasDate(head.fields)
    const isEdited = cookie !== undefined || lacksDate || this.#hasResponseSteps
    if (isEdited) {
      response.load(head)
      if (lacksDate) addDate(response.fields, this.#context.deps.clock.nowMs())
      if (cookie !== undefined) response.fields.add(setCookieName, stickyCookieValue(cookie, task))
      this.#runResponseSteps()
    }
    this.#releaseRequest()
    return isEdited ? response : head
  }

  /**
   * Returns a response of the proxy as the client gets it: as a page for a browser, and with the
   * fields that the middlewares add.
   */
  editDirect(reply: DirectResponse, requestId: string): DirectResponse {
    const request = this.normalised
    const direct = request === null ? reply : asPageFor(request, reply, requestId)
    const isEdited = this.#hasResponseSteps
    if (isEdited) {
      response.loadDirect(direct)
      this.#runResponseSteps()
    }
    this.#releaseRequest()
    return isEdited ? { ...direct, fields: response.fields.toList() } : direct
  }

  sendHead(head: ResponseHead, task: string): BodyFormat {
    const edited = this.editHead(head, task)
    const format = this.#downstream.sendHead(edited)
    if (edited !== response || response.compression === null) return format
    this.#compressor = new BodyCompressor(response.compression, format, {
      loop: this.#context.deps.loop,
      clock: this.#context.deps.clock,
      downstream: this.#downstream,
      onDrained: () => this.#handler.onDownstreamDrained(),
    })
    return { ...format, keepsChunks: false }
  }

  sendData(slab: Slab, body: BodyData): boolean {
    return (this.#compressor ?? this.#downstream).sendData(slab, body)
  }

  end(): void {
    if (this.#compressor === null) this.#downstream.end()
    else this.#compressor.end()
  }

  /** Sends compressed output that has waited for the client. This may end the response. */
  resumeOutput(): void {
    this.#compressor?.resumeOutput()
  }

  /** The compressor has more input than it should hold, so the task must stay paused. */
  get isBacklogged(): boolean {
    return this.#compressor?.isBacklogged === true
  }

  /** Runs the next middleware on the request. An exception fails only this request. */
  #runStep(route: CompiledRoute, request: EdgeRequest): DirectResponse | PendingStep | null {
    try {
      return this.#steps[this.#passed]?.onRequest(request) ?? null
    } catch (cause) {
      this.#context.edge.reportFailure(route, cause)
      return edgeReplies.middlewareFailed
    }
  }

  #await(pending: PendingStep): void {
    this.#pending = pending
    this.#handler.trace?.enter(phases.guards)
    const resume = (result: DirectResponse | null): void => {
      if (this.#pending !== pending) return
      this.#pending = null
      this.userName = this.#request?.userName ?? ''
      this.#handler.trace?.endWaitFor(this.#passed)
      if (result !== null) return this.#handler.onDirectResponse(result)
      this.#handler.trace?.passStep()
      this.#passed += 1
      this.run()
    }
    pending.wait(resume, (cause: unknown) => {
      const route = this.#resolved
      if (this.#pending !== pending || !(route instanceof CompiledRoute)) return
      const failure = this.#context.edge.reportFailure(route, cause)
      this.#failure = `: ${failure}`
      this.#handler.trace?.explain('', failure)
      resume(pending.fallback ?? edgeReplies.middlewareFailed)
    })
  }

  #act({ config: { action } }: CompiledRoute, request: EdgeRequest): void {
    const handler = this.#handler
    if (request.fields.length > this.#maxEditedBytes) {
      return handler.onDirectResponse(edgeReplies.headTooLarge)
    }

    if (action.kind !== 'forward') {
      return handler.onDirectResponse(this.#context.edge.replyOf(action))
    }

    if (this.#lacksCertificate) return handler.onDirectResponse(edgeReplies.needsTls)
    const route = this.#context.deps.routes.routeTo(action.upstream)
    if (route === undefined) return handler.onDirectResponse(localReplies.noTask)
    const { endpoints, port, hasServers } = route.upstream
    if (hasServers && !countHop(request.fields)) {
      return handler.onDirectResponse(localReplies.loopDetected)
    }

    const { stickyCookie } = action
    this.#action = action
    this.#stickyTask = stickyCookie ? stickyTaskOf(request.fields, stickyCookie, endpoints) : null
    if (action.omitsPeer !== true) request.addPeer(this.#downstream.peer)
    // Only the task's own node knows its address, and a retry sends the same head to another task.
    if (!action.passesHostHeader) request.hideHost(ascii(`127.0.0.1:${port}`))
    handler.onFiltered(request, route, this.#stickyTask, stickyCookie !== undefined)
  }

  get #hasResponseSteps(): boolean {
    if (this.#request === null) return false
    for (let at = 0; at < this.#passed; at++) if (this.#steps[at]?.onResponse) return true
    return false
  }

  #runResponseSteps(): void {
    const request = this.#request
    if (request === null) return
    for (let at = this.#passed - 1; at >= 0; at--) this.#steps[at]?.onResponse?.(response, request)
  }

  #releaseRequest(): void {
    if (this.#request === null) return
    this.#request.fields.clear()
    this.#request.collector = null
    requests.release(this.#request)
    this.#request = null
  }
}
