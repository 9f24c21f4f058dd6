import type { NodeId } from '../base/ids.ts'
import type { MemberAddress, MeshPolicy } from '../catalog/policy.ts'
import type { CatalogReader } from '../catalog/types.ts'
import type { PeerIdentity } from '../identity/verify-peer.ts'

type Certified = Pick<PeerIdentity, 'nodeId' | 'peerId' | 'issuedAtMs'>

/** What a change of the catalog means for who is in. */
export interface RegistryChange {
  readonly members: readonly MemberAddress[]
  readonly removed: readonly NodeId[]
}

/**
 * Who belongs to the cluster, by the newest catalog this node has. Before it has any, everybody
 * with a certificate of the cluster does: that is how a newcomer gets its first catalog. So does,
 * while this node hears no leader that it knows, whoever joined in the meantime: the new leader may
 * be one of them, and it is the one that brings the catalog up to date. A certificate that is older
 * than this catalog proves the opposite: its owner was in, and was removed. That needs no memory of
 * who was removed, so it holds after a restart, and on a node that joined later.
 */
export class MemberRegistry {
  readonly #policy: MeshPolicy
  #members: readonly MemberAddress[]
  #peerIds: ReadonlyMap<NodeId, string> | null = null
  #catalog: CatalogReader | null = null
  #isCurrent = false

  /** `known` from the last run or from the join. */
  constructor(policy: MeshPolicy, known: readonly MemberAddress[]) {
    this.#policy = policy
    this.#members = known
  }

  get members(): readonly MemberAddress[] {
    return this.#members
  }

  isMember({ nodeId, peerId, issuedAtMs }: Certified): boolean {
    if (this.#peerIds === null || this.#catalog === null) return true
    const known = this.#peerIds.get(nodeId)
    if (known !== undefined) return known === peerId
    return !this.#isCurrent && !this.#policy.wasRemovedSince(this.#catalog, nodeId, issuedAtMs)
  }

  /**
   * Whether a manager's certificate, issued at that time, may still be believed: its owner may have
   * been demoted since, and have kept it.
   */
  mayLead(node: NodeId, issuedAtMs: number): boolean {
    if (this.#catalog === null) return true
    return !this.#policy.wasWorkerSince(this.#catalog, node, issuedAtMs)
  }

  /** Who leads, as far as this node hears; true when that makes its word on strangers stricter. */
  followLeader(leader: NodeId | null): boolean {
    const wasCurrent = this.#isCurrent
    this.#isCurrent = leader !== null && this.has(leader)
    return this.#isCurrent && !wasCurrent
  }

  has(node: NodeId): boolean {
    return this.#peerIds === null || this.#peerIds.has(node)
  }

  /** Null when nothing about the members changed. */
  update(catalog: CatalogReader): RegistryChange | null {
    const members = this.#policy.members(catalog)
    if (members.length > 0) this.#catalog = catalog
    if (members.length === 0 || (members === this.#members && this.#peerIds !== null)) return null
    const isSame = JSON.stringify(members) === JSON.stringify(this.#members)
    if (isSame && this.#peerIds !== null) return null
    const before = this.#members
    this.#members = members
    this.#peerIds = new Map(members.map(({ node, peerId }) => [node, peerId]))
    const gone = before.filter(({ node }) => this.#peerIds?.has(node) === false)
    return { members, removed: gone.map(({ node }) => node) }
  }
}
