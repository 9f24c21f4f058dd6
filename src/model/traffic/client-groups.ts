// The layout of `VersionCount.clients`. It divides the counts of a version by a hash of the client's
// address, so that the leader can leave out any one client, whichever nodes and threads it has used.
import { fnv1a } from '#mesh/base/hash.ts'

/**
 * The number of groups into which clients are hashed by their address. The clients of one group
 * count as a single client.
 */
export const clientGroups = 8

/**
 * The positions of the counters in a row of `VersionCount.clients`. Each repeats the field of
 * `VersionCount` that has its name.
 */
export const clientColumns = {
  requests: 0,
  errors: 1,
  rejected: 2,
  noResponse: 3,
  late: 4,
  redirected: 5,
  unfinished: 6,
  finished: 7,
  empty: 8,
} as const

/**
 * The layout of a row's remaining columns, which are a coarse copy of `VersionCount.latencies`. The
 * first holds the buckets up to 45 ms, because no faster response is ever slow, and each further
 * column holds half a doubling.
 */
const latencyColumns = { first: 9, count: 22, lastFastBucket: 44, bucketsEach: 4 }

/** The number of columns in a row of `VersionCount.clients`. */
export const clientRowLength: number = latencyColumns.first + latencyColumns.count

/** The length of `VersionCount.clients`. Each group has two rows. */
export const clientCells: number = 2 * clientGroups * clientRowLength

/**
 * Hashes a client's address, as `sourceKeyOf` gives it, to its group. Neighbouring addresses get
 * different groups.
 */
export const clientGroupOf = (source: string): number => (fnv1a(source) >>> 0) % clientGroups

/**
 * Returns the row of `VersionCount.clients` that counts a group's pinned or its unpinned requests.
 *
 * @param isPinned - A cookie or the client's address has selected the version, and not chance.
 */
export const clientRowOf = (group: number, isPinned: boolean): number =>
  2 * group + Number(isPinned)

/** The rows of all requests whose version was not left to chance. */
export const pinnedRows: readonly number[] = Array.from({ length: clientGroups }, (_, group) =>
  clientRowOf(group, true),
)

/** Returns the column that holds a bucket of `VersionCount.latencies`. */
export function latencyColumnOf(bucket: number): number {
  const { first, lastFastBucket, bucketsEach } = latencyColumns
  return first + Math.max(0, Math.ceil((bucket - lastFastBucket) / bucketsEach))
}

/** Returns the first bucket of the column that holds `bucket`. */
export function alignLatencyBucket(bucket: number): number {
  const { lastFastBucket, bucketsEach } = latencyColumns
  return bucket <= lastFastBucket ? 0 : bucket - ((bucket - lastFastBucket - 1) % bucketsEach)
}
