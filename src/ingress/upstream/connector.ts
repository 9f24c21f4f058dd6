import { assert } from '#mesh/base/assert.ts'
import type { Clock } from '#mesh/base/clock.ts'
import { sourceKeyOf } from '#mesh/base/ip-address.ts'
import { clientGroupOf, clientRowOf } from '#model/traffic/client-groups.ts'
import type { ClientStream, DialFailure, DialHandler } from '#platform/io/byte-stream.ts'
import type { Address } from '#platform/io/loop.ts'
import type { Endpoint, UpstreamControl } from '#wire/tables/route-table.ts'
import type { NodeLoad } from '../limits/node-load.ts'
import {
  maxLimitWaitMs,
  type LimitedRequest,
  type LimitPermit,
  type RequestPriority,
} from '../limits/request-limiter.ts'
import { CanaryAttempt, type AttemptOwner, type SplitStats } from '../stats/canary-attempt.ts'
import type { ServiceLoadStats } from '../stats/control-stats.ts'
import { isDialTimeout } from './connect-timeout.ts'
import { previewBucket, type LoadBalancer } from './load-balancer.ts'
import type { CancelDial, DialRequest, UpstreamTls } from './local-dialer.ts'
import type { PendingRequest } from './pending-requests.ts'
import type { Route, RouteIndex, Upstream } from './route-index.ts'
import { maxWaitMs, shortWaitMs } from './wait-period.ts'

/**
 * Why no connection was made.
 *
 * - `no-service`: the upstream has left the route table. If the port is still published, perhaps by
 *   another service, the handler resolves its route again.
 * - `no-task`: no task became eligible in time.
 * - `still-starting`: a sleeping service did not wake in time, or a service has too many pending requests.
 * - `overloaded`: the request has waited in vain above `mesh.max-requests`.
 * - `connect`: the tasks that were tried did not accept.
 * - `timed-out`: a task did not answer its dial, and no other task accepted.
 * - `exhausted`: this node is out of descriptors, ports or memory.
 * - `reset`: after `reconnect`, no other task was available.
 */
export type ConnectFailure =
  | 'no-service'
  | 'no-task'
  | 'still-starting'
  | 'overloaded'
  | 'connect'
  | 'timed-out'
  | 'exhausted'
  | 'reset'

/** The protocol-specific part of connecting. `Stream` is the protocol's type of upstream connection. */
export interface ConnectorHandler<Stream> extends AttemptOwner {
  /** Whether the client waits through an outage. Otherwise it waits for a second, or for a wake. */
  readonly mayWait: boolean
  /**
   * Counts the client against a picked host. Returns a pooled connection, or null to dial.
   *
   * @param isClientShown - The connection carries the client's address, so no other client may use it.
   */
  acquireHost(endpoint: Endpoint, isClientShown: boolean): Stream | null
  /**
   * Stops counting the client against a host. It follows each `acquireHost` once: after a failed
   * dial, or on `reconnect` or `close`.
   */
  releaseHost(endpoint: Endpoint): void
  dial(endpoint: Endpoint, request: DialRequest, handler: DialHandler<Stream>): CancelDial
  onDialFailed?(endpoint: Endpoint, failure: DialFailure): void
  /** Reports that the connector gives up the current dial, which says nothing about its task. */
  onHostSkipped?(): void
  onConnected(stream: Stream): void
  onConnectFailed(failure: ConnectFailure): void
}

/** What a client brings to `connect`. The connector reads it until `close`. */
export interface ConnectOptions {
  /** The task that a client's cookie names. It is picked while it is eligible. */
  readonly stickyTask: string | null
  /** The client stays on its task for long, as a WebSocket does, so no task's latency decides. */
  readonly isLongLived: boolean
  /** Selects the version during a canary. If it is null, the connector picks one. */
  readonly bucket: number | null
  /** False for a request of `mesh.sleep.ignore`, which neither counts as load nor wakes the service. */
  readonly isTraffic: boolean
  /** The client's priority above `mesh.max-requests`. Null if that limit does not apply to the client. */
  readonly priority: RequestPriority | null
  /** From a `retry` middleware: how long it goes on dialling tasks that do not accept. 0 without one. */
  readonly retryMs: number
  /** A task that has just failed. It is treated like one whose dial was refused. */
  readonly failedTask?: string | undefined
}

