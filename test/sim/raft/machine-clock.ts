import type { Clock } from '#mesh/base/clock.ts'
import type { FakeClock } from '#test/support/fakes/fake-clock.ts'

/**
 * The clock of one simulated process. It can drift from the world's clock, defers its timers while
 * the process is paused, and drops them when the process ends.
 */
export class MachineClock implements Clock {
  readonly #world: FakeClock
  /** Runs a callback and handles what it throws. */
  readonly #guard: (callback: () => void) => void
  /** The offset of the wall clock. */
  readonly #skewMs: number
  #rate = 1
  #anchor: { readonly worldMs: number; readonly localMs: number }
  /** The callbacks that became due during a pause, in order. Null while the process runs. */
  #deferred: (() => void)[] | null = null
  #isEnded = false

  constructor(world: FakeClock, guard: (callback: () => void) => void, skewMs = 0) {
    this.#world = world
    this.#skewMs = skewMs
    this.#guard = guard
    this.#anchor = { worldMs: world.monotonicMs(), localMs: 0 }
  }

  get isPaused(): boolean {
    return this.#deferred !== null
  }

  nowMs(): number {
    return this.#world.nowMs() + this.#skewMs
  }

  monotonicMs(): number {
    const { worldMs, localMs } = this.#anchor
    return localMs + (this.#world.monotonicMs() - worldMs) * this.#rate
  }

  /** Sets the number of local milliseconds per world millisecond. */
  setRate(rate: number): void {
    this.#anchor = { worldMs: this.#world.monotonicMs(), localMs: this.monotonicMs() }
    this.#rate = rate
  }

  after(delayMs: number, action: () => void): () => void {
    let isCancelled = false
    const callback = (): void => {
      if (!isCancelled) action()
    }
    const cancel = this.#world.after(delayMs / this.#rate, () => this.whenRunning(callback))
    return () => {
      isCancelled = true
      cancel()
    }
  }

  /** Like `setInterval`, it does not catch up on missed periods. */
  every(periodMs: number, action: () => void): () => void {
    let isEnded = false
    let cancel: (() => void) | null = null
    const schedule = (): void => {
      cancel = this.after(periodMs, () => {
        if (isEnded) return
        schedule()
        action()
      })
    }
    schedule()
    return () => {
      isEnded = true
      cancel?.()
    }
  }

  /** Runs the callback now, or after the pause. It never runs if the process has ended. */
  whenRunning(callback: () => void): void {
    if (this.#isEnded) return
    if (this.#deferred !== null) this.#deferred.push(callback)
    else this.#guard(callback)
  }

  pause(): void {
    this.#deferred ??= []
  }

  resume(): void {
    const deferred = this.#deferred ?? []
    this.#deferred = null
    for (const callback of deferred) this.whenRunning(callback)
  }

  end(): void {
    this.#isEnded = true
    this.#deferred = null
  }
}
