// Shapes describe the values of a Compose file: how each is read, merged over the value of an
// earlier file, and printed.
import type { Json } from '#mesh/base/json.ts'
import { nearMatch } from '#model/formats/did-you-mean.ts'
import { reject, type Diagnostics, type SourcePosition } from '../syntax/diagnostics.ts'
import type { VariableScope } from '../syntax/interpolate.ts'
import type { PathBase } from '#model/formats/posix-path.ts'
import type { TaggedPosition, YamlValue } from '#model/formats/yaml-tree.ts'

/** The context of the file that is being read. */
export type FileScope = VariableScope & PathBase

/** The context of a merge. */
export interface MergeScope extends Pick<VariableScope, 'diagnostics' | 'isSwarmCompatible'> {
  /**
   * Whether two files are merged, the only merge that `docker stack` has too. False for `extends`
   * and `include`.
   */
  readonly isBetweenFiles: boolean
}

/** How one kind of value in a Compose file is read, merged and printed. */
export interface Shape<T> {
  /** The known keys of a mapping, for the hint about a key that is one level too high. */
  readonly keys?: readonly string[]
  /**
   * Converts a YAML value to the value of this shape.
   *
   * @throws InvalidValueError if the value does not have this shape.
   */
  read(value: YamlValue, scope: FileScope): T
  /**
   * Combines the values of an earlier and a later file. Without this method, the later value
   * replaces the earlier value.
   */
  merge?(earlier: T, later: T, scope: MergeScope): T
  /**
   * Returns the value as `docker compose config` prints it; undefined omits the key. Without this
   * method, a zero or empty value is omitted.
   */
  print?(value: T): Json | undefined
  /** Set for a key that has no effect: why, or what to use instead. */
  readonly ignoredReason?: string
}

/** The type of the values that a shape reads. */
export type ShapeValue<S> = S extends Shape<infer T> ? T : never

interface KeyPosition extends TaggedPosition {
  readonly ignoredReason?: string | undefined
}

/**
 * The key under which a mapping carries its source positions. It is a symbol property, so that a
 * spread keeps the positions.
 */
const positions = Symbol('positions')

interface Positions {
  readonly self: SourcePosition
  readonly keys: ReadonlyMap<string, KeyPosition>
}

const positionsOf = (mapping: object): Positions | undefined =>
  (mapping as { [positions]?: Positions })[positions]

/** Returns where a key of a mapping was written, or else where the mapping was. */
export function positionOf(mapping: object, key = ''): SourcePosition {
  const known = positionsOf(mapping)
  return known?.keys.get(key) ?? known?.self ?? { file: '', line: 0, key }
}

/** Whether a key of a mapping comes from a file, and is no default. */
export const isWritten = (mapping: object, key: string): boolean =>
  positionsOf(mapping)?.keys.has(key) === true

/** Gives a position to a mapping that was made from a short form. */
export function located<T extends object>(
  mapping: T,
  self: SourcePosition,
  keys: Positions['keys'] = new Map(),
): T {
  return { ...mapping, [positions]: { self, keys } }
}

/** Returns an own property, so that a name such as `constructor` finds nothing. */
export const entryOf = <T>(mapping: Readonly<Record<string, T>> | undefined, name: string) =>
  mapping !== undefined && Object.hasOwn(mapping, name) ? mapping[name] : undefined

/** Warns of every key in `value` that has no effect, unless it is switched off anyway. */
export function warnOfIgnoredKeys(value: unknown, diagnostics: Diagnostics): void {
  if (typeof value !== 'object' || value === null) return
  for (const [key, inner] of Object.entries(value)) {
    const at = positionsOf(value)?.keys.get(key)
    if (at?.ignoredReason === undefined) warnOfIgnoredKeys(inner, diagnostics)
    else if (!isEmpty(inner)) diagnostics.warn(at, `ignored: ${at.ignoredReason}`)
  }
}

/** Whether a value is an empty string, an empty list or false, which switches its key off. */
export const isEmpty = (value: unknown): boolean =>
  value === '' || value === false || (Array.isArray(value) && value.length === 0)

/** Prints a value by its shape. */
export function printValue<T>(shape: Shape<T>, value: T): Json | undefined {
  if (shape.print !== undefined) return shape.print(value)
  return isEmpty(value) || value === 0 ? undefined : (value as Json)
}

/** A shape that has `merge` and `print` as well as `read`. */
export interface FullShape<T> extends Shape<T> {
  merge(earlier: T, later: T, scope: MergeScope): T
  print(value: T): Json | undefined
}

type Fields = Readonly<Record<string, Shape<unknown>>>
type Mapping = Readonly<Record<string, unknown>>
type StructOf<F extends Fields> = { readonly [Key in keyof F]?: ShapeValue<F[Key]> }

/** A mapping with known keys, which are all optional. Null values and `x-` keys are skipped. */
export function struct<F extends Fields>(fields: F): FullShape<StructOf<F>> {
  const shapeOf = (key: string): Shape<unknown> => entryOf(fields, key) as Shape<unknown>
  return {
    keys: Object.keys(fields),
    read: (value, scope) =>
      readMapping(value, scope, (key, entry) => {
        if (key.startsWith('x-')) return null
        if (Object.hasOwn(fields, key)) return entry.kind === 'null' ? null : shapeOf(key)
        const parent = Object.keys(fields).find((name) => shapeOf(name).keys?.includes(key))
        const match = parent ? `${parent}.${key}` : nearMatch(key, Object.keys(fields))
        reject(entry.at, match === null ? 'unknown key' : `unknown key; did you mean ${match}?`)
      }) as StructOf<F>,
    merge: (earlier, later, scope) => mergeMappings(earlier, later, scope, shapeOf) as StructOf<F>,
    print: (value) => printMapping(value, (key) => entryOf(fields, key)),
  }
}

