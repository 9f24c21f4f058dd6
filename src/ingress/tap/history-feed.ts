import QuickLRU from 'quick-lru'
import type { Clock } from '#mesh/base/clock.ts'
import { TokenBucket } from '#mesh/base/rate-limit.ts'
import type { HistoryRecord, TapLine } from '#wire/tap.ts'
import type { RequestTrace } from './request-trace.ts'

/** What a `HistoryFeed` needs of its worker. */
export interface HistoryFeedDeps {
  readonly clock: Clock
  /** Takes a `HistoryRecord` in JSON, with its line break. */
  readonly write: (text: string) => void
  readonly describe: (trace: RequestTrace) => TapLine
}

/** The requests of one site and kind that were over the budget. Only the newest will get a record. */
interface Backlog {
  newest: RequestTrace
  /** How many have preceded it, and the monotonic time at which the first ended. */
  count: number
  readonly sinceMs: number
}

/** The records that one site and kind, and that all together, may write. They bound the cost of a flood. */
const siteBudget = { burst: 2000, perSecond: 100 }
const workerBudget = { burst: 5000, perSecond: 300 }
const maxBudgets = 4096
/** How long the newest request of a site that is over the budget waits for its record. */
const backlogDelayMs = 500

/**
 * Passes one worker's failed and slow requests to the node's history. Over the budget, a site still gets
 * two records a second, which count the requests between them. So a flood costs no other site its records.
 */
export class HistoryFeed {
  readonly #deps: HistoryFeedDeps
  readonly #budget = new TokenBucket(workerBudget.burst, workerBudget.perSecond)
  readonly #budgets = new QuickLRU<object, TokenBucket>({ maxSize: maxBudgets })
  readonly #backlogs = new Map<object, Backlog>()
  #cancelFlush: (() => void) | null = null

  constructor(deps: HistoryFeedDeps) {
    this.#deps = deps
  }

  /**
   * Records a request that has ended.
   *
   * @param share - Identifies its site and kind. The trace must stay intact until another of that share has followed.
   */
  add(trace: RequestTrace, share: object): void {
    const endedAtMs = trace.changedAtMs
    const backlog = this.#backlogs.get(share)
    if (backlog !== undefined) {
      backlog.newest = trace
      backlog.count += 1
    } else if (this.#takeBudget(share, endedAtMs)) this.#write(trace)
    else {
      this.#backlogs.set(share, { newest: trace, count: 0, sinceMs: endedAtMs })
      this.#cancelFlush ??= this.#deps.clock.after(backlogDelayMs, () => this.flush())
    }
  }

  /** Writes the records that wait. */
  flush(): void {
    this.#cancelFlush?.()
    this.#cancelFlush = null
    for (const backlog of this.#backlogs.values()) this.#write(backlog.newest, backlog)
    this.#backlogs.clear()
  }

  #takeBudget(share: object, nowMs: number): boolean {
    const own = this.#budgets.get(share) ?? new TokenBucket(siteBudget.burst, siteBudget.perSecond)
    this.#budgets.set(share, own)
    return own.take(nowMs) && this.#budget.take(nowMs)
  }

  #write(trace: RequestTrace, backlog?: Backlog): void {
    const { clock, describe, write } = this.#deps
    const offsetMs = clock.nowMs() - clock.monotonicMs()
    const wallTimeOf = (monotonicMs: number): number => Math.round(monotonicMs + offsetMs)

    const { ageMs: _, ...line } = describe(trace)
    const record: HistoryRecord = {
      ...line,
      endedAtMs: wallTimeOf(trace.changedAtMs),
      ...(backlog &&
        backlog.count > 0 && {
          leftOut: { count: backlog.count, sinceMs: wallTimeOf(backlog.sinceMs) },
        }),
    }
    write(`${JSON.stringify(record)}\n`)
  }
}
