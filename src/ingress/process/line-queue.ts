import { withTimeout, type Clock } from '#mesh/base/clock.ts'
import { countLines, maxAccessTextLength, type AccessText } from '#wire/access-text.ts'

/** A batch leaves when it has this many characters, or after `batchDelayMs`. */
const fullBatchLength = 256 * 1024
const batchDelayMs = 100
/** The most characters that may wait in a queue: about 40,000 lines in the common format. */
const defaultMaxLength = 8 * 1024 * 1024
const drainTimeoutMs = 1000

/**
 * Passes the lines of the access log file, or of the history of requests, on in batches, one at a time: from a worker to the main
 * thread, and from there to the daemon. If the receiver is slow or absent, lines beyond a bound are
 * dropped and counted, and the caller never waits.
 */
export class LineQueue {
  readonly #clock: Clock
  readonly #send: (batch: AccessText) => void
  readonly #maxLength: number
  readonly #texts: string[] = []
  #length = 0
  #dropped = 0
  #inFlight: AccessText | null = null
  #cancelFlush: (() => void) | null = null
  #onEmpty: (() => void) | null = null

  constructor(clock: Clock, send: (batch: AccessText) => void, maxLength = defaultMaxLength) {
    this.#clock = clock
    this.#send = send
    this.#maxLength = maxLength
  }

  /**
   * Queues lines, or drops and counts them if the queue is full.
   *
   * @param text - Whole lines, of at most `maxAccessTextLength` characters.
   * @param dropped - How many lines an earlier queue has dropped.
   */
  add(text: string, dropped = 0): void {
    this.#dropped += dropped
    if (this.#length + text.length > this.#maxLength) this.#dropped += countLines(text)
    else {
      this.#texts.push(text)
      this.#length += text.length
    }
    this.#schedule()
  }

  /** Reports that the receiver has the last batch. */
  acknowledge(): void {
    this.#inFlight = null
    this.#schedule()
  }

  /** Sends the batch in flight again, for a receiver that has taken the place of another. */
  resend(): void {
    if (this.#inFlight !== null) this.#send(this.#inFlight)
  }

  /** Sends all lines without further delay. Resolves when they are acknowledged, or after a second. */
  drain(): Promise<void> {
    const empty = Promise.withResolvers<void>()
    this.#onEmpty = empty.resolve
    this.#schedule()
    return withTimeout(this.#clock, drainTimeoutMs, empty.promise, () => {})
  }

  /** Whether all lines are acknowledged. */
  get isEmpty(): boolean {
    return this.#inFlight === null && this.#texts.length === 0 && this.#dropped === 0
  }

  #schedule(): void {
    if (this.#inFlight !== null) return
    if (this.isEmpty) return this.#onEmpty?.()
    if (this.#length >= fullBatchLength || this.#onEmpty !== null) return this.#flush()
    this.#cancelFlush ??= this.#clock.after(batchDelayMs, () => this.#flush())
  }

  #flush(): void {
    this.#cancelFlush?.()
    this.#cancelFlush = null
    let count = 0
    let length = 0
    for (const text of this.#texts) {
      if (count > 0 && length + text.length > maxAccessTextLength) break
      count += 1
      length += text.length
    }
    this.#inFlight = { text: this.#texts.splice(0, count).join(''), dropped: this.#dropped }
    this.#length -= length
    this.#dropped = 0
    this.#send(this.#inFlight)
  }
}
