import { assert } from '../base/assert.ts'
import { encodeConfChange } from './confchange/conf-change.ts'
import { payloadSize } from './entry-size.ts'
import { isLocalKind, isResponseKind, makeMessage, noBytes } from './message.ts'
import type { EntryId } from './raft-log.ts'
import type { RaftOptions } from './raft-options.ts'
import { getRaftStatus, type RaftStatus } from './raft-status.ts'
import { Raft, type EntryDraft, type RaftDeps } from './raft.ts'
import { applyConfChange } from './reconfiguration.ts'
import { step, tick, type StepResult } from './step.ts'
import { isJoint } from './tracker/configuration.ts'
import type {
  ConfChange,
  ConfState,
  Entry,
  HardState,
  Message,
  RaftId,
  Ready,
  SoftState,
} from './types.ts'

/**
 * Why `RaftNode.step` did not accept a message. `local-message`: the kind is internal to a node.
 * `unknown-peer`: a response from a non-member.
 */
export type StepRefusal = 'local-message' | 'unknown-peer'

/** The effects of a Ready, which take place when the caller calls `advance`. */
interface AcceptedReady {
  /** The node's own votes and acknowledgements, which count once they are persisted. */
  readonly toSelf: readonly Message[]
  /** The last entry written, and the node's term at that time. */
  readonly stable: { readonly term: number; readonly last: EntryId } | null
  readonly snapshotIndex: number | null
  readonly applied: readonly Entry[]
}

/**
 * One member of a Raft group, as a deterministic state machine without I/O (etcd's `RawNode`).
 * Methods feed it inputs, and `ready()` returns the work that results.
 *
 * The caller processes a Ready in the order that the type documents, calls `applyConfChange` for
 * each committed conf change, and then calls `advance()`. Only then may it take the next Ready.
 * Other inputs may arrive in between.
 */
export class RaftNode {
  readonly #raft: Raft
  #previousSoftState: SoftState
  #previousHardState: HardState
  #accepted: AcceptedReady | null = null

  constructor(options: RaftOptions, deps: RaftDeps) {
    this.#raft = new Raft(options, deps)
    this.#previousSoftState = this.#raft.softState
    this.#previousHardState = this.#raft.hardState
  }

