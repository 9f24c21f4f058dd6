import * as z from 'zod'
import { memoize } from '#model/catalog-object.ts'
import { ApiError, badRequest, notImplemented } from './api-error.ts'

/**
 * Validates untrusted JSON against a schema. As in Go's `encoding/json`, keys match in any case and
 * null counts as absent. So does the empty string for an enum, which Go clients send if it is unset.
 *
 * @param subject - Names the input in error messages, such as `service spec`.
 * @throws ApiError 501 if the only problems are fields that meshd does not support, else 400.
 */
export function decode<T>(schema: z.ZodType<T>, input: unknown, subject: string): T {
  const parsed = schema.safeParse(normalizeKeys(schema, input))
  if (parsed.success) return parsed.data
  throw toApiError(parsed.error.issues, subject)
}

/**
 * The schema of Go's `int64`. Stack files use huge durations and limits to mean "never". A double
 * would round the largest ones up beyond that type, so they are capped.
 */
export const int64 = (min: number): z.ZodNumber =>
  z
    .number()
    .min(min)
    .refine(Number.isInteger, 'must be an integer')
    .overwrite((value) => Math.min(value, 9e18))

/** Makes a schema of lower-case choices accept them in any case, as Swarm does for some fields. */
export const anyCase = <T>(schema: z.ZodType<T>): z.ZodType<T> =>
  z.preprocess((value) => (typeof value === 'string' ? value.toLowerCase() : value), schema)

/** The schema of a choice that Swarm reads in any case, and as the first one if it is unknown. */
export const choiceOrFirst = <const Value extends string>(
  ...values: [Value, ...Value[]]
): z.ZodType<Value> =>
  z.string().transform((text) => values.find((value) => value === text.toLowerCase()) ?? values[0])

/** A schema that reports the values that fail `isSupported` as unsupported (501), not malformed. */
const supportedIf = <T>(isSupported: (value: unknown) => boolean, error = 'is not supported yet') =>
  z.unknown().refine(isSupported, { error, params: { unsupported: true } }) as z.ZodType<T>

/** The schema of a Docker field that meshd does not support. It accepts only Go's zero values. */
export const unsupported = supportedIf<never>(isZeroValue)

/** The schema of a field of which meshd supports only some values. Go's zero values also pass. */
export function supportedOnly<const Value extends string>(...values: Value[]): z.ZodType<Value> {
  const choices = values.map((allowed) => JSON.stringify(allowed)).join(' or ')
  return supportedIf(
    (value) => isZeroValue(value) || values.some((allowed) => allowed === value),
    `is not supported yet with this value (only with ${choices})`,
  )
}

/**
 * Whether `value` is absent, one of Go's zero values, or an object or array of only such values.
 */
export function isZeroValue(value: unknown): boolean {
  if (value === undefined || value === null || value === '') return true
  if (value === 0 || value === false) return true
  return typeof value === 'object' && Object.values(value).every(isZeroValue)
}

function toApiError(issues: readonly z.core.$ZodIssue[], subject: string): ApiError {
  const malformed = issues.find((issue) => !isUnsupported(issue))
  if (malformed === undefined) {
    const fields = issues.map((issue) => `${pathOf(issue)} ${issue.message}`)
    return notImplemented(
      fields.join('; '),
      'remove the setting: meshd rejects it instead of silently ignoring it',
    )
  }
  return badRequest(`invalid ${subject}: ${describeIssue(malformed)}`)
}

function isUnsupported(issue: z.core.$ZodIssue): boolean {
  return issue.code === 'custom' && issue.params?.['unsupported'] === true
}

function describeIssue(issue: z.core.$ZodIssue): string {
  const path = pathOf(issue)
  if (issue.code === 'unrecognized_keys') {
    const fields = issue.keys.map((key) => (path === '' ? key : `${path}.${key}`))
    return `unknown field ${fields.join(', ')}`
  }
  const message = issue.message.replace(/^Invalid input: /, '')
  return path === '' ? message : `${path}: ${message}`
}

function pathOf(issue: z.core.$ZodIssue): string {
  return issue.path.map(String).join('.')
}

/** Recursively renames keys to the schema's capitalisation, and drops nulls and unset choices. */
function normalizeKeys(schema: z.core.$ZodType, input: unknown): unknown {
  const inner = unwrap(schema)
  if (input === null || typeof input !== 'object') return input ?? undefined
  if (inner instanceof z.ZodArray && Array.isArray(input)) {
    return input.map((item) => normalizeKeys(inner.element, item))
  }
  if (!(inner instanceof z.ZodObject) || Array.isArray(input)) return input
  const shape = inner.shape as Readonly<Record<string, z.core.$ZodType>>
  const canonicalNames = namesByLowerCase(shape)
  const entries = Object.entries(input).flatMap(([key, value]): [string, unknown][] => {
    if (value === null) return []
    const name = canonicalNames.get(key.toLowerCase()) ?? key
    const field = shape[name]
    if (value === '' && field !== undefined && isUnsetChoice(field)) return []
    return [[name, field === undefined ? value : normalizeKeys(field, value)]]
  })
  return Object.fromEntries(entries)
}

const namesByLowerCase = memoize(
  (shape: object) => new Map(Object.keys(shape).map((name) => [name.toLowerCase(), name])),
)

/** Go clients send an empty string for a choice that is not set, such as `UpdateConfig.Order`. */
function isUnsetChoice(field: z.core.$ZodType): boolean {
  const inner = unwrap(field)
  return inner !== field && inner instanceof z.ZodEnum && !inner.options.includes('')
}

function unwrap(schema: z.core.$ZodType): z.core.$ZodType {
  if (schema instanceof z.ZodOptional || schema instanceof z.ZodExactOptional) {
    return unwrap(schema.unwrap())
  }
  return schema
}
