// Reads the options of one Traefik object, whether they come from labels or from the dynamic file.
import { RE2JS } from 're2js'
import { parseIpRange } from '#mesh/base/ip-address.ts'
import { nearMatch } from '../../../formats/did-you-mean.ts'
import { parseGoDuration } from '../../../formats/units.ts'

/** A dotted path such as `stripPrefix.prefixes`, and its value. Only a file has real lists. */
export type OptionEntry = readonly [path: string, value: string | readonly string[]]

/** Go's `strconv.ParseBool`. Returns null for any other text. */
export function parseGoBool(text: string): boolean | null {
  if (['1', 't', 'T', 'true', 'True', 'TRUE'].includes(text)) return true
  return ['0', 'f', 'F', 'false', 'False', 'FALSE'].includes(text) ? false : null
}

const maxPatternLength = 2048

/** @returns Why the text is not an RE2 pattern that the ingress accepts, or null if it is one. */
export function findPatternError(pattern: string): string | null {
  if (pattern.length > maxPatternLength) return `it is longer than ${maxPatternLength} characters`
  if (expandedLength(pattern) > maxPatternLength) {
    return `with its repetitions written out, it is longer than ${maxPatternLength} characters`
  }
  try {
    RE2JS.compile(pattern)
    return null
  } catch (error) {
    return error instanceof Error ? error.message : 'it is not a regular expression'
  }
}

/**
 * Matches one token of a regular expression: a repetition count, an escape, a character class or
 * one character.
 */
const patternPart = /\{(\d+),?(\d*)\}|\\[pPx]\{\w*\}|\\.|\[\^?\]?(?:\\.|[^\]\\])*\]|./gs

/** Estimates the size of a compiled pattern, with which the time to compile and to match it grows. */
function expandedLength(pattern: string): number {
  const groupStarts: number[] = []
  let length = 0
  let lastStart = 0
  for (const [part, min, max] of pattern.matchAll(patternPart)) {
    if (min !== undefined) length += (length - lastStart) * Math.max(0, Number(max || min) - 1)
    else if (part === '(') groupStarts.push(length)
    else lastStart = part === ')' ? (groupStarts.pop() ?? 0) : length++
    if (length > maxPatternLength) break
  }
  return length
}

