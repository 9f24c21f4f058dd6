import type { Connection } from '@libp2p/interface'
import type { NodeId } from '../../base/ids.ts'
import type { PeerIdentity } from '../../identity/verify-peer.ts'

/**
 * The open libp2p connections, indexed by node. Two nodes that dial simultaneously keep both
 * connections.
 */
export class PeerConnections {
  readonly #byNode = new Map<NodeId, Map<Connection, PeerIdentity>>()
  readonly #retired = new WeakSet<Connection>()

  /** Records an open connection. Returns true if it is the first connection to the node. */
  add(connection: Connection, peer: PeerIdentity): boolean {
    const connections = this.#byNode.get(peer.nodeId)
    if (connections !== undefined) {
      connections.set(connection, peer)
      return false
    }
    this.#byNode.set(peer.nodeId, new Map([[connection, peer]]))
    return true
  }

  /** Forgets a closed connection. Returns true if it was the last connection to the node. */
  remove(connection: Connection, node: NodeId): boolean {
    const connections = this.#byNode.get(node)
    if (connections === undefined || !connections.delete(connection) || connections.size > 0) {
      return false
    }
    this.#byNode.delete(node)
    return true
  }

  /**
   * Marks a connection as being replaced. From now on, `pick` returns the connection only if there
   * is no other.
   */
  retire(connection: Connection): void {
    this.#retired.add(connection)
  }

  /** Returns the oldest open connection, preferring those that are not retired. */
  pick(node: NodeId): Connection | undefined {
    const connections = this.of(node).filter(({ status }) => status === 'open')
    return connections.find((connection) => !this.#retired.has(connection)) ?? connections[0]
  }

  has(node: NodeId): boolean {
    return this.#byNode.has(node)
  }

  nodes(): NodeId[] {
    return [...this.#byNode.keys()]
  }

  /** Returns the nodes that have a manager certificate which `mayLead` accepts. */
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
    return [...this.#byNode.values()].flatMap((connections) => [...connections])
  }

  of(node: NodeId): Connection[] {
    return [...(this.#byNode.get(node)?.keys() ?? [])]
  }
}