export const defaultConnectOptions: ConnectOptions = {
  stickyTask: null,
  isLongLived: false,
  bucket: null,
  isTraffic: true,
  priority: null,
  retryMs: 0,
}

export interface ConnectorDeps {
  readonly clock: Clock
  readonly routes: RouteIndex
  readonly load: Pick<
    NodeLoad,
    'takePending' | 'releasePending' | 'requestLimiter' | 'recordRefusal'
  >
}

type ClientAddresses = Pick<
  ClientStream,
  'remoteAddress' | 'localAddress' | 'arrivalLink' | 'isProxied'
>

/** How many other tasks are dialled after one has failed. */
const maxDialRetries = 2

const noTasks: ReadonlySet<string> = new Set()
const unusedAddress: Address = { host: '0.0.0.0', port: 0 }

/**
 * Obtains an upstream connection for a TCP connection, a UDP flow or an HTTP request. It picks a host,
 * dials it, tries other hosts after a failure, and waits among the `PendingRequests` if none is
 * eligible, or while its service is at `mesh.max-requests`.
 *
 * The handler may be called before `connect` returns. A connector can be used again after `close`,
 * and does not allocate if the first host has a pooled connection.
 */
export class Connector<Stream> implements DialHandler<Stream>, PendingRequest, LimitedRequest {
  setIndex = 0
  /** The host that is being dialled or is connected. */
  endpoint: Endpoint | null = null
  /** It is dialling, or waiting for a task. */
  isConnecting = false
  /** Selects the version during a canary. */
  bucket: number | null = null
  /** Takes the outcome of the attempt at `endpoint`. Null unless that is evidence about a canary. */
  canaryAttempt: CanaryAttempt | null = null
  /** How long the client has been a pending request since `connect`, not counting a current wait. */
  waitedMs = 0
  /** Null unless the client counts against `mesh.max-requests`. The owner may release it early. */
  limitPermit: LimitPermit | null = null
  readonly #client: ClientAddresses
  readonly #deps: ConnectorDeps
  readonly #handler: ConnectorHandler<Stream>
  #options = defaultConnectOptions
  #route: Route | null = null
  #balancer: LoadBalancer | null = null
  /** The counters of the canary. Null unless the attempts are evidence for or against a canary. */
  #splitStats: SplitStats | null = null
  #clientRow: number | null = null
  /** The service's load counters, while the client counts as load. */
  #load: ServiceLoadStats | null = null
  #beganAtMs = 0
  #source = ''
  /** A task has received the request, and has closed the connection without a response. */
  #hasLostTask = false
  /** Tasks that are not picked again. It is created on demand, as the first pick usually succeeds. */
  #excluded: Set<string> | null = null
  /** The excluded tasks that become eligible again at the client's next turn. */
  #redialable: string[] | null = null
  #failedDials = 0
  /** The last dial failure other than `gone`. */
  #lastFailure: 'failed' | 'exhausted' | null = null
  /** A dial has timed out, and none has succeeded since. Unlike `#lastFailure` it outlasts a turn. */
  #hasTimedOut = false
  /** The monotonic time of the first dial or wait since the last connection. */
  #sinceMs: number | null = null
  /** Where the client is a pending request, or null. */
  #queuedIn: { readonly upstream: Upstream; readonly serviceId: string } | null = null
  /** Since when the client has waited above the limit while a task serves, or null. */
  #limitedSinceMs: number | null = null
  #mayWait = false
  #cancelDial: CancelDial | null = null

  constructor(client: ClientAddresses, deps: ConnectorDeps, handler: ConnectorHandler<Stream>) {
    this.#client = client
    this.#deps = deps
    this.#handler = handler
  }

  /** Whether the client is among the `PendingRequests`. */
  get isPending(): boolean {
    return this.#queuedIn !== null
  }

  get isDialling(): boolean {
    return this.#cancelDial !== null
  }

