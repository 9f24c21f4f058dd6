// Computes the membership that results from a change, after etcd's `confchange` (Raft thesis, chapter 4). A
// refused change modifies nothing, no change removes all voters, and no node is both voter and learner.
import { assert, unreachable } from '../../base/assert.ts'
import {
  areConfStatesEquivalent,
  emptyConfiguration,
  isJoint,
  toConfState,
} from '../tracker/configuration.ts'
import type { InflightLimits } from '../tracker/inflights.ts'
import { Progress } from '../tracker/progress.ts'
import type { RaftMembership } from '../tracker/tracker.ts'
import type { ConfChangeKind, ConfChangeSingle, ConfState, RaftId } from '../types.ts'

/** The new membership, or the reason why the change is invalid. */
export type ConfChangeResult =
  | { readonly kind: 'changed'; readonly membership: RaftMembership }
  | { readonly kind: 'refused'; readonly reason: string }

interface Draft {
  readonly incoming: Set<RaftId>
  outgoing: Set<RaftId>
  readonly learners: Set<RaftId>
  learnersNext: Set<RaftId>
  autoLeave: boolean
  readonly progress: Map<RaftId, Progress>
}

/**
 * Computes the membership that results from a conf change, without modifying the current one
 * (etcd's `confchange.Changer`).
 */
export class ConfChanger {
  readonly #current: RaftMembership
  readonly #limits: InflightLimits
  readonly #lastIndex: number

  /** @param lastIndex - The end of the local log, where probing of new members starts. */
  constructor(current: RaftMembership, limits: InflightLimits, lastIndex: number) {
    this.#current = current
    this.#limits = limits
    this.#lastIndex = lastIndex
  }

  /** Changes at most one voter, so that the old and new majorities overlap (Raft thesis §4.1). */
  simple(changes: readonly ConfChangeSingle[]): ConfChangeResult {
    if (isJoint(this.#current.configuration)) {
      return refused("can't apply simple config change in joint config")
    }
    const draft = this.#draft()
    this.#apply(draft, changes)
    if (draft.incoming.size === 0) return refused('removed all voters')
    if (draft.incoming.symmetricDifference(this.#current.configuration.incoming).size > 1) {
      return refused('more than one voter changed without entering joint config')
    }
    return changed(draft)
  }

  /** Enters a joint configuration, in which both majorities must agree (Raft thesis §4.3). */
  enterJoint(autoLeave: boolean, changes: readonly ConfChangeSingle[]): ConfChangeResult {
    const { configuration } = this.#current
    if (isJoint(configuration)) return refused('config is already joint')
    if (configuration.incoming.size === 0) return refused("can't make a zero-voter config joint")
    const draft = this.#draft()
    draft.outgoing = new Set(configuration.incoming)
    draft.autoLeave = autoLeave
    this.#apply(draft, changes)
    if (draft.incoming.size === 0) return refused('removed all voters')
    return changed(draft)
  }

  /**
   * Leaves the joint configuration. Outgoing voters are dropped, and demoted ones become learners.
   */
  leaveJoint(): ConfChangeResult {
    if (!isJoint(this.#current.configuration)) return refused("can't leave a non-joint config")
    const draft = this.#draft()
    for (const id of draft.learnersNext) {
      draft.learners.add(id)
      const progress = draft.progress.get(id)
      assert(progress !== undefined, `no progress for ${id}`)
      progress.isLearner = true
    }
    draft.learnersNext = new Set()
    for (const id of draft.outgoing) {
      if (!draft.incoming.has(id) && !draft.learners.has(id)) draft.progress.delete(id)
    }
    draft.outgoing = new Set()
    draft.autoLeave = false
    return changed(draft)
  }

  #draft(): Draft {
    const { configuration, progress } = this.#current
    return {
      incoming: new Set(configuration.incoming),
      outgoing: new Set(configuration.outgoing),
      learners: new Set(configuration.learners),
      learnersNext: new Set(configuration.learnersNext),
      autoLeave: configuration.autoLeave,
      progress: new Map(Array.from(progress, ([id, peer]) => [id, peer.copy()])),
    }
  }

  #apply(draft: Draft, changes: readonly ConfChangeSingle[]): void {
    for (const { kind, node } of changes) {
      // As in etcd, an application cancels a change by setting its node id to 0.
      if (node === 0) continue
      switch (kind) {
        case 'add-node':
          this.#makeVoter(draft, node)
          break
        case 'add-learner':
          this.#makeLearner(draft, node)
          break
        case 'remove-node':
          remove(draft, node)
          break
        case 'update-node':
          break
        default:
          unreachable(kind)
      }
    }
  }

  #makeVoter(draft: Draft, id: RaftId): void {
    const progress = draft.progress.get(id) ?? this.#initProgress(draft, id, false)
    progress.isLearner = false
    draft.learners.delete(id)
    draft.learnersNext.delete(id)
    draft.incoming.add(id)
  }

  #makeLearner(draft: Draft, id: RaftId): void {
    const progress = draft.progress.get(id) ?? this.#initProgress(draft, id, true)
    remove(draft, id)
    draft.progress.set(id, progress)
    if (draft.outgoing.has(id)) {
      draft.learnersNext.add(id)
    } else {
      progress.isLearner = true
      draft.learners.add(id)
    }
  }

