import { startElection } from './election.ts'
import { makeMessage } from './message.ts'
import type { Handler, Handlers, Raft } from './raft.ts'
import { restoreSnapshot } from './reconfiguration.ts'
import type { Message } from './types.ts'

/** Message handlers of a follower (etcd's `stepFollower`). */
export const followerHandlers: Handlers = {
  append: fromLeader(handleAppend),
  heartbeat: fromLeader(handleHeartbeat),
  snapshot: fromLeader(handleSnapshot),
  'transfer-leader': forwardToLeader,
  'read-index': forwardToLeader,
  'timeout-now': (raft, message) => {
    raft.trace('info', `received timeout-now from ${message.from} at term ${raft.term}`)
    startElection(raft, 'transfer')
  },
  'read-index-response': (raft, { index, context }) => {
    raft.readStates.push({ index, context })
  },
}

/**
 * Wraps a handler so that it first resets the election timer and records the sender as the leader.
 */
function fromLeader(handle: Handler): Handler {
  return (raft, message) => {
    raft.electionElapsed = 0
    raft.lead = message.from
    handle(raft, message)
  }
}

function forwardToLeader(raft: Raft, message: Message): void {
  if (raft.lead === 0) raft.trace('info', `dropped ${message.kind}: no leader is known`)
  else raft.send({ ...message, to: raft.lead, term: 0 })
}

/** Appends the leader's entries if they continue the local log (Raft paper §5.3). */
export function handleAppend(raft: Raft, message: Message): void {
  const { from, index, logTerm, entries, commit } = message
  const respond = (fields: Partial<Message>): void =>
    raft.send(makeMessage('append-response', from, fields))

  // Committed entries cannot conflict, so they need no check.
  if (index < raft.log.committed) return respond({ index: raft.log.committed })
  const last = raft.log.maybeAppend({ index, term: logTerm }, entries, commit)
  if (last !== null) return respond({ index: last })

  raft.trace('debug', `rejected an append from ${from} after index ${index}, term ${logTerm}`)
  // Hint at the last index where the logs may agree. See `findConflictByTerm`.
  const guess = Math.min(index, raft.log.lastIndex)
  const hint = raft.log.findConflictByTerm(guess, logTerm)
  return respond({ index, reject: true, rejectHint: hint.index, logTerm: hint.term })
}

/** Advances the commit index and echoes the context, which confirms the leader's pending reads. */
export function handleHeartbeat(raft: Raft, message: Message): void {
  raft.log.commitTo(message.commit)
  raft.send(makeMessage('heartbeat-response', message.from, { context: message.context }))
}

/** Restores the leader's snapshot, and responds with the index up to which the logs agree. */
export function handleSnapshot(raft: Raft, message: Message): void {
  const isRestored = message.snapshot !== null && restoreSnapshot(raft, message.snapshot)
  const index = isRestored ? raft.log.lastIndex : raft.log.committed
  raft.trace('info', `${isRestored ? 'restored' : 'ignored'} a snapshot from ${message.from}`)
  raft.send(makeMessage('append-response', message.from, { index }))
}
