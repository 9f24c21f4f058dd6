import { InvariantError, unreachable } from '../../base/assert.ts'
import { Inflights, type InflightLimits } from './inflights.ts'

/**
 * How the leader replicates to one peer.
 * - `probe`: the point where the logs agree is unknown, so it sends one append per heartbeat.
 * - `replicate`: it pipelines appends, up to the inflight window.
 * - `snapshot`: the entries are compacted, so appends wait until a snapshot has been sent.
 */
export type ProgressState = 'probe' | 'replicate' | 'snapshot'

/** The initial values of a `Progress`. */
export interface ProgressStart {
  readonly match: number
  readonly next: number
  readonly isLearner: boolean
  readonly isRecentlyActive: boolean
}

/** The leader's view of one peer's log (etcd's `tracker.Progress`). Invariant: `match < next`. */
export class Progress {
  /** The highest index at which the peer's log is known to match the leader's. */
  match: number
  /** The next index to send. Entries between `match` and `next` are in flight. */
  next: number
  state: ProgressState = 'probe'
  /** The index of the snapshot in flight. It is 0 in other states. */
  pendingSnapshot = 0
  /** The peer has responded since the last quorum check. */
  isRecentlyActive: boolean
  /** Appends are paused until the next heartbeat response or append response. */
  isFlowPaused = false
  isLearner: boolean
  readonly inflights: Inflights
  /** The highest commit index sent to the peer. */
  #sentCommit = 0

  constructor(start: ProgressStart, inflights: Inflights | InflightLimits) {
    this.match = start.match
    this.next = start.next
    this.isLearner = start.isLearner
    this.isRecentlyActive = start.isRecentlyActive
    this.inflights = inflights instanceof Inflights ? inflights : new Inflights(inflights)
  }

  /** Returns a copy for a conf change that may still be refused. The inflight window is shared. */
  copy(): Progress {
    const copy = new Progress(this, this.inflights)
    copy.state = this.state
    copy.pendingSnapshot = this.pendingSnapshot
    copy.isFlowPaused = this.isFlowPaused
    copy.#sentCommit = this.#sentCommit
    return copy
  }

  get isPaused(): boolean {
    return this.state === 'snapshot' || this.isFlowPaused
  }

  becomeProbe(): void {
    // After a snapshot was sent, probe from its index even if the peer has not acknowledged it yet.
    const knownIndex =
      this.state === 'snapshot' ? Math.max(this.match, this.pendingSnapshot) : this.match
    this.#enter('probe')
    this.next = knownIndex + 1
    this.#sentCommit = Math.min(this.#sentCommit, knownIndex)
  }

  becomeReplicate(): void {
    this.#enter('replicate')
    this.next = this.match + 1
  }

  becomeSnapshot(index: number): void {
    this.#enter('snapshot')
    this.pendingSnapshot = index
    this.next = index + 1
    this.#sentCommit = index
  }

  /** Records that an append with `count` entries was sent. */
  sentEntries(count: number, bytes: number): void {
    switch (this.state) {
      case 'replicate':
        if (count > 0) {
          this.next += count
          this.inflights.add(this.next - 1, bytes)
        }
        this.isFlowPaused = this.inflights.isFull
        return
      case 'probe':
        // An empty append only carries the commit index, so it does not pause the probing.
        if (count > 0) this.isFlowPaused = true
        return
      case 'snapshot':
        throw new InvariantError('cannot send appends while a snapshot is in flight')
      default:
        unreachable(this.state)
    }
  }

  sentCommit(commit: number): void {
    this.#sentCommit = commit
  }

  /** Whether sending this commit index could advance the peer's commit index. */
  canBumpCommit(commit: number): boolean {
    return commit > this.#sentCommit && this.#sentCommit < this.next - 1
  }

  /** Records that the peer has the entries up to `index`. Returns false for a stale response. */
  maybeUpdate(index: number): boolean {
    if (index <= this.match) return false
    this.match = index
    this.next = Math.max(this.next, index + 1)
    this.isFlowPaused = false
    return true
  }

  /** Lowers `next` after the peer rejected the append after `rejected`. Returns false if stale. */
  maybeDecrease(rejected: number, matchHint: number): boolean {
    if (this.state === 'replicate') {
      if (rejected <= this.match) return false
      this.next = this.match + 1
    } else {
      if (this.next - 1 !== rejected) return false
      this.next = Math.max(Math.min(rejected, matchHint + 1), this.match + 1)
      this.isFlowPaused = false
    }
    this.#sentCommit = Math.min(this.#sentCommit, this.next - 1)
    return true
  }

  #enter(state: ProgressState): void {
    this.state = state
    this.isFlowPaused = false
    this.pendingSnapshot = 0
    this.inflights.reset()
  }
}
