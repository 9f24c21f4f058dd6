// A flow stays with its task until that task drains, leaves the routes or stops listening. Every queue is
// bounded, and a datagram that does not fit is dropped and counted.
import type { Address } from '#platform/io/loop.ts'
import type { DatagramDropReason } from '#wire/ingress-series.ts'
import type { Endpoint } from '#wire/tables/route-table.ts'
import type { DatagramSocket } from '../datagram/datagram-loop.ts'
import { DatagramQueue, type DatagramBudget } from '../datagram/datagram-queue.ts'
import type { DatagramStream, FlowDialHandler, FlowHandler } from '../datagram/datagram-stream.ts'
import type { TrafficStats } from '../stats/traffic-stats.ts'
import {
  Connector,
  defaultConnectOptions,
  type ConnectFailure,
  type ConnectorDeps,
  type ConnectorHandler,
} from '../upstream/connector.ts'
import type { Dialer } from '../upstream/dialer.ts'
import type { ActiveConnections, LoadBalancer } from '../upstream/load-balancer.ts'
import type { CancelDial, DialRequest } from '../upstream/local-dialer.ts'
import type { Route } from '../upstream/route-index.ts'

export interface FlowDeps extends ConnectorDeps {
  readonly dialer: Pick<Dialer, 'dialFlow'>
  readonly balancer: LoadBalancer
  readonly activeConnections: ActiveConnections
  /** The memory for the datagrams that wait for their flows, on all ports of the worker. */
  readonly datagramBudget: DatagramBudget
}

/** The client's side of a flow. */
export interface FlowClient {
  readonly remoteAddress: Address
  /** The address and published port that the client sends to. */
  readonly localAddress: Address
  /** The listener's socket at `localAddress`, which sends the replies. */
  readonly socket: DatagramSocket
  /** The listener's counters. */
  readonly traffic: TrafficStats
}

/** The most datagrams of a single query: a resolver asks for A and AAAA together, and gets two replies. */
const maxQueryDatagrams = 4

/**
 * Proxies one client's datagrams to a published UDP port. The flow stays with one task for as long as
 * that task is available. After that, the next datagram connects it to another task.
 */
export class Flow implements ConnectorHandler<DatagramStream>, FlowHandler {
  /** A datagram that arrives half a minute late helps nobody. */
  readonly mayWait = false
  /** Whether the flow may be a single query: it is short, and its client has sent nothing after a reply. */
  isQuery = true
  /** The monotonic time of the last datagram while `isQuery`. */
  activeAtMs = 0
  readonly #client: FlowClient
  readonly #deps: FlowDeps
  readonly #connector: Connector<DatagramStream>
  #upstream: DatagramStream | null = null
  /** The task that closed the previous upstream, which the next connect avoids at first. */
  #failedTask: string | undefined
  /** The client's datagrams while the flow connects. */
  readonly #pending: DatagramQueue
  #datagrams = 0
  #hasReply = false
  #isActive = true
  #idleTicks = 0

  constructor(client: FlowClient, deps: FlowDeps) {
    this.#client = client
    this.#deps = deps
    this.#pending = new DatagramQueue(deps.datagramBudget)
    this.#connector = new Connector(client, deps, this)
    client.traffic.opened += 1
    client.traffic.open += 1
  }

  get isConnecting(): boolean {
    return this.#connector.isConnecting
  }

  get hasReply(): boolean {
    return this.#hasReply
  }

  /** Whether `close` would drop a datagram. */
  get hasUnsent(): boolean {
    return this.#pending.length > 0 || (this.#upstream?.queuedBytes ?? 0) > 0
  }

