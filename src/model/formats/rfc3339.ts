// Timestamps as the Docker Engine API writes and accepts them (RFC 3339 §5.6).
import { orNull } from '#mesh/base/mesh-error.ts'

/** The end of the year 9999. RFC 3339 has four digits for the year, so later times are clamped. */
const maxEpochMs = 253_402_300_799_999
const maxEpochNs = BigInt(maxEpochMs) * 1_000_000n

/**
 * Matches the shape of an RFC 3339 time. Temporal also accepts ISO 8601 forms that RFC 3339 does
 * not, so the shape is checked first.
 */
const rfc3339Pattern = /^\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(?:\.\d{1,9})?(?:Z|[+-]\d\d:\d\d)$/i

/** Formats a time in UTC with three decimals: `2026-11-24T22:26:42.007Z`. */
export const formatRfc3339 = (epochMs: number): string =>
  new Date(Math.min(Math.floor(epochMs), maxEpochMs)).toISOString()

/** Formats a time in UTC with nine decimals, as in Docker's logs. Such strings sort by time. */
export const formatRfc3339Nano = (epochNs: bigint): string =>
  new Temporal.Instant(epochNs < maxEpochNs ? epochNs : maxEpochNs).toString({
    fractionalSecondDigits: 9,
  })

/** Converts milliseconds to nanoseconds. A fraction of a millisecond is dropped. */
export const msToNs = (ms: number): bigint => BigInt(Math.floor(ms)) * 1_000_000n

/** @returns Milliseconds since the Unix epoch, or null if the text is not a valid RFC 3339 time. */
export const parseRfc3339 = (text: string): number | null =>
  parseInstant(text)?.epochMilliseconds ?? null

/**
 * Parses the `since` or `until` parameter of a query: Unix seconds with an optional fraction, or
 * RFC 3339.
 *
 * @returns Nanoseconds since the Unix epoch, or null if the text is malformed.
 */
export function parseTimestampNs(text: string): bigint | null {
  const [, seconds, fraction = ''] = /^(\d{1,12})(?:\.(\d+))?$/.exec(text) ?? []
  if (seconds !== undefined) return BigInt(seconds + fraction.padEnd(9, '0').slice(0, 9))
  return parseInstant(text)?.epochNanoseconds ?? null
}

function parseInstant(text: string): Temporal.Instant | null {
  if (!rfc3339Pattern.test(text)) return null
  // A field may be out of range, such as month 13.
  return orNull(() => Temporal.Instant.from(text))
}
