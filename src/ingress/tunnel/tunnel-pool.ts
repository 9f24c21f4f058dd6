import type { NodeId } from '#mesh/base/ids.ts'
import type { Peer } from '#wire/tables/route-table.ts'
import type { CancelDial, DialRequest } from '../upstream/local-dialer.ts'
import type { DialHandler } from '#platform/io/byte-stream.ts'
import { parseAddress } from '#platform/io/loop.ts'
import type { FlowDialHandler } from '../datagram/datagram-stream.ts'
import { DialQueue } from './dial-queue.ts'
import { PeerLink, type PeerLinkDeps } from './peer-link.ts'

const idleProbePeriodMs = 1000
/**
 * The most idle links for which one is probed every period. With more, probes are rarer, because
 * TCP's keep-alive finds a failure before a link's turn comes.
 */
const maxLinksOfFullRate = 8
const periodsPerSlowProbe = 5

/**
 * Keeps tunnels open to all peers, so that the first client for a peer does not wait for a
 * handshake. The idle links take turns at one PING a second or less, as SWIM's members do, so their cost
 * does not grow with their number.
 */
export class TunnelPool {
  readonly #deps: PeerLinkDeps
  readonly #links = new Map<NodeId, PeerLink>()
  readonly #addresses = new Map<NodeId, string>()
  /**
   * Stops the timer that probes idle links. Null until the first peer, so that a single node is not
   * woken.
   */
  #cancelIdleProbes: (() => void) | null = null
  #turn = 0
  #periods = 0

  constructor(deps: Omit<PeerLinkDeps, 'dials'>) {
    this.#deps = { ...deps, dials: new DialQueue(deps.clock) }
  }

  /**
   * Sets the full list of peers. One whose address changed is redialled. The channels need an
   * identity first.
   */
  setPeers(peers: readonly Peer[]): void {
    const wanted = new Map(peers.map((peer) => [peer.node, peer.address]))
    for (const [node, link] of this.#links) {
      if (wanted.get(node) === this.#addresses.get(node)) continue
      this.#links.delete(node)
      this.#addresses.delete(node)
      link.stop()
    }
    for (const peer of peers) {
      const { node, address: text } = peer
      const address = parseAddress(text)
      if (address === null || this.#links.has(node)) continue
      this.#addresses.set(node, text)
      this.#links.set(node, new PeerLink({ ...peer, address }, this.#deps))
    }
    for (const peer of peers) this.#links.get(peer.node)?.setStatus(peer)
    if (peers.length > 0) {
      this.#cancelIdleProbes ??= this.#deps.clock.every(idleProbePeriodMs, () => this.#probeIdle())
    }
  }

  /**
   * Returns the link to `node`, or undefined if that is no peer. Do not keep the link, because
   * `setPeers` may replace it.
   */
  linkTo(node: NodeId): PeerLink | undefined {
    return this.#links.get(node)
  }

  isReachable(node: NodeId): boolean {
    return this.#links.get(node)?.isReachable ?? false
  }

  /** Replaces the tunnels that pass through `relay`, and returns their peers. */
  renewThrough(relay: NodeId): NodeId[] {
    const affected: NodeId[] = []
    for (const [node, link] of this.#links) if (link.renewThrough(relay)) affected.push(node)
    return affected
  }

  /** Opens a stream to a task on `node`. Returns null if no tunnel to that node can take one. */
  dial(node: NodeId, request: DialRequest, handler: DialHandler): CancelDial | null {
    return this.#links.get(node)?.dial(request, handler) ?? null
  }

  /**
   * Opens a datagram flow to a task on `node`. Returns null if no tunnel to that node can take it.
   */
  dialFlow(node: NodeId, request: DialRequest, handler: FlowDialHandler): CancelDial | null {
    return this.#links.get(node)?.dialFlow(request, handler) ?? null
  }

  /** Replaces all tunnels. Call it after this node's certificate has changed. */
  renew(): void {
    for (const link of this.#links.values()) link.renew()
  }

  stop(): void {
    this.#deps.dials.clear()
    for (const link of this.#links.values()) link.stop()
    this.#links.clear()
    this.#cancelIdleProbes?.()
  }

  #probeIdle(): void {
    const idle = [...this.#links.values()].filter((link) => link.isIdle)
    if (idle.length === 0) return
    if (idle.length > maxLinksOfFullRate && ++this.#periods % periodsPerSlowProbe !== 0) return
    this.#turn = (this.#turn + 1) % idle.length
    idle[this.#turn]?.probe()
  }
}
