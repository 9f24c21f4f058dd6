// Decides from one stream of figures whether a canary is worse than the stable version.
import type { CanarySettings } from '#model/labels/traffic-labels.ts'
import { alignLatencyBucket } from '#model/traffic/client-groups.ts'
import { latencyBucketOf, latencyBuckets, latencyQuantileMs } from '#model/traffic/figures.ts'
import { findDoubt, mayIgnoreClient, type CanaryDoubt } from './canary-doubt.ts'
import {
  addPairs,
  countMissing,
  countSent,
  describePair,
  minRequests,
  noCounts,
  outcomesOfPair,
  type ClientRows,
  type OutcomeCounts,
  type OutcomePair,
  type VersionPair,
} from './canary-outcomes.ts'

/** What one node, or several together, have counted. */
export interface CanaryFigures {
  /** The counts of both versions since the last round. */
  readonly counts: VersionPair
  /** The counts of both versions since the canary began, also under an earlier leader. */
  readonly totals: VersionPair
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

/** What a test has found. With `ignored`, the canary is worse only for a single client. */
export type CanaryFinding =
  | { readonly kind: 'fail' | 'ignored'; readonly reason: string }
  | ({ readonly kind: 'doubt' } & CanaryDoubt)

type TestRound = CanaryConditions &
  CanaryFigures & { readonly singleClients: readonly ClientRows[] }

const windowMs = 5000
/**
 * Most that one window adds to a score or takes from it. So a rollback takes five bad windows, and
 * no single burst decides.
 */
const maxStep = 2
const rollbackScore = 9
/** The part of a score that one group of clients may account for. */
const maxScoreOfClient = 6
/** A canary may be this much worse, as a share of its requests, however good the stable version is. */
const tolerances = { errors: 0.002, latency: 0.03 }
/** A slow response takes twice the stable version's p90, and at least this much longer. */
const minSlowdownMs = 50
/** The latency of a new task counts only after this time and this many requests. */
const warmUp = { durationMs: 60_000, requests: 30 }
/**
 * When a canary that fails nearly everything is failed without waiting for five windows. Missing
 * responses count later than errors, because its first responses may take long.
 */
const outright = { afterMs: 10_000, silentAfterMs: 20_000, minCanaryRate: 0.8, maxStableRate: 0.1 }
/** The bad requests in each window that the test of a part of the cluster ascribes to a single client. */
const forgivenPerWindow = 2

/** The requests of one version in a window, and the bad ones among them. */
interface Outcomes {
  readonly all: number
  readonly bad: number
}

/** One way in which a canary may be worse. */
interface Comparison {
  readonly text: string
  readonly outcomesOf: (counts: OutcomeCounts, isCanary: boolean) => Outcomes
}

const comparisons = {
  errors: {
    text: 'the canary had more errors than the old version',
    outcomesOf: ({ requests, errors }) => ({ all: requests, bad: errors }),
  },
  // A late response makes up for a missing one, because a slow start is no failure. The stable version
  // gets no such credit: its long polls end as fast as they begin, while those of a new task only begin.
  noResponse: {
    text: 'the canary left more requests without a response than the old version',
    outcomesOf: (counts, isCanary) => {
      const bad = isCanary ? countMissing(counts) : counts.noResponse
      return { all: Math.max(bad, countSent(counts)), bad }
    },
  },
  latency: {
    text: 'the canary was slower than the old version',
    outcomesOf: ({ responses, slow }) => ({ all: responses, bad: slow }),
  },
} satisfies Record<string, Comparison>

/** A test that the figures of all clients have failed. */
interface Failure {
  readonly text: string
  /** The clients without which the canary would pass. */
  readonly suspects: readonly ClientRows[]
}

/**
 * A CUSUM test (Page 1954) for each of errors, missing responses and slow responses. A z-test at each
 * look would roll back half of all good releases, and a fixed limit all those that share an outage with
 * the stable version. Each test also runs without each group of clients, so no single one decides.
 */
export class CanaryTest {
  readonly #isPart: boolean
  #window = { counts: noCounts, durationMs: 0 }
  /** The counts and the length of the time in which the canary had a share. */
  #exposure = { counts: noCounts, durationMs: 0 }
  /**
   * The requests that the canary should have had while it had a share, judging by the stable
   * version's requests.
   */
  #expectedRequests = 0
  /** The score of all clients, and then that without each of `singleClients`. */
  readonly #scores = new Map<Comparison, number[]>()
  #tasks: ReadonlySet<string> = new Set()
  #cold = { durationMs: 0, requests: 0 }

