import { assert } from '../base/assert.ts'
import type { Random } from '../base/random.ts'
import { restoreMembership } from './confchange/conf-changer.ts'
import { payloadSize } from './entry-size.ts'
import { hasExplicitTerm, makeMessage, requiresPersistence } from './message.ts'
import { RaftLog } from './raft-log.ts'
import { checkRaftOptions, type RaftOptions } from './raft-options.ts'
import { ReadOnly } from './read-only.ts'
import { describeConfiguration } from './tracker/configuration.ts'
import { ProgressTracker } from './tracker/tracker.ts'
import type {
  Entry,
  HardState,
  LogStorage,
  Message,
  MessageKind,
  RaftId,
  ReadState,
  Role,
  SoftState,
} from './types.ts'

/** The severity of a diagnostic message from the core. */
export type RaftLogLevel = 'debug' | 'info' | 'warn'

/** What the core needs from its host. `random` spreads the election timeouts. */
export interface RaftDeps {
  readonly storage: LogStorage
  readonly random: Random
  readonly log?: (level: RaftLogLevel, text: string) => void
}

/** A proposed entry, before the leader assigns its term and index. */
export type EntryDraft = Pick<Entry, 'kind' | 'data'>

/**
 * The state that all roles share, and the transitions between roles (etcd's `raft` struct). Each
 * role's message handlers are functions over this state, in `leader.ts`, `candidate.ts` and
 * `follower.ts`. Code outside this folder uses `RaftNode`.
 */
export class Raft {
  readonly id: RaftId
  readonly options: RaftOptions
  readonly log: RaftLog
  readonly tracker: ProgressTracker
  readonly #deps: RaftDeps

  term = 0
  vote: RaftId = 0
  role: Role = 'follower'
  lead: RaftId = 0
  /** The target of the leadership transfer in progress, or 0. */
  leadTransferee: RaftId = 0

  /** Ticks since the last message from the leader. On the leader, since the last quorum check. */
  electionElapsed = 0
  heartbeatElapsed = 0
  /** The election timeout in use. It starts as that of the options. */
  electionTicks: number
  /**
   * The ticks after which this node campaigns. Drawn at random from [electionTicks, 2 ×
   * electionTicks), so that followers do not all campaign at once.
   */
  randomizedElectionTicks = 0

  /** An upper bound on the index of the latest conf change, which may not be applied yet. */
  pendingConfIndex = 0
  uncommittedBytes = 0

  reads: ReadOnly = new ReadOnly()
  /** Read requests that arrived before this leader committed an entry of its term. */
  postponedReads: Message[] = []
  readStates: ReadState[] = []

  /** Outgoing messages that may be sent at once. */
  messages: Message[] = []
  /**
   * Messages that must wait until the term, vote and entries are on disk. Some are to this node.
   */
  messagesAfterAppend: Message[] = []

  constructor(options: RaftOptions, deps: RaftDeps) {
    checkRaftOptions(options)
    this.id = options.id
    this.options = options
    this.electionTicks = options.electionTicks
    this.#deps = deps
    this.log = new RaftLog(deps.storage, options.maxCommittedBytesPerReady)
    const limits = { maxMessages: options.maxInflightMessages, maxBytes: options.maxInflightBytes }
    this.tracker = new ProgressTracker(limits)

    const { hardState, confState } = deps.storage.initialState()
    this.tracker.setMembership(restoreMembership(confState, limits, this.log.lastIndex))
    this.#load(hardState)
    if (options.applied !== undefined && options.applied > 0) this.log.appliedTo(options.applied)
    this.becomeFollower(this.term, 0)

    const { last } = this.log
    this.trace(
      'info',
      `started at term ${this.term} with ${describeConfiguration(this.tracker.configuration)}, ` +
        `commit ${this.log.committed}, log up to ${last.index} of term ${last.term}`,
    )
  }

