// The row that describes one `mesh.*` label, and the kinds of value that several labels share.
import { cleanPath } from '../formats/posix-path.ts'
import { parseGoDuration } from '../formats/units.ts'

/** The labels of a service. */
export type LabelValues = Readonly<Record<string, string>>

/** A heading in the reference of labels. */
export type LabelSection =
  | 'Sites'
  | 'Services'
  | 'Published ports'
  | 'Containers'
  | 'Volumes'
  | 'Backups'
  | 'Jobs'
  | 'Traffic'

/** How the value of a label is read. */
export interface ValueParser<Value> {
  /** All valid values, or a description that completes the error message "must be …". */
  readonly values: string | readonly string[]
  /** Parses a label's value, or returns null if it is malformed. It never throws. */
  readonly parse: (text: string) => Value | null
  /** Returns a more exact error message for a malformed value than `values` gives, or null. */
  readonly explain?: (text: string) => string | null
}

/**
 * The definition of one label. Its validation, its readers and the reference of labels all use this
 * row.
 */
export interface LabelRow<Value = unknown> extends ValueParser<Value> {
  readonly section: LabelSection
  readonly description: string
  /** The label without which it has no effect. For a port, it is `mesh.ingress.PORT.protocol=VALUE`. */
  readonly parent?: string
  /** Its value may hold a password, so no message or list shows it. */
  readonly isSecret?: true
}

/** The definitions of a group of labels, by name. `Values` has the type of each label's value. */
export type LabelRows<Values = Record<string, unknown>> = {
  readonly [Label in keyof Values]: LabelRow<Values[Label]>
}

/** Reads one label of a service. Returns null if it is absent or malformed. */
export type LabelReader<Values> = <Label extends keyof Values & string>(
  labels: LabelValues | undefined,
  label: Label,
) => Values[Label] | null

/** Returns a function that reads and parses any label of these rows from a service's labels. */
export const readerOf =
  <Values>(rows: LabelRows<Values>): LabelReader<Values> =>
  (labels, label) => {
    const text = labels?.[label]
    return text === undefined ? null : rows[label].parse(text)
  }

/** Returns the valid values as a phrase, such as `pause, stop or live`. */
export const describeValues = ({ values }: ValueParser<unknown>): string =>
  typeof values === 'string' ? values : values.join(', ').replace(/, (?!.*, )/, ' or ')

/** Returns why a value is malformed, such as `must be true or false`. */
export const explainMalformed = (parser: ValueParser<unknown>, text: string): string =>
  parser.explain?.(text) ?? `must be ${describeValues(parser)}`

/** Accepts exactly these words. */
export const oneOf = <const Word extends string>(...values: Word[]): ValueParser<Word> => ({
  values,
  parse: (text) => values.find((word) => word === text) ?? null,
})

/** Accepts `true` and `false`. */
export const trueOrFalse: ValueParser<boolean> = {
  values: ['true', 'false'],
  parse: (text) => (text === 'true' || text === 'false' ? text === 'true' : null),
}

/** Splits a list at its commas. Returns null if an item does not match, or if there are too many. */
export function parseList(
  text: string,
  pattern: RegExp,
  maxItems: number = Infinity,
): string[] | null {
  const items = text.split(',').map((item) => item.trim())
  return items.length <= maxItems && items.every((item) => pattern.test(item)) ? items : null
}

/**
 * The longest duration that a label can give: a hundred years. A deadline that far away still fits
 * a `Date`, and the engine's nanoseconds.
 */
const maxDurationMs = 36_500 * 86_400_000

/**
 * Parses a duration such as `1m30s` or `2d`, as every label writes it.
 *
 * @returns Milliseconds, cut to a hundred years, or null if it is malformed or outside the range.
 */
export function parseDuration(
  text: string,
  minMs = 0,
  maxMs: number = Number.MAX_VALUE,
): number | null {
  const ms = parseGoDuration(text, { allowDays: true })
  return ms !== null && ms >= minMs && ms <= maxMs ? Math.min(ms, maxDurationMs) : null
}

const maxCount = 1_000_000

/** The values and the parser of a limit that counts connections or requests. */
export const positiveCount = {
  values: `a number from 1 to ${maxCount}`,
  parse: (text: string): number | null =>
    /^[1-9]\d{0,6}$/.test(text) && Number(text) <= maxCount ? Number(text) : null,
}

/** Some mounts of a service, by their targets in the form of `cleanPath`. */
export type MountTargets = 'all' | readonly string[]

/** Returns the parser of a label that selects mounts. */
export const mountTargets = (example: string): ValueParser<MountTargets> => ({
  values: `all, or mount targets such as ${example}`,
  parse: (text) => (text === 'all' ? text : (parseList(text, /^\//)?.map(cleanPath) ?? null)),
})

/** Whether the value of such a label selects the mount at `target`. */
export const selectsMount = (targets: MountTargets | null, target: string): boolean =>
  targets === 'all' || targets?.includes(cleanPath(target)) === true
