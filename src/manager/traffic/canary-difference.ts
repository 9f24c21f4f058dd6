// Finds a difference between the versions in the figures of a whole step. The sequential test
// needs several windows under one leader, and does not look at redirects or at streams.
import { alignLatencyBucket, pinnedRows } from '#model/traffic/client-groups.ts'
import { latencyBuckets } from '#model/traffic/figures.ts'
import { mayIgnoreClient } from './canary-doubt.ts'
import {
  countMissing,
  countSent,
  describePair,
  minRequests,
  outcomesOf,
  outcomesOfPair,
  type ClientRows,
  type OutcomeCounts,
  type VersionPair,
} from './canary-outcomes.ts'

type Share = readonly [part: number, all: number]

/** One kind of outcome of which the new version should not have many more. */
interface Symptom {
  readonly text: string
  /**
   * Returns how many outcomes show the symptom, and of how many. Only the new version gets credit
   * for what ends late, because more of its requests are recent.
   */
  readonly shareOf: (outcomes: OutcomeCounts, isCanary: boolean) => Share
  /** By how much the shares of the two versions must differ. It replaces `minDifferences`. */
  readonly minDifference?: number
  /**
   * Whether a few such outcomes are enough to keep the canary from going to its next step by itself.
   * The lower limit `weakEvidence` then applies to the requests of all clients together.
   */
  readonly isSevere?: boolean
}

const symptoms: readonly Symptom[] = [
  {
    text: 'more requests or connections failed with the new version than with the old one',
    shareOf: (outcomes, isCanary) => [
      outcomes.errors + (isCanary ? countMissing(outcomes) : outcomes.noResponse),
      countSent(outcomes),
    ],
    isSevere: true,
  },
  {
    text: 'the new version left more responses unfinished than the old one',
    shareOf: ({ unfinished, finished, responses }, isCanary) => [
      unfinished - (isCanary ? finished : 0),
      responses,
    ],
  },
  {
    text: 'more streams of the new version stayed empty than of the old one',
    shareOf: ({ empty, responses }) => [empty, responses],
  },
  {
    text: 'the new version redirected more requests than the old one',
    shareOf: ({ redirected, responses }) => [redirected, responses],
  },
  {
    text: 'the new version responded with 4xx more often than the old one',
    shareOf: ({ rejected, responses }) => [rejected, responses],
  },
  {
    text: 'most responses of the new version were much slower than those of the old one',
    shareOf: ({ slow, responses }) => [responses < minRequests ? 0 : slow, responses],
    minDifference: 0.75,
  },
]

/**
 * By how much the shares must differ. A browser stays on one version with all of its errors, so such
 * requests prove less than those that are divided by chance.
 */
const minDifferences = { byChance: 0.1, pinned: 0.3 }
/**
 * Fewest bad outcomes for which the smaller of `minDifferences` is enough. Fewer need the larger
 * difference, because a failure of a few seconds explains them.
 */
const minForSmallDifference = 8
/**
 * Number of failures from which, if only two clients have them all, they count as those clients'
 * own bursts and not as weak evidence.
 */
const minForBursts = 30
const minOddsRatio = 3
/**
 * The log-likelihood ratios that count as clear evidence: the ratio of all figures, and the ratio
 * that must remain without any one client.
 */
const clearEvidence = { all: Math.log(1000), withoutClient: Math.log(20) }
/**
 * The lower limits for a severe symptom: the log-likelihood ratio of all figures, and the share of
 * it that must remain without any one client. A small site never has clear evidence, and a needless
 * wait costs only a command. With these limits, fewer than 1 in 20 good versions wait
 * (`test/sim/traffic`).
 */
const weakEvidence = { all: Math.log(15), shareWithoutClient: 0.5 }

/**
 * Compares the two versions over a canary's step, and returns why the step must not end by itself,
 * or null. No single client can cause a difference, and none can hide one.
 *
 * @param singleClients - The result of `listSingleClients`.
 * @param firstSlow - The result of `firstSlowBucket`. By default, no response is slow.
 */
export function findDifference(
  counts: VersionPair,
  singleClients: readonly ClientRows[],
  firstSlow: number = latencyBuckets,
): string | null {
  const slowFrom = firstSlow < latencyBuckets ? alignLatencyBucket(firstSlow) : latencyBuckets
  const shows = (symptom: Symptom, leftOut: ClientRows, isWeak = false): boolean => {
    const { shareOf } = symptom
    const [part] = shareOf(outcomesOf(counts.canary, leftOut), true)
    const isFair = leftOut === pinnedRows && part >= minForSmallDifference
    const { minDifference = isFair || isWeak ? minDifferences.byChance : minDifferences.pinned } =
      symptom

    const evidenceWithout = (rows: ClientRows): number => {
      const without = [...new Set([...leftOut, ...rows])]
      const { stable, canary } = outcomesOfPair(counts, without, slowFrom)
      return evidenceOf(shareOf(stable, false), shareOf(canary, true), minDifference)
    }
    const evidence = evidenceWithout([])
    if (evidence < (isWeak ? weakEvidence : clearEvidence).all) return false

    // The evidence must not rest on a single client.
    const minRest = isWeak
      ? evidence * weakEvidence.shareWithoutClient
      : clearEvidence.withoutClient
    const isOneOfTwo = (rows: ClientRows): boolean =>
      isWeak &&
      part >= minForBursts &&
      singleClients.some((other) => evidenceWithout([...rows, ...other]) === 0)
    const explains = (rows: ClientRows): boolean =>
      (evidenceWithout(rows) < minRest || isOneOfTwo(rows)) &&
      mayIgnoreClient(counts, rows, { isPart: false })
    return !singleClients.some(explains)
  }

  const found = symptoms.find(
    (symptom) =>
      (symptom.isSevere === true && shows(symptom, [], true)) ||
      [pinnedRows, [], ...singleClients].some((leftOut) => shows(symptom, leftOut)),
  )
  return found === undefined ? null : `${found.text} (${describePair(counts)})`
}

/** The G-test of two proportions, as a log-likelihood ratio. It is 0 if their difference is small. */
function evidenceOf(stable: Share, canary: Share, minDifference: number): number {
  if (stable[1] <= 0 || canary[1] <= 0) return 0
  const old = rateOf(stable)
  const next = rateOf(canary)
  if (next - old < minDifference || next * (1 - old) < minOddsRatio * old * (1 - next)) return 0
  const all = stable[1] + canary[1]
  const pooled = (old * stable[1] + next * canary[1]) / all
  return all * entropyOf(pooled) - stable[1] * entropyOf(old) - canary[1] * entropyOf(next)
}

/**
 * Returns a share as a rate from 0 to 1. It is clamped, because an outcome may be counted in a
 * later period than its request.
 */
const rateOf = ([part, all]: Share): number => Math.min(1, Math.max(0, part / all))

const entropyOf = (rate: number): number =>
  rate <= 0 || rate >= 1 ? 0 : -rate * Math.log(rate) - (1 - rate) * Math.log(1 - rate)