  /**
   * Starts connecting to the upstream of `route`.
   *
   * @param source - The client's address, for `source-hash`.
   */
  connect(
    route: Route,
    balancer: LoadBalancer,
    source: string,
    options = defaultConnectOptions,
  ): void {
    this.#options = options
    this.bucket = options.bucket
    this.#route = route
    this.#balancer = balancer
    this.#source = source
    this.#hasLostTask = false
    this.#excluded = null
    this.#redialable = null
    this.#failedDials = 0
    this.#lastFailure = null
    this.#hasTimedOut = false
    this.waitedMs = 0
    this.#splitStats = null
    this.#endLoad()
    this.#endLimit()
    const { control } = route.upstream
    if (control !== undefined) this.#applyControl(control, route, balancer)
    if (options.failedTask !== undefined) this.#exclude(options.failedTask, true)
    this.#tryNextHost()
  }

  /** Replaces a connection that was lost. The exclusions and limits of `connect` continue to apply. */
  reconnect(allowsSameHost: boolean): void {
    if (this.endpoint !== null && !allowsSameHost) this.#exclude(this.endpoint.task, false)
    this.#releaseHost()
    this.#hasLostTask ||= !allowsSameHost
    this.#tryNextHost()
  }

  /** Gives up the current dial without counting it against its task, and tries another host. */
  skipHost(): void {
    this.#cancelDial?.()
    this.#handler.onHostSkipped?.()
    this.#leaveHost({ kind: 'gone' })
  }

  /** Hands the client's claim on `mesh.max-requests` to the caller, who must release it. */
  takeLimitPermit(): LimitPermit | null {
    const permit = this.limitPermit
    this.limitPermit = null
    return permit
  }

