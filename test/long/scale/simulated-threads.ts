// Runs the main threads of several daemons on one simulated clock, and charges each for the objects that it touches.
import { syncBuiltinESMExports } from 'node:module'
import { mock } from 'node:test'
import timers from 'node:timers/promises'
import { MachineClock } from '#test/sim/raft/machine-clock.ts'
import { FakeClock, settleMicrotasks } from '#test/support/fakes/fake-clock.ts'
import { WorkCounter } from './work-counter.ts'

/** The simulated time that a thread needs for each object of `WorkCounter`. */
const msPerObject = 0.004

/** The event loop of one daemon. A step is a callback with all promise reactions that follow it. */
export class SimulatedThread {
  /** Its timers are queued as steps. So is a callback that is passed to `whenRunning`. */
  readonly clock: MachineClock
  readonly queue: (() => void)[] = []
  /** How many objects each step has touched. */
  readonly stepObjects: number[] = []
  isBusy = false

  constructor(world: FakeClock) {
    this.clock = new MachineClock(world, (callback) => this.queue.push(callback))
  }

  end(): void {
    this.clock.end()
    this.queue.length = 0
  }
}

/**
 * After a step, its thread is busy for `msPerObject` for each object that the step has touched. Its timers
 * and messages wait meanwhile, while the other threads go on, as if each had a core of its own.
 */
export class SimulatedThreads implements Disposable {
  readonly clock = new FakeClock(() => this.#runSteps())
  readonly #threads: SimulatedThread[] = []
  /** It starts at 0 in each step. */
  readonly #work = new WorkCounter()
  /** The thread whose step is running. */
  #current: SimulatedThread | null = null
  /** Snapshots are encoded in slices. Each slice must be a step of the thread that yielded. */
  readonly #setImmediate = mock.method(timers, 'setImmediate', () => {
    const { promise, resolve } = Promise.withResolvers<void>()
    if (this.#current === null) throw new Error('only a step may yield')
    this.#current.clock.whenRunning(resolve)
    return promise
  })

  constructor() {
    syncBuiltinESMExports()
  }

  add(): SimulatedThread {
    const thread = new SimulatedThread(this.clock)
    this.#threads.push(thread)
    return thread
  }

  /** The simulated time of the current step so far. A message that it sends leaves that much later. */
  get elapsedMs(): number {
    return this.#current === null ? 0 : this.#work.objects * msPerObject
  }

  [Symbol.dispose](): void {
    this.#work[Symbol.dispose]()
    this.#setImmediate.mock.restore()
    syncBuiltinESMExports()
  }

  async #runSteps(): Promise<void> {
    for (const thread of this.#threads) {
      const callback = thread.isBusy ? undefined : thread.queue.shift()
      if (callback === undefined) continue
      this.#current = thread
      this.#work.objects = 0
      callback()
      await settleMicrotasks()
      const { elapsedMs } = this
      this.#current = null
      thread.stepObjects.push(this.#work.objects)
      thread.isBusy = true
      this.clock.after(elapsedMs, () => (thread.isBusy = false))
    }
  }
}
