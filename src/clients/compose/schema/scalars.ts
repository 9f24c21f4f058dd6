// The shapes of scalars, and of lists and mappings of scalars. A number or a boolean may be written
// as a string, because the result of an interpolation is one.
import type { Json } from '#mesh/base/json.ts'
import { formatDuration, parseByteSize, parseGoDuration } from '#model/formats/units.ts'
import { reject } from '../syntax/diagnostics.ts'
import { resolvePath } from '#model/formats/posix-path.ts'
import type { YamlScalar, YamlValue } from '#model/formats/yaml-tree.ts'
import { dictionary, keepingZero, listOf, type FullShape, type Shape } from './shape.ts'

/**
 * Checks that a value is a scalar other than null.
 *
 * @throws InvalidValueError that names what was `expected` if it is not.
 */
export function scalarOf(value: YamlValue, expected: string): YamlScalar {
  if (value.kind === 'list' || value.kind === 'mapping' || value.kind === 'null') {
    reject(value.at, `must be ${expected}`)
  }
  return value
}

const parsed = <T>(expected: string, parse: (text: string) => T | null): Shape<T> => ({
  read: (value) => parse(scalarOf(value, expected).text) ?? reject(value.at, `must be ${expected}`),
})

/** A string. Both of Docker's tools reject a number in its place. */
export const text: Shape<string> = {
  read(value) {
    const scalar = scalarOf(value, 'a string')
    if (scalar.kind === 'string') return scalar.text
    reject(value.at, `must be a string; write "${scalar.source}" in quotes`)
  },
}

/** Any scalar as a string. It warns if YAML changes a number, such as `1.10` to `1.1`. */
export const scalarText: Shape<string> = keepingZero({
  read(value, { diagnostics }) {
    if (value.kind === 'null') return ''
    const { kind, text: result, source } = scalarOf(value, 'a string or a number')
    if ((kind === 'integer' || kind === 'float') && result !== source) {
      diagnostics.warn(value.at, 'this is read as a number, which changes its text; add quotes')
    }
    return result
  },
})

/** A path, made absolute. */
export const path: Shape<string> = {
  read: (value, scope) => resolvePath(text.read(value, scope), scope),
}

/** A boolean, also in the spellings of YAML 1.1. */
export const flag: Shape<boolean> = parsed('true or false', (word) => {
  if (/^(?:true|yes|y|on)$/i.test(word)) return true
  return /^(?:false|no|n|off)$/i.test(word) ? false : null
})

/** An integer of either sign. */
export const integer: Shape<number> = parsed('a whole number', (word) =>
  /^[-+]?\d{1,15}$/.test(word) ? Number(word) : null,
)

/** An integer that is not negative. */
export const count: Shape<number> = parsed('a whole number, 0 or more', (word) =>
  /^\d{1,15}$/.test(word) ? Number(word) : null,
)

/** A number that is not negative. */
export const decimal: Shape<number> = parsed('a number such as 0.5', (word) =>
  /^(?:\d+\.?\d*|\.\d+)$/.test(word) ? Number(word) : null,
)

/** One of `choices`. An empty string selects the default. */
export const choice = <const Choice extends string>(...choices: Choice[]): Shape<Choice | ''> =>
  parsed(choices.join(' or '), (word) =>
    word === '' ? '' : (choices.find((each) => each === word.toLowerCase()) ?? null),
  )

/** A size in bytes, or -1 for no limit. */
export const byteSize: Shape<number> = {
  ...parsed('a size such as 512m or 1.5g', (word) => {
    if (word === '-1') return -1
    return /i$/i.test(word) ? null : parseByteSize(word.replace(/^\./, '0.'))
  }),
  print: (bytes) => (bytes === 0 ? undefined : String(bytes)),
}

/** A duration in nanoseconds. Beyond Go's units it has days and weeks. */
export const duration: Shape<number> = {
  ...parsed('a duration such as 30s or 1m30s', (word) => {
    const inDays = word.replace(/([\d.]+)w/, (_all, weeks: string) => `${Number(weeks) * 7}d`)
    const ms = parseGoDuration(inDays, { allowDays: true })
    return ms === null || ms < 0 ? null : Math.round(ms * 1e6)
  }),
  print: formatDuration,
}

/** Permission bits. A string is octal, and a number is what YAML makes of it. */
export const fileMode: Shape<number> = {
  read(value, { diagnostics, isSwarmCompatible }) {
    const { kind, text: word, source } = scalarOf(value, 'a mode such as 0440')
    const isNumber = kind === 'integer'
    const mode = isNumber ? Number(word) : Number(word.replace(/^(?:0o)?/, '0o'))
    if (!(mode >= 0 && mode <= 0o7777)) reject(value.at, 'must be a mode such as 0440')
    if (isNumber && /^[4-7][0-7]{2}$/.test(source)) {
      diagnostics.warn(
        value.at,
        `${source} is decimal and means 0${mode.toString(8)}; write 0${source}`,
      )
    }
    if (isNumber || source === word || !/^\d+$/.test(word)) return mode
    if (isSwarmCompatible) return Number(word)
    diagnostics.warnOfDifference(value.at, 'docker stack reads a mode from a variable as decimal')
    return mode
  },
  print: (mode) => `0${mode.toString(8)}`,
}

/** A list of strings. */
export const texts = listOf(text)

/** A string, or a list of strings. */
export const textOrTexts = listOf(text, { allowsSingle: true })

/** Any value, unchecked. It is for keys that have no effect. */
export const anything: Shape<Json> = { read: toJson }

function toJson(value: YamlValue): Json {
  if (value.kind === 'list') return value.items.map(toJson)
  if (value.kind === 'mapping') {
    return Object.fromEntries([...value.entries].map(([key, entry]) => [key, toJson(entry)]))
  }
  if (value.kind === 'string') return value.text
  if (value.kind === 'null') return null
  return value.kind === 'boolean' ? value.text === 'true' : Number(value.text)
}

/** Rewrites a list of `name=value` as a mapping. The value of a name alone is null. */
export function pairsAsMapping(value: YamlValue): YamlValue {
  if (value.kind !== 'list') return value
  const entries = value.items.map((item): [string, YamlValue] => {
    const scalar = scalarOf(item, 'a string such as name=value')
    const [, name = '', rest] = /^([^=]*)(?:=(.*))?$/s.exec(scalar.text) ?? []
    return [name, { ...scalar, kind: rest === undefined ? 'null' : 'string', text: rest ?? '' }]
  })
  return { kind: 'mapping', entries: new Map(entries), at: value.at }
}

const textMapping = dictionary(scalarText)

/** Labels and options: a mapping, or a list of `name=value`. */
export const pairs: FullShape<Readonly<Record<string, string>>> = {
  ...textMapping,
  read: (value, scope) => textMapping.read(pairsAsMapping(value), scope),
}

const variables = dictionary<string | null>(
  keepingZero({
    read: (value, scope) => (value.kind === 'null' ? null : scalarText.read(value, scope)),
  }),
)

/**
 * The shape of environment variables: a mapping, or a list of `name=value`. A name alone takes its
 * value from the project's variables, or else is null.
 */
export const environment: typeof variables = {
  ...variables,
  read(value, scope) {
    const read = variables.read(pairsAsMapping(value), scope)
    const inherited = Object.keys(read).filter((name) => read[name] === null)
    return {
      ...read,
      ...Object.fromEntries(inherited.map((name) => [name, scope.lookup(name) ?? null])),
    }
  },
}