  /**
   * Creates the test for the whole cluster, or for a part of it.
   *
   * @param scope - The test of a `part` needs more evidence. There are many such tests, and a few
   *   clients may be most of the traffic of a node.
   */
  constructor(scope: 'cluster' | 'part') {
    this.#isPart = scope === 'part'
  }

  /** Takes the next round of figures, and returns what speaks against the canary, or null. */
  test(round: TestRound): CanaryFinding | null {
    const scope = { ...round, isPart: this.#isPart }
    const failures = round.checks === 'none' ? [] : this.#compare(round)
    const figures = (): string => `(${describePair(this.#exposure.counts)})`
    const proven = failures.find(({ suspects }) => suspects.length === 0)
    if (proven !== undefined) return { kind: 'fail', reason: `${proven.text} ${figures()}` }

    const open = failures.find(({ suspects }) =>
      suspects.every((rows) => !mayIgnoreClient(round.totals, rows, scope)),
    )
    if (open !== undefined) {
      const reason = `${open.text}, but mostly for one client address ${figures()}`
      // Unless that address is much of the traffic, other clients may still come.
      const isLasting = open.suspects.every(
        (rows) => !mayIgnoreClient(round.totals, rows, { isPart: true }),
      )
      return { kind: 'doubt', reason, isLasting }
    }

    const hidden = round.checks === 'none' ? undefined : this.#findHidden()
    if (hidden !== undefined) {
      const reason = `${hidden.text}, if one client address is left out ${figures()}`
      return { kind: 'doubt', reason, isLasting: true }
    }

    const doubt = findDoubt(round.totals, scope)
    if (doubt !== null) return { kind: 'doubt', ...doubt }
    return failures[0] === undefined ? null : { kind: 'ignored', reason: failures[0].text }
  }

  #compare(round: TestRound): Failure[] {
    const { counts, totals, elapsedMs, percent, singleClients } = round
    const sent = counts.canary.requests + counts.canary.noResponse
    // At 100 % the stable version is idle. A round then counts once, so that no burst decides.
    this.#expectedRequests +=
      percent === 100
        ? Math.min(1, sent, totals.stable.requests)
        : (counts.stable.requests * percent) / (100 - percent)

    const extend = (period: { counts: VersionPair; durationMs: number }) => ({
      counts: addPairs(period.counts, counts),
      durationMs: period.durationMs + elapsedMs,
    })
    this.#exposure = extend(this.#exposure)
    this.#window = extend(this.#window)
    const isWarm = this.#warmUp(round)
    if (this.#window.durationMs >= windowMs) this.#scoreWindow(round, isWarm)

    const failures = this.#failOutright(round)
    for (const [{ text }, [score = 0, ...others]] of this.#scores) {
      if (score < rollbackScore) continue
      // The others confirm it. The longer a client goes on failing, the more they need, up to the limit.
      const limit = Math.min(rollbackScore, score - maxScoreOfClient)
      failures.push({ text, suspects: singleClients.filter((_, at) => (others[at] ?? 0) < limit) })
    }
    return failures
  }

  /** Finds a comparison that the canary passes only because of one client, which may intend that. */
  #findHidden(): Comparison | undefined {
    for (const [comparison, [score = 0, ...others]] of this.#scores) {
      // The latencies of single clients are too coarse to speak against the score of all.
      if (comparison === comparisons.latency || score >= rollbackScore) continue
      // Without any ordinary client, the errors of one that fails weigh more. That raises many scores.
      const [highest = 0, next = 0] = others.toSorted((left, right) => right - left)
      if (highest >= Math.max(rollbackScore, next + maxScoreOfClient)) return comparison
    }
    return undefined
  }

  /** Returns whether all tasks were warm during the current window. */
  #warmUp({ tasks, counts, elapsedMs }: TestRound): boolean {
    const added = tasks.filter((task) => !this.#tasks.has(task)).length
    this.#tasks = new Set(tasks)
    const { durationMs, requests } = this.#cold
    // All tasks share the requests, so each new one has had its part when all have.
    if (added > 0) this.#cold = { ...warmUp, requests: warmUp.requests * tasks.length }
    else if (durationMs > 0 || requests > 0) {
      this.#cold = {
        durationMs: durationMs - elapsedMs,
        requests: requests - counts.canary.requests,
      }
    } else return true
    return false
  }

  #failOutright(round: TestRound): Failure[] {
    const { counts, durationMs } = this.#exposure
    if (durationMs < outright.afterMs) return []
    const pair = withBaseline(counts, round)
    const all = outcomesOfPair(pair)
    const { canary } = all

