import { Fifo } from '#mesh/base/fifo.ts'
import type { Loop } from '#platform/io/loop.ts'

/** No further job starts in a loop iteration whose jobs have had this much input. */
const maxBytesPerIteration = 64 * 1024

/**
 * Spreads the calls of the codecs over loop iterations, in order. Otherwise a hundred responses that
 * end together would stall every other connection of the thread.
 */
export class CodecScheduler {
  readonly #loop: Pick<Loop, 'defer'>
  /** At most one job for each `BodyCompressor`, whose number is bounded. */
  readonly #waiting = new Fifo<() => number>()
  #spentBytes = 0
  #isRefillScheduled = false

  constructor(loop: Pick<Loop, 'defer'>) {
    this.#loop = loop
  }

  /** Runs `job` now or in a later iteration. The job returns the size of its input, in bytes. */
  run(job: () => number): void {
    this.#waiting.push(job)
    this.#runWaiting()
  }

  #runWaiting(): void {
    while (this.#waiting.length > 0 && this.#spentBytes < maxBytesPerIteration) {
      const inputBytes = this.#waiting.shift()()
      this.#spentBytes += inputBytes
    }

    if (this.#spentBytes === 0 || this.#isRefillScheduled) return
    this.#isRefillScheduled = true
    this.#loop.defer(this.#refill)
  }

  readonly #refill = (): void => {
    this.#isRefillScheduled = false
    this.#spentBytes = 0
    this.#runWaiting()
  }
}
