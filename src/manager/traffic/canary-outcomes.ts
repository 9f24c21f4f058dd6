// The outcomes of both versions of a canary: those of all clients, and those without any one of them.
import {
  clientColumns,
  clientGroups,
  clientRowLength,
  clientRowOf,
  latencyColumnOf,
} from '#model/traffic/client-groups.ts'
import {
  addVersionCounts,
  compareFigures,
  countResponses,
  emptyVersionCount,
  latencyBuckets,
  toVersionFigures,
  type VersionCount,
} from '#model/traffic/figures.ts'

/** The counts of both versions for one period. */
export type VersionPair = Readonly<Record<'stable' | 'canary', VersionCount>>

/**
 * The number of one version's requests with each outcome. The fields are those of `VersionCount`.
 * `responses` is the sum of its latencies, and `slow` their upper part.
 */
export type OutcomeCounts = Readonly<
  Record<keyof typeof clientColumns | 'responses' | 'slow', number>
>

/** The outcomes of both versions for one period. */
export type OutcomePair = Readonly<Record<keyof VersionPair, OutcomeCounts>>

/** The indexes of some rows of `VersionCount.clients`, which select a group of clients. */
export type ClientRows = readonly number[]

/** Fewest requests from which a client or a version can be judged. */
export const minRequests = 10

/** A period without traffic. */
export const noCounts: VersionPair = {
  stable: emptyVersionCount(''),
  canary: emptyVersionCount(''),
}

/**
 * Returns the outcomes of a version without some clients.
 *
 * @param firstSlow - A bucket of the latencies. With `leftOut`, it is a result of `alignLatencyBucket`.
 */
export function outcomesOf(
  count: VersionCount,
  leftOut: ClientRows = [],
  firstSlow: number = latencyBuckets,
): OutcomeCounts {
  // A node may report more in a row than in the total.
  const without = (total: number, from: number, to = from + 1): number => {
    let rest = total
    for (const row of leftOut) {
      for (let at = from; at < to; at++) rest -= count.clients[row * clientRowLength + at] ?? 0
    }
    return Math.max(0, rest)
  }
  const responsesFrom = (bucket: number): number =>
    without(countResponses(count, bucket), latencyColumnOf(bucket), clientRowLength)
  return {
    requests: without(count.requests, clientColumns.requests),
    errors: without(count.errors, clientColumns.errors),
    rejected: without(count.rejected, clientColumns.rejected),
    noResponse: without(count.noResponse, clientColumns.noResponse),
    late: without(count.late, clientColumns.late),
    redirected: without(count.redirected, clientColumns.redirected),
    unfinished: without(count.unfinished, clientColumns.unfinished),
    finished: without(count.finished, clientColumns.finished),
    empty: without(count.empty, clientColumns.empty),
    responses: responsesFrom(0),
    slow: responsesFrom(firstSlow),
  }
}

/** Applies `outcomesOf` to both versions. */
export const outcomesOfPair = (
  { stable, canary }: VersionPair,
  leftOut?: ClientRows,
  firstSlow?: number,
): OutcomePair => ({
  stable: outcomesOf(stable, leftOut, firstSlow),
  canary: outcomesOf(canary, leftOut, firstSlow),
})

/** Counts the attempts that were abandoned, or that still wait. */
export const countMissing = ({ noResponse, late }: OutcomeCounts): number =>
  Math.max(0, noResponse - late)

/** Counts all attempts, with or without an outcome. */
export const countSent = (outcomes: OutcomeCounts): number =>
  outcomes.requests + countMissing(outcomes)

/**
 * Returns for each group of clients what a test must be able to do without. That is always the requests
 * whose version the client has chosen. The others reach both versions by chance, so they are a fair
 * comparison, and stay if the service has no other clients. On internal ports they are in no group, and always stay.
 *
 * @param totals - Those of the cluster, since the canary began.
 * @param mayOnlyClientDecide - If false, its requests are always left out.
 */
export function listSingleClients(
  { stable, canary }: VersionPair,
  mayOnlyClientDecide: boolean,
): ClientRows[] {
  const groups = Array.from({ length: clientGroups }, (_, group) => [
    clientRowOf(group, true),
    clientRowOf(group, false),
  ])
  const cellOf = (at: number): number => (stable.clients[at] ?? 0) + (canary.clients[at] ?? 0)
  const sent = groups.map((rows) =>
    rows
      .map((row) => row * clientRowLength)
      .reduce(
        (sum, at) =>
          sum + cellOf(at + clientColumns.requests) + cellOf(at + clientColumns.noResponse),
        0,
      ),
  )
  const total = stable.requests + stable.noResponse + canary.requests + canary.noResponse
  return groups.map((rows, group) =>
    !mayOnlyClientDecide || total - (sent[group] ?? 0) >= minRequests ? rows : rows.slice(0, 1),
  )
}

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
