/** The versions in (since, through]. */
interface Interval {
  readonly since: number
  readonly through: number
}

/**
 * Tracks which versions of one writer have been received: all up to a high-water mark, and some
 * intervals beyond it, like TCP's cumulative ACK with SACK blocks.
 */
export class VersionCoverage {
  readonly #maxIntervals: number
  #through = 0
  #ahead: Interval[] = []

  constructor(maxIntervals: number) {
    this.#maxIntervals = maxIntervals
  }

  /** The high-water mark. No version up to it is missing. */
  get through(): number {
    return this.#through
  }

  /** Whether a version is missing between the high-water mark and a later interval. */
  get hasGap(): boolean {
    return this.#ahead.length > 0
  }

  /** Marks the versions in (since, through] as received. */
  cover(since: number, through: number): void {
    const intervals = [...this.#ahead, { since, through }]
    intervals.sort((left, right) => left.since - right.since)
    this.#ahead = []
    for (const interval of intervals) this.#extend(interval)
    // Dropping an interval is safe. It is only requested again.
    this.#ahead.splice(this.#maxIntervals)
  }

  /** Adds an interval. Calls must be ordered by `since`. */
  #extend({ since, through }: Interval): void {
    const last = this.#ahead.at(-1)
    if (since <= this.#through) this.#through = Math.max(this.#through, through)
    else if (last === undefined || since > last.through) this.#ahead.push({ since, through })
    else this.#ahead.splice(-1, 1, { ...last, through: Math.max(last.through, through) })
  }

  reset(): void {
    this.#through = 0
    this.#ahead = []
  }
}
