/**
 * The most TLS handshakes that one listener advances in an iteration of its event loop. One costs
 * 2 to 4 ms of CPU time with a P-384 or an ML-DSA key.
 */
export const maxHandshakesPerIteration = 4

/**
 * Spreads a burst of TLS handshakes over the iterations of an event loop, so that open connections
 * are served in between. Handshakes run in the order of their arrival.
 *
 * The queue has no limit of its own. Its users count each connection in a `ConcurrencyLimiter`, and
 * cancel the wait when the connection closes.
 */
export class HandshakeQueue {
  readonly #defer: (action: () => void) => void
  readonly #waiting = new Set<() => void>()
  /** The handshakes that have run since the end of the last iteration. */
  #count = 0

  /**
   * @param defer - Runs an action at the end of the loop's iteration, or later. An action that is
   *   deferred from there must wait at least for the next iteration, as with `setImmediate`.
   */
  constructor(defer: (action: () => void) => void) {
    this.#defer = defer
  }

  /**
   * Calls `handshake` in its turn, which may be before this returns.
   *
   * @returns A function that cancels the wait. It does nothing once `handshake` has been called.
   */
  add(handshake: () => void): () => void {
    this.#waiting.add(handshake)
    this.#runWaiting()
    return () => void this.#waiting.delete(handshake)
  }

  #runWaiting(): void {
    for (const handshake of this.#waiting) {
      if (this.#count === maxHandshakesPerIteration) return
      if (this.#count++ === 0) this.#defer(this.#endIteration)
      this.#waiting.delete(handshake)
      handshake()
    }
  }

  readonly #endIteration = (): void => {
    this.#count = 0
    this.#runWaiting()
  }
}
