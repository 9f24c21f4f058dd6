// Validates the records in which nodes report on backup runs. An invalid one is treated as absent.

import * as z from 'zod'
import type { Json } from '#mesh/base/json.ts'
import { maxFoundBackups, maxRemovedBackups, maxRunErrorLength } from '#model/backup/run-record.ts'
import { maxMissingBackups, maxUnpausedWriters, type RunRecord } from '#model/backup/run-record.ts'
import { remedySchema } from './remedy-schema.ts'

const amount = z.number().nonnegative()

const id = z.string().regex(/^[\da-f]{8}$/)
const snapshot = { ID: id, AtMs: amount.max(8e15) }
const containerNames = z.array(z.string().regex(/^[\w.-]{1,100}$/)).max(maxUnpausedWriters)
const error = z.string().max(maxRunErrorLength).exactOptional()

const found = z.object({
  ...snapshot,
  Folder: z.string().max(200).exactOptional(),
  IsDump: z.literal(true).exactOptional(),
})

/** Validates a `RunRecord`. */
export const runRecordSchema: z.ZodType<RunRecord> = z.union([
  z.object({ Result: z.literal('needs-stop') }),
  z.object({ Result: z.literal('copied') }),
  z.object({ Result: z.literal('uploading') }),
  z.object({
    Result: z.literal('stored'),
    ...snapshot,
    Bytes: amount.exactOptional(),
    UnpausedWriters: containerNames.exactOptional(),
    Error: error,
  }),
  z.object({
    Result: z.enum(['succeeded', 'failed', 'empty']),
    Error: error,
    Remedy: remedySchema,
    Upload: z.enum(['full', 'failed']).exactOptional(),
    IsInterrupted: z.literal(true).exactOptional(),
    IsVerified: z.literal(true).exactOptional(),
    Removed: z.array(id).max(maxRemovedBackups).exactOptional(),
    Missing: z.array(id).max(maxMissingBackups).exactOptional(),
    Unreadable: z.array(id).max(maxMissingBackups).exactOptional(),
    Found: z.array(found).max(maxFoundBackups).exactOptional(),
  }),
])

/** Decodes the value of a `backup/<run>/<volume>` record. Returns null if it is invalid. */
export const decodeRunRecord = (json: Json): RunRecord | null =>
  runRecordSchema.safeParse(json).data ?? null
