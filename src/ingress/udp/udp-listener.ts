// Flows use at most half of the descriptors. A full port evicts a flow, a single query before a session.
import { IdleTimeout, type IdleTracked } from '#platform/io/idle-timeout.ts'
import type { Address, ListenSpec } from '#platform/io/loop.ts'
import type { DatagramDropReason } from '#wire/ingress-series.ts'
import type { ListenerOptions } from '#wire/tables/route-table.ts'
import type { DatagramLoop, DatagramSocket } from '../datagram/datagram-loop.ts'
import { Permit } from '../limits/permit.ts'
import type { NodeLoad } from '../limits/node-load.ts'
import type { ClientKey, ConnectionLimiter } from '../listener/connection-limiter.ts'
import type { PortListener } from '../listener/listener-manager.ts'
import type { TrafficStatsMap } from '../stats/traffic-stats.ts'
import { FlowBacklog } from './flow-backlog.ts'
import { FlowTable, type TabledFlow } from './flow-table.ts'
import { Flow, type FlowDeps } from './flow.ts'

export interface UdpListenerDeps extends FlowDeps {
  readonly datagrams: Pick<DatagramLoop, 'bind'>
  readonly limiter: ConnectionLimiter
  readonly load: NodeLoad
  /** The traffic counters, by listener key. */
  readonly listenerStats: TrafficStatsMap
  /** The worker's limit on UDP flows, from `flowLimit`. One port may use half of it. */
  readonly maxFlows: number
}

/** The default idle timeout, as in Swarm's IPVS. */
const defaultIdleMs = 300_000
/** The idle timeout of the surplus of single queries, as in the kernel's connection tracking. */
const queryIdleMs = 30_000
/** The part of `maxFlows` in which a port keeps single queries, because each may be a quiet client. */
const keptQueryShare = 1 / 32

/** A bound socket, which receives the clients' datagrams and sends the replies. */
interface UdpBinding {
  readonly localAddress: Address
  readonly socket: DatagramSocket
  isClosed: boolean
}

/** A datagram from a client. `key` is that of its flow. */
interface ClientDatagram {
  readonly key: string
  readonly bytes: Uint8Array
  readonly from: Address
  readonly binding: UdpBinding
}

interface FlowEntry extends IdleTracked, TabledFlow {
  readonly binding: UdpBinding
  readonly flow: Flow
  readonly clientKey: ClientKey
  readonly permit: Permit
}

/** Receives the datagrams of one published UDP port, on all its addresses, and maps them to flows. */
export class UdpListener implements PortListener {
  readonly #port: number
  readonly #deps: UdpListenerDeps
  readonly #idleTimeout: IdleTimeout<FlowEntry>
  readonly #flows = new FlowTable<FlowEntry>()
  /** The flows that were single queries when they were last looked at. */
  readonly #queries = new FlowTable<FlowEntry>()
  readonly #backlog: FlowBacklog<ClientDatagram>
  /** The socket that has last received a datagram of a new client. */
  #latestSocket: DatagramSocket | null = null
  /** How many single queries stay for the whole idle timeout. */
  #maxKeptQueries = 0
  #cancelTrim: (() => void) | null = null

