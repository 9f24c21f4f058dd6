import { assert } from '#mesh/base/assert.ts'
import type { Clock } from '#mesh/base/clock.ts'
import { sourceKeyOf } from '#mesh/base/ip-address.ts'
import { clientGroupOf, clientRowOf } from '#model/traffic/client-groups.ts'
import type { ClientStream, DialFailure, DialHandler } from '#platform/io/byte-stream.ts'
import type { Address } from '#platform/io/loop.ts'
import { firstTunnelMs, type Endpoint, type UpstreamControl } from '#wire/tables/route-table.ts'
import { CanaryAttempt, type AttemptOwner, type SplitStats } from '../stats/canary-attempt.ts'
import type { ServiceLoadStats } from '../stats/control-stats.ts'
import { isDialTimeout } from './connect-timeout.ts'
import { previewBucket, type LoadBalancer } from './load-balancer.ts'
import type { CancelDial, DialRequest, UpstreamTls } from './local-dialer.ts'
import type { Route, RouteIndex, Upstream } from './route-index.ts'

/**
 * Why no connection was made.
 *
 * - `no-service`: the upstream has left the route table. If the port is still published, perhaps by
 *   another service, the handler resolves its route again.
 * - `no-task`: no task became eligible in time.
 * - `not-woken`: a sleeping service did not wake in time, or holds too many clients.
 * - `connect`: the tasks that were tried did not accept.
 * - `timed-out`: a task did not answer its dial, and no other task accepted.
 * - `exhausted`: this node is out of descriptors, ports or memory.
 * - `reset`: after `reconnect`, no other task was available.
 */
export type ConnectFailure =
  | 'no-service'
  | 'no-task'
  | 'not-woken'
  | 'connect'
  | 'timed-out'
  | 'exhausted'
  | 'reset'

/** The protocol-specific part of connecting. `Stream` is the protocol's type of upstream connection. */
export interface ConnectorHandler<Stream> extends AttemptOwner {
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
  onConnected(stream: Stream): void
  onConnectFailed(failure: ConnectFailure): void
}

export interface ConnectorDeps {
  readonly clock: Clock
  readonly routes: RouteIndex
}

type ClientAddresses = Pick<ClientStream, 'remoteAddress' | 'localAddress'>

/** How many other tasks are dialled after one has failed. */
const maxDialRetries = 2
/** How long a client waits for an eligible task, which may be restarting or not yet in the table. */
const maxWaitMs = 1000
/** While a client waits, tasks that did not accept become eligible again at this interval. */
const redialIntervalMs = 200

/** The clients that one worker holds for one service while it wakes. */
const maxHeldClients = 1000

const noTasks: ReadonlySet<string> = new Set()
const unusedAddress: Address = { host: '0.0.0.0', port: 0 }

/**
 * Obtains an upstream connection for a TCP connection, a UDP flow or an HTTP request. It picks a host,
 * dials it, tries other hosts after a failure, and waits briefly if none is eligible.
 *
 * The handler may be called before `connect` returns. A connector can be used again after `close`,
 * and does not allocate if the first host has a pooled connection.
 */
export class Connector<Stream> implements DialHandler<Stream> {
  /** The host that is being dialled or is connected. */
  endpoint: Endpoint | null = null
  /** It is dialling, or waiting for a task. */
  isConnecting = false
  /** The task that a client's cookie names. It is picked while it is eligible. */
  stickyTask: string | null = null
  /** Selects the version during a canary. If it is null, `connect` picks one. */
  bucket: number | null = null
  /** False for a request of `mesh.sleep.ignore`, which neither counts as load nor wakes the service. */
  isTraffic = true
  /** Takes the outcome of the attempt at `endpoint`. Null unless that is evidence about a canary. */
  attempt: CanaryAttempt | null = null
  /** From a `retry` middleware: how long it goes on dialling tasks that do not accept. 0 without one. */
  waitMs = 0
  readonly #client: ClientAddresses
  readonly #deps: ConnectorDeps
  readonly #handler: ConnectorHandler<Stream>
  #route: Route | null = null
  #balancer: LoadBalancer | null = null
  /** The counters of the canary. Null unless the attempts are evidence for or against a canary. */
  #splitStats: SplitStats | null = null
  #clientRow: number | null = null
  /**
   * The service's load counters: `#load` while the client counts as load, and `#heldIn` while it is
   * held for a wake.
   */
  #load: ServiceLoadStats | null = null
  #heldIn: ServiceLoadStats | null = null
  #beganAtMs = 0
  #source = ''
  #isReconnect = false
  /** Tasks that are not picked again. It is created on demand, as the first pick usually succeeds. */
  #excluded: Set<string> | null = null
  /** The excluded tasks that become eligible again after `redialIntervalMs`. */
  #redialable: string[] | null = null
  #failedDials = 0
  /** The last dial failure other than `gone`. */
  #lastFailure: 'failed' | 'exhausted' | null = null
  /**
   * A dial has timed out, and no dial has succeeded since. Unlike `#lastFailure` it outlasts a round
   * of redials, because the task that timed out is not dialled again.
   */
  #hasTimedOut = false
  #hasWaitExpired = false
  #cancelDial: CancelDial | null = null
  #cancelWait: (() => void) | null = null
  #cancelRedial: (() => void) | null = null
  #cancelRouteWatch: (() => void) | null = null

