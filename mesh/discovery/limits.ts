import type { Json } from '../base/json.ts'

/** Limits on the records of one writer, and retention times. */
export interface DiscoveryOptions {
  readonly maxRecordsPerNode: number
  readonly maxKeyBytes: number
  /** The maximum size of a value as JSON. */
  readonly maxValueBytes: number
  /**
   * The maximum size of all records of one writer. Chosen so that they fit into one sync response.
   */
  readonly maxBytesPerNode: number
  /**
   * How long a tombstone is kept. A peer that was away for longer receives the writer's full state.
   */
  readonly tombstoneMs: number
  /**
   * How long records of a writer's previous epoch are kept after it restarts. Without this, tasks
   * that it adopts would briefly leave the routes.
   */
  readonly restartGraceMs: number
  /**
   * Longest time after a writer's restart for which its `restoringKey` record can postpone
   * `restartGraceMs`. The grace normally begins when the writer deletes that record.
   */
  readonly maxRestoreMs: number
  /** How many out-of-order version intervals are tracked for each writer. */
  readonly maxGaps: number
}

/** The limits used in production. */
export const discoveryDefaults: DiscoveryOptions = {
  maxRecordsPerNode: 2048,
  maxKeyBytes: 256,
  maxValueBytes: 16 * 1024,
  maxBytesPerNode: 512 * 1024,
  tombstoneMs: 60_000,
  restartGraceMs: 2000,
  maxRestoreMs: 60_000,
  maxGaps: 32,
}

/**
 * Key of the record that a restarted writer publishes while it finds out which of its earlier
 * records are still true. Peers keep the earlier records meanwhile.
 */
export const restoringKey = 'node/restoring'

const beyondAscii = /[^\0-\x7f]/

/** Returns the length of `text` in UTF-8. */
export function utf8Bytes(text: string): number {
  // Fast path. This runs for every received record, and nearly all text is ASCII.
  if (!beyondAscii.test(text)) return text.length
  let bytes = 0
  for (const character of text) {
    const point = character.codePointAt(0) ?? 0
    if (point < 0x80) bytes += 1
    else if (point < 0x800) bytes += 2
    else if (point < 0x10000) bytes += 3
    else bytes += 4
  }
  return bytes
}

/** Returns the size of `value` as UTF-8 JSON. */
export const jsonBytes = (value: Json): number => utf8Bytes(JSON.stringify(value))

/** An allowance for a record's version and punctuation on the wire. */
export const overheadBytes = 32

/** Returns the size that a record counts against the limits. */
export const recordBytes = (key: string, value: Json): number =>
  utf8Bytes(key) + jsonBytes(value) + overheadBytes
