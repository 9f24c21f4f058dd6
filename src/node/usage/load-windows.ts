import { LoadHistory } from '#model/stats/load-history.ts'
import { loadField, loadWidth, rounded, type Load } from '#model/stats/load.ts'
import type { OutcomeTrend } from '#model/stats/serving.ts'

/** The steps of a history: 15 minutes. */
export const historySteps = 90
/** The steps of a trend: 5 minutes. */
const trendSteps = 30
/** The length of one step of a history or a trend. */
export const stepMs = 10_000

/** A node's part of the last 5 minutes of a route, a port or a total. Field names are wire names. */
export interface LoadSummary {
  /** The current load per second. */
  readonly Current: Load
  /** The sum of the 5 minutes. */
  readonly Recent: Load
  /** The requests per second in each step. */
  readonly Requests: readonly number[]
  readonly Outcomes: OutcomeTrend
}

/** The loads of one kind of subject: by the second for current rates, and coarser for 15 minutes. */
export class LoadWindows {
  readonly current: LoadHistory
  readonly history: LoadHistory

  constructor(maxKeys: number, currentSpanMs: number) {
    const bounds = { width: loadWidth, maxKeys }
    this.current = new LoadHistory({ ...bounds, bucketMs: 1000, spanMs: currentSpanMs })
    this.history = new LoadHistory({
      ...bounds,
      bucketMs: stepMs / 2,
      spanMs: historySteps * stepMs,
    })
  }

  add(key: string, load: Load, fromMs: number, toMs: number): void {
    this.current.add(key, load, fromMs, toMs)
    this.history.add(key, load, fromMs, toMs)
  }

  expire(nowMs: number, isRemoved?: (key: string) => boolean): void {
    this.current.expire(nowMs)
    this.history.expire(nowMs, isRemoved)
  }

  /** Returns the load per second in each of the last `count` steps, oldest first. */
  steps(key: string, count: number, endMs: number): Load[] {
    const startMs = endMs - count * stepMs
    return Array.from({ length: count }, (_, step) =>
      this.history.perSecond(key, startMs + step * stepMs, startMs + (step + 1) * stepMs),
    )
  }

  /** Sums up each key with load in the last 5 minutes. Current rates are means since `fromMs`. */
  summaries(fromMs: number, endMs: number): [key: string, summary: LoadSummary][] {
    return this.history.keys().flatMap((key) => {
      const Recent = this.history.sum(key, endMs - trendSteps * stepMs, endMs)
      if (Recent.length === 0) return []
      const Current = this.current.perSecond(key, fromMs, endMs).map(rounded)
      const Requests = this.rates(key, loadField.requests, endMs)
      return [[key, { Current, Recent, Requests, Outcomes: this.outcomes(key, endMs) }]]
    })
  }

  outcomes(key: string, endMs: number): OutcomeTrend {
    return {
      Ended: this.#trend(key, loadField.ended, endMs),
      Errors: this.#trend(key, loadField.errors, endMs),
      Unanswered: this.#trend(key, loadField.statuses, endMs),
    }
  }

  /** Returns one element of the load per second in each step of the last 5 minutes. Empty if all are 0. */
  rates(key: string, field: number, endMs: number): number[] {
    return this.#trend(key, field, endMs, 1000 / stepMs)
  }

  #trend(key: string, field: number, endMs: number, factor = 1): number[] {
    const sums = this.history.trend(key, field, { count: trendSteps, stepMs, endMs })
    // Most steps are empty, and a copy of each trend would be most of a report's garbage.
    for (let step = 0; step < sums.length; step++) {
      if (sums[step] !== 0) sums[step] = rounded(factor * (sums[step] ?? 0))
    }
    return sums
  }
}
