// Flows use at most half of the descriptors. A full port evicts its least recently used flow.
import { IdleTimeout, type IdleTracked } from '#platform/io/idle-timeout.ts'
import type { Address, ListenSpec } from '#platform/io/loop.ts'
import type { DatagramLoop, DatagramSocket } from '../datagram/datagram-loop.ts'
import { Permit } from '../limits/permit.ts'
import type { NodeLoad } from '../limits/node-load.ts'
import type { ClientKey, ConnectionLimiter } from '../listener/connection-limiter.ts'
import type { PortListener } from '../listener/listener-manager.ts'
import type { TrafficStatsMap } from '../stats/traffic-stats.ts'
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

const defaultIdleMs = 60_000
/** A source with more than this part of a full table loses its flows before any other source does. */
const heavyShare = 1 / 16

/** A bound socket, which receives the clients' datagrams and sends the replies. */
interface UdpBinding {
  readonly localAddress: Address
  readonly socket: DatagramSocket
}

interface FlowEntry extends IdleTracked {
  readonly key: string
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
  /**
   * The flows, by source address and destination host. The flow with the latest client datagram is
   * last.
   */
  readonly #flows = new Map<string, FlowEntry>()
  /** The number of flows by `Permit.sourceKey`. */
  readonly #flowsBySource = new Map<number, number>()
  /** The source that had the most flows when it last opened one. */
  #heaviestSource = 0

  constructor(port: number, deps: UdpListenerDeps) {
    this.#port = port
    this.#deps = deps
    this.#idleTimeout = new IdleTimeout(deps.clock, defaultIdleMs, (entry) =>
      this.#closeFlow(entry),
    )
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
      onFailed,
    })
    const binding: UdpBinding = { localAddress: { host: spec.host, port: this.#port }, socket }
    return () => {
      for (const entry of this.#flows.values()) {
        if (entry.binding === binding) this.#closeFlow(entry)
      }
      socket.close()
    }
  }

  onRoutesChanged(): void {
    const options = this.#deps.routes.listener(this.#port, 'udp')?.options
    if (options !== undefined) this.#idleTimeout.setIdleMs(options.idleTimeoutMs ?? defaultIdleMs)
    for (const { flow } of this.#flows.values()) flow.onRoutesChanged()
  }

  stop(): void {
    this.#idleTimeout.stop()
    for (const entry of this.#flows.values()) this.#closeFlow(entry)
  }

  #receive(bytes: Uint8Array, from: Address, binding: UdpBinding): void {
    const key = `${from.host} ${from.port} ${binding.localAddress.host}`
    const entry = this.#flows.get(key) ?? this.#openFlow(key, from, binding)
    if (entry === null) return
    this.#flows.delete(key)
    this.#flows.set(key, entry)
    entry.flow.forward(bytes)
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
      traffic.dropped += 1
      return null
    }

    // Source addresses can be forged, so a full table evicts a flow instead of rejecting new ones.
    if (this.#flows.size >= maxFlows / 2) this.#evict()
    this.#countFlow(permit.sourceKey, 1)
    const flow = new Flow({ ...binding, remoteAddress, traffic }, this.#deps)
    const countIdleTicks = (): number => flow.countIdleTicks()
    const entry = { setIndex: 0, key, binding, flow, clientKey, permit, countIdleTicks }
    this.#idleTimeout.add(entry)
    return entry
  }

  /** Closes the least recently used flow: of the heaviest source if it is heavy, or else of all. */
  #evict(): void {
    const heaviest = this.#heaviestSource
    const isHeavy = this.#flowsOf(heaviest) > Math.max(1, heavyShare * this.#flows.size)
    for (const entry of this.#flows.values()) {
      if (!isHeavy || entry.permit.sourceKey === heaviest) return this.#closeFlow(entry)
    }
  }

  #flowsOf(source: number): number {
    return this.#flowsBySource.get(source) ?? 0
  }

  #countFlow(source: number, delta: 1 | -1): void {
    const flows = this.#flowsOf(source) + delta
    if (flows === 0) this.#flowsBySource.delete(source)
    else this.#flowsBySource.set(source, flows)
    if (flows > this.#flowsOf(this.#heaviestSource)) this.#heaviestSource = source
  }

  #closeFlow(entry: FlowEntry): void {
    this.#flows.delete(entry.key)
    this.#idleTimeout.delete(entry)
    this.#deps.limiter.release(entry.clientKey)
    this.#countFlow(entry.permit.sourceKey, -1)
    entry.permit.release()
    entry.flow.close()
  }
}
