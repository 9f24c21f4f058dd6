/**
 * Lifeguard's Local Health Multiplier (Dadgar, Phillips and Currey 2018), which memberlist calls
 * awareness.
 *
 * A node that receives no acks, or whose event loop is late, may itself be the problem. It then
 * probes less often and waits longer, so that it suspects fewer healthy members.
 */
export class LocalHealth {
  readonly #maxScore: number
  readonly #stallStepMs: number
  #probeScore = 0
  #stallScore = 0

  /** @param stallStepMs - Each multiple of this much event loop delay adds one point. */
  constructor(levels: number, stallStepMs: number) {
    this.#maxScore = levels - 1
    this.#stallStepMs = stallStepMs
  }

  /** From 0 (healthy) to `levels - 1`. */
  get score(): number {
    return Math.min(this.#maxScore, this.#probeScore + this.#stallScore)
  }

  /** Multiplies a timeout or period by `score + 1`. */
  scale(durationMs: number): number {
    return durationMs * (this.score + 1)
  }

  penalize(points: number): void {
    this.#probeScore = Math.min(this.#maxScore, this.#probeScore + points)
  }

  reward(): void {
    this.#probeScore = Math.max(0, this.#probeScore - 1)
  }

  /** Replaces the previous sample of the event loop delay. */
  recordStall(delayMs: number): void {
    this.#stallScore = Math.min(this.#maxScore, Math.floor(delayMs / this.#stallStepMs))
  }
}
