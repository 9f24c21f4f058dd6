/** Switches a node to a new configuration, from a committed conf change or from a snapshot. */
import { assert } from '../base/assert.ts'
import { isLeaveJoint, wantsJoint } from './confchange/conf-change.ts'
import { ConfChanger, type ConfChangeResult, restoreMembership } from './confchange/conf-changer.ts'
import type { Raft } from './raft.ts'
import { broadcastAppend, probeAll } from './replication.ts'
import { describeConfiguration } from './tracker/configuration.ts'
import { isJointVoter } from './tracker/quorum.ts'
import type { RaftMembership } from './tracker/tracker.ts'
import type { ConfChange, ConfState, RaftId, Snapshot } from './types.ts'

/**
 * Applies a committed conf change. As in etcd, a change takes effect when it is applied, not when
 * it is appended.
 *
 * @throws InvariantError if the change is invalid for the current configuration.
 */
export function applyConfChange(raft: Raft, change: ConfChange): ConfState {
  const changer = new ConfChanger(raft.tracker, raft.tracker.limits, raft.log.lastIndex)
  const outcome = computeChange(changer, change)
  // Every node applies the same entry to the same configuration, so all of them fail here or none.
  assert(outcome.kind === 'changed', 'a committed conf change must be applicable')
  switchTo(raft, outcome.membership)
  return raft.tracker.confState
}

/** Computes the membership after a change, which is simple, or enters or leaves a joint configuration. */
function computeChange(changer: ConfChanger, change: ConfChange): ConfChangeResult {
  if (isLeaveJoint(change)) return changer.leaveJoint()
  const joint = wantsJoint(change)
  if (joint === null) return changer.simple(change.changes)
  return changer.enterJoint(joint.autoLeave, change.changes)
}

function switchTo(raft: Raft, membership: RaftMembership): void {
  raft.tracker.setMembership(membership)
  raft.trace('info', `switched to configuration ${describeConfiguration(membership.configuration)}`)
  if (raft.role !== 'leader') return
  const self = raft.tracker.progress.get(raft.id)
  if (self === undefined || self.isLearner) {
    if (raft.options.stepDownOnRemoval) raft.becomeFollower(raft.term, 0)
    return
  }
  // The quorum may have shrunk, so more entries may be committed now.
  if (raft.maybeCommit()) broadcastAppend(raft)
  else probeAll(raft)
  if (!isJointVoter(membership.configuration, raft.leadTransferee)) raft.leadTransferee = 0
}

/**
 * Restores the leader's snapshot on a follower.
 *
 * @returns False if it was ignored, for example because the log already covers it.
 */
export function restoreSnapshot(raft: Raft, snapshot: Snapshot): boolean {
  const { index, term, confState } = snapshot.meta
  if (index <= raft.log.committed) return false
  assert(raft.role === 'follower', 'only a follower may restore a snapshot')
  if (!raft.options.acceptsSnapshotWithoutSelf && !isNamedIn(confState, raft.id)) {
    raft.trace('warn', 'ignored a snapshot: this node is not in its configuration')
    return false
  }
  // The log already contains the snapshot's last entry, so only the commit index is new.
  if (raft.log.matches({ index, term })) {
    raft.log.commitTo(index)
    return false
  }
  raft.log.restore(snapshot)
  switchTo(raft, restoreMembership(confState, raft.tracker.limits, raft.log.lastIndex))
  return true
}

/**
 * Whether `id` is a voter or learner of the configuration. `learnersNext` needs no check, because
 * its members are also in `votersOutgoing`.
 */
const isNamedIn = ({ voters, votersOutgoing, learners }: ConfState, id: RaftId): boolean =>
  [voters, votersOutgoing, learners].some((ids) => ids.includes(id))