  constructor(client: ClientAddresses, deps: ConnectorDeps, handler: ConnectorHandler<Stream>) {
    this.#client = client
    this.#deps = deps
    this.#handler = handler
  }

  /**
   * Starts connecting to the upstream of `route`.
   *
   * @param source - The client's address, for `source-hash`.
   * @param failedTask - A task that has just failed. It is treated like one whose dial was refused.
   */
  connect(route: Route, balancer: LoadBalancer, source: string, failedTask?: string): void {
    this.#route = route
    this.#balancer = balancer
    this.#source = source
    this.#isReconnect = false
    this.#excluded = null
    this.#redialable = null
    this.#failedDials = 0
    this.#lastFailure = null
    this.#hasTimedOut = false
    this.#hasWaitExpired = false
    this.#splitStats = null
    this.#endLoad()
    const { control } = route.upstream
    if (control !== undefined) this.#applyControl(control, route, balancer)
    if (failedTask !== undefined) this.#exclude(failedTask, true)
    this.#tryNextHost()
  }

  /** Replaces a connection that was lost. The exclusions and limits of `connect` continue to apply. */
  reconnect(allowsSameHost: boolean): void {
    if (this.endpoint !== null && !allowsSameHost) this.#exclude(this.endpoint.task, false)
    this.#releaseHost()
    this.#isReconnect = true
    this.#tryNextHost()
  }

  /** Gives up the current dial without counting it against its task, and tries another host. */
  skipHost(): void {
    this.#cancelDial?.()
    this.onFailed({ kind: 'gone' })
  }

  /** Cancels any dial or wait, and releases the host. The owner closes a connected stream itself. */
  close(): void {
    this.#cancelDial?.()
    this.#cancelDial = null
    this.#stopConnecting()
    this.attempt?.abandon()
    this.#releaseHost()
    this.#endLoad()
  }

  onOpen(stream: Stream): void {
    this.#cancelDial = null
    this.#hasTimedOut = false
    this.#stopConnecting()
    this.#handler.onConnected(stream)
  }