  /** Picks a task of another version than that of `endpoint`. Null if there is none now. */
  pickOtherVersion(): Endpoint | null {
    if (this.endpoint === null || this.#balancer === null) return null
    return this.#balancer.pickOtherVersion(this.#requireRoute(), this.endpoint, this.#source)
  }

  /** Cancels any dial or wait, and releases the host. The owner closes a connected stream itself. */
  close(): void {
    this.#cancelDial?.()
    this.#endDial()
    this.#stopConnecting()
    this.canaryAttempt?.abandon()
    this.#releaseHost()
    this.#endLoad()
    this.#endLimit()
  }

  // Called by the dialer.

  onOpen(stream: Stream): void {
    const { upstream } = this.#requireRoute()
    this.#endDial()
    this.#hasTimedOut = false
    this.#stopConnecting()
    upstream.waitPeriod.onConnected()
    this.#deps.routes.pending.onDialled(upstream, true)
    this.#handler.onConnected(stream)
  }

  onFailed(failure: DialFailure): void {
    if (this.endpoint !== null) this.#handler.onDialFailed?.(this.endpoint, failure)
    this.#leaveHost(failure)
  }

  #leaveHost(failure: DialFailure): void {
    this.#endDial()
    if (this.endpoint === null) return
    if (failure.kind === 'failed') this.canaryAttempt?.fail()
    this.#exclude(this.endpoint.task, true)
    this.#hasTimedOut ||= isDialTimeout(failure)
    this.#releaseHost()

    if (failure.kind !== 'gone') this.#lastFailure = failure.kind
    if (failure.kind === 'failed') this.#failedDials += 1
    this.#deps.routes.pending.onDialled(this.#requireRoute().upstream, false)
    if (this.#failedDials <= maxDialRetries) this.#tryNextHost()
    else this.#waitForHost()
  }

  // Called by the queue of pending requests.

  retry(): boolean {
    if (!this.#isWaiting) return false
    for (const task of this.#redialable ?? []) this.#excluded?.delete(task)
    this.#redialable = null
    this.#failedDials = 0
    this.#lastFailure = null
    this.#tryNextHost()
    return this.endpoint !== null
  }

  checkDeadline(nowMs: number): void {
    const sinceMs = this.#sinceMs ?? nowMs
    if (nowMs < this.#deadlineOf(sinceMs)) return
    if (this.#isWaiting) return this.#fail(this.#failure)

    // A dial that has started may outlast the deadline, but not the longest wait.
    if (nowMs < sinceMs + maxWaitMs) return
    this.#cancelDial?.()
    this.#endDial()
    this.#handler.onHostSkipped?.()
    this.#releaseHost()
    this.#hasTimedOut = true
    this.#fail(this.#failure)
  }

  refuse(): void {
    this.#fail('overloaded')
  }

  /** The address of a dead container is silent, so its dial would last until the connect timeout. */
  checkDial(): void {
    if (this.#cancelDial === null) return
    const { endpoints, isRemoved } = this.#requireRoute().upstream
    const isListed = !isRemoved && endpoints.some(({ task }) => task === this.endpoint?.task)
    if (!isListed) this.skipHost()
  }

  #applyControl(control: UpstreamControl, route: Route, balancer: LoadBalancer): void {
    const { routes, clock, load } = this.#deps
    if (control.maxRequests !== undefined && this.#options.priority !== null) {
      this.limitPermit = load.requestLimiter.createPermit(
        control.serviceId,
        this.#options.priority,
        this,
      )
    }
    if (control.isMeasured === true && this.#options.isTraffic) {
      this.#load = routes.controlStats.ofService(control.serviceId)
      this.#load.begin(this.#handler.isRequest === true)
      this.#beganAtMs = clock.monotonicMs()
    }
    if (control.split === undefined) return
    const isPinned =
      (this.bucket ?? this.#options.stickyTask) !== null || route.options.balance === 'source-hash'
    // Between services, an address is a whole application, so its fair requests are never left out.
    const alwaysCounts = route.upstream.isInternal && !isPinned
    this.#clientRow = alwaysCounts
      ? null
      : clientRowOf(clientGroupOf(sourceKeyOf(this.#source)), isPinned)
    this.bucket ??= balancer.pickBucket(route, this.#source)
    if (route.upstream.protocol === 'tcp' && this.bucket !== previewBucket) {
      this.#splitStats = routes.controlStats.ofSplit(control.split.id)
    }
  }

  #endLoad(): void {
    if (this.#load === null) return
    const durationMs = this.#deps.clock.monotonicMs() - this.#beganAtMs
    this.#load.end(this.#handler.isRequest === true, durationMs)
    this.#load = null
  }

  #endLimit(): void {
    this.limitPermit?.release()
    this.limitPermit = null
  }

  #tryNextHost(): void {
    const route = this.#requireRoute()
    assert(this.#balancer !== null, 'connect is called first')
    const { upstream } = route
    this.isConnecting = true
    if (upstream.isRemoved) return this.#fail('no-service')
    const max = upstream.control?.maxRequests ?? Infinity
    if (this.limitPermit?.tryActivate(max) === false) return this.#waitForLimit(this.limitPermit)

    const excluded = this.#excluded ?? noTasks
    const endpoint = this.#balancer.pick(
      route,
      excluded,
      this.#source,
      this.#options.stickyTask,
      this.bucket,
      this.limitPermit,
      this.#options.isLongLived,
    )
    if (endpoint === null) return this.#waitForHost()
    this.limitPermit?.assign(endpoint.task)
    this.endpoint = endpoint
    if (this.#splitStats !== null) this.#beginAttempt(this.#splitStats, endpoint)
    const pooled = this.#handler.acquireHost(endpoint, showsClient(upstream, endpoint))
    if (pooled !== null) return this.onOpen(pooled)

    this.#sinceMs ??= this.#deps.clock.monotonicMs()
    const cancel = this.#handler.dial(endpoint, this.buildDialRequest(endpoint, upstream), this)
    // The dial may already have a result, and then there is nothing to cancel.
    if (!this.isConnecting || this.endpoint !== endpoint || this.#cancelDial !== null) return
    this.#cancelDial = cancel
    this.#deps.routes.pending.dialling.add(this)
  }

  #endDial(): void {
    if (this.#cancelDial !== null) this.#deps.routes.pending.dialling.delete(this)
    this.#cancelDial = null
  }

  #beginAttempt(stats: SplitStats, { isCanary }: Endpoint): void {
    const client = { row: this.#clientRow, owner: this.#handler }
    this.canaryAttempt = new CanaryAttempt(stats, isCanary === true, client, this.#deps.clock)
  }

  /** Returns what a dial of `endpoint` needs for this client. */
  buildDialRequest(endpoint: Endpoint, upstream: Upstream): DialRequest {
    const { protocol, options, isEdge } = upstream
    const { task, generation, targetPort, proxyProtocol = options.proxyProtocol } = endpoint
    const hasHeader = protocol === 'tcp' && proxyProtocol !== 'none'
    const shown = showsClient(upstream, endpoint) ? this.#client.remoteAddress : unusedAddress
    const client = hasHeader || shown === unusedAddress ? shown : this.#asSource(shown)

    if (protocol === 'udp') {
      const destination = this.#client.localAddress
      return {
        task,
        generation,
        targetPort,
        proxyProtocol: 'none',
        client,
        destination,
        protocol,
        isEdge,
      }
    }

    // Reading the local address costs a system call. Only a PROXY header or a peer needs it.
    const isUnused = proxyProtocol === 'none' && endpoint.node === this.#deps.routes.table?.self
    const destination = isUnused ? unusedAddress : this.#client.localAddress
    const untried = upstream.endpoints.length - (this.#excluded?.size ?? 0)
    // A sticky client would lose its session, so a task that is slow to accept gets the full time.
    const canFailOver =
      untried > 1 && this.#failedDials < maxDialRetries && task !== this.#options.stickyTask
    const connectTimeoutMs = (canFailOver && options.failoverTimeoutMs) || options.connectTimeoutMs

    const tls = tlsOf(upstream, endpoint)
    return {
      task,
      generation,
      targetPort,
      proxyProtocol,
      connectTimeoutMs,
      outageTimeoutMs: options.outageTimeoutMs,
      client,
      destination,
      tls,
      isEdge,
    }
  }

  /**
   * Puts into the client's address what only this node knows, for the `SourcePolicy` of the task's node.
   * A client without an address gets the gateway's, and one with an IPv6 address gets a pseudo address.
   */
  #asSource(address: Address): Address {
    const { neighbours } = this.#deps.routes
    const { host, port } = address
    if (host.includes(':')) return neighbours.has(host) ? unusedAddress : address
    return neighbours.isOutsideWithContainerAddress(host, this.#client)
      ? { host: `::ffff:${host}`, port }
      : address
  }

  /** Makes the client a pending request above `mesh.max-requests`. An outage has its own order and deadline. */
  #waitForLimit(permit: LimitPermit): void {
    const route = this.#requireRoute()
    const isServed = route.upstream.readiness?.state === 'ready' && this.#balancer?.hasHost(route)
    if (isServed !== true) return this.#waitForHost()

    this.#limitedSinceMs ??= this.#deps.clock.monotonicMs()
    this.#sinceMs ??= this.#limitedSinceMs
    permit.wait()
    this.#joinPending(route.upstream)
  }

  /** Makes the client a pending request, or fails if waiting is hopeless or its time is up. */
  #waitForHost(): void {
    const { clock, routes } = this.#deps
    const { upstream } = this.#requireRoute()
    const { control } = upstream
    const nowMs = clock.monotonicMs()
    const sinceMs = (this.#sinceMs ??= nowMs)

    const wasLimited = this.#limitedSinceMs !== null
    this.#limitedSinceMs = null
    this.limitPermit?.release()

    // A task that took the request and closed without a response would probably do so again.
    if (this.#hasLostTask && this.#lastFailure === null) return this.#fail(this.#failure)
    if (control?.sleep?.isAsleep && this.#options.isTraffic) routes.requestWake(control.serviceId)

    if (this.#queuedIn === null || wasLimited) {
      const isExcepted = this.#hasLostTask || this.bucket === previewBucket
      this.#mayWait = !isExcepted && this.#lastFailure !== 'exhausted' && this.#handler.mayWait
      const isUnreported = upstream.readiness?.state === 'ready' || this.#hasSilentHost
      const outageSinceMs = wasLimited ? nowMs : sinceMs
      if (this.#mayWait && isUnreported) upstream.waitPeriod.beginOutage(outageSinceMs)
    }
    upstream.waitPeriod.onNoHost(nowMs)
    if (nowMs >= this.#deadlineOf(sinceMs)) return this.#fail(this.#failure)
    this.#joinPending(upstream)
  }

  #joinPending(upstream: Upstream): void {
    if (this.#queuedIn !== null) return
    const { routes, load } = this.#deps
    const { serviceId } = upstream
    if (!load.takePending(serviceId, this.#source)) {
      return this.#fail(this.#limitedSinceMs === null ? 'still-starting' : 'overloaded')
    }
    this.#queuedIn = { upstream, serviceId }
    routes.pending.add(upstream, this)
  }

  /** Returns the monotonic time at which the client gives up. It moves when a new period begins. */
  #deadlineOf(sinceMs: number): number {
    if (this.#limitedSinceMs !== null) return this.#limitedSinceMs + maxLimitWaitMs

    const { control, waitPeriod } = this.#requireRoute().upstream
    const ofRetry = sinceMs + this.#options.retryMs
    if (control?.sleep !== undefined && this.#waitsForWake) {
      return Math.max(ofRetry, sinceMs + control.sleep.timeoutMs)
    }

    const ofPeriod = waitPeriod.deadlineOf(sinceMs, this.#hasSilentHost)
    return Math.max(ofRetry, this.#mayWait ? ofPeriod : Math.min(ofPeriod, sinceMs + shortWaitMs))
  }

  /** Whether `mesh.sleep.timeout` applies. It does so also while a service that is awake restarts. */
  get #waitsForWake(): boolean {
    const sleep = this.#route?.upstream.control?.sleep
    return sleep !== undefined && (this.#options.isTraffic || !sleep.isAsleep)
  }

  get #hasSilentHost(): boolean {
    return this.#balancer?.hasSilentHost(this.#requireRoute()) === true
  }

  get #isWaiting(): boolean {
    return this.isConnecting && this.endpoint === null
  }

  get #failure(): ConnectFailure {
    if (this.#limitedSinceMs !== null && !this.#hasTimedOut) return 'overloaded'
    if (this.#lastFailure === 'exhausted') return 'exhausted'
    const isDown = this.#route?.upstream.waitPeriod.isDown === true
    if (this.#hasTimedOut && !isDown) return 'timed-out'
    if (this.#hasLostTask) return 'reset'
    if (this.#waitsForWake) return 'still-starting'
    if (isDown) return 'no-task'
    return this.#lastFailure === null ? 'no-task' : 'connect'
  }

  #requireRoute(): Route {
    assert(this.#route !== null, 'connect is called first')
    return this.#route
  }

  #exclude(task: string, isRedialable: boolean): void {
    this.#excluded ??= new Set()
    this.#excluded.add(task)
    if (isRedialable) (this.#redialable ??= []).push(task)
  }

  #fail(failure: ConnectFailure): void {
    const { waitPeriod, serviceId: ServiceID } = this.#requireRoute().upstream
    if (waitPeriod.isDown) this.#deps.routes.disruptions.add({ ServiceID, FailedRequests: 1 })
    if (failure === 'overloaded') this.#deps.load.recordRefusal('max-requests', this.#source)
    this.#stopConnecting()
    this.#endLimit()
    this.#handler.onConnectFailed(failure)
  }

  #releaseHost(): void {
    this.canaryAttempt?.discard()
    this.canaryAttempt = null
    if (this.endpoint !== null) this.#handler.releaseHost(this.endpoint)
    this.endpoint = null
  }

  #stopConnecting(): void {
    const queuedIn = this.#queuedIn
    const sinceMs = this.#sinceMs
    this.isConnecting = false
    this.#queuedIn = null
    this.#sinceMs = null
    this.#limitedSinceMs = null
    if (queuedIn === null || sinceMs === null) return

    const { clock, routes, load } = this.#deps
    const waitedMs = clock.monotonicMs() - sinceMs
    this.waitedMs += waitedMs
    load.releasePending(queuedIn.serviceId)
    routes.pending.delete(queuedIn.upstream, this, waitedMs)
  }
}

/** Whether the task learns the client's address from the connection's source or its PROXY header. */
export const showsClient = ({ isTransparent, options }: Upstream, endpoint: Endpoint): boolean =>
  isTransparent || (endpoint.proxyProtocol ?? options.proxyProtocol) !== 'none'

/**
 * Returns the TLS settings for a dial, or undefined unless the scheme is HTTPS. By default a task
 * is verified by its service's name, which is stable. Traefik uses the task's address, which no
 * certificate has.
 */
function tlsOf(upstream: Upstream, { server }: Endpoint): UpstreamTls | undefined {
  const { scheme, verification, serviceName } = upstream
  if (scheme !== 'https') return undefined
  const serverName = verification?.serverName || upstream.serverName || server?.host || serviceName
  return { serverName, verification, protocols: ['http/1.1'] }
}
