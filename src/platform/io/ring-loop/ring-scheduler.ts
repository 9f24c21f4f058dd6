import type { NextIteration } from '../../kernel/io-engine.ts'
import { Fifo } from '#mesh/base/fifo.ts'
import { runDeferred } from '../deferred.ts'

/** The two halves of a loop iteration. */
export interface IterationWork {
  /** Runs the engine, and dispatches its completions to the handlers. It may block if `mayWait` is set. */
  poll(mayWait: boolean): NextIteration
  /** Queues the sends that the handlers requested. */
  flush(): void
}

/**
 * Decides when the loop runs. It starts when the kernel signals CQEs or when a caller has queued
 * work, and then iterates until Node's event loop needs to run.
 */
export class RingScheduler {
  readonly #work: IterationWork
  readonly #runLater = (): void => this.#run()
  readonly #atStart = new Fifo<() => void>()
  readonly #atEnd = new Fifo<() => void>()
  /** `#run` is scheduled or in progress. */
  #isScheduled = false
  /** An iteration was requested since the last one began. */
  #isRequested = false
  #shouldYield = false
  isStopped = false

  constructor(work: IterationWork) {
    this.#work = work
  }

  requestIteration(): void {
    this.#isRequested = true
    if (this.#isScheduled || this.isStopped) return
    this.#isScheduled = true
    setImmediate(this.#runLater)
  }

  /** Runs `action` at the start of the next iteration. */
  nextIteration(action: () => void): void {
    this.#atStart.push(action)
    this.requestIteration()
  }

  /** Runs `action` after the events of an iteration have been delivered. */
  defer(action: () => void): void {
    this.#atEnd.push(action)
    this.requestIteration()
  }

  yieldToNode(): void {
    this.#shouldYield = true
  }

  /**
   * Runs the loop because its engine has work, unless a run is scheduled. A busy epoll engine reports
   * work in every pass of Node's event loop. Each extra run would schedule itself again, and starve Node.
   */
  wake(): void {
    if (!this.#isScheduled) this.#run()
  }

  #run(): void {
    this.#isScheduled = true
    this.#shouldYield = false
    let next: NextIteration = 'now'
    while (next === 'now' && !this.isStopped && !this.#shouldYield) next = this.#iterate()
    this.#isScheduled = false
    if (next !== 'when-woken' || this.#isRequested) this.requestIteration()
  }

  #iterate(): NextIteration {
    this.#isRequested = false
    runDeferred(this.#atStart)
    if (this.isStopped) return 'when-woken'
    const next = this.#work.poll(this.#atEnd.length === 0 && this.#atStart.length === 0)
    runDeferred(this.#atEnd)
    if (!this.isStopped) this.#work.flush()
    return next
  }

  stop(): void {
    this.isStopped = true
  }
}
