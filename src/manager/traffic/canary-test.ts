// Decides from one stream of figures whether a canary is worse than the stable version.
import type { CanarySettings } from '#model/labels/traffic-labels.ts'
import {
  addVersionCounts,
  compareFigures,
  countResponses,
  emptyVersionCount,
  latencyBucketOf,
  latencyQuantileMs,
  toVersionFigures,
  type VersionCount,
} from '#model/traffic/figures.ts'

/** The counts of both versions for one period. */
export type VersionPair = Readonly<Record<'stable' | 'canary', VersionCount>>

/** What one node, or several together, have counted. */
export interface CanaryFigures {
  /** Since the last round. */
  readonly counts: VersionPair
  /** The totals of the stable version since the canary began. */
  readonly baseline: VersionCount
}

/** The state of a canary in one round. */
export interface CanaryConditions {
  /** The time since the last round. */
  readonly elapsedMs: number
  readonly checks: CanarySettings['checks']
  /** The share that the canary has now. */
  readonly percent: number
  /** The ids of the canary's running tasks. */
  readonly tasks: readonly string[]
}

type TestRound = CanaryConditions & CanaryFigures

const windowMs = 5000
/** One window adds at most `maxStep`, so it takes five bad ones, and no single burst decides. */
const maxStep = 2
const rollbackScore = 9
/** A canary may be this much worse, as a share of its requests, however good the stable version is. */
const tolerances = { errors: 0.002, latency: 0.03 }
/** A slow response takes twice the stable version's p90, and at least this much longer. */
const minSlowdownMs = 50
/** The latency of a new task counts only after this time and this many requests. */
const warmUp = { durationMs: 60_000, requests: 30 }
/** A canary that fails nearly everything is not given five windows. */
const outright = { afterMs: 10_000, minErrors: 10, minCanaryRate: 0.8, maxStableRate: 0.1 }
/** The bad requests in each window that the test of a part of the cluster ascribes to a single client. */
const forgivenPerWindow = 2

const noCounts: VersionPair = { stable: emptyVersionCount(''), canary: emptyVersionCount('') }

/** The requests of one version in a window, and the bad ones among them. */
interface Outcomes {
  readonly all: number
  readonly bad: number
}

/**
 * A CUSUM test (Page 1954) for errors and one for slow responses. A z-test at each look would roll
 * back half of all good releases, and a fixed limit all those that share an outage with the stable
 * version.
 */
export class CanaryTest {
  readonly #isPart: boolean
  #window = { counts: noCounts, durationMs: 0 }
  /** The time in which the canary had a share. */
  #exposure = { counts: noCounts, durationMs: 0 }
  /** The requests that the canary should have had in that time, by those of the stable version. */
  #expectedRequests = 0
  readonly #scores = { errors: 0, latency: 0 }
  #tasks: ReadonlySet<string> = new Set()
  #cold = { durationMs: 0, requests: 0 }

  /**
   * @param scope - The test of a `part` of the cluster needs more evidence. There are many of them, and
   *   one client may be most of the traffic of a node.
   */
  constructor(scope: 'cluster' | 'part') {
    this.#isPart = scope === 'part'
  }

