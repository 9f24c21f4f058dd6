// Validates the messages of `tap.ts`. It is a file of its own, so that a worker thread of the ingress loads no schema library.
import * as z from 'zod'
import {
  escapeTapText,
  maxEarlierPerKind,
  maxHistoryLines,
  maxTapLines,
  notableKinds,
} from './tap-limits.ts'

const names = z.array(z.string()).readonly()

const filter = z.object({
  /** A request matches if it has one of these services or one of these routes. */
  target: z.object({ services: names, routes: names }).optional(),
  routes: names.optional(),
  /** In lower case, without a port. */
  host: z.string().optional(),
  statuses: z.array(z.object({ from: z.int(), to: z.int() })).optional(),
  pathPrefix: z.string().optional(),
  /** An address, a subnet, or the name of a calling service. */
  client: z.string().optional(),
  minDurationMs: z.number().optional(),
  /** It selects only among the earlier requests. */
  requestId: z.string().optional(),
})

/** Validates a `TapPoll`. */
export const tapPollSchema = z.object({
  tap: z.string().max(64),
  filter,
  /** The most requests to collect until the next poll. 0 closes the tap. */
  maxLines: z.int().min(0).max(maxTapLines),
})

const text = z.string().transform(escapeTapText)
const figure = z.number().min(0).max(1e12)
/** A middleware of a route. The last has `fromEnd` 1, because a redirect may precede the router's own. */
const step = z.object({ kind: text, fromEnd: z.int().min(1) }).nullable()

const line = z.object({
  /** The time since the request ended, so that the nodes' clocks need not agree. */
  ageMs: figure,
  requestId: text,
  client: text,
  caller: text,
  method: text,
  host: text,
  path: text,
  /** Empty if the request has none. Absent if it was not recorded. */
  userAgent: text.exactOptional(),
  status: z.int().min(0).max(999),
  route: text,
  service: text,
  task: text,
  taskNode: text,
  /** The slot of a kept request's task, which the catalog may have dropped since. */
  taskSlot: figure.exactOptional(),
  stoppedAt: step,
  slowestStep: step,
  reason: text,
  retries: figure,
  guardsMs: figure,
  waitMs: figure,
  connectMs: figure,
  answerMs: figure,
  sendMs: figure,
  notable: z.enum(notableKinds).nullable(),
})

/** Validates a `HistoryRecord`, and escapes its texts. */
export const historyRecordSchema = line.omit({ ageMs: true }).extend({
  /** The node's wall-clock time. */
  endedAtMs: z.int().min(0),
  /** How many earlier requests of its site and kind have no record, and when the first of them ended. */
  leftOut: z.object({ count: figure, sinceMs: z.int().min(0) }).exactOptional(),
})

/** Validates a `HistoryQuery`. It has ages, so that the nodes' clocks need not agree. */
export const historyQuerySchema = z.object({
  filter,
  minAgeMs: z.number(),
  maxAgeMs: z.number(),
  maxLines: z.int().min(1).max(maxHistoryLines),
})

/** Validates a `HistoryReport`. */
const historyReportSchema = z.object({
  lines: z.array(line).max(maxHistoryLines),
  /** How many further records have matched. */
  dropped: figure,
  /** How many requests of the selected sites have no record. It may count some from outside the period. */
  leftOut: figure,
  /** Why the node cannot tell. */
  gap: z.enum(['history-off', 'history-unreadable']).nullable(),
})

/** Validates a `TapReport`, and escapes its texts. */
export const tapReportSchema = z.object({
  lines: z.array(line).max(maxTapLines),
  /** Requests from before the tap. Only the poll that opens the tap gets any. */
  earlier: z.array(line).max(notableKinds.length * maxEarlierPerKind),
  /** How many further requests have matched. */
  dropped: figure,
  /** Why an unknown number of requests is missing. */
  gap: z.enum(['no-ingress', 'old-ingress', 'silent', 'too-many-taps']).nullable(),
  /** The daemon's answer to a `HistoryQuery` that came with the poll. A node of 1.4 gives none. */
  history: historyReportSchema.exactOptional(),
})
