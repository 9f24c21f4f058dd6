// Durations and sizes in the notation of Docker's flags and labels.

const msPerUnit: Readonly<Record<string, number>> = {
  ns: 1e-6,
  us: 1e-3,
  // Go accepts both U+00B5 (micro sign) and U+03BC (Greek mu).
  µs: 1e-3,
  μs: 1e-3,
  ms: 1,
  s: 1000,
  m: 60_000,
  h: 3_600_000,
  d: 86_400_000,
}

const durationTerm = /(\d+(?:\.\d*)?|\.\d+)(ns|us|\u00b5s|\u03bcs|ms|s|m|h|d)/gy

/**
 * Parses a duration such as `1m30s` or `-1.5h`, with the grammar of Go's `time.ParseDuration`.
 *
 * @param options - `allowDays` also accepts the unit `d` (24 hours), which Go lacks.
 * @returns Milliseconds, possibly fractional or negative, or null if the text is malformed.
 */
export function parseGoDuration(text: string, options?: { allowDays: boolean }): number | null {
  const unsigned = text.replace(/^[+-]/, '')
  if (unsigned === '0') return 0
  let totalMs = 0
  let parsedLength = 0
  for (const [term, amount, unit = ''] of unsigned.matchAll(durationTerm)) {
    if (unit === 'd' && options?.allowDays !== true) return null
    totalMs += Number(amount) * (msPerUnit[unit] ?? 0)
    parsedLength += term.length
  }
  if (parsedLength === 0 || parsedLength < unsigned.length) return null
  return text.startsWith('-') ? -totalMs : totalMs
}

/** Formats a duration in whole seconds, without the units that are zero: `1h30m`, `45s`. */
export function formatGoDuration(durationMs: number): string {
  const seconds = Math.round(durationMs / 1000)
  const parts = { h: Math.floor(seconds / 3600), m: Math.floor(seconds / 60) % 60, s: seconds % 60 }
  const terms = Object.entries(parts).map(([unit, count]) => (count === 0 ? '' : `${count}${unit}`))
  return terms.join('') || '0s'
}

/** Formats nanoseconds as Go does, such as `1h0m0s`. */
export function formatDuration(ns: number): string {
  if (ns === 0) return '0s'
  if (ns < 1e3) return `${ns}ns`
  if (ns < 1e6) return `${ns / 1e3}µs`
  if (ns < 1e9) return `${ns / 1e6}ms`
  const minutes = Math.floor(ns / 60e9)
  const hours = minutes < 60 ? '' : `${Math.floor(minutes / 60)}h`
  return `${hours}${minutes === 0 ? '' : `${minutes % 60}m`}${(ns % 60e9) / 1e9}s`
}

const sizePrefixes = ['', 'k', 'm', 'g', 't', 'p']

/**
 * Parses a size such as `512`, `16k`, `1.5gb` or `64MiB`. As in Docker's memory flags, every prefix
 * is a power of 1024, with or without the `i`.
 *
 * @returns Bytes, rounded down, or null if the text is malformed or the result is not a safe integer.
 */
export function parseByteSize(text: string): number | null {
  const [, amount, prefix = ''] = /^(\d+(?:\.\d+)?) ?([kmgtp]?)(?:i?b)?$/i.exec(text) ?? []
  const bytes = Math.floor(Number(amount) * 1024 ** sizePrefixes.indexOf(prefix.toLowerCase()))
  return Number.isSafeInteger(bytes) ? bytes : null
}

const units = ['B', 'KiB', 'MiB', 'GiB', 'TiB', 'PiB']

/** Formats a size in binary units with four significant digits, such as `1.5KiB`. */
export function humanBytes(bytes: number): string {
  let value = bytes
  let unit = 0
  while (value >= 1024 && unit < units.length - 1) {
    value /= 1024
    unit++
  }
  return `${Number(value.toPrecision(4))}${units[unit]}`
}

const second = 1000
const minute = 60 * second
const hour = 60 * minute
const day = 24 * hour

/** Formats a duration approximately, such as `about an hour`. */
export function humanDuration(ms: number): string {
  if (ms < second) return 'less than a second'
  if (ms < 2 * second) return '1 second'
  if (ms < minute) return `${Math.floor(ms / second)} seconds`
  if (ms < 2 * minute) return 'about a minute'
  if (ms < hour) return `${Math.floor(ms / minute)} minutes`
  if (ms < 1.5 * hour) return 'about an hour'
  if (ms < 2 * day) return `${Math.round(ms / hour)} hours`
  if (ms < 14 * day) return `${Math.floor(ms / day)} days`
  if (ms < 60 * day) return `${Math.floor(ms / (7 * day))} weeks`
  if (ms < 730 * day) return `${Math.floor(ms / (30 * day))} months`
  return `${Math.floor(ms / (365 * day))} years`
}
