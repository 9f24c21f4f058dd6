import type { Option } from 'commander'
import type { ServiceSpec } from '#model/docker.ts'
import { booleanOptions, repeatedOption, valueOption, type FlagValues } from './flag-values.ts'
import { parsePairs, without } from './value-parsers.ts'

/** The command that a flag is defined for. */
export type ServiceVerb = 'create' | 'update'

/**
 * One flag or a group of related flags, and its effect on a service spec. `create` applies the
 * flags to an empty spec, and `update` to the current one. Only list flags differ between the two:
 * `--env` becomes `--env-add` and `--env-rm`.
 */
export interface FlagSpec {
  readonly options: (verb: ServiceVerb) => readonly Option[]
  readonly apply: (spec: ServiceSpec, values: FlagValues) => ServiceSpec
}

/** Parses a flag's value. `flag` is the name to use in an error. */
export type FlagParser<T> = (flag: string, text: string) => T

/** The parser for a value that needs no conversion. */
export const asText: FlagParser<string> = (_flag, text) => text

/** A flag with one value: its syntax, its help, and its parser, which defaults to `asText`. */
type ValueFlag = readonly [flags: string, help: string, parse?: FlagParser<unknown>]

/**
 * Defines flags that each set one field of the object at `path`, such as `--hostname NAME`.
 *
 * @param fields - The flags, by the name of the field that they set.
 * @param defaults - The initial content of the object, if the spec does not have it yet.
 */
export function valueFlags(
  path: SpecPath,
  fields: Readonly<Record<string, ValueFlag>>,
  defaults?: object,
): FlagSpec[] {
  return Object.entries(fields).map(([field, [flags, help, parse = asText]]) => ({
    // An update keeps the current value of an absent flag, so its help shows no default.
    options: (verb) => [
      valueOption(flags, verb === 'create' ? help : help.replace(/ \(default .*\)$/, '')),
    ],
    apply(spec, values) {
      const name = nameOf(flags)
      const text = values.text(name)
      if (text === undefined) return spec
      const hasObject = defaults === undefined || valueAt(spec, path) !== undefined
      const base = hasObject ? spec : withValue(spec, path, defaults)
      return withValue(base, [...path, field], parse(`--${name}`, text))
    },
  }))
}

/** Restricts flags to either `service create` or `service update`. */
export const onlyFor = (verb: ServiceVerb, specs: readonly FlagSpec[]): FlagSpec[] =>
  specs.map((spec) => ({ ...spec, options: (other) => (other === verb ? spec.options(verb) : []) }))

/** Defines a boolean flag, such as `--tty` or `--tty=false`. */
export function booleanFlag(flags: string, help: string, path: SpecPath): FlagSpec {
  const name = nameOf(flags)
  return {
    options: () => booleanOptions(flags, help),
    apply: (spec, values) => (values.has(name) ? withValue(spec, path, values.isOn(name)) : spec),
  }
}

/** The input for merging `-add` and `-rm` flags into a list. */
export interface ListChange<Item> {
  readonly before: readonly Item[]
  readonly added: readonly Item[]
  /** The unparsed values of the `-rm` flag. */
  readonly removed: readonly string[]
}

interface ListFlagOptions<Item> {
  readonly path: SpecPath
  /** The argument of the `-rm` flag in the help, if it differs from that of the `-add` flag. */
  readonly removeArgument?: string
  readonly parse: (flag: string, text: string, values: FlagValues) => readonly Item[]
  /** Tidies the items that `create` was given, for example by dropping duplicates. */
  readonly normalize?: (items: readonly Item[]) => readonly Item[]
  readonly merge: (change: ListChange<Item>) => readonly Item[]
}

/**
 * Defines a list flag: `--mount` for `create`, and `--mount-add` and `--mount-rm` for `update`.
 *
 * @param noun - Completes the help texts "Add …" and "Remove …".
 */
