import type { CongestionState } from '#platform/io/loop.ts'

/** The socket of a channel. See the methods of `Loop` with the same names. */
export interface BudgetedSocket {
  congestionState(): CongestionState | null
  limitUnsent(bytes: number): void
}

/** One write should take about this long to send. It is CoDel's target (RFC 8289 §4.3). */
const targetMs = 5
/**
 * Upper bound of a write, in congestion windows. On an idle path the RTT is tiny, and says nothing
 * about the rate of a slow link.
 */
const maxWindows = 4
/** The smallest budget: about three segments. Smaller writes would waste the link on headers. */
const minBytes = 4 * 1024
/** The largest budget, which also applies if the kernel's figures are not available. */
const maxBytes = 512 * 1024
const minMeasureIntervalBytes = 16 * 1024

/**
 * Bounds the send queue of a connection in time. It sizes each write by TCP's current rate, and lets
 * the kernel hold only two such writes unsent. The rest waits in this process, where it can still be
 * reordered, dropped or moved to another connection.
 */
export class WriteBudget {
  readonly #socket: BudgetedSocket
  #bytes = maxBytes
  #bytesUntilMeasure = 0

  constructor(socket: BudgetedSocket) {
    this.#socket = socket
  }

  /** The size for the next write. */
  get bytes(): number {
    if (this.#bytesUntilMeasure <= 0) this.#measure()
    return this.#bytes
  }

  countWrite(bytes: number): void {
    this.#bytesUntilMeasure -= bytes
  }

  #measure(): void {
    const state = this.#socket.congestionState()
    if (state !== null) {
      const bytes = state.windowBytes * Math.min(maxWindows, targetMs / state.rttMs)
      this.#bytes = Math.min(maxBytes, Math.max(minBytes, Math.floor(bytes)))
      this.#socket.limitUnsent(2 * this.#bytes)
    }
    this.#bytesUntilMeasure = Math.max(this.#bytes, minMeasureIntervalBytes)
  }
}
