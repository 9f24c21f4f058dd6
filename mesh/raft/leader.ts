import { makeMessage } from './message.ts'
import type { Handler, Handlers, Raft } from './raft.ts'
import { handleReadIndex, releasePostponedReads, respondToConfirmedReads } from './read-index.ts'
import { broadcastAppend, broadcastHeartbeat, maybeSendAppend, sendAppend } from './replication.ts'
import type { Progress } from './tracker/progress.ts'
import type { Message, RaftId } from './types.ts'

/** Message handlers of a leader (etcd's `stepLeader`). */
export const leaderHandlers: Handlers = {
  beat: broadcastHeartbeat,
  'check-quorum': checkQuorum,
  'read-index': handleReadIndex,
  'append-response': withProgress(handleAppendResponse),
  'heartbeat-response': withProgress(handleHeartbeatResponse),
  'snapshot-status': withProgress(handleSnapshotStatus),
  unreachable: withProgress(handleUnreachable),
  'transfer-leader': withProgress((raft, peer, { from }) => transferLeadership(raft, peer, from)),
}

/** Looks up the sender's progress. Messages from nodes outside the configuration are ignored. */
function withProgress(handle: (raft: Raft, peer: Progress, message: Message) => void): Handler {
  return (raft, message) => {
    const peer = raft.tracker.progress.get(message.from)
    if (peer === undefined) raft.trace('debug', `no progress for ${message.from}`)
    else handle(raft, peer, message)
  }
}

/** Steps down if no quorum responded within the election timeout (Raft thesis §6.2). */
function checkQuorum(raft: Raft): void {
  if (!raft.tracker.isQuorumActive()) {
    raft.trace('warn', 'stepping down: no quorum is active')
    raft.becomeFollower(raft.term, 0)
  }
  for (const [id, peer] of raft.tracker.progress) {
    if (id !== raft.id) peer.isRecentlyActive = false
  }
}

function handleHeartbeatResponse(raft: Raft, peer: Progress, message: Message): void {
  peer.isRecentlyActive = true
  peer.isFlowPaused = false
  // A probed peer gets an append even if it lacks nothing, because only its response ends probing.
  if (peer.match < raft.log.lastIndex || peer.state === 'probe') sendAppend(raft, message.from)
  if (raft.options.readOnly !== 'safe' || message.context.length === 0) return
  raft.reads.acknowledge(message.from, message.context)
  respondToConfirmedReads(raft)
}

function handleSnapshotStatus(_raft: Raft, peer: Progress, message: Message): void {
  if (peer.state !== 'snapshot') return
  // A failed snapshot was not applied, so probing must not start after its index.
  if (message.reject) peer.pendingSnapshot = 0
  peer.becomeProbe()
  // Wait for the append response or, after a failure, for the next heartbeat.
  peer.isFlowPaused = true
}

/**
 * Falls back to probing a follower that was reported unreachable, because its pipelined appends are
 * probably lost.
 */
function handleUnreachable(raft: Raft, peer: Progress, { from }: Message): void {
  if (peer.state === 'replicate') peer.becomeProbe()
  raft.trace('debug', `cannot reach ${from}`)
}

/** Handles an append response from a follower, or from this leader after its own write. */
function handleAppendResponse(raft: Raft, peer: Progress, message: Message): void {
  peer.isRecentlyActive = true
  if (message.reject) handleRejection(raft, peer, message)
  else handleAcceptance(raft, peer, message)
}

function handleRejection(raft: Raft, peer: Progress, message: Message): void {
  const { from, index, rejectHint, logTerm } = message
  raft.trace('debug', `${from} rejected entries after index ${index}, hint ${rejectHint}`)
  // The logs must differ wherever this log's term is above the follower's term at the hint, so skip
  // those entries. The follower skips in the same way. Each term then costs at most one probe.
  const probe = logTerm > 0 ? raft.log.findConflictByTerm(rejectHint, logTerm).index : rejectHint
  if (!peer.maybeDecrease(index, probe)) return
  if (peer.state === 'replicate') peer.becomeProbe()
  sendAppend(raft, from)
}

function handleAcceptance(raft: Raft, peer: Progress, message: Message): void {
  const { from, index } = message
  // A response that does not advance `match` still ends probing: it shows that the logs agree.
  const isUpdated = peer.maybeUpdate(index) || (peer.match === index && peer.state === 'probe')
  if (!isUpdated) return
  advanceState(raft, peer, index)

  if (raft.maybeCommit()) {
    releasePostponedReads(raft)
    broadcastAppend(raft)
  } else if (from !== raft.id && peer.canBumpCommit(raft.log.committed)) {
    sendAppend(raft, from)
  }
  if (from === raft.id) return
  // The inflight window has moved, so send more. The loop ends when the window is full.
  while (maybeSendAppend(raft, from, { evenIfEmpty: false }));
  finishTransfer(raft, peer, from)
}

function advanceState(raft: Raft, peer: Progress, index: number): void {
  switch (peer.state) {
    case 'probe':
      peer.becomeReplicate()
      return
    case 'replicate':
      peer.inflights.freeUpTo(index)
      return
    case 'snapshot':
      // The log continues from whichever snapshot the follower applied, unless it was compacted
      // again.
      if (peer.match + 1 < raft.log.firstIndex) return
      peer.becomeProbe()
      peer.becomeReplicate()
      return
    default:
  }
}

/** Starts a leadership transfer. The target catches up, then campaigns at once (thesis §3.10). */
function transferLeadership(raft: Raft, transferee: Progress, to: RaftId): void {
  if (transferee.isLearner || raft.leadTransferee === to) return
  // A new request aborts the transfer in progress.
  raft.leadTransferee = 0
  if (to === raft.id) return
  raft.trace('info', `transferring leadership to ${to} at term ${raft.term}`)
  // The transfer must finish within one election timeout.
  raft.electionElapsed = 0
  raft.leadTransferee = to
  if (transferee.match === raft.log.lastIndex) sendTimeoutNow(raft, to)
  else sendAppend(raft, to)
}

/** Sends timeout-now once the transferee has the leader's full log. */
function finishTransfer(raft: Raft, transferee: Progress, from: RaftId): void {
  if (from === raft.leadTransferee && transferee.match === raft.log.lastIndex) {
    sendTimeoutNow(raft, from)
  }
}

const sendTimeoutNow = (raft: Raft, to: RaftId): void => raft.send(makeMessage('timeout-now', to))
