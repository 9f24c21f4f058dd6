import type { MeshPolicy } from '../../catalog/policy.ts'
import type { CatalogReader } from '../../catalog/types.ts'
import type { RaftNode } from '../../raft/raft-node.ts'
import type { PeerStatus, RaftStatus } from '../../raft/raft-status.ts'
import { isJoint } from '../../raft/tracker/configuration.ts'
import type { ConfChangeSingle, RaftId } from '../../raft/types.ts'
import type { RaftPeers } from './raft-group.ts'
import { raftIdOf } from './raft-incarnation.ts'

export interface ConfReconcilerDeps {
  readonly raft: RaftNode
  readonly peers: RaftPeers
  readonly policy: MeshPolicy
  readonly catalog: () => CatalogReader
}

/**
 * On the leader, changes Raft's configuration one step at a time to match the catalog's managers.
 */
export class ConfReconciler {
  readonly #deps: ConfReconcilerDeps
  /** The log index of the last proposed conf change. */
  #pendingIndex = 0

  constructor(deps: ConfReconcilerDeps) {
    this.#deps = deps
  }

  /**
   * Takes the next step towards the catalog's managers, unless a change is pending. Call this on
   * every tick while this node is the leader and has applied an entry of its term.
   *
   * @returns Whether the voters are the catalog's managers, so that only a new entry can give it work.
   */
  reconcile(): boolean {
    const status = this.#deps.raft.status()
    const isChangePending = status.applied < this.#pendingIndex || isJoint(status.configuration)
    if (isChangePending || status.leadTransferee !== 0) return false
    const view = this.#view(status)
    const step = nextMembershipStep(view)
    if (step !== null) this.#execute(step)
    const { voters, learners, managers } = view
    return learners.size === 0 && voters.symmetricDifference(managers).size === 0
  }

  /** Returns the best target for a leadership transfer, or null if there is none. */
  successor(among?: readonly RaftId[]): RaftId | null {
    const view = this.#view(this.#deps.raft.status())
    const progress = view.progress.filter(({ id }) => among?.includes(id) ?? true)
    return pickSuccessor({ ...view, progress })
  }

  #execute(step: MembershipStep): void {
    const { raft, peers } = this.#deps
    if (step.kind === 'transfer') return raft.transferLeader(step.to)
    const context = peers.contextOf(step.change.node)
    const change = { transition: 'auto', changes: [step.change], context } as const
    if (raft.proposeConfChange(change) === 'ok') this.#pendingIndex = raft.status().lastIndex
  }

  #view({ id, configuration, peers, lastIndex }: RaftStatus): MembershipView {
    const managers = this.#deps.policy
      .members(this.#deps.catalog())
      .filter(({ role }) => role === 'manager')
    for (const { node } of managers) this.#deps.peers.learn(node)
    return {
      self: id,
      voters: configuration.incoming,
      learners: configuration.learners,
      managers: new Set(managers.map(({ node, raftId }) => raftId ?? raftIdOf(node))),
      progress: peers,
      lastIndex,
    }
  }
}

/** The number of entries that a learner may lag behind the leader and still be promoted. */
const maxLearnerLag = 100

/** The leader's replication state for one member. */
export type MemberProgress = Pick<PeerStatus, 'id' | 'match' | 'isRecentlyActive'>

/** The inputs of a reconciliation: Raft's configuration and the managers in the catalog. */
export interface MembershipView {
  readonly self: RaftId
  readonly voters: ReadonlySet<RaftId>
  readonly learners: ReadonlySet<RaftId>
  readonly managers: ReadonlySet<RaftId>
  readonly progress: readonly MemberProgress[]
  readonly lastIndex: number
}

/** A single conf change, or a leadership transfer. */
export type MembershipStep =
  | { readonly kind: 'change'; readonly change: ConfChangeSingle }
  | { readonly kind: 'transfer'; readonly to: RaftId }

/**
 * Returns the next step towards the catalog's managers, or null if there is none for now. It
 * depends only on the current state, so a lost step or a change of leader is harmless.
 */
export function nextMembershipStep(view: MembershipView): MembershipStep | null {
  return nextRemoval(view) ?? nextAddition(view) ?? nextPromotion(view)
}

/** Returns the active manager and voter with the longest log, other than the leader, or null. */
export function pickSuccessor(view: MembershipView): RaftId | null {
  const candidates = view.progress.filter(
    ({ id, isRecentlyActive }) =>
      id !== view.self && isRecentlyActive && view.voters.has(id) && view.managers.has(id),
  )
  const [best] = candidates.toSorted((left, right) => right.match - left.match)
  return best?.id ?? null
}

/**
 * Removes learners first, because they do not affect the quorum. Then it removes inactive voters,
 * and then those that lag most: a voter that has just failed still counts as active, but lags.
 */
function nextRemoval(view: MembershipView): MembershipStep | null {
  const isSurplus = (id: RaftId): boolean => !view.managers.has(id) && id !== view.self
  const learner = [...view.learners].find(isSurplus)
  if (learner !== undefined) return changeStep('remove-node', learner)

  const [voter] = view.progress
    .filter(({ id }) => view.voters.has(id) && isSurplus(id))
    .toSorted(
      (left, right) =>
        Number(left.isRecentlyActive) - Number(right.isRecentlyActive) || left.match - right.match,
    )
  if (voter !== undefined && hasQuorumWithout(voter.id, view)) {
    return changeStep('remove-node', voter.id)
  }

  if (view.managers.has(view.self)) return null
  // A demoted leader transfers leadership, and its successor then removes it.
  const successor = pickSuccessor(view)
  return successor === null ? null : { kind: 'transfer', to: successor }
}

/**
 * Whether a majority of the remaining voters would be active after `voter` is removed. Otherwise
 * the group would lose its leader, and could not undo the change.
 */
function hasQuorumWithout(voter: RaftId, { self, voters, progress }: MembershipView): boolean {
  const active = progress.filter(
    ({ id, isRecentlyActive }) =>
      id !== voter && voters.has(id) && (id === self || isRecentlyActive),
  )
  return active.length * 2 > voters.size - 1
}

/** Adds a manager as a learner, because a voter with an empty log would reduce availability. */
function nextAddition(view: MembershipView): MembershipStep | null {
  const missing = [...view.managers].find((id) => !view.voters.has(id) && !view.learners.has(id))
  return missing === undefined ? null : changeStep('add-learner', missing)
}

function nextPromotion(view: MembershipView): MembershipStep | null {
  const ready = view.progress.find(({ id, match, isRecentlyActive }) => {
    const isNewManager = view.learners.has(id) && view.managers.has(id)
    // A new learner starts as active, and would count as caught up if the log is short.
    const hasCaughtUp = match > 0 && match + maxLearnerLag >= view.lastIndex
    return isNewManager && isRecentlyActive && hasCaughtUp
  })
  return ready === undefined ? null : changeStep('add-node', ready.id)
}

const changeStep = (kind: ConfChangeSingle['kind'], node: RaftId): MembershipStep => ({
  kind: 'change',
  change: { kind, node },
})
