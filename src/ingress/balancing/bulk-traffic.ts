// Which streams of a tunnel, and which flows of the overlay, belong on a bulk connection. As in
// FQ-CoDel (RFC 8290 §1.3), traffic is sparse until it builds a queue.

/**
 * The backlog, counted in writes, from which traffic is bulk. A write takes about 5 ms, so this is
 * 40 ms.
 */
const backlogWrites = 8
/**
 * Upper bound of the backlog from which traffic is bulk. On a fast path, a source is paused before
 * its backlog is much larger.
 */
const maxBacklogBytes = 256 * 1024
/**
 * The least that a stream or flow must send per second to stay bulk. Less delays nothing, even on a
 * slow link.
 */
const minBulkBytes = 8 * 1024

/** Returns the backlog from which traffic is bulk, on a connection with this write budget. */
export const bulkBacklogBytes = (writeBudgetBytes: number): number =>
  Math.min(backlogWrites * writeBudgetBytes, maxBacklogBytes)

/** What a stream or flow has sent on a bulk connection. */
export interface BulkUsage {
  /** The bytes sent since the last review. */
  sentBytes: number
  /** Whether it moved to this connection since the last review, so that `sentBytes` says little. */
  isNew: boolean
}

/**
 * Reviews the users of one bulk connection, and restarts their counts. Call it every second.
 *
 * @returns Those that have become sparse: they sent little, or far less than the others. They would
 *   only wait behind those.
 */
export function reviewBulkUsage<Usage extends BulkUsage>(usages: readonly Usage[]): Usage[] {
  const meanBytes = usages.reduce((sum, { sentBytes }) => sum + sentBytes, 0) / usages.length
  const thresholdBytes = Math.max(minBulkBytes, meanBytes / 4)
  const sparse = usages.filter(({ isNew, sentBytes }) => !isNew && sentBytes < thresholdBytes)
  for (const usage of usages) {
    usage.sentBytes = 0
    usage.isNew = false
  }
  return sparse
}