  onFailed(failure: DialFailure): void {
    this.#cancelDial = null
    if (this.endpoint === null) return
    if (failure.kind === 'failed') this.attempt?.fail()
    // A task that timed out has used up the client's time, so it is not dialled again.
    const isTimeout = isDialTimeout(failure)
    this.#exclude(this.endpoint.task, !isTimeout)
    this.#hasTimedOut ||= isTimeout
    this.#releaseHost()
    if (failure.kind !== 'gone') this.#lastFailure = failure.kind
    if (failure.kind === 'failed') this.#failedDials += 1
    if (this.#failedDials <= maxDialRetries) this.#tryNextHost()
    // The tasks of a service that has just woken may all run before any of them listens.
    else if (this.#heldIn !== null || this.waitMs > 0) this.#waitForHost()
    else this.#fail(this.#hasTimedOut ? 'timed-out' : 'connect')
  }

  #applyControl(control: UpstreamControl, route: Route, balancer: LoadBalancer): void {
    const { routes, clock } = this.#deps
    if (control.isMeasured === true && this.isTraffic) {
      this.#load = routes.controlStats.ofService(control.serviceId)
      this.#load.begin(this.#handler.isRequest === true)
      this.#beganAtMs = clock.monotonicMs()
    }
    if (control.split === undefined) return
    const isPinned =
      (this.bucket ?? this.stickyTask) !== null || route.options.balance === 'source-hash'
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

  #tryNextHost(): void {
    const route = this.#route
    assert(route !== null && this.#balancer !== null, 'connect is called first')
    const { upstream } = route
    this.isConnecting = true
    if (upstream.isRemoved) return this.#fail('no-service')
    const excluded = this.#excluded ?? noTasks
    const endpoint = this.#balancer.pick(
      route,
      excluded,
      this.#source,
      this.stickyTask,
      this.bucket,
    )
    if (endpoint === null) return this.#waitForHost()
    this.endpoint = endpoint
    if (this.#splitStats !== null) this.#beginAttempt(this.#splitStats, endpoint)
    const pooled = this.#handler.acquireHost(endpoint, showsClient(upstream, endpoint))
    if (pooled !== null) return this.onOpen(pooled)
    const cancel = this.#handler.dial(endpoint, this.#buildDialRequest(endpoint, upstream), this)
    // The dial may already have a result, and then there is nothing to cancel.
    if (this.isConnecting && this.endpoint === endpoint) this.#cancelDial ??= cancel
  }

  #beginAttempt(stats: SplitStats, { isCanary }: Endpoint): void {
    const client = { row: this.#clientRow, owner: this.#handler }
    this.attempt = new CanaryAttempt(stats, isCanary === true, client, this.#deps.clock)
  }

  #buildDialRequest(endpoint: Endpoint, upstream: Upstream): DialRequest {
    const { protocol, options, isEdge } = upstream
    const { task, generation, targetPort, proxyProtocol = options.proxyProtocol } = endpoint
    const client = showsClient(upstream, endpoint) ? this.#client.remoteAddress : unusedAddress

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
      untried > 1 && this.#failedDials < maxDialRetries && task !== this.stickyTask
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
   * Waits for a host to become eligible, or fails if that is hopeless or the time is up. All waits
   * of one attempt to connect share one deadline. A dial that has started may outlast it.
   */
  #waitForHost(): void {
    // A task that took the request and closed without a response would probably do so again.
    const isHopeless = this.#isReconnect && this.#lastFailure === null
    if (isHopeless || this.#hasWaitExpired) return this.#fail(this.#failure)
    const { clock, routes } = this.#deps
    this.#cancelRouteWatch?.()
    this.#cancelRouteWatch = routes.onceChanged(() => this.#onHostsChanged())
    const endpoints = routes.expectedPeers.size > 0 ? this.#route?.upstream.endpoints : undefined
    const isOpening = endpoints?.some(({ node }) => routes.expectedPeers.has(node)) === true
    const limitMs = isOpening ? firstTunnelMs : maxWaitMs
    this.#cancelWait ??= this.#expireAfter(Math.max(limitMs, this.waitMs))
    this.#cancelRedial ??= clock.after(redialIntervalMs, () => this.#allowRedials())
    this.#holdForWake()
  }

  /**
   * Holds a client of a service with `mesh.sleep`: it asks for the wake, and waits longer for a
   * task.
   */
  #holdForWake(): void {
    const control = this.#route?.upstream.control
    if (control?.sleep === undefined || (control.sleep.isAsleep && !this.isTraffic)) return
    if (control.sleep.isAsleep) this.#deps.routes.requestWake(control.serviceId)
    if (this.#heldIn !== null) return
    const load = this.#deps.routes.controlStats.ofService(control.serviceId)
    if (load.held >= maxHeldClients) return this.#fail('not-woken')
    this.#heldIn = load
    this.#heldIn.held += 1
    this.#cancelWait?.()
    this.#cancelWait = this.#expireAfter(Math.max(control.sleep.timeoutMs, this.waitMs))
  }

  #expireAfter(waitMs: number): () => void {
    return this.#deps.clock.after(waitMs, () => {
      this.#hasWaitExpired = true
      if (this.#isWaiting) this.#fail(this.#failure)
    })
  }

  #allowRedials(): void {
    this.#cancelRedial = null
    for (const task of this.#redialable ?? []) this.#excluded?.delete(task)
    this.#redialable = null
    this.#failedDials = 0
    this.#lastFailure = null
    this.#cancelRouteWatch?.()
    this.#onHostsChanged()
  }

  #onHostsChanged(): void {
    if (this.#isWaiting) this.#tryNextHost()
  }

  get #isWaiting(): boolean {
    return this.isConnecting && this.endpoint === null
  }

  get #failure(): ConnectFailure {
    if (this.#lastFailure === 'exhausted') return 'exhausted'
    if (this.#hasTimedOut) return 'timed-out'
    if (this.#isReconnect) return 'reset'
    if (this.#heldIn !== null) return 'not-woken'
    return this.#lastFailure === null ? 'no-task' : 'connect'
  }

  #exclude(task: string, isRedialable: boolean): void {
    this.#excluded ??= new Set()
    this.#excluded.add(task)
    if (isRedialable) (this.#redialable ??= []).push(task)
  }

  #fail(failure: ConnectFailure): void {
    this.#stopConnecting()
    this.#handler.onConnectFailed(failure)
  }

  #releaseHost(): void {
    this.attempt?.discard()
    this.attempt = null
    if (this.endpoint !== null) this.#handler.releaseHost(this.endpoint)
    this.endpoint = null
  }

  #stopConnecting(): void {
    this.isConnecting = false
    if (this.#heldIn !== null) this.#heldIn.held -= 1
    this.#heldIn = null
    this.#cancelRouteWatch?.()
    this.#cancelWait?.()
    this.#cancelRedial?.()
    this.#cancelRouteWatch = null
    this.#cancelWait = null
    this.#cancelRedial = null
  }
}

/** Whether the task learns the client's address from the connection's source or its PROXY header. */
const showsClient = ({ isTransparent, options }: Upstream, endpoint: Endpoint): boolean =>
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