  #load({ term, vote, commit }: HardState): void {
    assert(commit <= this.log.lastIndex, `stored commit ${commit} is beyond the stored log`)
    this.log.commitTo(commit)
    this.term = term
    this.vote = vote
  }

  get softState(): SoftState {
    return { lead: this.lead, role: this.role }
  }

  get hardState(): HardState {
    return { term: this.term, vote: this.vote, commit: this.log.committed }
  }

  /**
   * Whether this node may become leader: it is a voter and has no snapshot waiting to be written.
   */
  get isPromotable(): boolean {
    const self = this.tracker.progress.get(this.id)
    return self !== undefined && !self.isLearner && this.log.unstable.snapshot === null
  }

  /**
   * Whether an entry of the current term is committed. Until then, a leader may not know the latest
   * commit index and must not serve reads.
   */
  get hasCommittedInTerm(): boolean {
    return this.log.term(this.log.committed) === this.term
  }

  /** Writes a diagnostic message, prefixed with the node's id in hexadecimal. */
  trace(level: RaftLogLevel, text: string): void {
    this.#deps.log?.(level, `${this.id.toString(16)} ${text}`)
  }

  /** Sets the sender and term of a message, and queues it for the next Ready. */
  send(message: Message): void {
    const from = message.from === 0 ? this.id : message.from
    const isForwarded = message.kind === 'propose' || message.kind === 'read-index'
    if (hasExplicitTerm(message.kind)) {
      assert(message.term !== 0, `a ${message.kind} must have a term`)
    } else {
      assert(message.term === 0, `a ${message.kind} must not have a term yet`)
    }
    const term = hasExplicitTerm(message.kind) || isForwarded ? message.term : this.term
    const queued = { ...message, from, term }
    if (requiresPersistence(message.kind)) {
      this.messagesAfterAppend.push(queued)
    } else {
      assert(message.to !== this.id, `a ${message.kind} must not be addressed to its sender`)
      this.messages.push(queued)
    }
  }

  becomeFollower(term: number, lead: RaftId): void {
    this.#reset(term)
    this.lead = lead
    this.role = 'follower'
    this.trace('info', `became follower at term ${this.term}`)
  }

  becomeCandidate(): void {
    assert(this.role !== 'leader', 'a leader cannot become a candidate')
    this.#reset(this.term + 1)
    this.vote = this.id
    this.role = 'candidate'
    this.trace('info', `became candidate at term ${this.term}`)
  }

  /** Enters the pre-vote phase, which changes neither term nor vote (Raft thesis §9.6). */
  becomePreCandidate(): void {
    assert(this.role !== 'leader', 'a leader cannot become a candidate')
    this.tracker.resetVotes()
    this.lead = 0
    this.role = 'pre-candidate'
    this.trace('info', `became pre-candidate at term ${this.term}`)
  }

  becomeLeader(): void {
    assert(this.role !== 'follower', 'a follower cannot become leader directly')
    this.#reset(this.term)
    this.lead = this.id
    this.role = 'leader'
    const self = this.tracker.progress.get(this.id)
    assert(self !== undefined, 'a new leader must be in the configuration')
    self.becomeReplicate()
    self.isRecentlyActive = true
    // Any entry of an earlier term may be an unapplied conf change.
    this.pendingConfIndex = this.log.lastIndex
    const isAppended = this.appendEntries([{ kind: 'normal', data: new Uint8Array(0) }])
    assert(isAppended, 'the empty entry of a new leader must not be dropped')
    this.trace('info', `became leader at term ${this.term}`)
  }

  /** Sets the election timeout, and draws a new randomised one. */
  setElectionTicks(ticks: number): void {
    this.electionTicks = ticks
    this.randomizedElectionTicks = ticks + this.#deps.random.below(ticks)
  }

  #reset(term: number): void {
    if (this.term !== term) {
      this.term = term
      this.vote = 0
    }
    this.lead = 0
    this.electionElapsed = 0
    this.heartbeatElapsed = 0
    this.setElectionTicks(this.electionTicks)
    this.leadTransferee = 0
    this.tracker.resetVotes()
    this.tracker.resetProgress(this.id, this.log.lastIndex)
    this.pendingConfIndex = 0
    this.uncommittedBytes = 0
    this.reads = new ReadOnly()
    this.postponedReads = []
  }

  /** Appends entries on the leader. Returns false if they would exceed `maxUncommittedBytes`. */
  appendEntries(drafts: readonly EntryDraft[]): boolean {
    const { lastIndex } = this.log
    const entries = drafts.map(({ kind, data }, at) => ({
      term: this.term,
      index: lastIndex + 1 + at,
      kind,
      data,
    }))
    if (!this.#increaseUncommitted(payloadSize(entries))) return false
    this.log.append(entries)
    // The leader counts towards the quorum only after its own write. `advance` delivers this.
    this.send(makeMessage('append-response', this.id, { index: this.log.lastIndex }))
    return true
  }

  /**
   * Counts a proposal's bytes as uncommitted, or returns false if that would exceed
   * `maxUncommittedBytes`. A proposal is always accepted if it is empty, or if nothing is
   * uncommitted.
   */
  #increaseUncommitted(bytes: number): boolean {
    const after = this.uncommittedBytes + bytes
    const isOver = after > this.options.maxUncommittedBytes
    if (this.uncommittedBytes > 0 && bytes > 0 && isOver) {
      this.trace('warn', 'dropped a proposal: too many uncommitted bytes')
      return false
    }
    this.uncommittedBytes = after
    return true
  }

  /**
   * Subtracts applied entries' bytes from the uncommitted total. It stops at zero, because entries
   * appended by earlier leaders were never counted.
   */
  reduceUncommitted(bytes: number): void {
    this.uncommittedBytes = Math.max(0, this.uncommittedBytes - bytes)
  }

  /** Advances the commit index if possible. If it returns true, the caller should broadcast. */
  maybeCommit(): boolean {
    return this.log.maybeCommit({ term: this.term, index: this.tracker.committed() })
  }
}

/** Handles one message, after `step` has compared its term. */
export type Handler = (raft: Raft, message: Message) => void

/** The message handlers of one role. The role ignores kinds without a handler. */
export type Handlers = { readonly [Kind in MessageKind]?: Handler }
