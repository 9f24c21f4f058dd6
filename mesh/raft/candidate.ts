import { campaign, recordVote } from './election.ts'
import { handleAppend, handleHeartbeat, handleSnapshot } from './follower.ts'
import type { Handler, Handlers, Raft } from './raft.ts'
import { broadcastAppend } from './replication.ts'
import type { Message, Role } from './types.ts'

/** Message handlers of candidates and pre-candidates (etcd's `stepCandidate`). */
export const candidateHandlers: Handlers = {
  append: asFollower(handleAppend),
  heartbeat: asFollower(handleHeartbeat),
  snapshot: asFollower(handleSnapshot),
  'vote-response': (raft, message) => countVote(raft, message, 'candidate'),
  'pre-vote-response': (raft, message) => countVote(raft, message, 'pre-candidate'),
}

/**
 * Wraps a handler so that the candidate first becomes the sender's follower. A message from a
 * leader of the current term ends the campaign (Raft paper §5.2).
 */
function asFollower(handle: Handler): Handler {
  return (raft, message) => {
    raft.becomeFollower(message.term, message.from)
    handle(raft, message)
  }
}

function countVote(raft: Raft, message: Message, expectedRole: Role): void {
  // A candidate may still receive late responses to its pre-votes.
  if (raft.role !== expectedRole) return
  const { result } = recordVote(raft, message)
  if (result === 'lost') {
    raft.becomeFollower(raft.term, 0)
  } else if (result === 'won' && expectedRole === 'pre-candidate') {
    campaign(raft, 'election')
  } else if (result === 'won') {
    raft.becomeLeader()
    broadcastAppend(raft)
  }
}
