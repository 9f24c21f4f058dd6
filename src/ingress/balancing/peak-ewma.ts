/** The time constant of the decay: after this long a sample has 1/e of its weight. */
const decayMs = 10_000

/**
 * A peak-sensitive moving average of one host's latency, after Finagle's and Linkerd's peak EWMA. A
 * slow response raises the estimate at once, and fast ones lower it gradually. Without samples the
 * estimate decays, so that a host that was slow is tried again.
 */
export class PeakEwma {
  #valueMs = 0
  #updatedAtMs = 0

  /** Records the latency of a response at the monotonic time `nowMs`. */
  observe(latencyMs: number, nowMs: number): void {
    const decayedMs = this.estimateMs(nowMs)
    const weight = Math.exp(-Math.max(0, nowMs - this.#updatedAtMs) / decayMs)
    this.#valueMs = Math.max(latencyMs, decayedMs * weight + latencyMs * (1 - weight))
    this.#updatedAtMs = nowMs
  }

  /**
   * Records an error response. It can only raise the estimate, so failing fast attracts no traffic.
   */
  observeError(latencyMs: number, nowMs: number): void {
    if (latencyMs > this.estimateMs(nowMs)) this.observe(latencyMs, nowMs)
  }

  /** Returns the current estimate, which is 0 before the first sample. */
  estimateMs(nowMs: number): number {
    if (this.#valueMs === 0) return 0
    return this.#valueMs * Math.exp(-Math.max(0, nowMs - this.#updatedAtMs) / decayMs)
  }
}
