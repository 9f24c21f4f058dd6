import type { Clock } from '#mesh/base/clock.ts'

export interface DrainTrackerDeps {
  readonly clock: Clock
  /** Whether every peer has stopped sending new connections to the task. */
  readonly isDropped: (task: string) => boolean
  readonly countOpen: (task: string) => number
  readonly report: (task: string, open: number) => void
}

const checkPeriodMs = 25
/**
 * Longest wait for the peers to confirm that they have dropped a draining task. A peer that has not
 * confirmed by then gets GONE for new streams, so waiting longer gains nothing.
 */
const dropTimeoutMs = 2000

interface DrainState {
  readonly dropDeadlineMs: number
  isDropped: boolean
  lastReported: number
}

/**
 * Reports a worker's open connections to each draining task. The first report comes once every peer
 * has dropped the task, so it also means that no connection will be added. Each change is reported
 * after it.
 */
export class DrainTracker {
  readonly #deps: DrainTrackerDeps
  readonly #drains = new Map<string, DrainState>()
  #stopChecks: (() => void) | null = null

  constructor(deps: DrainTrackerDeps) {
    this.#deps = deps
  }

  /** Starts tracking `task`, until its count reaches zero. */
  watch(task: string): void {
    const dropDeadlineMs = this.#deps.clock.monotonicMs() + dropTimeoutMs
    this.#drains.set(task, { dropDeadlineMs, isDropped: false, lastReported: -1 })
    this.#checkAll()
    if (this.#drains.size === 0) return
    this.#stopChecks ??= this.#deps.clock.every(checkPeriodMs, () => this.#checkAll())
  }

  stop(): void {
    this.#stopChecks?.()
    this.#stopChecks = null
  }

  #checkAll(): void {
    for (const [task, drain] of this.#drains) this.#check(task, drain)
    if (this.#drains.size === 0) this.stop()
  }

  /**
   * Reports a change of a task's open connections, once the peers have dropped the task. A dropped
   * task gets no new connections, so a count of zero is final.
   */
  #check(task: string, drain: DrainState): void {
    const { clock, isDropped, countOpen, report } = this.#deps
    drain.isDropped ||= isDropped(task) || clock.monotonicMs() >= drain.dropDeadlineMs
    if (!drain.isDropped) return
    const open = countOpen(task)
    if (open !== drain.lastReported) report(task, open)
    drain.lastReported = open
    if (open === 0) this.#drains.delete(task)
  }
}
