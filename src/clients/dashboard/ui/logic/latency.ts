// When a request or a replica counts as slow.

/** The time from which a request is slow. */
export const slowMs = 500
/** The least delay that a page points out. */
export const noticeableMs = 100
/** How many times longer than its peers a slow replica takes. */
const outlierFactor = 3

/** Returns the lower median, or 0 for no values. */
export const medianOf = (values: readonly number[]): number =>
  values.toSorted((a, b) => a - b)[(values.length - 1) >> 1] ?? 0

/** Lists the replicas that answer much later than is typical of all. */
export function findSlowReplicas(latenciesMs: ReadonlyMap<string, number>): string[] {
  const typicalMs = medianOf([...latenciesMs.values()])
  const limitMs = Math.max(typicalMs * outlierFactor, typicalMs + noticeableMs)
  return [...latenciesMs].flatMap(([name, ms]) => (ms >= limitMs ? name : []))
}
