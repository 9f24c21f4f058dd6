/** The messages that a leader sends to replicate its log: appends, snapshots and heartbeats. */
import { payloadSize } from './entry-size.ts'
import { makeMessage } from './message.ts'
import type { Progress } from './tracker/progress.ts'
import type { Raft } from './raft.ts'
import type { RaftId } from './types.ts'

/** Sends an append to a peer unless it is paused. An empty append carries the commit index. */
export function sendAppend(raft: Raft, to: RaftId): void {
  maybeSendAppend(raft, to, { evenIfEmpty: true })
}

/**
 * Sends the next entries to a peer, or a snapshot if they are compacted.
 *
 * @returns False if nothing was sent.
 */
export function maybeSendAppend(
  raft: Raft,
  to: RaftId,
  { evenIfEmpty }: { readonly evenIfEmpty: boolean },
): boolean {
  const peer = raft.tracker.progress.get(to)
  if (peer === undefined || peer.isPaused) return false
  const index = peer.next - 1
  const logTerm = raft.log.term(index)
  if (typeof logTerm !== 'number') return maybeSendSnapshot(raft, to, peer)

  // With a full window only an empty append is sent, after a heartbeat response. If all messages in
  // flight were lost, the response to that append restarts replication.
  const isFull = peer.state === 'replicate' && peer.inflights.isFull
  const { maxBytesPerMessage } = raft.options
  const entries = isFull ? [] : raft.log.entriesFrom(peer.next, maxBytesPerMessage)
  if (!evenIfEmpty && (entries === 'compacted' || entries.length === 0)) return false
  if (entries === 'compacted') return maybeSendSnapshot(raft, to, peer)

  const commit = raft.log.committed
  raft.send(makeMessage('append', to, { index, logTerm, entries, commit }))
  peer.sentEntries(entries.length, payloadSize(entries))
  peer.sentCommit(commit)
  return true
}

function maybeSendSnapshot(raft: Raft, to: RaftId, peer: Progress): boolean {
  if (!peer.isRecentlyActive) {
    raft.trace('debug', `not sending a snapshot to ${to}: it is not recently active`)
    return false
  }
  const { snapshot } = raft.log
  if (snapshot === null) {
    raft.trace('debug', `no snapshot is available for ${to}`)
    return false
  }
  const { index, term } = snapshot.meta
  raft.trace('debug', `sending the snapshot at index ${index}, term ${term} to ${to}`)
  peer.becomeSnapshot(index)
  raft.send(makeMessage('snapshot', to, { snapshot }))
  return true
}

/** Calls `sendAppend` for every other member. */
export function broadcastAppend(raft: Raft): void {
  for (const id of otherMembers(raft)) sendAppend(raft, id)
}

/** Sends a heartbeat to every other member. Its context identifies the pending reads, if any. */
export function broadcastHeartbeat(raft: Raft): void {
  const context = raft.reads.heartbeatContext()
  for (const [id, peer] of raft.tracker.progress) {
    if (id === raft.id) continue
    // Do not commit beyond `match`, because the peer's log may conflict with the leader's there.
    const commit = Math.min(peer.match, raft.log.committed)
    raft.send(makeMessage('heartbeat', id, { commit, context }))
    peer.sentCommit(commit)
  }
}

/** Probes new members after a conf change, so that they need not wait for the next heartbeat. */
export function probeAll(raft: Raft): void {
  for (const id of otherMembers(raft)) maybeSendAppend(raft, id, { evenIfEmpty: false })
}

const otherMembers = (raft: Raft): RaftId[] =>
  [...raft.tracker.progress.keys()].filter((id) => id !== raft.id)
