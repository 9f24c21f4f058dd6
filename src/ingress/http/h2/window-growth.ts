import type { Holder, NodeLoad } from '../../limits/node-load.ts'

/**
 * Tells when a stream's receive window limits its rate: the receiver has taken a whole window within
 * two round trips, as in the auto-tuning of QUIC stacks. A slow client or a slow task never gets there.
 */
export class WindowMeter {
  #startMs = 0
  #startBytes = 0

  reset(): void {
    this.#startBytes = 0
  }

  /**
   * Records progress, and returns whether the window should grow now.
   *
   * @param totalBytes - All that the receiver has taken of the stream.
   */
  isLimiting(totalBytes: number, windowBytes: number, nowMs: number, rttMs: number): boolean {
    const hasStarted = this.#startBytes > 0
    if (hasStarted && totalBytes - this.#startBytes < windowBytes) return false

    const elapsedMs = nowMs - this.#startMs
    this.#startMs = nowMs
    this.#startBytes = totalBytes
    return hasStarted && elapsedMs < 2 * rttMs
  }
}

/**
 * The part of the node's budget for larger windows that one connection holds, and lends to its streams.
 * Credit cannot be revoked, so the connection holds it until it closes.
 */
export class WindowReservation {
  readonly #load: NodeLoad
  readonly #holder: Holder
  readonly #onGrown: (bytes: number) => void
  #heldBytes = 0
  #lentBytes = 0

  /** @param onGrown - Enlarges the connection's window, so that a large stream starves no other stream. */
  constructor(load: NodeLoad, holder: Holder, onGrown: (bytes: number) => void) {
    this.#load = load
    this.#holder = holder
    this.#onGrown = onGrown
  }

  /** Whether no stream uses what the connection holds, while other connections may need it. */
  get isWasted(): boolean {
    return this.#heldBytes > 0 && this.#lentBytes === 0 && this.#load.isWindowMemoryScarce
  }

  /** Lends `bytes` to a stream. Returns false if the budget has no more for this client. */
  lend(bytes: number): boolean {
    const missingBytes = this.#lentBytes + bytes - this.#heldBytes
    if (missingBytes > 0) {
      if (!this.#load.takeWindowMemory(this.#holder, missingBytes)) return false
      this.#heldBytes += missingBytes
      this.#onGrown(missingBytes)
    }
    this.#lentBytes += bytes
    return true
  }

  /** Takes back what a stream that has ended was lent. */
  takeBack(bytes: number): void {
    this.#lentBytes -= bytes
  }

  /** Returns everything to the node. */
  release(): void {
    this.#load.addWindowMemory(this.#holder, -this.#heldBytes)
    this.#heldBytes = 0
  }
}
