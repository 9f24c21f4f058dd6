// Runs the main threads of several daemons on one simulated clock, and charges each its real CPU time.
import { syncBuiltinESMExports } from 'node:module'
import { mock } from 'node:test'
import timers from 'node:timers/promises'
import { threadCpuMs } from '#test/sim/control/large-cluster.ts'
import { MachineClock } from '#test/sim/raft/machine-clock.ts'
import { FakeClock, settleMicrotasks } from '#test/support/fakes/fake-clock.ts'

/** The event loop of one daemon. A step is a callback with all promise reactions that follow it. */
export class SimulatedThread {
  /** Its timers are queued as steps. So is a callback that is passed to `whenRunning`. */
  readonly clock: MachineClock
  readonly queue: (() => void)[] = []
  /** The CPU time of each step. */
  readonly stepMs: number[] = []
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
 * After a step, its thread is busy for as much simulated time as the step took CPU time. Its timers
 * and messages wait meanwhile, while the other threads go on, as if each had a core of its own.
 */
export class SimulatedThreads implements Disposable {
  readonly clock = new FakeClock(() => this.#runSteps())
  readonly #threads: SimulatedThread[] = []
  #step: { readonly thread: SimulatedThread; readonly startMs: number } | null = null
  /** Snapshots are encoded in slices. Each slice must be a step of the thread that yielded. */
  readonly #setImmediate = mock.method(timers, 'setImmediate', () => {
    const { promise, resolve } = Promise.withResolvers<void>()
    if (this.#step === null) throw new Error('only a step may yield')
    this.#step.thread.clock.whenRunning(resolve)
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

  /** The CPU time of the current step so far. A message that it sends leaves that much later. */
  get elapsedMs(): number {
    return this.#step === null ? 0 : threadCpuMs() - this.#step.startMs
  }

  [Symbol.dispose](): void {
    this.#setImmediate.mock.restore()
    syncBuiltinESMExports()
  }

  async #runSteps(): Promise<void> {
    for (const thread of this.#threads) {
      const callback = thread.isBusy ? undefined : thread.queue.shift()
      if (callback === undefined) continue
      this.#step = { thread, startMs: threadCpuMs() }
      callback()
      await settleMicrotasks()
      const { elapsedMs } = this
      this.#step = null
      thread.stepMs.push(elapsedMs)
      thread.isBusy = true
      this.clock.after(elapsedMs, () => (thread.isBusy = false))
    }
  }
}
