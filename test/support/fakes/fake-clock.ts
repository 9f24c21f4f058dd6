import type { Clock } from '#mesh/base/clock.ts'

interface Timer {
  readonly atMs: number
  readonly order: number
  readonly action: () => void
  cancelled: boolean
}

/** Far from zero, so that code that confuses wall-clock and monotonic time fails its tests. */
const bootMs = 1_700_000_000_000

/**
 * A clock that advances only when the test advances it. Timers that are due at the same instant run
 * in the order in which they were set, so a run is deterministic.
 */
export class FakeClock implements Clock {
  readonly #settle: () => Promise<void>
  #elapsedMs = 0
  #order = 0
  /** A binary heap, earliest first. */
  readonly #timers: Timer[] = []

  /**
   * @param settle - Lets pending promises settle. `settleMicrotasks` is faster, and enough if
   *   there is no real I/O.
   */
  constructor(settle: () => Promise<void> = settleEventLoop) {
    this.#settle = settle
  }

  nowMs(): number {
    return bootMs + this.#elapsedMs
  }

  monotonicMs(): number {
    return this.#elapsedMs
  }

  after(delayMs: number, action: () => void): () => void {
    const timer: Timer = {
      atMs: this.#elapsedMs + Math.max(0, delayMs),
      order: this.#order++,
      action,
      cancelled: false,
    }
    this.#insert(timer)
    return () => {
      timer.cancelled = true
    }
  }

  every(periodMs: number, action: () => void): () => void {
    if (!(periodMs > 0)) throw new Error('the period must be positive')
    let cancel: (() => void) | null = null
    let isCancelled = false
    const schedule = (): void => {
      cancel = this.after(periodMs, () => {
        if (!isCancelled) schedule()
        action()
      })
    }
    schedule()
    return () => {
      isCancelled = true
      cancel?.()
    }
  }

  /**
   * Advances the time and runs the timers that are due, synchronously: promise callbacks do not
   * run.
   */
  advance(ms: number): void {
    const untilMs = this.#elapsedMs + ms
    while (this.#runNext(untilMs)) {
      // Includes timers that these timers set.
    }
    this.#elapsedMs = untilMs
  }

  /** Like `advance`, but lets promises settle after every instant at which a timer ran. */
  async run(ms: number): Promise<void> {
    const untilMs = this.#elapsedMs + ms
    await this.#settle()
    while (this.#runNext(untilMs)) {
      while (this.#runNext(this.#elapsedMs)) {
        // Runs all timers of this instant first.
      }
      await this.#settle()
    }
    this.#elapsedMs = untilMs
  }

  /** Advances until `condition` holds, for at most `limitMs`. Returns whether it holds. */
  async runUntil(condition: () => boolean, limitMs: number, stepMs = 10): Promise<boolean> {
    for (let passedMs = 0; passedMs < limitMs; passedMs += stepMs) {
      if (condition()) return true
      await this.run(stepMs)
    }
    return condition()
  }

  #runNext(untilMs: number): boolean {
    const first = this.#timers[0]
    if (first === undefined || first.atMs > untilMs) return false
    this.#removeFirst()
    this.#elapsedMs = Math.max(this.#elapsedMs, first.atMs)
    if (!first.cancelled) first.action()
    return true
  }

  #insert(timer: Timer): void {
    const heap = this.#timers
    let at = heap.push(timer) - 1
    while (at > 0) {
      const parent = (at - 1) >> 1
      if (!isBefore(timer, heap[parent] as Timer)) break
      heap[at] = heap[parent] as Timer
      at = parent
    }
    heap[at] = timer
  }

  #removeFirst(): void {
    const heap = this.#timers
    const last = heap.pop() as Timer
    if (heap.length === 0) return
    let at = 0
    for (;;) {
      let child = at * 2 + 1
      if (child >= heap.length) break
      const right = heap[child + 1]
      if (right !== undefined && isBefore(right, heap[child] as Timer)) child++
      if (!isBefore(heap[child] as Timer, last)) break
      heap[at] = heap[child] as Timer
      at = child
    }
    heap[at] = last
  }
}

const isBefore = (left: Timer, right: Timer): boolean =>
  left.atMs === right.atMs ? left.order < right.order : left.atMs < right.atMs

/** Waits for one iteration of the real event loop. */
async function settleEventLoop(): Promise<void> {
  await new Promise<void>((resolve) => {
    setImmediate(resolve)
  })
}

/** Waits until the microtask queue is empty, so every promise that needs no I/O has settled. */
export function settleMicrotasks(): Promise<void> {
  return new Promise<void>((resolve) => {
    process.nextTick(resolve)
  })
}
