// The predefined functions of Go's text/template, and how Go prints and tests values.

/** A function that actions may call. */
export interface TemplateFunction {
  /** The number of arguments; absent if the function is variadic. */
  readonly arity?: number
  /**
   * Computes the function's result. Returns null if an argument has the wrong type. An error that
   * it throws ends the rendering.
   */
  readonly call: (...args: unknown[]) => unknown
}

/** Formats a JSON value as Go prints it: a list as `[a b]`, an object as `map[key:value]`. */
export function formatGoValue(value: unknown): string {
  if (value === null || value === undefined) return '<no value>'
  if (typeof value === 'string') return value
  if (Array.isArray(value)) return `[${value.map(formatGoValue).join(' ')}]`
  if (!isRecord(value)) return JSON.stringify(value)
  const entries = sortedEntries(value)
  return `map[${entries.map(([key, inner]) => `${key}:${formatGoValue(inner)}`).join(' ')}]`
}

/** The entries of a map in the order in which Go prints and visits them. */
export const sortedEntries = (map: Readonly<Record<string, unknown>>): [string, unknown][] =>
  Object.entries(map).sort(([left], [right]) => (left < right ? -1 : 1))

/** Whether a value has fields that a path can name. This includes arrays. */
export const isRecord = (value: unknown): value is Readonly<Record<string, unknown>> =>
  typeof value === 'object' && value !== null

/** Go's truth: a value that is not the zero value of its type, and not an empty list or map. */
export const isGoTrue = (value: unknown): boolean =>
  isRecord(value) ? Object.keys(value).length > 0 : Boolean(value)

/**
 * Whether `eq` and `ne` accept these two values. Go compares only values of the same basic type.
 */
const isComparable = (left: unknown, right: unknown): boolean =>
  left === null || right === null || (typeof left === typeof right && !isRecord(left))

const ordering = (holds: (sign: number) => boolean): TemplateFunction => ({
  arity: 2,
  call(left, right) {
    if (typeof left === 'number' && typeof right === 'number') return holds(left - right)
    if (typeof left !== 'string' || typeof right !== 'string') return null
    return holds(Number(left > right) - Number(left < right))
  },
})

/**
 * Joins values as Go's `fmt.Sprint` does, with a space between two operands if neither is a string.
 */
const print = (...args: unknown[]): string =>
  args
    .map((value, at) => {
      const hasSpace = at > 0 && typeof value !== 'string' && typeof args[at - 1] !== 'string'
      return `${hasSpace ? ' ' : ''}${formatGoValue(value)}`
    })
    .join('')

const escaper = (pattern: RegExp, escape: (text: string) => string): TemplateFunction => ({
  call: (...args) => print(...args).replace(pattern, escape),
})

const hexOf = (text: string): string =>
  [...new TextEncoder().encode(text)].map((byte) => byte.toString(16).padStart(2, '0')).join('')

const htmlNames: Readonly<Record<string, string>> = { '&': 'amp', '<': 'lt', '>': 'gt' }

/**
 * The predefined functions of Go's templates, by name. It lacks `and` and `or`, which evaluate
 * their arguments lazily, and `call`.
 */
export const predefinedFunctions: Readonly<Record<string, TemplateFunction>> = {
  not: { arity: 1, call: (value) => !isGoTrue(value) },
  eq: {
    call: (left, ...others) =>
      others.length > 0 && others.every((right) => isComparable(left, right))
        ? others.includes(left)
        : null,
  },
  ne: { arity: 2, call: (left, right) => (isComparable(left, right) ? left !== right : null) },
  lt: ordering((sign) => sign < 0),
  le: ordering((sign) => sign <= 0),
  gt: ordering((sign) => sign > 0),
  ge: ordering((sign) => sign >= 0),
  len: {
    arity: 1,
    call(value) {
      if (typeof value === 'string') return new TextEncoder().encode(value).length
      return isRecord(value) ? Object.keys(value).length : null
    },
  },
  index: { call: (value, ...keys) => keys.reduce(index, value) },
  slice: { call: slice },
  print: { call: print },
  println: { call: (...args) => `${args.map(formatGoValue).join(' ')}\n` },
  printf: { call: (format, ...args) => (typeof format === 'string' ? printf(format, args) : null) },
  html: escaper(/[&<>"']/g, (char) => `&${htmlNames[char] ?? `#${char.charCodeAt(0)}`};`),
  js: escaper(/[\\'"<>&=]|[^ -\uffff]/g, (char) =>
    `\\'"`.includes(char) ? `\\${char}` : `\\u00${hexOf(char).toUpperCase()}`,
  ),
  urlquery: escaper(/[^\w.~-]/gu, (char) =>
    char === ' ' ? '+' : hexOf(char).toUpperCase().replace(/../g, '%$&'),
  ),
}

/**
 * Go's `index` for one key: returns an element of a list or a map. A missing key gives the empty
 * string, the zero value of a map of labels.
 */
function index(value: unknown, key: unknown): unknown {
  if (Array.isArray(value)) return typeof key === 'number' ? (value[key] ?? null) : null
  if (!isRecord(value) || typeof key !== 'string') return null
  return Object.hasOwn(value, key) ? value[key] : ''
}

function slice(value: unknown, from: unknown = 0, to?: unknown): unknown {
  if (typeof value !== 'string' && !Array.isArray(value)) return null
  const end = to ?? value.length
  if (typeof from !== 'number' || typeof end !== 'number') return null
  return from >= 0 && from <= end && end <= value.length ? value.slice(from, end) : null
}

/** `fmt.Sprintf` for strings, numbers and booleans. Widths have at most three digits. */
function printf(format: string, args: readonly unknown[]): string {
  let next = 0
  const directive = /%([-0]{0,2})(\d{0,3})(?:\.(\d{1,2}))?([a-zA-Z%])/g
  return format.replace(directive, (...[, flags, width, digits, verb]: (string | undefined)[]) => {
    if (verb === '%') return '%'
    if (next >= args.length) return `%!${verb}(MISSING)`
    const text = formatVerb(verb ?? '', args[next++], digits === undefined ? undefined : +digits)
    if (flags?.includes('-')) return text.padEnd(Number(width))
    return text.padStart(Number(width), flags === '0' ? '0' : ' ')
  })
}

function formatVerb(verb: string, value: unknown, precision: number | undefined): string {
  if (typeof value === 'string') {
    const text = value.slice(0, precision)
    if (verb === 's' || verb === 'v') return text
    if (verb === 'q') return JSON.stringify(text)
    return verb === 'x' ? hexOf(text) : `%!${verb}(string=${value})`
  }
  if (typeof value !== 'number') return formatGoValue(value)
  if (verb === 'f') return value.toFixed(precision ?? 6)
  if (verb === 'X') return value.toString(16).toUpperCase()
  const radix = { d: 10, v: 10, x: 16, o: 8, b: 2 }[verb]
  return radix === undefined ? `%!${verb}(int=${value})` : value.toString(radix)
}
