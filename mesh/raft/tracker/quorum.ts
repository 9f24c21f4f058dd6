import type { RaftId } from '../types.ts'

/**
 * The voters of a possibly joint configuration. During a membership change a decision needs a
 * majority of both sets. Otherwise `outgoing` is empty, and an empty set agrees to everything.
 */
export interface JointVoters {
  readonly incoming: ReadonlySet<RaftId>
  readonly outgoing: ReadonlySet<RaftId>
}

/**
 * The outcome of an election so far. `pending` means that the missing votes can still decide the
 * election.
 */
export type VoteResult = 'pending' | 'lost' | 'won'

/** Returns the highest index that a voter has acknowledged, or undefined if it is unknown. */
export type AckedIndex = (voter: RaftId) => number | undefined

/** Returns the highest index that a majority has acknowledged, or `Infinity` without voters. */
export function majorityCommitted(voters: ReadonlySet<RaftId>, ackedIndex: AckedIndex): number {
  if (voters.size === 0) return Infinity
  const indexes = Array.from(voters, (voter) => ackedIndex(voter) ?? 0)
  indexes.sort((a, b) => b - a)
  return indexes[Math.floor(voters.size / 2)] ?? 0
}

/** Decides an election in one set of voters. An empty set counts as won. */
export function majorityVote(
  voters: ReadonlySet<RaftId>,
  votes: ReadonlyMap<RaftId, boolean>,
): VoteResult {
  if (voters.size === 0) return 'won'
  let granted = 0
  let missing = 0
  for (const voter of voters) {
    const vote = votes.get(voter)
    if (vote === undefined) missing++
    else if (vote) granted++
  }
  const needed = Math.floor(voters.size / 2) + 1
  if (granted >= needed) return 'won'
  return granted + missing >= needed ? 'pending' : 'lost'
}

/** Returns the highest index that both majorities have acknowledged. */
export function jointCommitted(voters: JointVoters, ackedIndex: AckedIndex): number {
  return Math.min(
    majorityCommitted(voters.incoming, ackedIndex),
    majorityCommitted(voters.outgoing, ackedIndex),
  )
}

/**
 * Decides an election in a joint configuration. It is won when both majorities grant, and lost as
 * soon as one cannot.
 */
export function jointVote(voters: JointVoters, votes: ReadonlyMap<RaftId, boolean>): VoteResult {
  const incoming = majorityVote(voters.incoming, votes)
  const outgoing = majorityVote(voters.outgoing, votes)
  if (incoming === outgoing) return incoming
  return incoming === 'lost' || outgoing === 'lost' ? 'lost' : 'pending'
}

/** Returns the voters of both sets in ascending order. */
export function jointIds(voters: JointVoters): RaftId[] {
  return [...new Set([...voters.incoming, ...voters.outgoing])].sort((a, b) => a - b)
}

/** Whether `id` is a voter in either set. */
export function isJointVoter(voters: JointVoters, id: RaftId): boolean {
  return voters.incoming.has(id) || voters.outgoing.has(id)
}
