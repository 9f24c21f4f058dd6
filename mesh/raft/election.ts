/** Leader election: starting a campaign, and granting or rejecting votes (Raft paper §5.2). */
import { isTransfer, makeMessage, transferContext } from './message.ts'
import { jointIds } from './tracker/quorum.ts'
import type { Raft } from './raft.ts'
import type { VoteCount } from './tracker/tracker.ts'
import type { Message, MessageKind } from './types.ts'

/**
 * The kinds of campaign. A `transfer` is requested by the leader, so it skips the pre-vote and
 * overrides leader leases.
 */
export type CampaignKind = 'pre-election' | 'election' | 'transfer'

/** Starts a campaign, unless this node is the leader already or is not eligible. */
export function startElection(raft: Raft, kind: CampaignKind): void {
  if (raft.role === 'leader') return
  if (!raft.isPromotable) {
    raft.trace('warn', 'cannot campaign: not a voter')
    return
  }
  if (hasUnappliedConfChange(raft)) {
    raft.trace('warn', 'cannot campaign: a committed conf change is not applied yet')
    return
  }
  raft.trace('info', `starting an election at term ${raft.term}`)
  campaign(raft, kind)
}

/** Becomes a candidate or pre-candidate, and requests the votes of all voters. */
export function campaign(raft: Raft, kind: CampaignKind): void {
  const isPreElection = kind === 'pre-election'
  if (isPreElection) raft.becomePreCandidate()
  else raft.becomeCandidate()

  const term = isPreElection ? raft.term + 1 : raft.term
  const request: MessageKind = isPreElection ? 'pre-vote' : 'vote'
  const last = raft.log.last
  for (const id of jointIds(raft.tracker.configuration)) {
    if (id === raft.id) {
      // The node's own vote counts only once it is on disk, like any other.
      raft.send(makeMessage(responseKindOf(request), id, { term }))
      continue
    }
    raft.send(
      makeMessage(request, id, {
        term,
        index: last.index,
        logTerm: last.term,
        ...(kind === 'transfer' && { context: transferContext }),
      }),
    )
  }
}

/** Records a vote or pre-vote response, and returns the count so far. */
export function recordVote(raft: Raft, message: Message): VoteCount {
  raft.tracker.recordVote(message.from, !message.reject)
  const votes = raft.tracker.countVotes()
  raft.trace(
    'info',
    `received ${message.kind} (${message.reject ? 'rejected' : 'granted'}) from ${message.from} ` +
      `at term ${raft.term}: ${votes.granted} for, ${votes.rejected} against`,
  )
  return votes
}

/**
 * Whether a vote request must be ignored because the leader was active within the election timeout
 * (Raft thesis §4.2.3).
 */
export function isInLease(raft: Raft, message: Message): boolean {
  if (isTransfer(message.context)) return false
  return (
    raft.options.isCheckQuorumOn && raft.lead !== 0 && raft.electionElapsed < raft.electionTicks
  )
}

/** Responds to a vote request of the current term, or a pre-vote of the current or a later term. */
export function handleVoteRequest(raft: Raft, message: Message): void {
  const { kind, from, term } = message
  const isRepeated = raft.vote === from
  const canVote = raft.vote === 0 && raft.lead === 0
  const isFuturePreVote = kind === 'pre-vote' && term > raft.term
  const candidate = { term: message.logTerm, index: message.index }
  // Learners vote too. A promoted learner may not know of its promotion, yet be needed for a
  // quorum.
  const isGranted = (isRepeated || canVote || isFuturePreVote) && raft.log.isUpToDate(candidate)
  raft.trace('info', `${isGranted ? 'granted' : 'rejected'} ${kind} from ${from} for term ${term}`)
  if (!isGranted) {
    raft.send(makeMessage(responseKindOf(kind), from, { term: raft.term, reject: true }))
    return
  }
  // Respond with the requested term, because a pre-candidate ignores responses of an older term.
  raft.send(makeMessage(responseKindOf(kind), from, { term }))
  if (kind === 'vote') {
    raft.electionElapsed = 0
    raft.vote = from
  }
}

const responseKindOf = (request: MessageKind): MessageKind =>
  request === 'pre-vote' ? 'pre-vote-response' : 'vote-response'

function hasUnappliedConfChange(raft: Raft): boolean {
  const { log, options } = raft
  let low = log.applied + 1
  while (low <= log.committed) {
    // Read in pages, because the unapplied range may be large.
    const page = log.slice(low, log.committed + 1, options.maxCommittedBytesPerReady)
    // Compacted entries are covered by a snapshot, which includes their configuration.
    if (page === 'compacted' || page.length === 0) return false
    if (page.some((entry) => entry.kind !== 'normal')) return true
    low += page.length
  }
  return false
}
