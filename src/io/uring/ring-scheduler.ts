import type { NextIteration } from '../../kernel/uring/ring.ts'
import { DeferredQueue } from '../deferred-queue.ts'

export interface IterationWork {
  /** Hears what is done, and tells the handlers. It may wait for that while nothing else is due. */
  collect(mayWait: boolean): NextIteration
  /** Does what they asked for. */
  handOver(): void
}

/**
 * When a ring runs: woken by the kernel, or once whoever asked for something has returned; then turn
 * after turn, until the rest of Node is due.
 */
export class RingScheduler {
  readonly #work: IterationWork
  readonly #run = (): void => this.run()
  readonly #later = new DeferredQueue()
  readonly #atEnd = new DeferredQueue()
  /** It is coming, or under way. */
  #isDue = false
  /** Since the last turn began. */
  #isAsked = false
  #isNodeDue = false
  isStopped = false

  constructor(work: IterationWork) {
    this.#work = work
  }

  want(): void {
    this.#isAsked = true
    if (this.#isDue || this.isStopped) return
    this.#isDue = true
    setImmediate(this.#run)
  }

  /** At the beginning of the next turn. */
  soon(action: () => void): void {
    this.#later.add(action)
    this.want()
  }

  /** Once the events of a turn have been delivered. */
  atEnd(action: () => void): void {
    this.#atEnd.add(action)
    this.want()
  }

  yieldToNode(): void {
    this.#isNodeDue = true
  }

  run(): void {
    this.#isDue = true
    this.#isNodeDue = false
    let next: NextIteration = 'now'
    while (next === 'now' && !this.isStopped && !this.#isNodeDue) next = this.#turn()
    this.#isDue = false
    if (next !== 'when-woken' || this.#isAsked) this.want()
  }

  #turn(): NextIteration {
    this.#isAsked = false
    this.#later.run()
    if (this.isStopped) return 'when-woken'
    const next = this.#work.collect(this.#atEnd.isEmpty && this.#later.isEmpty)
    this.#atEnd.run()
    if (!this.isStopped) this.#work.handOver()
    return next
  }

  stop(): void {
    this.isStopped = true
  }
}
