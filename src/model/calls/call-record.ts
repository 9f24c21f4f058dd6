// A node's record of the calls between containers. Field names go to disk and to managers.

/** All calls from one caller to one port of a service, with one verdict. Names outlast a redeploy; ids would not. */
export interface RecordedCall {
  readonly network: string
  /** The name of a service or a stand-alone container. Empty for a container whose name is not known. */
  readonly from: string
  readonly isFromContainer: boolean
  readonly to: string
  readonly protocol: 'tcp' | 'udp'
  readonly port: number
  readonly isRefused: boolean
  /** The number of refused packets. 0 for an answered call. */
  readonly tries: number
  readonly lastAtMs: number
}

/** What one node has seen. All times are those of its own clock. */
export interface CallRecord {
  /** When the record was last brought up to date. */
  readonly atMs: number
  /** For how long the node has watched, without its outages. At most `callRetentionMs`. */
  readonly watchedMs: number
  /** When calls last went unrecorded, because a limit was reached or the kernel could not be read. */
  readonly missedAtMs: number | null
  readonly calls: readonly RecordedCall[]
}

/** How long a call is kept. More than a month, so that monthly jobs appear. */
export const callRetentionMs: number = 35 * 86_400_000
/** The most calls in the record of one node. */
export const maxRecordedCalls = 8192

/** Returns the record of a node that begins to watch. */
export const emptyCallRecord = (atMs: number): CallRecord => ({
  atMs,
  watchedMs: 0,
  missedAtMs: null,
  calls: [],
})

const keyOf = ({
  network,
  from,
  isFromContainer,
  to,
  protocol,
  port,
  isRefused,
}: RecordedCall): string =>
  [network, from, isFromContainer, to, protocol, port, isRefused].join(' ')

/** Joins the calls that differ only in their time and their tries. */
export function joinCalls<Call extends RecordedCall>(calls: readonly Call[]): Call[] {
  return [...Map.groupBy(calls, keyOf).values()].map((group) =>
    group.reduce((sum, { tries, lastAtMs }) => ({
      ...sum,
      tries: sum.tries + tries,
      lastAtMs: Math.max(sum.lastAtMs, lastAtMs),
    })),
  )
}

/** Adds the record of the time since `record.atMs`, and drops what is too old or too much. */
export function extendCallRecord(record: CallRecord, next: CallRecord): CallRecord {
  const { atMs } = next
  const isRecent = (timeMs: number): boolean => atMs - timeMs < callRetentionMs
  const calls = joinCalls([...record.calls, ...next.calls]).filter((it) => isRecent(it.lastAtMs))
  const isFull = calls.length > maxRecordedCalls
  const missedAtMs = isFull ? atMs : (next.missedAtMs ?? record.missedAtMs)
  return {
    atMs,
    watchedMs: Math.min(record.watchedMs + next.watchedMs, callRetentionMs),
    missedAtMs: missedAtMs !== null && isRecent(missedAtMs) ? missedAtMs : null,
    calls: isFull ? trimCalls(calls) : calls,
  }
}

/** Drops the oldest calls of the callers with the most calls, so that a port scan displaces only itself. */
function trimCalls(calls: readonly RecordedCall[]): RecordedCall[] {
  const newest = calls.toSorted((left, right) => right.lastAtMs - left.lastAtMs)
  const byCaller = Map.groupBy(newest, ({ from, isFromContainer }) => (isFromContainer ? '' : from))
  return [...byCaller.values()]
    .flatMap((own) => own.map((call, rank) => ({ call, rank })))
    .sort((left, right) => left.rank - right.rank)
    .slice(0, maxRecordedCalls)
    .map(({ call }) => call)
}
