// Rewrites a JSON value as Go's `encoding/json` would read it into the types of a schema.
import * as z from 'zod'
import { isJsonObject } from '#mesh/base/json.ts'
import { memoize } from '#model/catalog-object.ts'

/** What a schema says about input that is accepted although it has no effect. */
const notes = z.registry<{ readonly reason?: string; readonly choices?: readonly string[] }>()

/** The schema of a field that is dropped, with a warning unless it has Go's zero value. */
export const ignored = (reason: string): z.ZodType<never> => z.never().register(notes, { reason })

/** The schema of a choice that Swarm reads in any case, and as the first one if it is unknown. */
export function choiceOrFirst<const Value extends string>(
  ...choices: [Value, ...Value[]]
): z.ZodType<Value> {
  const schema: z.ZodType<Value> = z
    .string()
    .transform((text) => choices.find((choice) => choice === text.toLowerCase()) ?? choices[0])
  notes.add(schema, { choices })
  return schema
}

/** Whether `value` is absent, one of Go's zero values, or an object or array of only such values. */
export function isZeroValue(value: unknown): boolean {
  if (value === undefined || value === null || value === '') return true
  if (value === 0 || value === false) return true
  return typeof value === 'object' && Object.values(value).every(isZeroValue)
}

type Warn = (warning: string) => void

/**
 * Rewrites a JSON value as Go's `encoding/json` would read it into the schema's types. Keys get the
 * schema's capitalisation. A field that is null, or an empty choice, is absent; null in a list or a
 * map is the zero value of its items.
 *
 * @param warn - Is told of each value without effect. If it is null, unknown fields are kept.
 */
export function readAsGo(
  schema: z.core.$ZodType,
  input: unknown,
  warn: Warn | null,
  path = '',
): unknown {
  const inner = unwrap(schema)
  if (input === null) return zeroValueOf(inner)
  const { choices } = notes.get(inner) ?? {}
  const isUnknownChoice =
    typeof input === 'string' && input !== '' && choices?.includes(input.toLowerCase()) === false
  if (isUnknownChoice) {
    warn?.(`${path} is read as ${choices[0]}, because it is not one of ${choices.join(', ')}`)
  }

  if (typeof input !== 'object') return input
  if (Array.isArray(input)) {
    if (!(inner instanceof z.ZodArray)) return input
    return input.map((item, at) => readAsGo(inner.element, item, warn, childPath(path, at)))
  }
  if (inner instanceof z.ZodRecord) {
    const zero = zeroValueOf(inner.valueType)
    return Object.fromEntries(Object.entries(input).map(([key, value]) => [key, value ?? zero]))
  }

  return inner instanceof z.ZodObject ? readStruct(inner, input, warn, path) : input
}

const childPath = (path: string, key: string | number): string =>
  path === '' ? `${key}` : `${path}.${key}`

/** Reads an object as Go reads a struct: keys match in any case, and null fields are left out. */
function readStruct(schema: z.ZodObject, input: object, warn: Warn | null, path: string): object {
  const below = (key: string): string => childPath(path, key)
  const shape = schema.shape as Readonly<Record<string, z.core.$ZodType>>
  const fields = new Map<string, unknown>()
  for (const [key, value] of Object.entries(input)) {
    const name = namesByLowerCase(shape).get(key.toLowerCase())
    const field = name === undefined ? undefined : shape[name]
    if (name === undefined || field === undefined) {
      if (warn !== null) warn(`the unknown field ${below(printable(key))} is ignored`)
      else if (value !== null) fields.set(key, value)
      continue
    }

    const { reason } = notes.get(unwrap(field)) ?? {}
    if (reason !== undefined) {
      if (!isZeroValue(value)) warn?.(`${below(name)} is ignored, because ${reason}`)
    } else if (value !== null && !(value === '' && isUnsetChoice(field))) {
      fields.set(name, merge(fields.get(name), readAsGo(field, value, warn, below(name))))
    }
  }
  return Object.fromEntries(fields)
}

const printable = (key: string): string => key.slice(0, 64).replace(/[^ -~]/g, '?')

/**
 * Combines two values of one field: objects are merged, and otherwise the second wins. Go reads
 * `Labels` and `labels` into the same map or struct.
 */
const merge = (first: unknown, second: unknown): unknown =>
  isJsonObject(first) && isJsonObject(second) ? { ...first, ...second } : second

function zeroValueOf(schema: z.core.$ZodType): unknown {
  if (schema instanceof z.ZodString) return ''
  if (schema instanceof z.ZodArray) return []
  return schema instanceof z.ZodObject ? {} : undefined
}

const namesByLowerCase = memoize(
  (shape: object) => new Map(Object.keys(shape).map((name) => [name.toLowerCase(), name])),
)

/**
 * Whether an empty string means "not set" for this field. Go clients send an empty string for a
 * choice that is not set, such as `UpdateConfig.Order`.
 */
function isUnsetChoice(field: z.core.$ZodType): boolean {
  const inner = unwrap(field)
  return inner !== field && inner instanceof z.ZodEnum && !inner.options.includes('')
}

function unwrap(schema: z.core.$ZodType): z.core.$ZodType {
  const isWrapper =
    schema instanceof z.ZodOptional ||
    schema instanceof z.ZodExactOptional ||
    schema instanceof z.ZodDefault
  return isWrapper ? unwrap(schema.unwrap()) : schema
}