  /** Takes the next round. Returns why the canary has failed, with the figures, or null. */
  test(round: TestRound): string | null {
    const { counts, elapsedMs, percent } = round
    // At 100 % the stable version is idle. A round then counts once, so that no burst decides.
    this.#expectedRequests +=
      percent === 100
        ? Math.min(1, counts.canary.requests, round.baseline.requests)
        : (counts.stable.requests * percent) / (100 - percent)
    const extend = (period: { counts: VersionPair; durationMs: number }) => ({
      counts: addPairs(period.counts, counts),
      durationMs: period.durationMs + elapsedMs,
    })
    this.#exposure = extend(this.#exposure)
    this.#window = extend(this.#window)
    const isWarm = this.#warmUp(round)
    const figures = (): string => `(${describePair(this.#exposure.counts)})`
    if (this.#failsOutright(round)) return `nearly all requests to the canary failed ${figures()}`
    if (this.#window.durationMs < windowMs) return null
    const window = this.#window.counts
    this.#window = { counts: noCounts, durationMs: 0 }
    if (this.#score('errors', round, window, errorsOf))
      return `the canary had more errors than the old version ${figures()}`
    const p90Ms = latencyQuantileMs(round.baseline, 0.9)
    if (round.checks === 'errors' || !isWarm || p90Ms === null) return null
    const firstSlow = latencyBucketOf(Math.max(2 * p90Ms, p90Ms + minSlowdownMs)) + 1
    const slowOf = (count: VersionCount) => ({
      all: countResponses(count),
      bad: countResponses(count, firstSlow),
    })
    if (!this.#score('latency', round, window, slowOf)) return null
    return `the canary was slower than the old version ${figures()}`
  }

  /** Returns whether all tasks were warm during the current window. */
  #warmUp({ tasks, counts, elapsedMs }: TestRound): boolean {
    const added = tasks.filter((task) => !this.#tasks.has(task)).length
    this.#tasks = new Set(tasks)
    const { durationMs, requests } = this.#cold
    // All tasks share the requests, so each new one has had its part when all have.
    if (added > 0) this.#cold = { ...warmUp, requests: warmUp.requests * tasks.length }
    else if (durationMs > 0 || requests > 0)
      this.#cold = {
        durationMs: durationMs - elapsedMs,
        requests: requests - counts.canary.requests,
      }
    else return true
    return false
  }

  #failsOutright({ percent, baseline }: TestRound): boolean {
    const { counts, durationMs } = this.#exposure
    const { canary } = counts
    const stable = percent === 100 ? baseline : counts.stable
    // The errors of one client add to a node's requests. A broken canary also lacks the successes.
    const expected = this.#expectedRequests
    const lacksSuccesses =
      expected >= outright.minErrors &&
      (percent === 100 || canary.requests - canary.errors < (1 - outright.minCanaryRate) * expected)
    return (
      (lacksSuccesses || !this.#isPart) &&
      durationMs >= outright.afterMs &&
      canary.errors >= outright.minErrors &&
      canary.errors > outright.minCanaryRate * canary.requests &&
      stable.errors <= outright.maxStableRate * stable.requests
    )
  }

  /** Adds a window to a score, and returns whether that has reached the limit. */
  #score(
    check: keyof typeof tolerances,
    { percent, baseline }: TestRound,
    window: VersionPair,
    outcomesOf: (count: VersionCount) => Outcomes,
  ): boolean {
    const canary = outcomesOf(window.canary)
    // At 100 % the stable version is idle, so its past stands in for it.
    const stable =
      percent === 100 ? scaled(outcomesOf(baseline), canary.all) : outcomesOf(window.stable)
    if (canary.all === 0 || stable.all === 0) return false
    const bad = canary.bad - (this.#isPart ? forgivenPerWindow : 0)
    const step = logLikelihoodRatio(stable, { ...canary, bad }, tolerances[check])
    const bounded = Math.min(maxStep, Math.max(-maxStep, step))
    this.#scores[check] = Math.max(0, this.#scores[check] + bounded)
    return this.#scores[check] >= rollbackScore
  }
}

/** Weighs "6 times as bad as the stable version" against "1.5 times as bad". */
function logLikelihoodRatio(stable: Outcomes, canary: Outcomes, tolerance: number): number {
  const bad = canary.bad + stable.bad + tolerance * stable.all
  const ratio = (6 * canary.all + stable.all) / (1.5 * canary.all + stable.all)
  return canary.bad * Math.log(4) - bad * Math.log(ratio)
}

const errorsOf = ({ requests, errors }: VersionCount): Outcomes => ({ all: requests, bad: errors })

const scaled = ({ all, bad }: Outcomes, to: number): Outcomes =>
  all === 0 ? { all, bad } : { all: to, bad: (bad * to) / all }

/** Adds the counts of two nodes or periods. */
export const addPairs = (left: VersionPair, right: VersionPair): VersionPair => ({
  stable: addVersionCounts(left.stable, right.stable),
  canary: addVersionCounts(left.canary, right.canary),
})

/** Adds the counts of several nodes or periods. */
export const sumPairs = (pairs: readonly VersionPair[]): VersionPair =>
  pairs.reduce(addPairs, noCounts)

/** Formats the figures of both versions. */
export const describePair = ({ stable, canary }: VersionPair): string =>
  compareFigures(toVersionFigures(canary), toVersionFigures(stable))
