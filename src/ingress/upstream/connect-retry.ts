import type { Clock } from '../../../mesh/base/clock.ts'
import type { DialFailure } from '../../io/byte-stream.ts'
import type { RouteIndex } from './route-index.ts'

export interface RetryHandler {
  /** Another task, or one that was tried before, may be there now. */
  onAgain(): void
  /** The time is up: what is being dialled is the last. */
  onWaited(): void
}

/**
 * How often a client is offered another task after one that failed, how long it waits for one to
 * appear, and how soon those are asked again that were not there: a task that starts anew, or news
 * of it that is on its way, takes a moment.
 */
const limits = { otherTasks: 2, waitMs: 1000, askAgainMs: 200 } as const

const nobody: ReadonlySet<string> = new Set()

/** Which tasks one client, or one request of it, was offered, and its patience when none is left. */
export class ConnectRetry {
  readonly #deps: { readonly clock: Clock; readonly routes: RouteIndex }
  readonly #searcher: RetryHandler
  /** Null while there is none: most are well served by the first that they are offered. */
  #tried: Set<string> | null = null
  /** The last one, which joins those that were tried when somebody asks for them: few ever do. */
  #offered: string | null = null
  #absent: string[] | null = null
  #failedDials = 0
  #obstacle: 'failed' | 'exhausted' | null = null
  #hasWaited = false
  #cancelWait: (() => void) | null = null
  #cancelAgain: (() => void) | null = null
  #stopListening: (() => void) | null = null

  constructor(
    deps: { readonly clock: Clock; readonly routes: RouteIndex },
    searcher: RetryHandler,
  ) {
    this.#deps = deps
    this.#searcher = searcher
  }

  get tried(): ReadonlySet<string> {
    if (this.#offered !== null) (this.#tried ??= new Set()).add(this.#offered)
    this.#offered = null
    return this.#tried ?? nobody
  }

  /** What came in the way of the last task that was there; null when nothing did. */
  get obstacle(): 'failed' | 'exhausted' | null {
    return this.#obstacle
  }

  begin(): void {
    this.#offered = null
    this.#tried = null
    this.#absent = null
    this.#failedDials = 0
    this.#obstacle = null
    this.#hasWaited = false
  }

  /** Of those that were not tried. */
  offer(task: string): void {
    this.#offered = task
  }

  /** It did nothing wrong, and may be offered again. */
  forgive(task: string): void {
    if (this.#offered === task) this.#offered = null
    this.#tried?.delete(task)
  }

  /** False when it was one too many: only those count that are a task's failure. */
  failed(task: string, failure: DialFailure): boolean {
    if (failure.kind === 'failed') this.#failedDials += 1
    if (failure.kind !== 'gone') this.#obstacle = failure.kind
    // Whoever did not answer in time has had all the patience that there is.
    const hasTimedOut = failure.kind === 'failed' && failure.cause === 'timed-out'
    if (!hasTimedOut) (this.#absent ??= []).push(task)
    return this.#failedDials <= limits.otherTasks
  }

  /** All waits are bounded together: false when they are over. */
  wait(): boolean {
    if (this.#hasWaited) return false
    const { clock, routes } = this.#deps
    this.#stopListening?.()
    this.#stopListening = routes.onceChanged(() => this.#searcher.onAgain())
    this.#cancelWait ??= clock.after(limits.waitMs, () => {
      this.#hasWaited = true
      this.#searcher.onWaited()
    })
    this.#cancelAgain ??= clock.after(limits.askAgainMs, () => this.#askAgain())
    return true
  }

  end(): void {
    this.#stopListening?.()
    this.#cancelWait?.()
    this.#cancelAgain?.()
    this.#stopListening = null
    this.#cancelWait = null
    this.#cancelAgain = null
  }

  #askAgain(): void {
    this.#cancelAgain = null
    for (const task of this.#absent ?? []) this.forgive(task)
    this.#absent = null
    this.#failedDials = 0
    this.#obstacle = null
    this.#stopListening?.()
    this.#searcher.onAgain()
  }
}
