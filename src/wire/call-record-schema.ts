import * as z from 'zod'
import { callRetentionMs, maxRecordedCalls, type CallRecord } from '#model/calls/call-record.ts'

const name = z.string().max(256)
const timeMs = z.number().min(0).max(8e15)

/** Validates a node's record of calls, from its disk or from its response. */
export const callRecordSchema: z.ZodType<CallRecord> = z.object({
  atMs: timeMs,
  watchedMs: z.number().min(0).max(callRetentionMs),
  missedAtMs: timeMs.nullable(),
  calls: z
    .array(
      z.object({
        network: name,
        from: name,
        isFromContainer: z.boolean(),
        to: name,
        protocol: z.enum(['tcp', 'udp']),
        port: z.int().min(1).max(65_535),
        isRefused: z.boolean(),
        tries: z.int().min(0),
        lastAtMs: timeMs,
      }),
    )
    .max(maxRecordedCalls),
})
