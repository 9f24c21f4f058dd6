import type { NodeId } from '../../base/ids.ts'
import { isFault, MeshError, type Fault } from '../../base/mesh-error.ts'
import type { ApplyResult, Transaction } from '../../catalog/types.ts'
import type { Transport } from '../../transport/transport.ts'
import { isRefused } from '../../wire/frames.ts'
import {
  decodeTransaction,
  encodeTransaction,
  maxTransactionBytes,
  proposeReplyCodec,
  type ProposeReply,
} from '../../wire/transaction.ts'
import {
  ConsensusWait,
  isLeaderPossible,
  maxConsensusWaitMs,
  type ConsensusWaitDeps,
} from './consensus-wait.ts'

/** The protocol over which a manager forwards a transaction to the leader. */
export const proposeProtocol = '/mesh/propose/1'
const maxPending = 1024
const maxPendingBytes = 32 * 1024 * 1024
/** Limits the proposals appended per Ready. A single transaction may be this large. */
const maxBatchBytes = maxTransactionBytes

/** The leader according to Raft, even if it has not yet applied the entries of earlier terms. */
export type LeaderHint =
  | { readonly kind: 'none' }
  | { readonly kind: 'self'; readonly term: number }
  | { readonly kind: 'other'; readonly node: NodeId }

export interface ProposalsDeps extends ConsensusWaitDeps {
  readonly transport: Transport
  readonly leader: () => LeaderHint
  /** Appends to the local log as leader, all or none. Returns false if Raft dropped them. */
  readonly append: (data: readonly Uint8Array[]) => boolean
  /** Throws if the transaction could not be decoded when it is applied. */
  readonly validate: (data: Uint8Array) => void
  /** Called when `appendWaiting` has work to do. */
  readonly onWaiting: () => void
  readonly appliedIndex: () => number
  /** Returns the result of a request that is already applied. */
  readonly resultOf: (request: string) => ApplyResult | undefined
  /** Whether the node may forward proposals. A demoted manager may until Raft removes it. */
  readonly isAdmitted: (node: NodeId) => boolean
  /** Returns why the local log accepts no new entries, or null. */
  readonly admissionError: (isEssential: boolean) => Promise<MeshError | null>
  /** Whether a majority of the voters is connected, so that a leader can be elected. */
  readonly isQuorumConnected: () => boolean
}

interface PendingProposal {
  readonly request: string
  readonly data: Uint8Array
  /** Whether another manager forwarded the proposal. It is then not forwarded again. */
  readonly isForwarded: boolean
  readonly wait: ConsensusWait
  readonly deferred: PromiseWithResolvers<ApplyResult>
  /** The term in which this node appended it as leader, or null. */
  appendedInTerm: number | null
  /** The request to a leader that has no reply yet, or null. */
  inFlight: { readonly to: NodeId } | null
  /** The last reply was a refusal, as from a leader whose disk is full. */
  isRefused: boolean
  /**
   * Whether the proposal may be in some leader's log, so that a timeout leaves its outcome unknown.
   */
  isSent: boolean
  /** The leader's result, withheld until this node has applied that index. */
  leaderResult: ApplyResult | null
}

/**
 * Tracks transactions until they are applied. A leader appends them to its log, and a follower
 * forwards them to the leader. After a lost message or leader it retries until the timeout, which
 * is safe because a request id is applied only once. `ConsensusWait` has the time limits.
 */
export class Proposals {
  readonly #deps: ProposalsDeps
  readonly #pending = new Map<string, PendingProposal>()
  /**
   * Proposals to append locally. They are batched so that one message carries them to each peer.
   */
  readonly #waiting = new Set<PendingProposal>()
  #pendingBytes = 0
  #isStopped = false

