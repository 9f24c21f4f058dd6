import { sleep, type Clock } from '#mesh/base/clock.ts'

/** Runs passes of a reconciler one at a time. Requests during a pass share the next one. */
export class SerialLoop {
  readonly #clock: Clock
  readonly #minIntervalMs: number
  readonly #pass: () => Promise<void>
  #last: Promise<void> = Promise.resolve()
  #isQueued = false
  #notBeforeMs = 0

  /** @param pass - Must not reject. */
  constructor(clock: Clock, minIntervalMs: number, pass: () => Promise<void>) {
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
      this.#notBeforeMs = this.#clock.monotonicMs() + this.#minIntervalMs
      await this.#pass()
    })
    return this.#last
  }
}
