// Which logs of ended tasks a node keeps.

/** The end of one task's log, as a node keeps it. */
export interface SavedLog {
  readonly taskId: string
  readonly serviceId: string
  readonly slot: number
  readonly specVersion: number
  /** `first` is a failure that begins a series. It is the last to make room for other logs. */
  readonly outcome: 'stopped' | 'failed' | 'first'
  readonly endedAtMs: number
  /** When the log was copied, and later when its task was removed. Its age counts from then. */
  readonly atMs: number
  readonly bytes: number
}

/** A task whose container has run and has ended. */
export interface EndedTask extends Omit<SavedLog, 'outcome' | 'atMs' | 'bytes'> {
  /** Whether it ended by itself although it should have gone on. */
  readonly hasFailed: boolean
}

interface LogLimit {
  readonly logs: number
  readonly bytes: number
}

/** The most that is kept of one task, of one service on a node, and on a node. */
export const savedLogLimits: {
  readonly task: { readonly lines: number; readonly bytes: number }
  readonly service: LogLimit
  readonly node: LogLimit
} = {
  task: { lines: 2000, bytes: 256 * 1024 },
  service: { logs: 100, bytes: 16 * 1024 * 1024 },
  node: { logs: 5000, bytes: 128 * 1024 * 1024 },
}

const retentionMs = 7 * 24 * 3_600_000

/** A failure begins a new series if the same version of its service has not failed for this long. */
const seriesGapMs = 3_600_000

/** Whether the failure of a task is the first of a series, such as a crash loop. */
export const isFirstFailure = (
  logs: readonly SavedLog[],
  { serviceId, specVersion, endedAtMs }: Omit<EndedTask, 'hasFailed'>,
): boolean =>
  !logs.some(
    (log) =>
      log.serviceId === serviceId &&
      log.specVersion === specVersion &&
      log.outcome !== 'stopped' &&
      Math.abs(endedAtMs - log.endedAtMs) < seriesGapMs,
  )

/** Lists the logs that are too old, or beyond the limit of their service or of the node. */
export function findSurplusLogs(logs: readonly SavedLog[], nowMs: number): SavedLog[] {
  const recent = logs.filter(({ atMs }) => nowMs - atMs < retentionMs)
  const byService = Map.groupBy(recent, ({ serviceId }) => serviceId)
  const candidates = [...byService.values()].flatMap((own) => fitInto(own, savedLogLimits.service))
  const retained = new Set(fitInto(candidates, savedLogLimits.node))
  return logs.filter((log) => !retained.has(log))
}

/** Selects the first failures and then the other logs, each from the newest on, up to a limit. */
function fitInto(logs: readonly SavedLog[], limit: LogLimit): SavedLog[] {
  const rank = ({ outcome }: SavedLog): number => (outcome === 'first' ? 0 : 1)
  let bytes = 0
  return logs
    .toSorted((left, right) => rank(left) - rank(right) || right.endedAtMs - left.endedAtMs)
    .filter((log, index) => (bytes += log.bytes) <= limit.bytes && index < limit.logs)
}