  constructor(deps: ProposalsDeps) {
    this.#deps = deps
    deps.transport.onRequest(proposeProtocol, (from, frame) => this.#handleRequest(from, frame))
  }

  get isWaiting(): boolean {
    return this.#pending.size > 0
  }

  /**
   * Proposes a transaction, and resolves with its result once it is applied on this node.
   *
   * @throws MeshError `raft/outcome-unknown` if it may have been or may still be applied. The
   *   other codes mean that it was not: `raft/no-leader`, `raft/not-leader`, `raft/overloaded`,
   *   `raft/too-large`, `raft/invalid-transaction`, `raft/stopped`, `storage/full` and
   *   `storage/hanging`.
   */
  async submit(
    transaction: Transaction,
    { isForwarded = false, isEssential = false } = {},
  ): Promise<ApplyResult> {
    // Await this first, so that nothing runs between the duplicate check and the registration.
    const admissionError =
      this.#deps.leader().kind === 'self' ? await this.#deps.admissionError(isEssential) : null
    const existing =
      this.#pending.get(transaction.request)?.deferred.promise ??
      this.#deps.resultOf(transaction.request)
    if (existing !== undefined) return existing

    if (this.#isStopped) throw new MeshError({ code: 'raft/stopped' })
    const data = encodeTransaction(transaction)
    this.#checkLimits(data.length)
    if (admissionError !== null) throw admissionError
    if (!isForwarded) this.#deps.validate(data)

    const pending: PendingProposal = {
      request: transaction.request,
      data,
      isForwarded,
      wait: new ConsensusWait(this.#deps),
      deferred: Promise.withResolvers(),
      appendedInTerm: null,
      inFlight: null,
      isRefused: false,
      isSent: false,
      leaderResult: null,
    }
    this.#pending.set(pending.request, pending)
    this.#pendingBytes += data.length
    this.#attempt(pending)
    return pending.deferred.promise
  }

  /** Reports that a transaction was applied on this node. */
  onApplied(request: string, result: ApplyResult): void {
    const pending = this.#pending.get(request)
    if (pending !== undefined) this.#finish(pending, () => pending.deferred.resolve(result))
  }

  /** Appends the next batch. Call it before each Ready. The remainder waits for the next call. */
  appendWaiting(): void {
    if (this.#waiting.size === 0) return
    const leader = this.#deps.leader()
    // `retryPending` will route them to the new leader.
    if (leader.kind !== 'self') return this.#waiting.clear()
    const batch = this.#nextBatch()
    if (!this.#deps.append(batch.map(({ data }) => data))) return
    for (const pending of batch) {
      this.#waiting.delete(pending)
      pending.appendedInTerm = leader.term
      pending.isSent = true
    }
    if (this.#waiting.size > 0) this.#deps.onWaiting()
  }

  #nextBatch(): readonly PendingProposal[] {
    const batch: PendingProposal[] = []
    let bytes = 0
    for (const pending of this.#waiting) {
      bytes += pending.data.length
      if (bytes > maxBatchBytes) break
      batch.push(pending)
    }
    return batch
  }

  /**
   * Adds the elapsed time to each proposal's wait, and then retries or expires the proposal. A
   * proposal that may be in a log waits as long as a leader is possible. To give up earlier would
   * report a failure for a write that then takes effect.
   */
  tick(elapsedMs: number): void {
    if (!this.isWaiting) return
    const mayServe = isLeaderPossible(this.#deps)
    const mayElect = this.#deps.isQuorumConnected()
    for (const { wait, isSent, isRefused } of this.#pending.values()) {
      const mayCommit = mayServe || (isSent && mayElect)
      wait.advance(elapsedMs, isRefused || !mayCommit)
    }
    this.retryPending()
  }

  /** Completes, expires or retries each proposal. Call it on a new leader or a snapshot. */
  retryPending(): void {
    for (const pending of this.#pending.values()) {
      const result = this.#deps.resultOf(pending.request) ?? this.#visibleResult(pending)
      if (result !== undefined) this.#finish(pending, () => pending.deferred.resolve(result))
      else if (!pending.wait.isExpired) this.#attempt(pending)
      // After a refusal, the reply to the last attempt decides whether nothing was written.
      else if (!pending.isRefused || pending.inFlight === null) this.#expire(pending)
    }
  }

  /** Ends all proposals, except those that are waiting for the leader's reply. */
  stop(): void {
    this.#isStopped = true
    for (const pending of this.#pending.values()) {
      if (pending.inFlight === null) this.#handleReply(pending, pending.leaderResult)
    }
  }

  #checkLimits(bytes: number): void {
    if (bytes > maxTransactionBytes) {
      throw new MeshError({ code: 'raft/too-large', bytes, limitBytes: maxTransactionBytes })
    }
    if (this.#pending.size >= maxPending || this.#pendingBytes + bytes > maxPendingBytes) {
      throw new MeshError({ code: 'raft/overloaded', pending: this.#pending.size })
    }
  }

  #attempt(pending: PendingProposal): void {
    if (pending.leaderResult !== null) return
    const leader = this.#deps.leader()
    if (leader.kind === 'self') this.#enqueue(pending, leader.term)
    else if (leader.kind === 'other') this.#forward(pending, leader.node)
  }

  #enqueue(pending: PendingProposal, term: number): void {
    // It is already in this term's log, so it will be applied unless leadership is lost.
    if (pending.appendedInTerm === term) return
    pending.inFlight = null
    pending.isRefused = false
    this.#waiting.add(pending)
    this.#deps.onWaiting()
  }

  /**
   * Sends a proposal to the leader, unless a request to that leader is in flight. A new leader gets
   * the proposal at once, because the old leader may never reply.
   */
  #forward(pending: PendingProposal, leader: NodeId): void {
    const { transport } = this.#deps
    if (pending.isForwarded) return this.#rejectForwarded(pending)
    if (pending.inFlight?.to === leader || !transport.connected().includes(leader)) return

    const inFlight = { to: leader }
    pending.inFlight = inFlight
    const wasSent = pending.isSent
    // The reply to an earlier request is ignored from now on, so that one counts as sent for good.
    pending.isSent = true

    const onReply = (reply: ProposeReply | null): void => {
      if (pending.inFlight !== inFlight) return
      pending.isRefused = reply?.kind === 'not-leader'
      if (pending.isRefused) pending.isSent = wasSent
      this.#handleReply(pending, reply?.kind === 'done' ? reply.result : null)
    }
    transport.request(leader, proposeProtocol, pending.data, maxConsensusWaitMs).then(
      (frame) => {
        const reply = proposeReplyCodec.decode(frame)
        onReply(isRefused(reply) ? null : reply)
      },
      () => onReply(null),
    )
  }

  #rejectForwarded(pending: PendingProposal): void {
    const code = pending.isSent ? 'raft/outcome-unknown' : 'raft/not-leader'
    const error = new MeshError({ code, request: pending.request })
    this.#finish(pending, () => pending.deferred.reject(error))
  }

  #handleReply(pending: PendingProposal, leaderResult: ApplyResult | null): void {
    pending.inFlight = null
    pending.leaderResult = leaderResult
    const result = this.#visibleResult(pending)
    if (result !== undefined) this.#finish(pending, () => pending.deferred.resolve(result))
    else if (this.#isStopped) this.#expire(pending)
  }

  /**
   * Returns the leader's result once local reads see the write, and undefined until then. A stopped
   * node has no readers, so it need not wait.
   */
  #visibleResult({ leaderResult }: PendingProposal): ApplyResult | undefined {
    if (leaderResult === null) return undefined
    const isVisible = this.#isStopped || this.#deps.appliedIndex() >= leaderResult.index
    return isVisible ? leaderResult : undefined
  }

  #expire(pending: PendingProposal): void {
    const { request, isSent, deferred, wait } = pending
    // Fail even if the leader's result is known, because the caller could not read its write yet.
    const expired = isSent ? wait.unknownOutcome(request) : wait.fault()
    const stopped: Fault = isSent
      ? { code: 'raft/outcome-unknown', request, reason: 'this manager has stopped' }
      : { code: 'raft/stopped' }
    this.#finish(pending, () => deferred.reject(new MeshError(this.#isStopped ? stopped : expired)))
  }

  #finish(pending: PendingProposal, notify: () => void): void {
    if (!this.#pending.delete(pending.request)) return
    this.#waiting.delete(pending)
    this.#pendingBytes -= pending.data.length
    notify()
  }

  async #handleRequest(from: NodeId, frame: Uint8Array): Promise<Uint8Array> {
    return proposeReplyCodec.encode(await this.#replyTo(from, frame))
  }

  async #replyTo(from: NodeId, frame: Uint8Array): Promise<ProposeReply> {
    const transaction = decodeTransaction(frame)
    const isInvalid = isRefused(transaction) || !this.#deps.isAdmitted(from)
    if (isInvalid || this.#deps.leader().kind !== 'self') return { kind: 'not-leader' }
    try {
      return { kind: 'done', result: await this.submit(transaction, { isForwarded: true }) }
    } catch (error) {
      if (isFault(error, 'raft/outcome-unknown')) return { kind: 'unknown' }
      return { kind: 'not-leader' }
    }
  }
}