  /** Advances the logical clock by `count` ticks, for which a leader sends at most one heartbeat. */
  tick(count = 1): void {
    tick(this.#raft, count)
  }

  /** Handles a message from the network. */
  step(message: Message): StepResult | StepRefusal {
    if (isLocalKind(message.kind)) return 'local-message'
    if (isResponseKind(message.kind) && !this.#raft.tracker.progress.has(message.from)) {
      return 'unknown-peer'
    }
    return step(this.#raft, message)
  }

  /** Starts an election without waiting for the election timeout. */
  campaign(): void {
    this.#stepLocal('hup')
  }

  /**
   * Proposes an entry. `ok` means that it was appended or forwarded, and not that it will commit.
   */
  propose(data: Uint8Array): StepResult {
    return this.#propose([{ kind: 'normal', data }])
  }

  /** Proposes one entry per element, in order. Either all are accepted or none. */
  proposeAll(data: readonly Uint8Array[]): StepResult {
    return this.#propose(data.map((each) => ({ kind: 'normal', data: each })))
  }

  /** Proposes a conf change. It becomes an empty entry if an earlier change is not applied yet. */
  proposeConfChange(change: ConfChange): StepResult {
    return this.#propose([{ kind: 'conf-change-v2', data: encodeConfChange(change) }])
  }

  /** Switches to the new configuration. Call it when applying each committed conf change. */
  applyConfChange(change: ConfChange): ConfState {
    return applyConfChange(this.#raft, change)
  }

  /**
   * Requests a `ReadState` with this context. The request may be lost, so the caller must retry.
   */
  readIndex(context: Uint8Array): void {
    this.#stepLocal('read-index', { context })
  }

  transferLeader(to: RaftId): void {
    this.#stepLocal('transfer-leader', { from: to })
  }

  /** Changes the election timeout. Lease-based reads are safe only if it never changes. */
  setElectionTicks(ticks: number): void {
    if (ticks !== this.#raft.electionTicks) this.#raft.setElectionTicks(ticks)
  }

  /** For tests: sets the randomised election timeout until the next change of role. */
  overrideElectionTicks(ticks: number): void {
    this.#raft.randomizedElectionTicks = ticks
  }

  reportUnreachable(id: RaftId): void {
    this.#stepLocal('unreachable', { from: id })
  }

  /** Reports whether a snapshot message was sent. Appends to that peer are paused until then. */
  reportSnapshot(id: RaftId, isOk: boolean): void {
    this.#stepLocal('snapshot-status', { from: id, reject: !isOk })
  }

  get term(): number {
    return this.#raft.term
  }

  status(): RaftStatus {
    return getRaftStatus(this.#raft)
  }

  hasReady(): boolean {
    const { log, messages, messagesAfterAppend, readStates } = this.#raft
    return (
      this.#hasNewSoftState() ||
      this.#hasNewHardState() ||
      log.unstable.nextSnapshot !== null ||
      messages.length > 0 ||
      messagesAfterAppend.length > 0 ||
      log.unstable.hasNextEntries ||
      log.hasNextCommitted ||
      readStates.length > 0
    )
  }

  ready(): Ready {
    assert(this.#accepted === null, 'the last Ready must be advanced before the next one')
    const raft = this.#raft
    const { log, hardState, softState } = raft
    const entries = log.unstable.nextEntries
    const previous = this.#previousHardState
    const ready: Ready = {
      softState: this.#hasNewSoftState() ? softState : null,
      hardState: this.#hasNewHardState() ? hardState : null,
      entries,
      snapshot: log.unstable.nextSnapshot,
      committed: log.nextCommitted(),
      messages: [
        ...raft.messages,
        ...raft.messagesAfterAppend.filter((message) => message.to !== raft.id),
      ],
      readStates: raft.readStates,
      mustSync:
        entries.length > 0 || hardState.vote !== previous.vote || hardState.term !== previous.term,
    }
    this.#accept(ready)
    return ready
  }

  /** Reports that the last Ready has been processed. */
  advance(): void {
    assert(this.#accepted !== null, 'there is no Ready to advance')
    const { toSelf, stable, snapshotIndex, applied } = this.#accepted
    this.#accepted = null

    const raft = this.#raft
    for (const message of toSelf) step(raft, message)
    // If the term has changed, a new leader may have replaced those entries, so they stay unstable.
    if (stable !== null && stable.term === raft.term) {
      raft.log.unstable.stableTo(stable.last.index, stable.last.term)
    }
    if (snapshotIndex !== null) {
      raft.log.unstable.stableSnapshotTo(snapshotIndex)
      this.#appliedTo(snapshotIndex)
    }

    const last = applied.at(-1)
    if (last === undefined) return
    this.#appliedTo(last.index)
    raft.reduceUncommitted(payloadSize(applied))
  }

  #accept(ready: Ready): void {
    const raft = this.#raft
    const { unstable } = raft.log
    this.#previousSoftState = ready.softState ?? this.#previousSoftState
    this.#previousHardState = ready.hardState ?? this.#previousHardState
    this.#accepted = {
      toSelf: raft.messagesAfterAppend.filter((message) => message.to === raft.id),
      stable: unstable.hasEntries ? { term: raft.term, last: raft.log.last } : null,
      snapshotIndex: ready.snapshot?.meta.index ?? null,
      applied: ready.committed,
    }
    raft.messages = []
    raft.messagesAfterAppend = []
    raft.readStates = []
    unstable.acceptInProgress()
  }

  #appliedTo(index: number): void {
    const raft = this.#raft
    const applied = Math.max(index, raft.log.applied)
    raft.log.appliedTo(applied)
    const { configuration } = raft.tracker
    if (!configuration.autoLeave || !isJoint(configuration) || raft.role !== 'leader') return
    if (applied < raft.pendingConfIndex) return
    // Propose leaving the joint configuration. The entry is empty, so only a leadership transfer
    // can drop it. In that case the next applied entry retries.
    this.#propose([{ kind: 'conf-change-v2', data: noBytes }])
  }

  #propose(drafts: readonly EntryDraft[]): StepResult {
    const { id } = this.#raft
    const entries = drafts.map((draft) => ({ term: 0, index: 0, ...draft }))
    return step(this.#raft, makeMessage('propose', 0, { from: id, entries }))
  }

  #stepLocal(kind: Message['kind'], fields: Partial<Omit<Message, 'kind' | 'to'>> = {}): void {
    step(this.#raft, makeMessage(kind, 0, fields))
  }

  #hasNewSoftState(): boolean {
    const { lead, role } = this.#raft
    return lead !== this.#previousSoftState.lead || role !== this.#previousSoftState.role
  }

  #hasNewHardState(): boolean {
    const { term, vote, commit } = this.#raft.hardState
    const previous = this.#previousHardState
    return term !== previous.term || vote !== previous.vote || commit !== previous.commit
  }
}