    // The errors of one client add to a node's requests. A broken canary also lacks the successes.
    const expected = this.#expectedRequests
    const lacksSuccesses =
      expected >= minRequests &&
      (round.percent === 100 ||
        canary.requests - canary.errors < (1 - outright.minCanaryRate) * expected)
    if (this.#isPart && !lacksSuccesses) return []

    const rules = [{ text: 'nearly all requests to the canary failed', badOf: errorsOf }]
    // Without a response of the stable version, it is not known how long one should take.
    if (durationMs >= outright.silentAfterMs && all.stable.responses > 0) {
      rules.push({ text: 'nearly all requests to the canary got no response', badOf: failuresOf })
    }
    return rules.flatMap(({ text, badOf }) => {
      if (!failsNearlyAll(all, badOf, minRequests)) return []
      const suspects = round.singleClients.filter(
        (rows) => !failsNearlyAll(outcomesOfPair(pair, rows), badOf, minRequests / 2),
      )
      return { text, suspects }
    })
  }

  #scoreWindow(round: TestRound, isWarm: boolean): void {
    const pair = withBaseline(this.#window.counts, round)
    this.#window = { counts: noCounts, durationMs: 0 }
    const firstSlow = firstSlowBucket(round.totals)
    const windows = [
      outcomesOfPair(pair, [], firstSlow),
      ...round.singleClients.map((rows) =>
        outcomesOfPair(pair, rows, alignLatencyBucket(firstSlow)),
      ),
    ]

    const score = (comparison: Comparison, tolerance: number): void => {
      const before = this.#scores.get(comparison)
      const after = windows.map((window, at) =>
        Math.max(0, (before?.[at] ?? 0) + this.#stepOf(comparison, window, round, tolerance)),
      )
      this.#scores.set(comparison, after)
    }
    score(comparisons.errors, tolerances.errors)
    // More clients give up on a task that is still slow.
    score(comparisons.noResponse, isWarm ? tolerances.errors : tolerances.latency)
    if (round.checks !== 'errors' && isWarm && firstSlow < latencyBuckets) {
      score(comparisons.latency, tolerances.latency)
    }
  }

  /** Returns what a window adds to a score. */
  #stepOf(
    { outcomesOf }: Comparison,
    window: OutcomePair,
    { percent }: TestRound,
    tolerance: number,
  ): number {
    const canary = outcomesOf(window.canary, true)
    const measured = outcomesOf(window.stable, false)
    const stable = percent === 100 ? scaled(measured, canary.all) : measured
    if (canary.all === 0 || stable.all === 0) return 0
    const bad = canary.bad - (this.#isPart ? forgivenPerWindow : 0)
    const step = logLikelihoodRatio(stable, { ...canary, bad }, tolerance)
    return Math.min(maxStep, Math.max(-maxStep, step))
  }
}

/** Returns the first bucket of the latencies that counts as slow. It is past the last if that is not known. */
export function firstSlowBucket({ stable }: VersionPair): number {
  const p90Ms = latencyQuantileMs(stable, 0.9)
  if (p90Ms === null) return latencyBuckets
  return latencyBucketOf(Math.max(2 * p90Ms, p90Ms + minSlowdownMs)) + 1
}

/**
 * Returns the counts to compare. At 100 % the stable version is idle, so its totals stand in for
 * it.
 */
const withBaseline = (counts: VersionPair, { percent, totals }: TestRound): VersionPair =>
  percent === 100 ? { ...counts, stable: totals.stable } : counts

const errorsOf = ({ errors }: OutcomeCounts): number => errors
const failuresOf = (outcomes: OutcomeCounts): number => outcomes.errors + countMissing(outcomes)

const failsNearlyAll = (
  { stable, canary }: OutcomePair,
  badOf: (outcomes: OutcomeCounts) => number,
  minBad: number,
): boolean =>
  badOf(canary) >= minBad &&
  badOf(canary) > outright.minCanaryRate * countSent(canary) &&
  badOf(stable) <= outright.maxStableRate * countSent(stable)

/**
 * Returns the log-likelihood ratio of "the canary is 6 times as bad as the stable version" against
 * "1.5 times as bad".
 */
function logLikelihoodRatio(stable: Outcomes, canary: Outcomes, tolerance: number): number {
  const bad = canary.bad + stable.bad + tolerance * stable.all
  const ratio = (6 * canary.all + stable.all) / (1.5 * canary.all + stable.all)
  return canary.bad * Math.log(4) - bad * Math.log(ratio)
}

const scaled = ({ all, bad }: Outcomes, to: number): Outcomes =>
  all === 0 ? { all, bad } : { all: to, bad: (bad * to) / all }
