import type { Datagrams } from '#mesh/base/datagrams.ts'
import type { NodeId } from '#mesh/base/ids.ts'
import type { Random } from '#mesh/base/random.ts'
import type { ClusterTransport } from '#mesh/transport/transport.ts'
import type { FakeClock } from './fake-clock.ts'
import {
  MemoryTransport,
  type MemoryLink,
  type MemorySwitch,
  type NetworkFaults,
} from './memory-transport.ts'

export interface MemoryNetworkOptions {
  readonly clock: FakeClock
  readonly random: Random
  /** Applies to datagrams and broadcasts. Open streams lose nothing. */
  readonly lossPercent?: number
  readonly delayMs?: number
  /** The maximum extra delay of a datagram, which causes reordering. */
  readonly jitterMs?: number
  readonly redialMs?: number
  /** The time until a connection to a silently crashed peer breaks. */
  readonly silentBreakMs?: number
  readonly faults?: NetworkFaults
}

/** One node's attachment to the network, with the same interfaces as in production. */
export interface MemoryHost {
  readonly node: NodeId
  readonly address: string
  readonly transport: ClusterTransport
  readonly datagrams: Datagrams
}

/** The network of a simulated cluster: loss, delay, partitions and crashes on a fake clock. */
export class MemoryNetwork implements MemorySwitch {
  readonly clock: FakeClock
  readonly delayMs: number
  readonly redialMs: number
  readonly faults: NetworkFaults | null
  lossPercent: number
  readonly #jitterMs: number
  readonly #silentBreakMs: number
  readonly #random: Random
  readonly #transports = new Map<NodeId, MemoryTransport>()
  readonly #sockets = new Map<string, MemoryDatagrams>()
  /** Side of the partition that a node is on; nodes without an entry are on side 0. */
  readonly #sides = new Map<NodeId, number>()
  /** Nodes whose UDP is dropped in both directions. Their streams still work. */
  readonly #udpBlocked = new Set<NodeId>()

  constructor(options: MemoryNetworkOptions) {
    this.clock = options.clock
    this.#random = options.random
    this.lossPercent = options.lossPercent ?? 0
    this.delayMs = options.delayMs ?? 1
    this.#jitterMs = options.jitterMs ?? 0
    this.redialMs = options.redialMs ?? 100
    this.#silentBreakMs = options.silentBreakMs ?? 15_000
    this.faults = options.faults ?? null
  }

  /** Starts a process. A previous process of the same node crashes first. */
  attach(node: NodeId, address: string): MemoryHost {
    this.crash(node, 'refused')
    const transport = new MemoryTransport(node, this)
    const datagrams = new MemoryDatagrams(node, address, (to, packet) =>
      this.#sendDatagram(datagrams, to, packet),
    )
    this.#transports.set(node, transport)
    this.#sockets.set(address, datagrams)
    return { node, address, transport, datagrams }
  }

  /**
   * `refused`: the process exits, so peers see resets. `silent`: the machine fails, so they see
   * nothing.
   */
  crash(node: NodeId, mode: 'refused' | 'silent'): void {
    for (const [address, socket] of this.#sockets) {
      if (socket.node === node) this.#sockets.delete(address)
    }
    const transport = this.#transports.get(node)
    if (transport === undefined || transport.isCrashed) return
    transport.crash(mode)
    if (mode === 'refused') transport.breakLinks()
    else this.clock.after(this.#silentBreakMs, () => transport.breakLinks())
  }

  /** Isolates the groups from each other, and breaks the connections between them. */
  partition(...groups: readonly (readonly NodeId[])[]): void {
    this.#sides.clear()
    for (const [at, group] of groups.entries()) {
      for (const node of group) this.#sides.set(node, at + 1)
    }
    for (const transport of this.#transports.values()) {
      transport.breakLinks((peer) => !this.reaches(transport.node, peer))
    }
  }

  heal(): void {
    this.#sides.clear()
  }

  blockDatagrams(node: NodeId, isBlocked: boolean): void {
    if (isBlocked) this.#udpBlocked.add(node)
    else this.#udpBlocked.delete(node)
  }

  transport(node: NodeId): MemoryTransport | undefined {
    return this.#transports.get(node)
  }

  transports(): readonly MemoryTransport[] {
    return [...this.#transports.values()]
  }

  reaches(from: NodeId, to: NodeId): boolean {
    if (this.faults !== null && !this.faults.passes(from, to)) return false
    return (this.#sides.get(from) ?? 0) === (this.#sides.get(to) ?? 0)
  }

  shouldDrop(): boolean {
    return this.lossPercent > 0 && this.#random.below(10_000) < this.lossPercent * 100
  }

  dial(from: MemoryTransport, to: NodeId): 'connected' | 'refused' | 'silent' {
    const peer = this.#transports.get(to)
    const isReachable = this.reaches(from.node, to) && this.reaches(to, from.node)
    if (peer === undefined || !isReachable) return 'silent'
    if (peer.isCrashed) return peer.isSilent ? 'silent' : 'refused'
    const link: MemoryLink = { isOpen: true, onBreak: new Set() }
    from.addLink(to, link)
    peer.addLink(from.node, link)
    return 'connected'
  }

  #sendDatagram(from: MemoryDatagrams, to: string, packet: Uint8Array): void {
    // A replaced socket belongs to a process that has crashed.
    if (this.#sockets.get(from.address) !== from || this.shouldDrop()) return
    const copy = new Uint8Array(packet)
    const delayMs = this.delayMs + (this.#jitterMs > 0 ? this.#random.below(this.#jitterMs + 1) : 0)
    this.clock.after(delayMs, () => {
      const target = this.#sockets.get(to)
      if (target === undefined || !this.reaches(from.node, target.node)) return
      const isDropped = [from.node, target.node].some((node) => this.#udpBlocked.has(node))
      if (!isDropped) target.receive(from.address, copy)
    })
  }
}

class MemoryDatagrams implements Datagrams {
  readonly node: NodeId
  readonly address: string
  readonly #deliver: (to: string, packet: Uint8Array) => void
  #listener: (from: string, packet: Uint8Array) => void = () => {}

  constructor(node: NodeId, address: string, deliver: (to: string, packet: Uint8Array) => void) {
    this.node = node
    this.address = address
    this.#deliver = deliver
  }

  send(to: string, packet: Uint8Array): void {
    this.#deliver(to, packet)
  }

  onPacket(listener: (from: string, packet: Uint8Array) => void): void {
    this.#listener = listener
  }

  receive(from: string, packet: Uint8Array): void {
    this.#listener(from, packet)
  }
}
