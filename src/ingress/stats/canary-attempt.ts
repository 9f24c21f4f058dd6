// Follows each attempt during a canary until it has an outcome, so that none escapes the counters.
import type { Clock } from '#mesh/base/clock.ts'
import { giveUpGapMs } from '#model/stats/client-left.ts'
import { latencyQuantileMs, versionSeriesId, type VersionCount } from '#model/traffic/figures.ts'
import { VersionCounter, type AttemptOutcome } from '#model/traffic/version-counter.ts'

/** A task is stalled after this long without progress, or after twice the stable version's p90. */
const minStallMs = 1000
/** The multiple of the stall time after which a stream without a first byte counts as empty. */
const emptyAfterStalls = 10

/** The request or the connection for which an attempt is made. */
export interface AttemptOwner {
  /** It is one HTTP request, and not a TCP connection or a UDP flow. */
  readonly isRequest?: boolean
  /** The next step is the task's, and not that of a client that is slow to send or to read. */
  readonly awaitsTask?: boolean
}

/** One worker's counters of one canary. */
export class SplitStats {
  readonly stable = new VersionCounter()
  readonly canary = new VersionCounter()
  /** The attempts that have not ended. The limits on connections and requests bound their number. */
  readonly open = new Set<CanaryAttempt>()

  /**
   * Counts the attempts that have stalled since the last call, and returns the counters of both
   * versions.
   *
   * @param id - The id of the `TrafficSplit`.
   */
  counts(id: string): VersionCount[] {
    const p90Ms = latencyQuantileMs(this.stable.snapshot(id), 0.9) ?? 0
    for (const attempt of this.open) attempt.checkStall(Math.max(minStallMs, 2 * p90Ms))
    return [
      this.stable.snapshot(versionSeriesId(id, 'stable')),
      this.canary.snapshot(versionSeriesId(id, 'canary')),
    ]
  }
}

/**
 * Follows one attempt during a canary, from the pick of a host to the end of its response, and
 * counts its outcome for the task's version. Only the first outcome counts.
 */
export class CanaryAttempt {
  readonly #open: Set<CanaryAttempt>
  readonly #counter: VersionCounter
  readonly #row: number | null
  readonly #owner: AttemptOwner
  readonly #clock: Clock
  readonly #beganAtMs: number
  #progressAtMs: number
  /** The time from the start of the attempt to the response. Null until the response has begun. */
  #latencyMs: number | null = null
  #isStream = false
  #isStalled = false
  /** It was counted as `ok` before its end. A failure then counts as one more attempt. */
  #isProvisional = false
  /** Its body has had no byte yet, and that has not been counted. */
  #mayBeEmpty = true

  /**
   * Starts an attempt, and adds it to the open attempts of `stats`.
   *
   * @param client - Its `row` is as in `VersionCounter`.
   */
  constructor(
    stats: SplitStats,
    isCanary: boolean,
    client: { readonly row: number | null; readonly owner: AttemptOwner },
    clock: Clock,
  ) {
    this.#open = stats.open.add(this)
    this.#counter = isCanary ? stats.canary : stats.stable
    this.#row = client.row
    this.#owner = client.owner
    this.#clock = clock
    this.#beganAtMs = clock.monotonicMs()
    this.#progressAtMs = this.#beganAtMs
  }

  /**
   * Records that the head or a part of the response has arrived.
   *
   * @param isStream - From now on, the task may be silent for any time.
   * @param hasData - The body has had a byte.
   */
  onProgress(isStream: boolean, hasData: boolean): void {
    this.#progressAtMs = this.#clock.monotonicMs()
    this.#latencyMs ??= this.#progressAtMs - this.#beganAtMs
    this.#isStream = isStream
    if (hasData) this.#mayBeEmpty = false
  }

  finish(outcome: AttemptOutcome): void {
    if (!this.#open.delete(this)) return
    if (!this.#isProvisional || outcome === 'error') this.#countOutcome(outcome)
    else this.#counter.add('finished', this.#row)
  }

  /** Ends the attempt as a failure: the task has not accepted the connection, or has broken it. */
  fail(): void {
    this.finish(this.#owner.isRequest === true ? 'error' : 'refused')
  }

  /** Ends an attempt that says nothing about its task. */
  discard(): void {
    this.#open.delete(this)
  }

  /**
   * Ends an attempt whose client has left. It counts as a stall if the client had waited long
   * enough. A client that leaves sooner has given no version the time to respond.
   */
  abandon(): void {
    if (!this.#open.has(this)) return
    const hasBegun = this.#latencyMs !== null
    if (this.#hasWaited(hasBegun ? minStallMs : giveUpGapMs)) this.#countStall()
    else if (hasBegun) this.#countUnfinished(true)
    this.discard()
  }

  /** Counts a request that waits for too long, and a response that is healthy but does not end. */
  checkStall(stallMs: number): void {
    if (this.#owner.awaitsTask !== true) this.#progressAtMs = this.#clock.monotonicMs()
    if (this.#hasWaited(stallMs)) return this.#countStall()
    if (this.#latencyMs === null) return
    const healthyUntilMs = this.#isStream ? this.#clock.monotonicMs() : this.#progressAtMs
    const bodyMs = healthyUntilMs - this.#beganAtMs - this.#latencyMs
    if (bodyMs >= stallMs) this.#countUnfinished(bodyMs >= emptyAfterStalls * stallMs)
  }

  #countOutcome(outcome: AttemptOutcome): void {
    if (this.#isStalled && !this.#isProvisional) this.#counter.add('late', this.#row)
    this.#counter.addOutcome(outcome, this.#row, this.#latencyMs ?? 0)
  }

  /**
   * Counts a response that has begun but not ended as `ok` and `unfinished`, and as `empty` if its
   * data is overdue. Only the other version can tell a stream from a response that should have
   * ended, so the leader compares these counts.
   *
   * @param isDataDue - The first byte of the body has had its time.
   */
  #countUnfinished(isDataDue: boolean): void {
    if (!this.#isProvisional) {
      this.#countOutcome('ok')
      this.#counter.add('unfinished', this.#row)
      this.#isProvisional = true
    }
    if (!isDataDue || !this.#mayBeEmpty) return
    this.#counter.add('empty', this.#row)
    this.#mayBeEmpty = false
  }

  #hasWaited(durationMs: number): boolean {
    if (this.#isStream || this.#isProvisional || this.#owner.awaitsTask !== true) return false
    return this.#clock.monotonicMs() - this.#progressAtMs >= durationMs
  }

  #countStall(): void {
    if (!this.#isStalled) this.#counter.add('noResponse', this.#row)
    this.#isStalled = true
  }
}
