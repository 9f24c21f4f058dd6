import type { Connection } from '@libp2p/interface'
import type { NodeId } from '../../base/ids.ts'
import type { PeerIdentity } from '../../identity/verify-peer.ts'

/** Which connections lead to which node. Two nodes that dial at once have two; both are used. */
export class PeerConnections {
  readonly #byNode = new Map<NodeId, Map<Connection, PeerIdentity>>()
  readonly #retired = new WeakSet<Connection>()

  /** True when it is the first one to that node. */
  add(connection: Connection, peer: PeerIdentity): boolean {
    const known = this.#byNode.get(peer.nodeId)
    if (known !== undefined) {
      known.set(connection, peer)
      return false
    }
    this.#byNode.set(peer.nodeId, new Map([[connection, peer]]))
    return true
  }

  /** True when it was the last one to that node. */
  remove(connection: Connection, node: NodeId): boolean {
    const known = this.#byNode.get(node)
    if (known === undefined || !known.delete(connection) || known.size > 0) return false
    this.#byNode.delete(node)
    return true
  }

  /** Only if there is no other one, something new goes over it. */
  retire(connection: Connection): void {
    this.#retired.add(connection)
  }

  /** The oldest one that is open. */
  pick(node: NodeId): Connection | undefined {
    const known = this.of(node).filter(({ status }) => status === 'open')
    return known.find((connection) => !this.#retired.has(connection)) ?? known[0]
  }

  has(node: NodeId): boolean {
    return this.#byNode.has(node)
  }

  nodes(): NodeId[] {
    return [...this.#byNode.keys()]
  }

  /** Those with a manager's certificate that `mayLead` believes. */
  managers(mayLead: (node: NodeId, issuedAtMs: number) => boolean = () => true): NodeId[] {
    const managers = this.all().flatMap(([, { role, nodeId, issuedAtMs }]) =>
      role === 'manager' && mayLead(nodeId, issuedAtMs) ? [nodeId] : [],
    )
    return [...new Set(managers)]
  }

  byNode(): Map<NodeId, readonly Connection[]> {
    return new Map(this.nodes().map((node) => [node, this.of(node)]))
  }

  all(): [Connection, PeerIdentity][] {
    return [...this.#byNode.values()].flatMap((known) => [...known])
  }

  of(node: NodeId): Connection[] {
    return [...(this.#byNode.get(node)?.keys() ?? [])]
  }
}
