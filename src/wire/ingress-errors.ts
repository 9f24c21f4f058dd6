// Why requests and TLS handshakes have failed, for `meshctl ingress errors` and the metrics.
import * as z from 'zod'
import { asData, printable } from '#mesh/base/mesh-error.ts'
import type { IngressError } from '#model/responses/extensions.ts'

/** One failed request or handshake. */
export type IngressErrorEvent = Omit<IngressError, 'Count' | 'LastAtMs'>

/** The reason of an error response that the ingress has only passed on. */
export const sentByTask = 'the application itself sent this status'

const maxReasons = 128
const maxRowsPerReason = 8
const maxTextLength = 256

/** A client chooses host names and subjects, and a worker can report any text. */
const text = z.string().overwrite((value) => asData(printable(value)).slice(0, maxTextLength))

/** Validates the rows of an `ErrorTable`. */
export const ingressErrorsSchema: z.ZodType<readonly IngressError[]> = z
  .array(
    z.object({
      Status: text,
      Reason: text,
      Target: text,
      Detail: text,
      Client: text,
      Count: z.int().min(0),
      LastAtMs: z.number().min(0).max(8e15),
    }),
  )
  .max(maxReasons * (maxRowsPerReason + 1))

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