  #initProgress(draft: Draft, id: RaftId, isLearner: boolean): Progress {
    const next = Math.max(this.#lastIndex, 1)
    // A new member starts as active. Otherwise CheckQuorum could depose the leader that adds it.
    const start = { match: 0, next, isLearner, isRecentlyActive: true }
    const progress = new Progress(start, this.#limits)
    draft.progress.set(id, progress)
    return progress
  }
}

function remove(draft: Draft, id: RaftId): void {
  draft.incoming.delete(id)
  draft.learners.delete(id)
  draft.learnersNext.delete(id)
  // An outgoing voter keeps its progress until the joint configuration is left.
  if (!draft.outgoing.has(id)) draft.progress.delete(id)
}

function changed(draft: Draft): ConfChangeResult {
  const { progress, ...configuration } = draft
  checkMembership({ configuration, progress })
  return { kind: 'changed', membership: { configuration, progress } }
}

const refused = (reason: string): ConfChangeResult => ({ kind: 'refused', reason })

/** Asserts the invariants that hold after every change. */
function checkMembership({ configuration, progress }: RaftMembership): void {
  const { incoming, outgoing, learners, learnersNext, autoLeave } = configuration
  for (const ids of [incoming, outgoing, learners, learnersNext]) {
    for (const id of ids) assert(progress.has(id), `no progress for ${id}`)
  }
  for (const id of learnersNext) {
    assert(outgoing.has(id), `${id} is in learnersNext but is not an outgoing voter`)
    assert(progress.get(id)?.isLearner === false, `${id} still votes, but is marked as learner`)
  }
  for (const id of learners) {
    assert(!incoming.has(id) && !outgoing.has(id), `${id} is learner and voter`)
    assert(progress.get(id)?.isLearner === true, `learner ${id} is not marked as one`)
  }
  if (!isJoint(configuration)) {
    assert(learnersNext.size === 0, 'learnersNext must be empty unless the configuration is joint')
    assert(!autoLeave, 'autoLeave must be false unless the configuration is joint')
  }
}

/**
 * Rebuilds the membership of a stored `ConfState` with the changes that a running node would apply.
 * If it is joint, the outgoing voters are added one by one, and a joint change leads to the rest.
 *
 * @throws InvariantError if `confState` is not a valid configuration.
 */
export function restoreMembership(
  confState: ConfState,
  limits: InflightLimits,
  lastIndex: number,
): RaftMembership {
  let membership: RaftMembership = { configuration: emptyConfiguration, progress: new Map() }
  const applyStep = (step: (changer: ConfChanger) => ConfChangeResult): void => {
    const change = step(new ConfChanger(membership, limits, lastIndex))
    assert(change.kind === 'changed', 'a stored configuration cannot be restored')
    membership = change.membership
  }

  const incoming: ConfChangeSingle[] = [
    ...changesOf('remove-node', confState.votersOutgoing),
    ...changesOf('add-node', confState.voters),
    ...changesOf('add-learner', confState.learners),
    ...changesOf('add-learner', confState.learnersNext),
  ]
  if (confState.votersOutgoing.length === 0) {
    for (const change of incoming) applyStep((changer) => changer.simple([change]))
  } else {
    for (const change of changesOf('add-node', confState.votersOutgoing)) {
      applyStep((changer) => changer.simple([change]))
    }
    applyStep((changer) => changer.enterJoint(confState.autoLeave, incoming))
  }

  assert(
    areConfStatesEquivalent(confState, toConfState(membership.configuration)),
    'the restored configuration differs from the stored one',
  )
  return membership
}

const changesOf = (kind: ConfChangeKind, ids: readonly RaftId[]): ConfChangeSingle[] =>
  ids.map((node) => ({ kind, node }))
