// The `--format` flag: Go templates with the functions that scripts commonly use with docker.
import {
  formatGoValue,
  isRecord,
  parseGoTemplate,
  TemplateError,
  type TemplateFunction,
} from '#model/formats/go-template.ts'
import { usageError } from '../session/command-error.ts'

/** A parsed `--format` value. */
export interface Template {
  /**
   * Renders the template for one object.
   *
   * @throws CommandError (usage) if `value` lacks a field that the template uses.
   */
  readonly render: (value: unknown) => string
  /** The field paths in order, for the header of a table. */
  readonly fields: readonly string[]
}

const unary = (call: (value: unknown) => string): TemplateFunction => ({ arity: 1, call })

const spaces = (count: unknown): string => ''.padEnd(Math.min(Number(count), 1000))

const functions: Readonly<Record<string, TemplateFunction>> = {
  json: unary((value) => JSON.stringify(value)),
  upper: unary((value) => formatGoValue(value).toUpperCase()),
  lower: unary((value) => formatGoValue(value).toLowerCase()),
  title: unary((value) => formatGoValue(value).replace(/\b[a-z]/g, (first) => first.toUpperCase())),
  join: {
    arity: 2,
    call: (list, separator) =>
      Array.isArray(list) ? list.map(formatGoValue).join(formatGoValue(separator)) : '',
  },
  split: {
    arity: 2,
    call: (text, separator) => formatGoValue(text).split(formatGoValue(separator)),
  },
  truncate: { arity: 2, call: (text, length) => formatGoValue(text).slice(0, Number(length)) },
  pad: {
    arity: 3,
    call: (text, before, after) =>
      text === '' ? '' : spaces(before) + formatGoValue(text) + spaces(after),
  },
  index: { call: (value, ...keys) => keys.reduce(indexOrEmpty, value) },
}

/**
 * Returns `map[key]`, or an empty string if the key or the whole map is missing. A response omits
 * an empty map, which Docker's own types would have.
 */
function indexOrEmpty(map: unknown, key: unknown): unknown {
  return isRecord(map) ? (map[formatGoValue(key)] ?? '') : ''
}

/**
 * Parses the Go template of a `--format` flag.
 *
 * @throws CommandError (usage) if the template is malformed.
 */
export function parseTemplate(text: string): Template {
  const template = orUsageError(() => parseGoTemplate(unescape(text), functions))
  return {
    fields: template.fields,
    render: (root) =>
      orUsageError(() =>
        template.render((path, action, isCondition) =>
          path.reduce((value, name) => readField(value, name, isCondition ? null : action), root),
        ),
      ),
  }
}

/**
 * Replaces the backslash escapes of a tab, a newline and a quote in a `--format` value, as Docker
 * does. A shell passes `\t` as two characters. A string in an action has its own escapes.
 */
const unescape = (text: string): string =>
  text
    .replaceAll('\\"', '"')
    .replace(/\{\{.*?\}\}|\\[tn]/gs, (it) => (it === '\\t' ? '\t' : it === '\\n' ? '\n' : it))

function orUsageError<T>(run: () => T): T {
  try {
    return run()
  } catch (error) {
    if (!(error instanceof TemplateError)) throw error
    if (error.action === null) throw usageError(`invalid --format: ${error.message}`)
    throw usageError(
      `invalid --format: ${error.action} is not understood`,
      'use {{.Field}}, {{.A.B}}, {{json .}}, {{range .List}}…{{end}}, if, upper, lower, len or index',
    )
  }
}

/**
 * Returns a field of `value` for a template, and throws a usage error if it is missing.
 *
 * @param action - Null in a condition, where a field that the response omits is nil.
 */
function readField(value: unknown, name: string, action: string | null): unknown {
  if (isRecord(value) && Object.hasOwn(value, name)) return value[name]
  if (action === null) return null
  const known = isRecord(value) ? Object.keys(value).slice(0, 20).join(', ') : 'none'
  throw usageError(`--format: ${action}: there is no field ${name}`, `fields here: ${known}`)
}