/** A mapping with names that the user chooses. */
export function dictionary<T>(item: Shape<T>): FullShape<Readonly<Record<string, T>>> {
  type Items = Readonly<Record<string, T>>
  return {
    read: (value, scope) => readMapping(value, scope, () => item) as Items,
    merge: (earlier, later, scope) => mergeMappings(earlier, later, scope, () => item) as Items,
    print: (value) =>
      Object.keys(value).length === 0 ? undefined : printMapping(value, () => item),
  }
}

function readMapping(
  value: YamlValue,
  scope: FileScope,
  shapeOf: (key: string, entry: YamlValue) => Shape<unknown> | null,
): Mapping {
  if (value.kind === 'null') return located({}, value.at)
  if (value.kind !== 'mapping') reject(value.at, 'must be a mapping')

  const keys = new Map<string, KeyPosition>()
  const entries: [string, unknown][] = []
  for (const [key, entry] of value.entries) {
    scope.diagnostics.attempt(() => {
      const shape = shapeOf(key, entry)
      keys.set(key, { ...entry.at, ignoredReason: shape?.ignoredReason })
      if (shape !== null && entry.at.tag !== '!reset') entries.push([key, shape.read(entry, scope)])
    })
  }
  return located(Object.fromEntries(entries), value.at, keys)
}

function mergeMappings(
  earlier: Mapping,
  later: Mapping,
  scope: MergeScope,
  shapeOf: (key: string) => Shape<unknown> | undefined,
): Mapping {
  const merged = new Map(Object.entries(earlier))
  const keys = new Map(positionsOf(earlier)?.keys)
  for (const [key, { tag: _applied, ...at }] of keys) keys.set(key, at)
  for (const [key, at] of positionsOf(later)?.keys ?? []) {
    if (at.tag !== undefined) merged.delete(key)
    keys.set(key, at)
  }

  for (const [key, value] of Object.entries(later)) {
    const shape = shapeOf(key)
    const old = merged.get(key)
    if (old !== undefined && shape?.merge !== undefined) {
      merged.set(key, shape.merge(old, value, scope))
      continue
    }
    const clearsValue = old && !isEmpty(old) && isEmpty(value)
    if (scope.isBetweenFiles && clearsValue) {
      if (scope.isSwarmCompatible) continue
      const message = 'docker stack would keep the value of the earlier file'
      scope.diagnostics.warnOfDifference(positionOf(later, key), message)
    }
    merged.set(key, value)
  }

  return located(Object.fromEntries(merged), positionOf(later), keys)
}

function printMapping(value: Mapping, shapeOf: (key: string) => Shape<unknown> | undefined): Json {
  const entries = Object.keys(value)
    .sort()
    .flatMap((key) => {
      const shape = shapeOf(key)
      const printed = shape === undefined ? undefined : printValue(shape, value[key])
      return printed === undefined ? [] : [[key, printed] as const]
    })
  return Object.fromEntries(entries)
}

/** How the items of a list are told apart. */
interface ListOptions<T> {
  /**
   * Returns an item's key, by default the whole item. An item replaces an earlier item with the
   * same key.
   */
  readonly keyOf?: (item: T) => string
  /**
   * Returns the key by which `docker stack` merges the items of two files, if it differs from
   * `keyOf`.
   */
  readonly swarmKeyOf?: (item: T) => string
  /** Whether a single item may be written without a list. */
  readonly allowsSingle?: boolean
}

/** A list to which a later file appends. `item` may read one entry as several items. */
export function listOf<T>(
  item: Pick<Shape<T>, 'print'> & { read(value: YamlValue, scope: FileScope): T | T[] },
  { keyOf = (each) => JSON.stringify(each), swarmKeyOf, allowsSingle }: ListOptions<T> = {},
): FullShape<readonly T[]> {
  const unique = (items: readonly T[]): T[] => [
    ...new Map(items.map((each) => [keyOf(each), each])).values(),
  ]

  return {
    read(value, scope) {
      if (value.kind !== 'list' && allowsSingle !== true) reject(value.at, 'must be a list')
      const entries = value.kind === 'list' ? value.items : [value]
      const retained = entries.filter(({ at }) => at.tag !== '!reset')
      return unique(
        retained.flatMap((entry) => scope.diagnostics.attempt(() => item.read(entry, scope)) ?? []),
      )
    },

    merge(earlier, later, { isBetweenFiles, isSwarmCompatible, diagnostics }) {
      if (swarmKeyOf === undefined || !isBetweenFiles) return unique([...earlier, ...later])

      const retained = earlier.filter((old) => {
        const successor = later.find((each) => swarmKeyOf(each) === swarmKeyOf(old))
        if (successor === undefined || later.some((each) => keyOf(each) === keyOf(old))) return true
        if (isSwarmCompatible) return false
        const message =
          'this is added to the entry of the earlier file, which docker stack would replace'
        diagnostics.warnOfDifference(positionOf(successor as object), message)
        return true
      })
      return unique([...retained, ...later])
    },

    print: (items) =>
      items.length === 0 ? undefined : items.map((each) => item.print?.(each) ?? (each as Json)),
  }
}

/** Marks a key as having no effect. */
export const ignored = <T>(ignoredReason: string, shape: Shape<T>): Shape<T> => ({
  ...shape,
  ignoredReason,
})

/** Makes a shape print its zero value too, for keys where that differs from the default. */
export const keepingZero = <T extends Json>(shape: Shape<T>): Shape<T> => ({
  ...shape,
  print: (value) => value,
})
