import type { Random } from '#mesh/base/random.ts'
import type { FakeClock } from '../support/fakes/fake-clock.ts'

/** Roughly the CPU time in a profile of real daemons. A statement's cost includes the routes that it changes. */
export const cpuCostsMs = { event: 0.3, send: 0.2, signature: 1.5 }
/** A fifth of the time goes to the garbage collector, in pauses of this length. */
const collectionMs = 12

/**
 * The processor of one simulated process. Callbacks run one at a time, and each takes simulated time,
 * so a process that gets more work than its share of a core falls behind.
 */
export class CpuBudget {
  /** Of one core. */
  share: number
  usedMs = 0
  readonly #clock: FakeClock
  readonly #random: Random
  readonly #queue: { readonly action: () => void; readonly atMs: number }[] = []
  #isBusy = false
  #delayMs = 0

  constructor(clock: FakeClock, random: Random, share: number) {
    this.#random = random
    this.#clock = clock
    this.share = share
  }

  /** Whether a socket's buffer would drop a further datagram. */
  get isFull(): boolean {
    return this.#queue.length >= 256
  }

  run(action: () => void): void {
    this.#queue.push({ action, atMs: this.#clock.monotonicMs() })
    if (!this.#isBusy) this.#runNext()
  }

  /** Adds to the cost of the callback that is running. */
  charge(costMs: number): void {
    this.usedMs += costMs
  }

  /** Returns the longest time that a callback has waited since the last call. */
  sampleDelayMs(): number {
    const delayMs = this.#delayMs
    this.#delayMs = 0
    return delayMs
  }

  #runNext(): void {
    const next = this.#queue.shift()
    this.#isBusy = next !== undefined
    if (next === undefined) return
    this.#delayMs = Math.max(this.#delayMs, this.#clock.monotonicMs() - next.atMs)
    const beforeMs = this.usedMs
    this.charge(cpuCostsMs.event)
    next.action()
    const chance = (this.usedMs - beforeMs) / 4 / collectionMs
    if (this.#random.below(10_000) < chance * 10_000) this.charge(collectionMs)
    this.#clock.after((this.usedMs - beforeMs) / this.share, () => this.#runNext())
  }
}
