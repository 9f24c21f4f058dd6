import { emptyConfiguration, toConfState, type Configuration } from './configuration.ts'
import type { InflightLimits } from './inflights.ts'
import { Progress } from './progress.ts'
import { jointCommitted, jointVote, type VoteResult } from './quorum.ts'
import type { ConfState, RaftId } from '../types.ts'

/** A configuration together with the progress of each of its members. */
export interface RaftMembership {
  readonly configuration: Configuration
  readonly progress: ReadonlyMap<RaftId, Progress>
}

/** The state of an election. Learners are not counted. */
export interface VoteCount {
  readonly granted: number
  readonly rejected: number
  readonly result: VoteResult
}

/** Tracks the configuration, each member's progress, and the votes of the current election. */
export class ProgressTracker implements RaftMembership {
  readonly limits: InflightLimits
  #configuration: Configuration = emptyConfiguration
  #progress = new Map<RaftId, Progress>()
  #votes = new Map<RaftId, boolean>()

  constructor(limits: InflightLimits) {
    this.limits = limits
  }

  get configuration(): Configuration {
    return this.#configuration
  }

  /**
   * The progress of each member, in ascending id order, so that messages are sent in a
   * deterministic order.
   */
  get progress(): ReadonlyMap<RaftId, Progress> {
    return this.#progress
  }

  get confState(): ConfState {
    return toConfState(this.#configuration)
  }

  setMembership(membership: RaftMembership): void {
    this.#configuration = membership.configuration
    this.#progress = new Map([...membership.progress].sort(([a], [b]) => a - b))
  }

  /** Resets all progress for a new term, in which only the local log is known. */
  resetProgress(self: RaftId, lastIndex: number): void {
    for (const [id, { isLearner }] of this.#progress) {
      const match = id === self ? lastIndex : 0
      const start = { match, next: lastIndex + 1, isLearner, isRecentlyActive: false }
      this.#progress.set(id, new Progress(start, this.limits))
    }
  }

  /** Returns the highest index that a quorum has acknowledged. */
  committed(): number {
    return jointCommitted(this.#configuration, (id) => this.#progress.get(id)?.match)
  }

  isQuorumActive(): boolean {
    const active = new Map<RaftId, boolean>()
    for (const [id, { isLearner, isRecentlyActive }] of this.#progress) {
      if (!isLearner) active.set(id, isRecentlyActive)
    }
    return jointVote(this.#configuration, active) === 'won'
  }

  resetVotes(): void {
    this.#votes = new Map()
  }

  /** Records a voter's first response. Later responses are ignored. */
  recordVote(id: RaftId, isGranted: boolean): void {
    if (!this.#votes.has(id)) this.#votes.set(id, isGranted)
  }

  countVotes(): VoteCount {
    let granted = 0
    let rejected = 0
    for (const [id, { isLearner }] of this.#progress) {
      const vote = this.#votes.get(id)
      if (isLearner || vote === undefined) continue
      if (vote) granted++
      else rejected++
    }
    return { granted, rejected, result: jointVote(this.#configuration, this.#votes) }
  }
}
