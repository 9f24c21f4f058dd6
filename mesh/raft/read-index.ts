/** The leader's side of ReadIndex, which serves linearizable reads (Raft thesis §6.4). */
import { isSingleton } from './tracker/configuration.ts'
import { makeMessage } from './message.ts'
import type { Raft } from './raft.ts'
import { broadcastHeartbeat } from './replication.ts'
import type { Message } from './types.ts'

/** Limits the reads that wait for a new leader's first commit. Callers retry dropped reads. */
const maxPostponedReads = 4096

/** Responds with the commit index, once it is certain that this node is still the leader. */
export function handleReadIndex(raft: Raft, request: Message): void {
  // A sole voter waits too: after a crash, its stored commit index may lack acknowledged writes.
  if (raft.hasCommittedInTerm) {
    confirmLeadership(raft, request)
  } else if (raft.postponedReads.length < maxPostponedReads) {
    raft.postponedReads.push(request)
  }
}

/** Resumes the postponed reads once an entry of the leader's term is committed. */
export function releasePostponedReads(raft: Raft): void {
  if (raft.postponedReads.length === 0 || !raft.hasCommittedInTerm) return
  const requests = raft.postponedReads
  raft.postponedReads = []
  for (const request of requests) confirmLeadership(raft, request)
}

/** Responds to the reads that a quorum of heartbeat responses has confirmed. */
export function respondToConfirmedReads(raft: Raft): void {
  for (const { request, index } of raft.reads.takeConfirmed(raft.tracker.configuration)) {
    respond(raft, request, index)
  }
}

/** Starts a round of heartbeats for the read, unless the leader needs no other node's confirmation. */
function confirmLeadership(raft: Raft, request: Message): void {
  if (raft.options.readOnly === 'lease-based' || isSingleton(raft.tracker.configuration)) {
    respond(raft, request, raft.log.committed)
    return
  }
  if (!raft.reads.add(request, raft.log.committed)) return
  raft.reads.acknowledge(raft.id, raft.reads.heartbeatContext())
  broadcastHeartbeat(raft)
}

function respond(raft: Raft, request: Message, index: number): void {
  const { from, context } = request
  if (from === 0 || from === raft.id) raft.readStates.push({ index, context })
  else raft.send(makeMessage('read-index-response', from, { index, context }))
}