  /** Forwards a datagram from the client, or queues it and connects. */
  forward(bytes: Uint8Array): void {
    this.#isActive = true
    if (this.#hasReply) this.isQuery = false
    if (this.isQuery) this.#countDatagram()
    this.#client.traffic.bytesIn += bytes.length
    if (this.#upstream !== null) return this.#send(this.#upstream, bytes)
    if (!this.#pending.push(bytes)) this.onDropped('queue-full', 1)
    if (!this.#connector.isConnecting) this.#connect()
  }

  /** Returns how many consecutive calls, including this one, have found no traffic. */
  countIdleTicks(): number {
    this.#idleTicks = this.#isActive ? 0 : this.#idleTicks + 1
    this.#isActive = false
    return this.#idleTicks
  }

  /** Disconnects from a task that is draining or has left the route. */
  onRoutesChanged(): void {
    const { endpoint } = this.#connector
    if (endpoint !== null && !this.#isRouted(endpoint)) this.#disconnect()
  }

  close(): void {
    this.#disconnect()
    this.onDropped('flow-closed', this.#pending.clear())
    this.#client.traffic.open -= 1
  }

  // Called by the connector.

  acquireHost({ task }: Endpoint): null {
    this.#deps.activeConnections.add(task)
    return null
  }

  releaseHost({ task }: Endpoint): void {
    this.#deps.activeConnections.remove(task)
  }

  dial(endpoint: Endpoint, request: DialRequest, handler: FlowDialHandler): CancelDial {
    return this.#deps.dialer.dialFlow(endpoint, request, handler)
  }

  onConnected(upstream: DatagramStream): void {
    this.#upstream = upstream
    upstream.setHandler(this)
    while (this.#pending.length > 0) this.#send(upstream, this.#pending.shift())
  }

  /** Drops the queued datagrams. The next datagram tries again. */
  onConnectFailed(failure: ConnectFailure): void {
    if (failure === 'no-service' && this.#route !== undefined) return this.#connect()
    this.#client.traffic.failed += 1
    this.onDropped('no-task', this.#pending.clear())
  }

  // Called by the upstream.

  onDatagram(bytes: Uint8Array): void {
    const { socket, remoteAddress, traffic } = this.#client
    this.#isActive = true
    this.#hasReply = true
    if (this.isQuery) this.#countDatagram()
    if (socket.send(bytes, remoteAddress)) traffic.bytesOut += bytes.length
    else this.onDropped('queue-full', 1)
  }

  onDropped(reason: DatagramDropReason, count: number): void {
    this.#client.traffic.recordDrops(reason, count)
  }

  onClosed(): void {
    this.#failedTask = this.#connector.endpoint?.task
    this.#upstream = null
    this.#connector.close()
  }

  get #route(): Route | undefined {
    const { routes } = this.#deps
    const listener = routes.listener(this.#client.localAddress.port, 'udp')
    const name = listener?.config.entryPoint
    if (name === undefined) return listener?.route
    const route = routes.table?.edge?.udp.find(({ entryPoints }) => entryPoints.includes(name))
    return route && routes.routeTo(route.upstream)
  }

  #countDatagram(): void {
    this.activeAtMs = this.#deps.clock.monotonicMs()
    this.isQuery = ++this.#datagrams <= maxQueryDatagrams
  }

  #isRouted({ task, generation }: Endpoint): boolean {
    if (this.#deps.routes.isDraining(task)) return false
    const endpoints = this.#route?.upstream.endpoints ?? []
    return endpoints.some((each) => each.task === task && each.generation === generation)
  }

  #connect(): void {
    const route = this.#route
    if (route === undefined) return this.onConnectFailed('no-service')
    const { bucket } = this.#connector
    const options = { ...defaultConnectOptions, bucket, failedTask: this.#failedTask }
    this.#failedTask = undefined
    this.#connector.connect(route, this.#deps.balancer, this.#client.remoteAddress.host, options)
  }

  #disconnect(): void {
    this.#connector.close()
    this.#upstream?.close()
    this.#upstream = null
  }

  #send(upstream: DatagramStream, bytes: Uint8Array): void {
    if (!upstream.send(bytes)) this.onDropped('queue-full', 1)
  }
}