/** Whether the text is a token of RFC 9110 §5.6.2, such as a field name. */
export const isToken = (text: string): boolean => /^[\w!#$%&'*+.^`|~-]+$/.test(text)

/** Divides entries by the first segment of their paths. As in Traefik, its case does not matter. */
export function groupEntries(entries: readonly OptionEntry[]): [string, OptionEntry[]][] {
  const groups = new Map<string, [string, OptionEntry[]]>()
  for (const [path, value] of entries) {
    const [name = ''] = path.split('.', 1)
    const [, group] = groups.getOrInsertComputed(name.toLowerCase(), () => [name, []])
    group.push([path.slice(name.length + 1), value])
  }
  return [...groups.values()]
}

/**
 * Typed access to options by their paths in lower case. A getter never throws: it records an error
 * and returns a default. Errors do not quote values, which may be password hashes.
 */
export class OptionReader {
  /** Options that are accepted but have no effect. */
  readonly warnings: string[] = []
  /** Problems for which a new dynamic file is refused, while the object of a stored one goes on working. */
  readonly objections: string[] = []
  readonly #errors: string[] = []
  readonly #prefix: string
  readonly #unread = new Map<string, OptionEntry>()
  readonly #knownPaths: string[] = []
  readonly #skippedPaths: string[] = []

  /** @param prefix - The path of the object, for messages. */
  constructor(prefix: string, entries: readonly OptionEntry[]) {
    this.#prefix = prefix
    for (const entry of entries) this.#unread.set(entry[0].toLowerCase(), entry)
  }

  /** Returns all errors, including one for each option that no getter has asked for. */
  finish(): string[] {
    const unknown = [...this.#unread.values()].slice(0, 5).map(([path]) => {
      const match = nearMatch(path.toLowerCase(), this.#knownPaths)
      return `${this.#name(path)} is unknown${match ? ` (did you mean ${match}?)` : ''}`
    })
    return [...unknown, ...this.#errors]
  }

  /** Names the options that no getter has asked for, by the first `depth` segments of their paths. */
  unreadOptions(depth: number): string[] {
    const paths = [...this.#unread.values()].map(([path]) => path.split('.', depth).join('.'))
    return [...new Map(paths.map((path) => [path.toLowerCase(), this.#name(path)])).values()]
  }

  /**
   * Names the options that no getter has asked for, so that `finish` no longer reports them. It
   * leaves out an empty section whose options are known.
   */
  takeUnknown(): string[] {
    const known = [...this.#knownPaths, ...this.#skippedPaths]
    const isSection = (key: string): boolean => known.some((it) => it.startsWith(`${key}.`))
    const unknown = [...this.#unread].filter(([key]) => !isSection(key))
    this.#unread.clear()
    return unknown.map(([, [path]]) => this.#name(path))
  }

  reject(path: string, reason: string): void {
    this.#errors.push(`${this.#name(path)} ${reason}`)
  }

  warn(path: string, reason: string): void {
    this.warnings.push(`${this.#name(path)} ${reason}`)
  }

  /** Whether an unread option has this path, or lies below it. */
  has(path: string): boolean {
    return this.#below(path).length > 0
  }

  /** Accepts these options and all below them. Returns whether there were any. */
  skip(...paths: readonly string[]): boolean {
    this.#skippedPaths.push(...paths)
    const keys = paths.flatMap((path) => this.#below(path))
    for (const key of keys) this.#unread.delete(key)
    return keys.length > 0
  }

  /** Accepts an option if it is an empty list. Returns whether it is. */
  skipEmptyList(path: string): boolean {
    const value = this.#unread.get(path)?.[1]
    return Array.isArray(value) && value.length === 0 && this.skip(path)
  }

  /** Accepts these options with a warning. */
  ignore(...paths: readonly string[]): void {
    for (const path of paths) if (this.skip(path)) this.warn(path, 'is not supported, and ignored')
  }

  /** Records an objection if the option is set. */
  objectTo(path: string, reason: string): void {
    if (this.skip(path)) this.objections.push(`${this.#name(path)} ${reason}`)
  }

  /** Rejects these options, because ignoring them would be unsafe. */
  refuse(...paths: readonly string[]): void {
    for (const path of paths) if (this.skip(path)) this.reject(path, 'is not supported')
  }

  /**
   * Reads an option as text, or returns an empty string if it is absent. Line breaks become spaces,
   * as in Go's header fields.
   */
  text(path: string): string {
    const value = this.#take(path) ?? ''
    if (typeof value !== 'string') this.reject(path, 'must be one value, not a list')
    return typeof value === 'string' ? this.#clean(path, value) : ''
  }

  required(path: string): string {
    const value = this.text(path)
    if (value === '') this.reject(path, 'is required')
    return value
  }

  /** Reads a list of a file, a comma-separated value, or the labels `PATH[0]`, `PATH[1]`, …. */
  list(path: string): string[] {
    const values = [path, ...this.indexed(path)].flatMap((one) => {
      const value = this.#take(one) ?? []
      return typeof value === 'string' ? value.split(',') : value
    })
    return values.map((value) => this.#clean(path, value)).filter((value) => value !== '')
  }

  /** Returns the paths `PATH[0]`, `PATH[1]`, … that have options, in the order of their numbers. */
  indexed(path: string): string[] {
    const numbers = this.#below(path).flatMap(
      (key) => /^\[(\d+)\]/.exec(key.slice(path.length))?.[1] ?? [],
    )
    return [...new Set(numbers)].sort((a, b) => Number(a) - Number(b)).map((at) => `${path}[${at}]`)
  }

  /** Reads the options below `path` as header fields. Their names keep their case. */
  fields(path: string): [name: string, value: string][] {
    const keys = this.#below(path).filter((key) => key.startsWith(`${path}.`))
    return keys.map((key) => {
      const name = this.#unread.get(key)?.[0].slice(path.length + 1) ?? ''
      if (!isToken(name)) this.reject(key, 'is not a header name')
      return [name, this.text(key)]
    })
  }

  /** Reads a list of header or cookie names, or of methods. */
  tokens(path: string): string[] {
    const names = this.list(path)
    if (!names.every(isToken)) this.reject(path, 'must be a list of names')
    return names
  }

  /** Reads one header or cookie name. */
  token(path: string): string {
    const name = this.text(path)
    if (name !== '' && !isToken(name)) this.reject(path, 'must be a name without separators')
    return name
  }

  /** Reads a list of addresses or CIDRs. */
  ranges(path: string): string[] {
    const ranges = this.list(path)
    const invalid = ranges.find((range) => parseIpRange(range) === null)
    if (invalid !== undefined) this.reject(path, `has ${invalid}, which is no address or CIDR`)
    return ranges
  }

  /** Records an error if `pattern`, a value of the option, is not valid. Returns the pattern. */
  checkPattern(path: string, pattern: string): string {
    const error = findPatternError(pattern)
    if (error !== null) this.reject(path, `is invalid: ${error}`)
    return pattern
  }

  /**
   * Reads a boolean option, or returns `absent` if it is not set. As in Traefik, an empty value is
   * an error here, and for a number or a duration.
   */
  flag(path: string, absent: boolean = false): boolean {
    const isSet = this.#unread.has(path)
    const text = this.text(path)
    const value = isSet ? parseGoBool(text) : absent
    if (value === null) this.reject(path, 'must be true or false')
    return value ?? absent
  }

  /**
   * Whether a section such as `tls` is on. As in Traefik, `true` or an empty value turns it on, and
   * any other value turns it off with all options below it. Without a value, these turn it on.
   */
  section(path: string): boolean {
    if (!this.#unread.has(path)) return this.has(path)
    const text = this.text(path).toLowerCase()
    if (text === '' || text === 'true') return true
    if (text !== 'false') this.warn(path, 'is off, because only true or an empty value turns it on')
    this.skip(path)
    return false
  }

  /** Reads an integer from `min` to `max`. Returns null if the option is absent or invalid. */
  integer(path: string, min: number = 0, max: number = Number.MAX_SAFE_INTEGER): number | null {
    const isSet = this.#unread.has(path)
    const text = this.text(path)
    if (!isSet) return null
    if (/^[+-]?\d+$/.test(text) && Number(text) >= min && Number(text) <= max) return Number(text)
    const isBounded = max < Number.MAX_SAFE_INTEGER
    this.reject(path, `must be an integer${isBounded ? ` from ${min} to ${max}` : ''}`)
    return null
  }

  /** Reads a port, which is text to Traefik. Returns null if it is absent or empty. */
  port(path: string): number | null {
    if (this.#unread.get(path)?.[1] === '') this.skip(path)
    return this.integer(path, 1, 65_535)
  }

  /**
   * Reads a duration, in milliseconds. Returns null if the option is absent. As in Traefik, a plain
   * number means seconds.
   */
  durationMs(path: string): number | null {
    const isSet = this.#unread.has(path)
    const text = this.text(path)
    if (!isSet) return null
    const ms = parseGoDuration(/^\d+$/.test(text) ? `${text}s` : text)
    if (ms !== null && ms >= 0 && ms <= Number.MAX_SAFE_INTEGER) return ms
    this.reject(path, 'must be a duration such as 10s')
    return null
  }

  /**
   * Reads an option that must be one of `choices`. Returns an empty string if the option is absent.
   * Case does not matter.
   */
  choice<const Choice extends string>(path: string, ...choices: Choice[]): Choice | '' {
    const text = this.text(path).toLowerCase()
    const choice = choices.find((one) => one === text)
    if (choice === undefined && text !== '') this.reject(path, `must be ${choices.join(' or ')}`)
    return choice ?? ''
  }

  /** Returns the value unchanged, with its line breaks. */
  verbatim(path: string): readonly string[] {
    return [this.#take(path) ?? []].flat()
  }

  #take(path: string): OptionEntry[1] | undefined {
    this.#knownPaths.push(path)
    const value = this.#unread.get(path)?.[1]
    this.#unread.delete(path)
    return value
  }

  #clean(path: string, value: string): string {
    const text = value.replace(/[\r\n\t]/g, ' ').trim()
    if (/\p{Cc}/u.test(text)) this.reject(path, 'has a control character')
    return text
  }

  #below(path: string): string[] {
    return [...this.#unread.keys()].filter(
      (key) => key.startsWith(path) && ['', '.', '['].includes(key.charAt(path.length)),
    )
  }

  #name(path: string): string {
    return [this.#prefix, path].filter(Boolean).join('.')
  }
}
