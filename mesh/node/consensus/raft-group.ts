import { isId, nodeId, type NodeId } from '../../base/ids.ts'
import type { MeshPolicy } from '../../catalog/policy.ts'
import type { CatalogReader } from '../../catalog/types.ts'
import type { ConfState, RaftId } from '../../raft/types.ts'
import type { Transport } from '../../transport/transport.ts'
import { raftIdsOf } from './raft-incarnation.ts'

export interface RaftGroupDeps {
  readonly self: NodeId
  readonly raftId: RaftId
  readonly policy: MeshPolicy
  readonly transport: Transport
  readonly catalog: () => CatalogReader
  /** Whether gossip has found the node dead. The connection to a silent node stays open for 12 s. */
  readonly isDead?: (node: NodeId) => boolean
}

/**
 * Looks up the group's members by node id, in both Raft's applied configuration and the catalog.
 * The configuration follows the catalog with a delay (see `ConfReconciler`).
 */
export class RaftGroup {
  readonly peers: RaftPeers = new RaftPeers()
  readonly #deps: RaftGroupDeps
  confState: ConfState

  constructor(deps: RaftGroupDeps, confState: ConfState) {
    this.#deps = deps
    this.confState = confState
    this.peers.learn(deps.self)
  }

  /** Whether the node is a voter or learner. A demoted manager remains one until it is removed. */
  has(node: NodeId): boolean {
    return this.idsOf(node).length > 0
  }

  idsOf(node: NodeId): readonly RaftId[] {
    return this.peers.idsIn(this.confState, node)
  }

  /** Returns the nodes that are currently voters. */
  voters(): readonly NodeId[] {
    return this.confState.voters.flatMap((id) => this.nodeOf(id) ?? [])
  }

  /** Whether this node is the only voter. */
  get isSoleVoter(): boolean {
    const { voters, votersOutgoing } = this.confState
    return voters.length === 1 && voters[0] === this.#deps.raftId && votersOutgoing.length === 0
  }

  /** Whether this node is the only voter, and there is no learner. */
  get isAlone(): boolean {
    return this.isSoleVoter && this.confState.learners.length === 0
  }

  /** Whether this node and those that it is connected to are a majority of the voters. */
  isQuorumConnected(): boolean {
    return this.#isQuorumWith(this.#deps.transport.connected())
  }

  /**
   * Like `isQuorumConnected`, but without the nodes that gossip has found dead, which may only be
   * paused.
   */
  isQuorumAlive(): boolean {
    return this.#isQuorumWith(this.#alive())
  }

  #isQuorumWith(others: readonly NodeId[]): boolean {
    const present = new Set([this.#deps.self, ...others])
    const count = this.voters().filter((node) => present.has(node)).length
    return 2 * count > this.confState.voters.length
  }

  isManager(node: NodeId): boolean {
    return this.#deps.policy.roleOf(this.#deps.catalog(), node) === 'manager'
  }

  managers(): readonly NodeId[] {
    const members = this.#deps.policy.members(this.#deps.catalog())
    return members.flatMap(({ node, role }) => (role === 'manager' ? [node] : []))
  }

  /** Returns the names of the managers that this node is not connected to, for error messages. */
  unreachableManagers(): string[] {
    const { self, policy, catalog } = this.#deps
    const connected = new Set(this.#alive())
    return policy
      .members(catalog())
      .filter(({ role, node }) => role === 'manager' && node !== self && !connected.has(node))
      .map(({ name }) => name)
  }

  #alive(): NodeId[] {
    const { transport, isDead } = this.#deps
    return transport.connected().filter((node) => isDead?.(node) !== true)
  }

  nodeOf(id: RaftId): NodeId | null {
    const known = this.peers.nodeOf(id)
    if (known !== null) return known
    const members = this.#deps.policy.members(this.#deps.catalog())
    for (const { node } of members) this.peers.learn(node)
    return this.peers.nodeOf(id)
  }
}

/** Maps Raft ids back to node ids. A Raft id is too short to derive the node id from it. */
export class RaftPeers {
  readonly #nodes = new Map<RaftId, NodeId>()
  readonly #known = new Set<NodeId>()

  learn(node: NodeId): void {
    if (this.#known.has(node)) return
    this.#known.add(node)
    for (const id of raftIdsOf(node)) this.#nodes.set(id, node)
  }

  /** Learns the node id that a conf change carries as its context. */
  learnFrom(context: Uint8Array): void {
    const text = new TextDecoder().decode(context)
    if (isId(text)) this.learn(nodeId(text))
  }

  /** Returns the context for a conf change of this Raft id: its node id. */
  contextOf(id: RaftId): Uint8Array {
    return new TextEncoder().encode(this.#nodes.get(id) ?? '')
  }

  nodeOf(id: RaftId): NodeId | null {
    return this.#nodes.get(id) ?? null
  }

  isIdOf(node: NodeId, id: RaftId): boolean {
    this.learn(node)
    return this.#nodes.get(id) === node
  }

  /**
   * Returns the node's Raft ids in a configuration. There are several while an earlier incarnation
   * of the node is still in the configuration.
   */
  idsIn(members: ConfState, node: NodeId): readonly RaftId[] {
    const { voters, votersOutgoing, learners, learnersNext } = members
    const ids = new Set([...voters, ...votersOutgoing, ...learners, ...learnersNext])
    return [...ids].filter((id) => this.isIdOf(node, id))
  }

  /** Returns all learned nodes, sorted. Snapshots store them. */
  known(): readonly NodeId[] {
    return [...this.#known].sort()
  }
}
