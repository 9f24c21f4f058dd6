// Parsers for flag values. Each takes the flag's name, and throws a usage error that names the flag
// if the value is malformed.
import { keyValueMap, splitKeyValue } from '#model/formats/key-value.ts'
import { splitShellWords } from '#model/formats/shell-words.ts'
import { parseByteSize, parseGoDuration } from '#model/formats/units.ts'
import { invalidValue, usageError } from '../session/command-error.ts'
import type { CliIo } from '../session/session.ts'

/**
 * Parses a Go duration without a sign, such as `1m30s`, to nanoseconds.
 *
 * @throws CommandError (usage) if it is not such a duration.
 */
export function parseDurationNs(flag: string, text: string): number {
  const ms = /^[+-]/.test(text) ? null : parseGoDuration(text)
  if (ms === null) throw invalidValue(flag, text, 'write it as 10s or 1m30s')
  return Math.round(ms * 1e6)
}

/**
 * Parses a size such as `512m`, `1.5g` or `64MiB` to bytes.
 *
 * @throws CommandError (usage) if it is not a size.
 */
export function parseSizeBytes(flag: string, text: string): number {
  const bytes = parseByteSize(text)
  if (bytes === null) throw invalidValue(flag, text, 'write it as 512m or 1g')
  return bytes
}

/**
 * Parses a number of CPUs, such as `0.5`, to billionths of a CPU.
 *
 * @throws CommandError (usage) if it is not such a number.
 */
export function parseNanoCpus(flag: string, text: string): number {
  if (/^(?:\d+(?:\.\d{0,9})?|\.\d{1,9})$/.test(text)) return Math.round(Number(text) * 1e9)
  throw invalidValue(flag, text, 'write it as 0.5 or 2')
}

/**
 * Parses a non-negative integer.
 *
 * @throws CommandError (usage) if it is not one.
 */
export function parseCount(flag: string, text: string): number {
  if (/^\d{1,15}$/.test(text)) return Number(text)
  throw invalidValue(flag, text, 'use a whole number, 0 or more')
}

/**
 * Parses `key=value` entries. A bare `key` has an empty value.
 *
 * @throws CommandError (usage) if an entry is malformed.
 */
export function parsePairs(flag: string, entries: readonly string[]): Record<string, string> {
  const malformed = entries.find((entry) => splitKeyValue(entry)[0] === '')
  if (malformed !== undefined) throw invalidValue(flag, malformed, 'write it as key=value')
  return keyValueMap(entries)
}

/** Returns `items` without those in `removed`. */
export const without = (items: readonly string[], removed: readonly string[]): string[] =>
  items.filter((item) => !removed.includes(item))

/**
 * Checks that a flag's value is one of `choices`.
 *
 * @throws CommandError (usage) if it is not.
 */
export function oneOf<const Choice extends string>(
  flag: string,
  text: string,
  choices: readonly Choice[],
): Choice {
  const choice = choices.find((candidate) => candidate === text)
  if (choice !== undefined) return choice
  throw usageError(`invalid ${flag} ${text}`, `use ${choices.join(' or ')}`)
}

/**
 * Splits a command into words, as Docker's CLI does.
 *
 * @throws CommandError (usage) if a quote or an escape is unfinished.
 */
export function parseWords(flag: string, text: string): readonly string[] {
  const split = splitShellWords(text)
  if (split !== null) return split.words
  throw invalidValue(flag, text, 'close the quote, or remove the trailing backslash')
}

/**
 * Splits one line of comma-separated values. A quoted field can contain commas.
 *
 * @throws CommandError (usage) if a quote is misplaced.
 */
export function splitCsv(flag: string, line: string): readonly string[] {
  const fields = [...line.matchAll(/(?:^|,)(?:"((?:[^"]|"")*)"|([^",]*))/g)]
  if (fields.map(([all]) => all).join('') !== line) {
    throw invalidValue(flag, line, 'put quotes around a whole field, such as "a=1,2"')
  }
  return fields.map(([, inQuotes, plain]) => inQuotes?.replaceAll('""', '"') ?? plain ?? '')
}

const datePattern =
  /^\d{4}-\d\d-\d\d(?:T\d\d(?::\d\d(?::\d\d(?:\.\d{1,9})?)?)?)?(?:Z|[+-]\d\d:\d\d)?$/

/**
 * Parses `--since` or `--until` to Unix seconds. It accepts a duration before now (`42m`), a date
 * as Docker does, or Unix seconds. An empty value gives undefined.
 *
 * @throws CommandError (usage) if the text has none of these forms.
 */
export function parseTimestamp(
  io: CliIo,
  flag: string,
  text: string | undefined,
): string | undefined {
  if (text === undefined || text === '') return undefined
  if (/^\d+(?:\.\d{1,9})?$/.test(text)) return text
  const agoMs = /^[+-]/.test(text) ? null : parseGoDuration(text, { allowDays: true })
  if (agoMs !== null) return ((io.nowMs() - agoMs) / 1000).toFixed(3)
  const ms = datePattern.test(text) ? Date.parse(completeDate(text)) : NaN
  if (!Number.isNaN(ms)) return (ms / 1000).toFixed(3)
  throw invalidValue(
    `--${flag}`,
    text,
    'use a duration such as 10m, or a date such as 2026-01-02T15:04:05',
  )
}

/**
 * Adds the missing time or minutes to a date. `Date.parse` needs minutes after an hour, and would
 * read a date without a time as UTC.
 */
function completeDate(text: string): string {
  if (/^\d{4}-\d\d-\d\d$/.test(text)) return `${text}T00:00`
  return text.replace(/T(\d\d)(?=Z|[+-]|$)/, 'T$1:00')
}

/** Parses the value of `--availability`. */
export const parseAvailability = (text: string) =>
  oneOf('--availability', text, ['active', 'pause', 'drain'])

/** Parses the value of a flag, unless the flag is absent. */
export const ifGiven = <T>(text: string | undefined, parse: (text: string) => T): T | undefined =>
  text === undefined ? undefined : parse(text)

/** Whether a flag's value is `none` or empty. Both remove a setting that is off by default. */
export const isUnset = (text: string | undefined): boolean => text === 'none' || text === ''
