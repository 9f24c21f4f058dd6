// Why requests and TLS handshakes have failed, for `meshctl tap --errors` and the metrics.
import type { IngressError } from '#model/responses/extensions.ts'

/** One failed request or handshake. */
export type IngressErrorEvent = Omit<IngressError, 'Count' | 'LastAtMs'>

const maxReasons = 128
const maxRowsPerReason = 8
/** The most rows of an `ErrorTable`. Their schema is in `ingress-counts.ts`, which no worker thread loads. */
export const maxErrorRows = maxReasons * (maxRowsPerReason + 1)

/**
 * Counts equal errors in bounded memory. Each reason keeps its own latest rows, so that a scanner's
 * 404s cannot displace a 502. Older rows are summed as `(others)`, so that no total falls.
 */
export class ErrorTable {
  readonly #reasons = new Map<string, { latest: IngressError[]; others?: IngressError }>()

  get rows(): IngressError[] {
    return [...this.#reasons.values()].flatMap(({ latest, others }) => latest.concat(others ?? []))
  }

  add(error: IngressError): void {
    const key = `${error.Status} ${error.Reason}`
    if (this.#reasons.size >= maxReasons && !this.#reasons.has(key)) return
    const group = this.#reasons.getOrInsert(key, { latest: [] })
    const { latest } = group
    const at = latest.findIndex((it) => it.Target === error.Target && it.Detail === error.Detail)
    if (error.Target === othersRow.Target) group.others = sum(error, group.others)
    else latest.push(sum(error, at < 0 ? undefined : latest.splice(at, 1)[0]))
    const oldest = latest.length > maxRowsPerReason ? latest.shift() : undefined
    if (oldest) group.others = sum({ ...oldest, ...othersRow }, group.others)
  }

  /** Empties the table, and returns its rows as a field of `IngressCounts`. */
  take(): { readonly errors?: IngressError[] } {
    const errors = this.rows
    this.#reasons.clear()
    return errors.length > 0 ? { errors } : {}
  }
}

const othersRow = { Target: '(others)', Detail: '' }

const sum = (later: IngressError, earlier?: IngressError): IngressError =>
  earlier ? { ...later, Count: later.Count + earlier.Count } : later
