import { assert } from '../../base/assert.ts'

/** The size of the replication window for one peer. */
export interface InflightLimits {
  readonly maxMessages: number
  readonly maxBytes: number
}

interface Inflight {
  /** The index of the last entry in the message. */
  readonly index: number
  readonly bytes: number
}

/** The unacknowledged append messages to one peer, which form its flow control window. */
export class Inflights {
  readonly #limits: InflightLimits
  #messages: Inflight[] = []
  #bytes = 0

  constructor(limits: InflightLimits) {
    this.#limits = limits
  }

  get count(): number {
    return this.#messages.length
  }

  /**
   * Whether the window has reached its limit of messages or bytes. The last message may take it
   * above `maxBytes`, because otherwise a large entry could never be sent.
   */
  get isFull(): boolean {
    return this.#messages.length >= this.#limits.maxMessages || this.#bytes >= this.#limits.maxBytes
  }

  add(index: number, bytes: number): void {
    assert(!this.isFull, 'cannot add to a full inflight window')
    this.#messages.push({ index, bytes })
    this.#bytes += bytes
  }

  /** Frees the messages up to `index`, because acknowledgements are cumulative. */
  freeUpTo(index: number): void {
    let acked = 0
    for (const message of this.#messages) {
      if (message.index > index) break
      acked++
      this.#bytes -= message.bytes
    }
    if (acked > 0) this.#messages = this.#messages.slice(acked)
  }

  reset(): void {
    this.#messages = []
    this.#bytes = 0
  }
}
