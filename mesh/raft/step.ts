/** The two inputs of the Raft state machine: `step` for messages and `tick` for time. */
import { candidateHandlers } from './candidate.ts'
import { decodeConfChange } from './confchange/conf-change.ts'
import { handleVoteRequest, isInLease, startElection } from './election.ts'
import { followerHandlers } from './follower.ts'
import { leaderHandlers } from './leader.ts'
import { makeMessage, noBytes } from './message.ts'
import type { EntryDraft, Handlers, Raft } from './raft.ts'
import { broadcastAppend } from './replication.ts'
import { isJoint } from './tracker/configuration.ts'
import type { ConfChange, Message, Role } from './types.ts'

/** The outcome of handling a message. Only a proposal can have a result other than `ok`. */
export type StepResult = 'ok' | 'no-leader' | 'proposal-dropped'

/** Handles one message: compares terms first, then dispatches to the handler of the role. */
export function step(raft: Raft, message: Message): StepResult {
  // Local messages and messages forwarded to the leader have term 0.
  if (message.term > raft.term) {
    if (!acceptLaterTerm(raft, message)) return 'ok'
  } else if (message.term !== 0 && message.term < raft.term) {
    handleEarlierTerm(raft, message)
    return 'ok'
  }
  if (message.kind === 'propose') return propose(raft, message)
  const handle = sharedHandlers[message.kind] ?? roleHandlers[raft.role][message.kind]
  handle?.(raft, message)
  return 'ok'
}

/** Handlers that are the same for all roles. */
const sharedHandlers: Handlers = {
  hup: (raft) => startElection(raft, raft.options.isPreVoteOn ? 'pre-election' : 'election'),
  vote: handleVoteRequest,
  'pre-vote': handleVoteRequest,
}

const roleHandlers: Record<Role, Handlers> = {
  leader: leaderHandlers,
  candidate: candidateHandlers,
  'pre-candidate': candidateHandlers,
  follower: followerHandlers,
}

/**
 * Moves to the sender's later term where required. Returns false if the message must be ignored.
 */
function acceptLaterTerm(raft: Raft, message: Message): boolean {
  const { kind, from, term, reject } = message
  if ((kind === 'vote' || kind === 'pre-vote') && isInLease(raft, message)) {
    raft.trace('info', `ignored ${kind} from ${from} for term ${term}: the leader's lease is valid`)
    return false
  }
  // A pre-vote and its grant carry a future term, which no node has entered yet.
  if (kind === 'pre-vote' || (kind === 'pre-vote-response' && !reject)) return true
  const isFromLeader = kind === 'append' || kind === 'heartbeat' || kind === 'snapshot'
  raft.trace('info', `received the later term ${term} from ${from}`)
  raft.becomeFollower(term, isFromLeader ? from : 0)
  return true
}

function handleEarlierTerm(raft: Raft, message: Message): void {
  const { kind, from } = message
  const { isCheckQuorumOn, isPreVoteOn } = raft.options
  const isFromOldLeader = kind === 'heartbeat' || kind === 'append'
  if ((isCheckQuorumOn || isPreVoteOn) && isFromOldLeader) {
    // This node's term advanced during a partition, and the others ignore its vote requests. The
    // term of this response makes the old leader step down, so that this node can rejoin.
    raft.send(makeMessage('append-response', from))
  } else if (kind === 'pre-vote') {
    // Without a rejection, a node with the later term and one with the longer log could deadlock.
    raft.send(makeMessage('pre-vote-response', from, { term: raft.term, reject: true }))
  } else {
    raft.trace('info', `ignored ${kind} from ${from} with the earlier term ${message.term}`)
  }
}

/** Handles a local or forwarded proposal. The leader appends it, and a follower forwards it. */
function propose(raft: Raft, message: Message): StepResult {
  if (message.entries.length === 0) return 'proposal-dropped'
  if (raft.role === 'leader') return proposeEntries(raft, message.entries)
  // This includes candidates, which have no leader.
  if (raft.lead === 0) return 'no-leader'
  if (raft.options.disableProposalForwarding) return 'proposal-dropped'
  raft.send({ ...message, to: raft.lead, term: 0 })
  return 'ok'
}

function proposeEntries(raft: Raft, drafts: readonly EntryDraft[]): StepResult {
  // The leader was removed from the configuration, so its log no longer counts towards a quorum.
  if (!raft.tracker.progress.has(raft.id)) return 'proposal-dropped'
  // New entries would delay the transferee, which must catch up first.
  if (raft.leadTransferee !== 0) return 'proposal-dropped'

  const accepted: EntryDraft[] = []
  for (const [at, draft] of drafts.entries()) {
    const checked = checkConfChange(raft, draft, raft.log.lastIndex + at + 1)
    if (checked === null) return 'proposal-dropped'
    accepted.push(checked)
  }
  if (!raft.appendEntries(accepted)) return 'proposal-dropped'
  broadcastAppend(raft)
  return 'ok'
}

/** Returns the entry to append for `draft`, or null for a conf change that no node could decode. */
function checkConfChange(raft: Raft, draft: EntryDraft, index: number): EntryDraft | null {
  if (draft.kind === 'normal') return draft
  const change = decodeConfChange(draft)
  if (change === null) return null
  const reason = validateConfChange(raft, change)
  if (reason !== null && !raft.options.disableConfChangeValidation) {
    raft.trace('info', `ignored a conf change: ${reason}`)
    // An empty entry replaces it, so that the following entries keep their indexes.
    return { kind: 'normal', data: noBytes }
  }
  raft.pendingConfIndex = index
  return draft
}

/**
 * Returns why the change is invalid, or null. This is a best-effort check against the applied
 * configuration; the proposer must still serialise its changes.
 */
function validateConfChange(raft: Raft, change: ConfChange): string | null {
  const isInJoint = isJoint(raft.tracker.configuration)
  const wantsToLeave = change.changes.length === 0
  if (raft.pendingConfIndex > raft.log.applied) return 'an earlier change may not be applied yet'
  if (isInJoint && !wantsToLeave) return 'the joint configuration must be left first'
  if (!isInJoint && wantsToLeave) return 'there is no joint configuration to leave'
  return null
}

/** Advances the logical clock, which drives election timeouts and heartbeats. */
export function tick(raft: Raft, count = 1): void {
  raft.electionElapsed += count
  if (raft.role === 'leader') tickLeader(raft, count)
  else tickFollower(raft)
}

function tickFollower(raft: Raft): void {
  if (raft.electionElapsed < raft.randomizedElectionTicks) return
  if (!raft.isPromotable) {
    // Unlike in etcd, a learner or a removed node forgets a silent leader, as a voter does by its
    // campaign. It would otherwise count as connected for ever.
    raft.lead = 0
    return
  }
  raft.electionElapsed = 0
  step(raft, makeMessage('hup', raft.id, { from: raft.id }))
}

function tickLeader(raft: Raft, count: number): void {
  raft.heartbeatElapsed += count
  if (raft.electionElapsed >= raft.electionTicks) {
    raft.electionElapsed = 0
    if (raft.options.isCheckQuorumOn) {
      step(raft, makeMessage('check-quorum', raft.id, { from: raft.id }))
    }
    // Abort a transfer that did not finish within the election timeout, and accept proposals again.
    raft.leadTransferee = 0
  }
  if (raft.role !== 'leader' || raft.heartbeatElapsed < raft.options.heartbeatTicks) return
  raft.heartbeatElapsed = 0
  step(raft, makeMessage('beat', raft.id, { from: raft.id }))
}
