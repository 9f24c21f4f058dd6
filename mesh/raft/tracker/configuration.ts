import type { JointVoters } from './quorum.ts'
import type { ConfState, RaftId } from '../types.ts'

/**
 * The voters and learners of a Raft group (etcd's `tracker.Config`). In a joint configuration a
 * demoted voter waits in `learnersNext`, because it still votes in the outgoing majority and a node
 * cannot be both voter and learner.
 */
export interface Configuration extends JointVoters {
  readonly learners: ReadonlySet<RaftId>
  readonly learnersNext: ReadonlySet<RaftId>
  /** The leader proposes to leave the joint configuration as soon as it is applied. */
  readonly autoLeave: boolean
}

/** The configuration of a node that has not joined a group yet. */
export const emptyConfiguration: Configuration = {
  incoming: new Set(),
  outgoing: new Set(),
  learners: new Set(),
  learnersNext: new Set(),
  autoLeave: false,
}

/** Whether a joint change is in progress. */
export const isJoint = (configuration: Configuration): boolean => configuration.outgoing.size > 0

/** Whether there is a single voter, which is a quorum by itself. */
export const isSingleton = (configuration: Configuration): boolean =>
  configuration.incoming.size === 1 && configuration.outgoing.size === 0

const ascending = (ids: Iterable<RaftId>): RaftId[] => [...ids].sort((a, b) => a - b)

/** Converts to the stored form, with ids in ascending order. */
export function toConfState(configuration: Configuration): ConfState {
  return {
    voters: ascending(configuration.incoming),
    votersOutgoing: ascending(configuration.outgoing),
    learners: ascending(configuration.learners),
    learnersNext: ascending(configuration.learnersNext),
    autoLeave: configuration.autoLeave,
  }
}

/** The stored form of `emptyConfiguration`. */
export const emptyConfState: ConfState = toConfState(emptyConfiguration)

/** Compares two `ConfState`s, ignoring the order of ids. */
export function areConfStatesEquivalent(one: ConfState, other: ConfState): boolean {
  return (
    areSameIds(one.voters, other.voters) &&
    areSameIds(one.votersOutgoing, other.votersOutgoing) &&
    areSameIds(one.learners, other.learners) &&
    areSameIds(one.learnersNext, other.learnersNext) &&
    one.autoLeave === other.autoLeave
  )
}

/** Formats a configuration as etcd does, such as `voters=(1 2 3)&&(1) learners=(4) autoleave`. */
export function describeConfiguration(configuration: Configuration): string {
  const { incoming, outgoing, learners, learnersNext, autoLeave } = configuration
  let text = `voters=${describeIds(incoming)}`
  if (outgoing.size > 0) text += `&&${describeIds(outgoing)}`
  if (learners.size > 0) text += ` learners=${describeIds(learners)}`
  if (learnersNext.size > 0) text += ` learners_next=${describeIds(learnersNext)}`
  return autoLeave ? `${text} autoleave` : text
}

const areSameIds = (one: readonly RaftId[], other: readonly RaftId[]): boolean =>
  String(ascending(one)) === String(ascending(other))

const describeIds = (ids: Iterable<RaftId>): string =>
  `(${ascending(ids)
    .map((id) => id.toString(16))
    .join(' ')})`
