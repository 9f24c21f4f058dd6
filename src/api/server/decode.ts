import * as z from 'zod'
import type { BodyOf, EndpointName } from '#model/responses/endpoints/endpoints.ts'
import { ApiError, badRequest, notImplemented } from './api-error.ts'
import { isZeroValue, readAsGo } from './go-input.ts'
import { readJson } from './request-body.ts'
import type { EndpointRequest } from './request-context.ts'
import { fieldError, type SwarmError } from './swarm-errors.ts'

/**
 * Validates untrusted JSON for one of meshd's own endpoints. Names and nulls are read as Go reads
 * them, but a strict schema rejects unknown fields.
 *
 * @param subject - Names the input in error messages, such as `service spec`.
 * @throws ApiError 501 if the only problems are fields that meshd does not support, else 400.
 */
export const decode = <T>(schema: z.ZodType<T>, input: unknown, subject: string): T =>
  validate(schema, readAsGo(schema, input, null), subject, () => null)

/** What a client may pass for `T`: read-only, and with undefined for an optional field. */
type Sendable<T> = T extends object
  ? {
      readonly [Key in keyof T]:
        | Sendable<T[Key]>
        | (object extends Pick<T, Key> ? undefined : never)
    }
  : T

/** Reads and decodes a body. It compiles only if `schema` takes the body that `Endpoints` declares. */
export const decodeBody = async <Name extends EndpointName, Output, Input>(
  { req }: EndpointRequest<Name>,
  schema: z.ZodType<Output, Input> & ([BodyOf<Name>] extends [Sendable<Input>] ? unknown : never),
  subject: string,
): Promise<Output> => decode(schema, await readJson(req), subject)

/** A valid request, and what it contains that has no effect. */
export interface Accepted<T> {
  readonly value: T
  readonly warnings: readonly string[]
}

const maxWarnings = 20

/**
 * Like `decode`, for Docker's endpoints: as in Swarm, unknown fields are dropped, and an error
 * has Swarm's message if there is one.
 *
 * @throws ApiError as `decode` does.
 */
export function decodeLeniently<T>(
  schema: z.ZodType<T>,
  input: unknown,
  subject: string,
): Accepted<T> {
  const all: string[] = []
  const read = readAsGo(schema, input, (warning) => all.push(warning))
  const more =
    all.length > maxWarnings ? [`${all.length - maxWarnings} more fields are ignored`] : []
  return {
    value: validate(schema, read, subject, (path) => fieldError(subject, path, read)),
    warnings: [...all.slice(0, maxWarnings), ...more],
  }
}

function validate<T>(
  schema: z.ZodType<T>,
  input: unknown,
  subject: string,
  swarmErrorAt: (path: readonly PropertyKey[]) => SwarmError | null,
): T {
  const parsed = schema.safeParse(input)
  if (parsed.success) return parsed.data
  const { issues } = parsed.error
  const [shown] = [...issues.filter((issue) => !isUnsupported(issue)), ...issues]
  throw toApiError(issues, subject).asInSwarm(swarmErrorAt(shown?.path ?? []))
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
