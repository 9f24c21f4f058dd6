// Parsers for numeric flag values. Each takes the flag's name, and throws a usage error that names
// the flag if the value is malformed.
import { parseByteSize, parseGoDuration } from '../../formats/units.ts'
import { usage } from '../command-error.ts'

const invalid = (flag: string, text: string, hint: string): Error =>
  usage(`invalid ${flag} ${JSON.stringify(text)}`, hint)

/** Parses a Go duration without a sign, such as `1m30s`, to nanoseconds. */
export function durationNs(flag: string, text: string): number {
  const ms = /^[+-]/.test(text) ? null : parseGoDuration(text)
  if (ms === null) throw invalid(flag, text, 'write it as 10s or 1m30s')
  return Math.round(ms * 1e6)
}

/** Parses a size such as `512m`, `1.5g` or `64MiB` to bytes. */
export function sizeBytes(flag: string, text: string): number {
  const bytes = parseByteSize(text)
  if (bytes === null) throw invalid(flag, text, 'write it as 512m or 1g')
  return bytes
}

/** Parses a number of CPUs, such as `0.5`, to billionths of a CPU. */
export function nanoCpus(flag: string, text: string): number {
  if (/^(?:\d+(?:\.\d{0,9})?|\.\d{1,9})$/.test(text)) return Math.round(Number(text) * 1e9)
  throw invalid(flag, text, 'write it as 0.5 or 2')
}

/** Parses a non-negative integer. */
export function count(flag: string, text: string): number {
  if (/^\d{1,15}$/.test(text)) return Number(text)
  throw invalid(flag, text, 'it must be a whole number, 0 or more')
}