  constructor(port: number, deps: UdpListenerDeps) {
    this.#port = port
    this.#deps = deps
    this.#idleTimeout = new IdleTimeout(deps.clock, defaultIdleMs, (entry) =>
      this.#closeFlow(entry),
    )
    this.#backlog = new FlowBacklog({
      clock: deps.clock,
      budget: deps.datagramBudget,
      // Half of the port's flows, so that the oldest have long sent their datagrams.
      maxConnecting: Math.ceil(deps.maxFlows / 4),
      isBehind: () => this.#latestSocket?.isFillingUp === true,
      deliver: (datagram) => this.#deliver(datagram),
      onDropped: () => this.#recordDrops('queue-full', 1),
    })
    this.onRoutesChanged()
  }

  get openConnections(): number {
    return this.#flows.size
  }

  /**
   * Receives datagrams on one more address, and returns a function that unbinds it. Unbinding ends
   * the flows of that address, because their replies can no longer be sent.
   */
  bind(spec: ListenSpec, onFailed: (code: string) => void): () => void {
    const socket = this.#deps.datagrams.bind(spec, {
      onBound: () => {},
      onDatagram: (bytes, from) => this.#receive(bytes, from, binding),
      onDropped: (reason, count) => this.#recordDrops(reason, count),
      onFailed,
    })
    const binding: UdpBinding = {
      localAddress: { host: spec.host, port: this.#port },
      socket,
      isClosed: false,
    }
    return () => {
      binding.isClosed = true
      for (const entry of this.#flows.values()) {
        if (entry.binding === binding) this.#closeFlow(entry)
      }
      socket.close()
    }
  }

  onRoutesChanged(): void {
    const options = this.#deps.routes.listener(this.#port, 'udp')?.options
    if (options !== undefined) {
      this.#idleTimeout.setIdleMs(options.idleTimeoutMs ?? defaultIdleMs)
      this.#maxKeptQueries = maxKeptQueriesOf(options, this.#deps.maxFlows)
    }
    for (const { flow } of this.#flows.values()) flow.onRoutesChanged()
  }

  stop(): void {
    this.#idleTimeout.stop()
    this.#cancelTrim?.()
    this.#backlog.stop()
    for (const entry of this.#flows.values()) this.#closeFlow(entry)
  }

  #receive(bytes: Uint8Array, from: Address, binding: UdpBinding): void {
    const key = `${from.host} ${from.port} ${binding.localAddress.host}`
    const entry = this.#flows.get(key)
    if (entry !== undefined) return this.#forward(entry, bytes)
    this.#latestSocket = binding.socket
    this.#backlog.add({ key, bytes, from, binding })
  }

  /** Forwards a datagram that found no flow when it arrived. */
  #deliver({ key, bytes, from, binding }: ClientDatagram): void {
    if (binding.isClosed) return this.#recordDrops('flow-closed', 1)
    const known = this.#flows.get(key)
    const entry = known ?? this.#openFlow(key, from, binding)
    if (entry === null) return
    this.#forward(entry, bytes)
    if (known === undefined) this.#backlog.track(entry.flow)
  }

  #recordDrops(reason: DatagramDropReason, count: number): void {
    const { routes, listenerStats } = this.#deps
    const listener = routes.listener(this.#port, 'udp')
    if (listener !== undefined) listenerStats.of(listener.key).recordDrops(reason, count)
  }

  #forward(entry: FlowEntry, bytes: Uint8Array): void {
    this.#flows.use(entry)
    entry.flow.forward(bytes)
    if (entry.flow.isQuery) this.#queries.use(entry)
    else this.#queries.delete(entry)
  }

  /**
   * Creates the flow of a new client. Returns null if the port has no listener or the client
   * exceeds a limit.
   */
  #openFlow(key: string, remoteAddress: Address, binding: UdpBinding): FlowEntry | null {
    const { routes, limiter, listenerStats, maxFlows } = this.#deps
    const listener = routes.listener(this.#port, 'udp')
    if (listener === undefined) return null

    const traffic = listenerStats.of(listener.key)
    const clientKey = { protocol: 'udp', port: this.#port, source: remoteAddress.host } as const
    const permit = new Permit(this.#deps.load, 'udp').begin(remoteAddress.host, false)
    if (permit.takeConnection() !== null || !limiter.tryAcquire(clientKey, listener.options)) {
      permit.release()
      traffic.failed += 1
      traffic.recordDrops('flow-limit')
      return null
    }

    // Source addresses can be forged, so a full table evicts a flow instead of rejecting new ones.
    if (this.#flows.size >= maxFlows / 2) this.#evict()
    const flow = new Flow({ ...binding, remoteAddress, traffic }, this.#deps)
    const countIdleTicks = (): number => flow.countIdleTicks()
    const source = permit.sourceKey
    const entry = { setIndex: 0, key, source, binding, flow, clientKey, permit, countIdleTicks }
    this.#idleTimeout.add(entry)
    this.#queries.use(entry)
    this.#scheduleTrim()
    return entry
  }

  /** Closes the least recently used flow, if possible a single query and one of a heavy source. */
  #evict(): void {
    const source = this.#flows.heavySource
    // The only queries of a table that sessions fill are those that still await their replies.
    const hasSurplus = this.#queries.size > this.#deps.maxFlows * keptQueryShare
    const query = hasSurplus ? this.#oldestQueryOf(source) : undefined
    const oldest = query ?? this.#flows.oldestOf(source)

    const entry = oldest?.flow.hasUnsent === true ? (this.#oldestSent(source) ?? oldest) : oldest
    if (entry !== undefined) this.#closeFlow(entry)
  }

  /** Returns the oldest single query with nothing unsent, or else the oldest such flow without a reply. */
  #oldestSent(source: number | null): FlowEntry | undefined {
    for (const entry of this.#queries.values()) {
      if (entry.flow.isQuery && !entry.flow.hasUnsent) return entry
    }

    // Short-lived senders reuse their ports, so their flows can fill the table as if they were sessions.
    const oldest = this.#flows.oldestOf(source)
    return oldest?.flow.hasReply === false && !oldest.flow.hasUnsent ? oldest : undefined
  }

  /** Returns the oldest single query, and forgets those whose task has made them sessions. */
  #oldestQueryOf(source: number | null): FlowEntry | undefined {
    for (;;) {
      const entry = this.#queries.oldestOf(source)
      if (entry === undefined || entry.flow.isQuery) return entry
      this.#queries.delete(entry)
    }
  }

  #scheduleTrim(): void {
    if (this.#queries.size <= this.#maxKeptQueries) return
    this.#cancelTrim ??= this.#deps.clock.after(queryIdleMs / 4, () => {
      this.#cancelTrim = null
      this.#trimQueries()
      this.#scheduleTrim()
    })
  }

  /** Closes the surplus of single queries once they have had their time, those of a heavy source first. */
  #trimQueries(): void {
    const nowMs = this.#deps.clock.monotonicMs()
    const heavySource = this.#queries.heavySource
    const entries = [...this.#queries.values()]
    const isHeavy = ({ source }: FlowEntry): boolean => source === heavySource
    const inOrder = [...entries.filter(isHeavy), ...entries.filter((entry) => !isHeavy(entry))]

    for (const entry of inOrder.slice(0, Math.max(0, entries.length - this.#maxKeptQueries))) {
      if (!entry.flow.isQuery) this.#queries.delete(entry)
      else if (nowMs - entry.flow.activeAtMs >= queryIdleMs) this.#closeFlow(entry)
    }
  }

  #closeFlow(entry: FlowEntry): void {
    this.#flows.delete(entry)
    this.#queries.delete(entry)
    this.#idleTimeout.delete(entry)
    this.#deps.limiter.release(entry.clientKey)
    entry.permit.release()
    entry.flow.close()
  }
}

/** A timeout that the operator has set holds for all flows. Within a set limit, no query is kept for long. */
function maxKeptQueriesOf(options: ListenerOptions, maxFlows: number): number {
  if (options.idleTimeoutMs !== null) return Infinity
  const hasLimit = options.maxConnections !== null || options.maxConnectionsPerSource !== null
  return hasLimit ? 0 : Math.floor(maxFlows * keptQueryShare)
}