export function listFlag<Item>(
  flags: string,
  noun: string,
  options: ListFlagOptions<Item>,
): FlagSpec {
  const { path, removeArgument, parse, normalize = (items) => items, merge } = options
  const name = nameOf(flags)
  const itemsOf = (flag: string, values: FlagValues): readonly Item[] =>
    (values.texts(flag) ?? []).flatMap((text) => parse(`--${flag}`, text, values))
  return {
    options: (verb) => listOptions(verb, flags, noun, removeArgument),
    apply(spec, values) {
      if (values.has(name)) return withValue(spec, path, normalize(itemsOf(name, values)))
      if (!values.has(`${name}-add`, `${name}-rm`)) return spec
      const before = (valueAt(spec, path) ?? []) as readonly Item[]
      const added = itemsOf(`${name}-add`, values)
      const removed = values.texts(`${name}-rm`) ?? []
      return withValue(spec, path, merge({ before, added, removed }))
    },
  }
}

/** Defines a list flag whose strings are stored as given. An update sorts them. */
export const textListFlag = (flags: string, noun: string, path: SpecPath): FlagSpec =>
  listFlag<string>(flags, noun, {
    path,
    parse: (_flag, text) => [text],
    merge: ({ before, added, removed }) => without([...before, ...added], removed).toSorted(),
  })
/**
 * Defines a repeatable flag, with `-add` and `-rm` forms for an update, whose `key=value` items the
 * spec stores as a map.
 */
export function mapFlag(flags: string, noun: string, path: SpecPath): FlagSpec {
  const name = nameOf(flags)
  return {
    options: (verb) => listOptions(verb, flags, noun, '<key>'),
    apply(spec, values) {
      if (!values.has(name, `${name}-add`, `${name}-rm`)) return spec
      const before = (valueAt(spec, path) ?? {}) as Readonly<Record<string, string>>
      const removed = values.texts(`${name}-rm`) ?? []
      const retained = Object.entries(before).filter(([key]) => !removed.includes(key))
      const added = { ...pairsOf(name, values), ...pairsOf(`${name}-add`, values) }
      return withValue(spec, path, { ...Object.fromEntries(retained), ...added })
    },
  }
}

const pairsOf = (flag: string, values: FlagValues): Readonly<Record<string, string>> =>
  parsePairs(`--${flag}`, values.texts(flag) ?? [])

function listOptions(
  verb: ServiceVerb,
  flags: string,
  noun: string,
  rmArgument?: string,
): Option[] {
  if (verb === 'create') return [repeatedOption(flags, `Add ${noun}`)]
  const [, argument = ''] = / (<.*)$/.exec(flags) ?? []
  const name = nameOf(flags)
  const bareNoun = noun.replace(/(:|, such as) .*/, '')
  return [
    repeatedOption(`--${name}-add ${argument}`, `Add or update ${noun}`),
    repeatedOption(`--${name}-rm ${rmArgument ?? argument}`, `Remove ${bareNoun}`),
  ]
}

const nameOf = (flags: string): string => /--([a-z-]+)/.exec(flags)?.[1] ?? ''

/** The keys that lead to a field of a service spec. */
export type SpecPath = readonly string[]

/** Returns the path of a field of the `ContainerSpec`. */
export function containerPath(...path: SpecPath): SpecPath {
  return ['TaskTemplate', 'ContainerSpec', ...path]
}

type Fields = Readonly<Record<string, unknown>>

/** Returns the value at a path, or undefined if any key is missing. */
export function valueAt(node: unknown, [key, ...rest]: SpecPath): unknown {
  if (key === undefined) return node
  return valueAt((node as Fields | undefined)?.[key], rest)
}

/** Returns a copy of `node` with `value` at a path. An undefined value removes the field. */
export function withValue<T extends object>(
  node: T,
  [key = '', ...rest]: SpecPath,
  value: unknown,
): T {
  const { [key]: before, ...others } = node as Fields
  const inside = (before ?? {}) as Fields
  const after = rest.length === 0 ? value : withValue(inside, rest, value)
  return (after === undefined ? others : { ...node, [key]: after }) as T
}
