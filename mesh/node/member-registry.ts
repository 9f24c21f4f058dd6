import type { NodeId } from '../base/ids.ts'
import { dialAddressOf } from '../base/address-family.ts'
import type { MemberAddress, MeshPolicy } from '../catalog/policy.ts'
import type { CatalogReader } from '../catalog/types.ts'
import type { PeerIdentity } from '../identity/verify-peer.ts'

type Certified = Pick<PeerIdentity, 'nodeId' | 'peerId' | 'issuedAtMs'>

/**
 * Decides which nodes belong to the cluster, from the newest catalog that this node has.
 *
 * Without a catalog, any certificate of the cluster is accepted. That is how a joining node
 * receives its first catalog. While no known leader is reachable, nodes that joined after the
 * catalog are accepted too, because the new leader may be one of them.
 *
 * An unlisted node whose certificate is older than the catalog must have been removed. This rule
 * needs no list of removed nodes, so it also holds after a restart and on nodes that joined later.
 */
export class MemberRegistry {
  readonly #policy: MeshPolicy
  #members: readonly MemberAddress[]
  #peerIds: ReadonlyMap<NodeId, string> | null = null
  #catalog: CatalogReader | null = null
  #isCurrent = false

  /** @param initial - The members saved by the last run, or received in the join. */
  constructor(policy: MeshPolicy, initial: readonly MemberAddress[]) {
    this.#policy = policy
    this.#members = initial
  }

  get members(): readonly MemberAddress[] {
    return this.#members
  }

  /** Returns where `self` dials an advertised `host:port` of `peer`. See `dialAddressOf`. */
  addressFrom(self: NodeId, peer: NodeId, address: string): string {
    const [from, to] = [self, peer].map((id) => this.#members.find(({ node }) => node === id))
    return dialAddressOf(address, to ?? {}, from)
  }

  isMember({ nodeId, peerId, issuedAtMs }: Certified): boolean {
    if (this.#peerIds === null || this.#catalog === null) return true
    const expectedPeerId = this.#peerIds.get(nodeId)
    if (expectedPeerId !== undefined) return expectedPeerId === peerId
    return !this.#isCurrent && !this.#policy.wasRemovedSince(this.#catalog, nodeId, issuedAtMs)
  }

  /**
   * Whether a manager certificate issued at that time is still credible. The node may have been
   * demoted since, and kept the certificate.
   */
  mayLead(node: NodeId, issuedAtMs: number): boolean {
    if (this.#catalog === null) return true
    return !this.#policy.wasWorkerSince(this.#catalog, node, issuedAtMs)
  }

  /**
   * Records the current leader. Returns true if `isMember` has become stricter, so that open
   * connections need a recheck.
   */
  followLeader(leader: NodeId | null): boolean {
    const wasCurrent = this.#isCurrent
    this.#isCurrent = leader !== null && this.has(leader)
    return this.#isCurrent && !wasCurrent
  }

  has(node: NodeId): boolean {
    return this.#peerIds === null || this.#peerIds.has(node)
  }

  /**
   * Takes the members from a new catalog.
   *
   * @returns The nodes that it removed, or null if the members are unchanged.
   */
  update(catalog: CatalogReader): NodeId[] | null {
    const members = this.#policy.members(catalog)
    if (members.length === 0) return null
    this.#catalog = catalog
    const before = this.#members
    const isSame = members === before || JSON.stringify(members) === JSON.stringify(before)
    if (isSame && this.#peerIds !== null) return null
    this.#members = members
    this.#peerIds = new Map(members.map(({ node, peerId }) => [node, peerId]))
    return before.map(({ node }) => node).filter((node) => !this.has(node))
  }
}
