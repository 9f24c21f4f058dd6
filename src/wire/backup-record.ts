// Validates the records in which nodes report on backup runs. An invalid one is treated as absent.

import * as z from 'zod'
import type { Json } from '#mesh/base/json.ts'
import { maxListedBackups, maxRunErrorLength, type RunRecord } from '#model/backup/run-record.ts'

const amount = z.number().nonnegative()

const backup = z.object({
  ID: z.string().regex(/^[\da-f]{8}$/),
  AtMs: amount.max(8e15),
  Bytes: amount.exactOptional(),
  IsDump: z.literal(true).exactOptional(),
  VerifiedAtMs: amount.max(8e15).exactOptional(),
})

const runRecord: z.ZodType<RunRecord> = z.union([
  z.object({ Result: z.literal('needs-stop') }),
  z.object({
    Result: z.enum(['succeeded', 'failed', 'empty']),
    Error: z.string().max(maxRunErrorLength).exactOptional(),
    Backups: z.array(backup).max(maxListedBackups).exactOptional(),
  }),
])

/** Decodes the value of a `backup/<run>/<volume>` record. Returns null if it is invalid. */
export const decodeRunRecord = (json: Json): RunRecord | null =>
  runRecord.safeParse(json).data ?? null
