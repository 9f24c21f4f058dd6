// Finds figures that do not prove a canary bad, but with which only an operator may promote it.
import type { CanarySettings } from '#model/labels/traffic-labels.ts'
import { toVersionFigures } from '#model/traffic/figures.ts'
import {
  countMissing,
  countSent,
  describePair,
  minRequests,
  outcomesOfPair,
  type ClientRows,
  type OutcomeCounts,
  type OutcomePair,
  type VersionPair,
} from './canary-outcomes.ts'

/** Why a step must not end by itself. */
export interface CanaryDoubt {
  /**
   * The text of the doubt, with the figures. It completes the sentence "the step waits, because …".
   */
  readonly reason: string
  /**
   * Whether the doubt is expected to stay. A doubt that the next response may end counts only at
   * the end of the step.
   */
  readonly isLasting: boolean
}

/** How to read the figures of the cluster or of a part of it. */
export interface DoubtScope {
  readonly checks: CanarySettings['checks']
  /**
   * For each group of clients, the rows that a test must be able to do without. See
   * `listSingleClients`.
   */
  readonly singleClients: readonly ClientRows[]
  /**
   * Whether the figures are of only a part of the cluster, which may have few requests, and all
   * from one client.
   */
  readonly isPart: boolean
}

/**
 * The shares of bad requests that raise a doubt: what means "nearly all", what must remain without
 * any single client, and the least difference to the stable version.
 */
const shares = { nearlyAll: 0.8, withoutClient: 0.5, minDifference: 0.25 }
/**
 * A doubt needs figures that the stable version would cause by chance with less than this
 * probability.
 */
const maxChance = 0.001

/** Returns the doubt that the counts of a period raise, or null. */
export function findDoubt(counts: VersionPair, scope: DoubtScope): CanaryDoubt | null {
  const all = outcomesOfPair(counts)
  const applies = (
    rule: (pair: OutcomePair, minShare: number) => boolean,
    within = scope,
  ): boolean =>
    rule(all, shares.nearlyAll) &&
    !scope.singleClients.some(
      (rows) =>
        !rule(outcomesOfPair(counts, rows), shares.withoutClient) &&
        mayIgnoreClient(counts, rows, within),
    )
  const doubt = (text: string, isLasting: boolean): CanaryDoubt => ({
    reason: `${text} (${describePair(counts)})`,
    isLasting,
  })

  const { Requests, Connections, Refused } = toVersionFigures(counts.canary)
  const minSent = scope.isPart ? minRequests : 1
  const servesNothing = ({ canary }: OutcomePair): boolean =>
    canary.responses === 0 && countSent(canary) >= minSent
  if (Requests > 0 && applies(servesNothing)) {
    return doubt('the new version has served none of its requests', false)
  }
  if (Connections >= minSent && Refused === Connections) {
    return doubt('the new version has accepted none of its connections', false)
  }

  if (scope.checks === 'none') return null
  if (applies(isMostly(rejectedOf))) {
    // If they are those of one client, others may still come.
    const isLasting = applies(isMostly(rejectedOf), { ...scope, isPart: true })
    return doubt(
      'nearly all responses of the new version are 4xx or its gRPC equivalent',
      isLasting,
    )
  }
  if (applies(isMostly(failedOf))) {
    return doubt('nearly all requests to the new version failed or got no response', false)
  }
  return null
}

/**
 * Whether a canary may be promoted although it has failed one client. Other clients must have used it.
 * That address must also not have over a quarter of the stable version's successes, as a proxy would.
 */
export function mayIgnoreClient(
  counts: VersionPair,
  rows: ClientRows,
  { isPart }: Pick<DoubtScope, 'isPart'>,
): boolean {
  const others = outcomesOfPair(counts, rows)
  const own = successesOf(outcomesOfPair(counts).stable) - successesOf(others.stable)
  if (own >= minRequests && 3 * own > successesOf(others.stable)) return false
  return isPart || others.canary.responses >= minRequests
}

const successesOf = ({ responses, rejected }: OutcomeCounts): number => responses - rejected

type BadShare = (outcomes: OutcomeCounts) => readonly [bad: number, all: number]

const rejectedOf: BadShare = ({ rejected, responses }) => [rejected, responses]

const failedOf: BadShare = (outcomes) => [
  outcomes.errors + countMissing(outcomes),
  countSent(outcomes),
]

/**
 * Returns a rule that holds if at least `minShare` of the canary's outcomes are bad, and clearly
 * more than the stable version's. The stable version's share follows Laplace's rule of succession,
 * so it is 1/2 without requests.
 */
const isMostly =
  (shareOf: BadShare) =>
  ({ stable, canary }: OutcomePair, minShare: number): boolean => {
    const [bad, all] = shareOf(canary)
    const [stableBad, stableAll] = shareOf(stable)
    const usual = (stableBad + 1) / (stableAll + 2)
    return bad >= all * Math.max(minShare, usual + shares.minDifference) && usual ** bad < maxChance
  }
