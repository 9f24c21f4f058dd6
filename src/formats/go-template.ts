// A subset of Go's text/template, shared by `meshctl --format` and the templates in a service spec.
//
// An action is one operand, `{{.A.B}}`, or one function call, `{{index .Labels "a"}}`. An operand is
// a field path or a string literal. `{{-` and `-}}` trim the adjacent white space. Pipelines,
// variables and control structures are not supported.

/** A template is malformed, or an action cannot be evaluated. */
export class TemplateError extends Error {
  override readonly name = 'TemplateError'
  /** The offending action with its braces, or null if an action is not closed. */
  readonly action: string | null

  constructor(action: string | null) {
    super(action === null ? `'{{' is not closed` : `${action} is not a supported action`)
    this.action = action
  }
}

/** A function that actions may call. */
export interface TemplateFunction {
  /** The number of arguments; absent if the function is variadic. */
  readonly arity?: number
  /** Returns null if an argument has the wrong type. */
  readonly call: (...args: unknown[]) => string | null
}

/**
 * Returns the value of a field, or throws if there is no such field.
 *
 * @param path - `['A', 'B']` for `.A.B`; empty for `.`.
 * @param action - The action with its braces, for error messages.
 */
export type FieldResolver = (path: readonly string[], action: string) => unknown

/** A parsed template. */
export interface GoTemplate {
  /** The field paths that the template uses, in order and without the leading dot: `A.B`. */
  readonly fields: readonly string[]
  /** @throws TemplateError if a function rejects its arguments, and whatever `resolve` throws. */
  render(resolve: FieldResolver): string
}

/** A string literal, or the path of a field. */
type Operand = string | readonly string[]

interface Action {
  readonly source: string
  readonly call: TemplateFunction['call']
  readonly operands: readonly Operand[]
}

/**
 * Parses a template whose actions may call `functions`.
 *
 * @param syntax - `lenient` allows any field name, and ignores the rest of an action from an
 *   unclosed quote on. Go rejects both, but a stored service spec may contain them.
 * @throws TemplateError if an action is not closed or is outside the supported subset.
 */
export function parseGoTemplate(
  text: string,
  functions: Readonly<Record<string, TemplateFunction>>,
  syntax: 'strict' | 'lenient' = 'strict',
): GoTemplate {
  const parts: (string | Action)[] = []
  let rest = text
  for (let open = rest.indexOf('{{'); open >= 0; open = rest.indexOf('{{')) {
    const close = rest.indexOf('}}', open)
    if (close < 0) throw new TemplateError(null)
    const source = rest.slice(open, close + 2)
    const body = source.slice(2, -2).replace(/^- | -$/g, '')
    if (syntax === 'strict' && !isWellFormed(body)) throw new TemplateError(source)
    const [before, after] = [rest.slice(0, open), rest.slice(close + 2)]
    parts.push(source.startsWith('{{- ') ? before.trimEnd() : before)
    parts.push(parseAction(source, tokenize(body), functions))
    rest = source.endsWith(' -}}') ? after.trimStart() : after
  }
  parts.push(rest)
  return {
    fields: parts
      .flatMap((part) => (typeof part === 'string' ? [] : part.operands))
      .flatMap((path) => (typeof path === 'string' || path.length === 0 ? [] : path.join('.'))),
    render: (resolve) =>
      parts.map((part) => (typeof part === 'string' ? part : evaluate(part, resolve))).join(''),
  }
}

/** Formats a JSON value as Go prints it: a list as `[a b]`, an object as `map[key:value]`. */
export function formatGoValue(value: unknown): string {
  if (value === null || value === undefined) return '<no value>'
  if (typeof value === 'string') return value
  if (Array.isArray(value)) return `[${value.map(formatGoValue).join(' ')}]`
  if (!isRecord(value)) return JSON.stringify(value)
  const entries = Object.entries(value).sort(([left], [right]) => (left < right ? -1 : 1))
  return `map[${entries.map(([key, inner]) => `${key}:${formatGoValue(inner)}`).join(' ')}]`
}

/** Whether a value has fields that a path can name. This includes arrays. */
export const isRecord = (value: unknown): value is Readonly<Record<string, unknown>> =>
  typeof value === 'object' && value !== null

/** Sticky, so that the scan ends at an unclosed quote and stays linear. */
const tokenPattern = /\s*(?:"(?:[^"\\]|\\.)*"|`[^`]*`|[^\s"`]+)/gy
const fieldPattern = /^(?:\.|(?:\.[^.|()]+)+)$/
const printOperand: TemplateFunction = { arity: 1, call: formatGoValue }

const tokenize = (body: string): string[] =>
  (body.match(tokenPattern) ?? []).map((token) => token.trimStart())

const isWellFormed = (body: string): boolean =>
  body.replace(tokenPattern, '').trim() === '' &&
  tokenize(body).every((token) => !token.startsWith('.') || fieldPattern.test(token))

function parseAction(
  source: string,
  tokens: readonly string[],
  functions: Readonly<Record<string, TemplateFunction>>,
): Action {
  const [name = ''] = tokens
  const callee = Object.hasOwn(functions, name) ? functions[name] : undefined
  const operands = tokens.slice(callee === undefined ? 0 : 1).map(parseOperand)
  const { call, arity = operands.length } = callee ?? printOperand
  if (operands.length !== arity || !operands.every((operand) => operand !== null)) {
    throw new TemplateError(source)
  }
  return { source, call, operands }
}

function parseOperand(token: string): Operand | null {
  if (token.startsWith('.')) return token === '.' ? [] : token.slice(1).split('.')
  if (token.startsWith('`')) return token.slice(1, -1)
  try {
    return token.startsWith('"') ? String(JSON.parse(token)) : null
  } catch {
    return null
  }
}

function evaluate({ source, call, operands }: Action, resolve: FieldResolver): string {
  const args = operands.map((path) => (typeof path === 'string' ? path : resolve(path, source)))
  const text = call(...args)
  if (text === null) throw new TemplateError(source)
  return text
}
