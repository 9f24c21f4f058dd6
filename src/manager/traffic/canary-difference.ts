// Finds a clear difference between the versions in the figures of a whole step. The sequential test
// needs several windows under one leader, and does not look at redirects or at streams.
import { pinnedRows } from '#model/traffic/client-groups.ts'
import { mayIgnoreClient } from './canary-doubt.ts'
import {
  countMissing,
  countSent,
  describePair,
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
  /** Only the new version gets credit for what ends late, because more of its requests are recent. */
  readonly shareOf: (outcomes: OutcomeCounts, isCanary: boolean) => Share
}

const symptoms: readonly Symptom[] = [
  {
    text: 'more requests or connections failed with the new version than with the old one',
    shareOf: (outcomes, isCanary) => [
      outcomes.errors + (isCanary ? countMissing(outcomes) : outcomes.noResponse),
      countSent(outcomes),
    ],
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
]

/**
 * By how much the shares must differ. A browser stays on one version with all of its errors, so such
 * requests prove less than those that are divided by chance.
 */
const minDifferences = { byChance: 0.1, pinned: 0.3 }
/** Fewer outcomes need the larger difference, because a failure of a few seconds explains them. */
const minForSmallDifference = 8
const minOddsRatio = 3
/** Log-likelihood ratios: that of the figures, and the one that must remain without any one client. */
const minEvidence = { all: Math.log(1000), withoutClient: Math.log(20) }

/**
 * Returns why a step must not end by itself, or null. No single client can cause a difference, and
 * none can hide one.
 *
 * @param singleClients - The result of `listSingleClients`.
 */
export function findDifference(
  counts: VersionPair,
  singleClients: readonly ClientRows[],
): string | null {
  const views = [pinnedRows, [], ...singleClients]
  const found = symptoms.find(({ shareOf }) =>
    views.some((leftOut) => {
      const [part] = shareOf(outcomesOf(counts.canary, leftOut), true)
      const isFair = leftOut === pinnedRows && part >= minForSmallDifference
      const minDifference = isFair ? minDifferences.byChance : minDifferences.pinned
      const evidenceWithout = (rows: ClientRows): number => {
        const { stable, canary } = outcomesOfPair(counts, [...new Set([...leftOut, ...rows])])
        return evidenceOf(shareOf(stable, false), shareOf(canary, true), minDifference)
      }
      const explains = (rows: ClientRows): boolean =>
        evidenceWithout(rows) < minEvidence.withoutClient &&
        mayIgnoreClient(counts, rows, { isPart: false })
      return evidenceWithout([]) >= minEvidence.all && !singleClients.some(explains)
    }),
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

/** An outcome may be counted in a later period than its request. */
const rateOf = ([part, all]: Share): number => Math.min(1, Math.max(0, part / all))

const entropyOf = (rate: number): number =>
  rate <= 0 || rate >= 1 ? 0 : -rate * Math.log(rate) - (1 - rate) * Math.log(1 - rate)
