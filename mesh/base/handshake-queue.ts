/**
 * The TLS handshakes that one listener advances in each iteration of its event loop, unless the
 * iterations are long. One costs 2 to 4 ms of CPU time with a P-384 or an ML-DSA key.
 */
export const minHandshakesPerIteration = 4

/**
 * Spreads a burst of TLS handshakes over the iterations of an event loop, so that open connections
 * are served in between. Handshakes run in the order of their arrival. In a busy loop they get about
 * as much time as the other work, so that open connections do not keep new clients out either.
 *
 * The queue has no limit of its own. Its users count each connection in a `ConcurrencyLimiter`, and
 * cancel the wait when the connection closes.
 */
export class HandshakeQueue {
  readonly #defer: (action: () => void) => void
  readonly #cpuMs: () => number
  readonly #waiting = new Set<() => void>()
  /** The handshakes that have run since the end of the last iteration. */
  #count = 0
  /** The CPU time until which further handshakes may start in this iteration. */
  #shareEndsAtMs = 0
  /** The CPU time at which a handshake first had to wait in this iteration, or null. */
  #pausedAtMs: number | null = null

  /**
   * @param defer - Runs an action at the end of the loop's iteration, or later. An action that is
   *   deferred from there must wait at least for the next iteration, as with `setImmediate`.
   * @param cpuMs - Returns the CPU time of the thread. Without it, every iteration counts as short.
   */
  constructor(defer: (action: () => void) => void, cpuMs: () => number = () => 0) {
    this.#defer = defer
    this.#cpuMs = cpuMs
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
      if (this.#count >= minHandshakesPerIteration) {
        const cpuMs = this.#pausedAtMs ?? this.#cpuMs()
        if (cpuMs >= this.#shareEndsAtMs) {
          this.#pausedAtMs = cpuMs
          return
        }
      }
      if (this.#count++ === 0) this.#defer(this.#endIteration)
      this.#waiting.delete(handshake)
      handshake()
    }
  }

  readonly #endIteration = (): void => {
    if (this.#pausedAtMs !== null) {
      const cpuMs = this.#cpuMs()
      const otherWorkMs = cpuMs - this.#pausedAtMs
      this.#shareEndsAtMs = cpuMs + otherWorkMs
    }
    this.#count = 0
    this.#pausedAtMs = null
    this.#runWaiting()
  }
}
