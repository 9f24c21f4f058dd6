import { sleep, type Clock } from '#mesh/base/clock.ts'

/** A limit on the passes of a loop in a long burst of requests, as in kube-proxy's `BoundedFrequencyRunner`. */
export interface BurstLimit {
  /** How many passes may follow each other at the minimum interval. */
  readonly passes: number
  /** The time between the passes after those. */
  readonly intervalMs: number
}

/** Runs passes of a reconciler one at a time. Requests during a pass share the next one. */
export class SerialLoop {
  readonly #clock: Clock
  readonly #minIntervalMs: number
  readonly #pass: () => Promise<void>
  #last: Promise<void> = Promise.resolve()
  #isQueued = false
  #notBeforeMs = 0
  readonly #burst: BurstLimit
  /** When the passes so far would have been due at the interval of `#burst`. */
  #pacedUntilMs = 0

  /** @param pass - Must not reject. */
  constructor(
    clock: Clock,
    minIntervalMs: number,
    pass: () => Promise<void>,
    burst: BurstLimit = { passes: 1, intervalMs: 0 },
  ) {
    this.#burst = burst
    this.#clock = clock
    this.#minIntervalMs = minIntervalMs
    this.#pass = pass
  }

  /** Resolves when the passes that have been requested so far have ended. */
  get settled(): Promise<void> {
    return this.#last
  }

  /** Requests a pass, and resolves at the end of a pass that began after this call. */
  run(): Promise<void> {
    if (this.#isQueued) return this.#last
    this.#isQueued = true
    this.#last = this.#last.then(async () => {
      const waitMs = this.#notBeforeMs - this.#clock.monotonicMs()
      if (waitMs > 0) await sleep(this.#clock, waitMs)
      this.#isQueued = false
      this.#notBeforeMs = this.#countPass(this.#clock.monotonicMs())
      await this.#pass()
    })
    return this.#last
  }

  /** Notes a pass that begins now, and returns when the next may begin. */
  #countPass(nowMs: number): number {
    const { passes, intervalMs } = this.#burst
    this.#pacedUntilMs = Math.max(this.#pacedUntilMs, nowMs) + intervalMs
    return Math.max(nowMs + this.#minIntervalMs, this.#pacedUntilMs - (passes - 1) * intervalMs)
  }
}
