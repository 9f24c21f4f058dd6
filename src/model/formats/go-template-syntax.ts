// The parser of Go's text/template. `go-template.ts` evaluates the tree.
import { tryParseJson } from '#mesh/base/json.ts'

/** A template is malformed, or an action cannot be evaluated. */
export class TemplateError extends Error {
  override readonly name = 'TemplateError'
  /** The offending action with its braces, or null if an action is not closed. */
  readonly action: string | null

  /** @param reason - Completes a sentence that begins with the action. */
  constructor(
    action: string | null,
    reason = 'uses an unknown field or function, or is malformed',
  ) {
    super(action === null ? `'{{' is not closed` : `${action} ${reason}`)
    this.action = action
  }
}

/** A value in an action. The variable `.` is the cursor, and `$` is the root. */
export type TemplateExpression =
  | { readonly kind: 'literal'; readonly value: unknown }
  | { readonly kind: 'variable'; readonly name: string; readonly path: readonly string[] }
  | { readonly kind: 'call'; readonly name: string; readonly args: readonly TemplateExpression[] }
  | { readonly kind: 'field'; readonly of: TemplateExpression; readonly path: readonly string[] }

/** Text, or one action. A control structure holds the nodes up to its `end`. */
export type TemplateNode = string | TemplateAction

/**
 * One `{{…}}` action of a parsed template. `else if` is an `if` inside `otherwise`, and a pipeline
 * is nested calls.
 */
export interface TemplateAction {
  readonly kind: 'print' | 'if' | 'with' | 'range' | 'template' | 'break' | 'continue'
  /** The action with its braces, for error messages. */
  readonly source: string
  readonly value: TemplateExpression
  /** The variables that receive the value, or the name of the template to call. */
  readonly names: readonly string[]
  /**
   * Whether the action assigns to existing variables with `=`, instead of declaring them with `:=`.
   */
  readonly isAssignment: boolean
  readonly body: TemplateNode[]
  readonly otherwise: TemplateNode[]
}

/** The nodes of a template, and the templates that it defines. */
export interface TemplateTree {
  readonly nodes: readonly TemplateNode[]
  readonly definitions: ReadonlyMap<string, readonly TemplateNode[]>
}

/** Whether a function of that name exists and takes that many arguments. */
export type CanCall = (name: string, argumentCount: number) => boolean

/** The limit of nested structures, parentheses and pipeline stages, which protects the stack. */
export const maxTemplateDepth = 100

/**
 * The most actions in one template, which bounds the time for parsing. A template with more could
 * hardly be rendered.
 */
const maxActions = 20_000

const tokenPattern = /\s*("(?:[^"\\\n]|\\.)*"|`[^`]*`|:=|[=|(),]|[^\s"`=|(),:]+)/gy
const fieldPattern = /^(?:\.[^.]+)+$/
const nil: TemplateExpression = { kind: 'literal', value: null }

/**
 * Parses the text of a Go template into its tree.
 *
 * @param isLenient - Ends an action at the first `}}`, and reads an action that Go rejects as a
 *   field.
 * @throws TemplateError if the template is malformed.
 */
export function parseTemplateTree(text: string, canCall: CanCall, isLenient = false): TemplateTree {
  const builder = new TreeBuilder(canCall, isLenient)
  let at = 0
  let isTrimming = false
  for (let count = 1; ; count++) {
    const open = text.indexOf('{{', at)
    const literal = text.slice(at, open < 0 ? text.length : open)
    const before = isTrimming ? literal.trimStart() : literal
    if (open < 0) return builder.finish(before)
    at = endOfAction(text, open + 2, isLenient)
    const source = text.slice(open, at)
    if (count > maxActions) throw new TemplateError(source, `follows ${maxActions} other actions`)
    builder.addText(/^\{\{-\s/.test(source) ? before.trimEnd() : before)
    isTrimming = /\s-\}\}$/.test(source)
    const body = source.slice(2, -2).replace(/^-\s|\s-$/g, '')
    if (!/^\s*\/\*/.test(body) || !body.trimEnd().endsWith('*/')) builder.addAction(source, body)
  }
}

/**
 * Returns the offset after the closing braces of an action. Braces in a string or a comment do not
 * count.
 */
function endOfAction(text: string, from: number, isLenient: boolean): number {
  const comment = /-?\s*\/\*[^]*?\*\//y
  const pattern = /\}\}|"(?:[^"\\\n]|\\.)*"|`[^`]*`|(["`])/g
  comment.lastIndex = from
  pattern.lastIndex = !isLenient && comment.test(text) ? comment.lastIndex : from
  let match = isLenient ? null : pattern.exec(text)
  for (; match !== null && match[1] === undefined; match = pattern.exec(text)) {
    if (match[0] === '}}') return pattern.lastIndex
  }
  const close = text.indexOf('}}', from)
  if (close < 0) throw new TemplateError(null)
  return close + 2
}

/** A control structure whose `end` has not been read. */
interface OpenBlock {
  readonly source: string
  readonly action: TemplateAction | null
  nodes: TemplateNode[]
  /** It began with `else if` or `else with`, so its `end` also closes the enclosing block. */
  readonly isChained: boolean
}

class TreeBuilder {
  readonly #canCall: CanCall
  readonly #isLenient: boolean
  readonly #nodes: TemplateNode[] = []
  readonly #definitions = new Map<string, TemplateNode[]>()
  readonly #open: OpenBlock[] = []

  constructor(canCall: CanCall, isLenient: boolean) {
    this.#canCall = canCall
    this.#isLenient = isLenient
  }

  addText(text: string): void {
    if (text !== '') this.#add(text)
  }

  addAction(source: string, body: string): void {
    try {
      this.#parse(new ActionParser(source, body, this.#canCall))
    } catch (error) {
      const field = /^\s*\.([^\s"`]+)\s*(?:["`][^"`]*)?$/.exec(body)?.[1]
      if (!this.#isLenient || field === undefined) throw error
      this.#add(newAction('print', source, { kind: 'variable', name: '.', path: field.split('.') }))
    }
  }

  finish(text: string): TemplateTree {
    const [unclosed] = this.#open
    if (unclosed !== undefined) throw new TemplateError(unclosed.source, 'has no {{end}}')
    this.addText(text)
    return { nodes: this.#nodes, definitions: this.#definitions }
  }

  #add(node: TemplateNode): void {
    const nodes = this.#open.at(-1)?.nodes ?? this.#nodes
    nodes.push(node)
  }

  #parse(parser: ActionParser): void {
    const { source } = parser
    const keyword = parser.accept(
      ...(['if', 'with', 'range', 'else', 'end', 'break', 'continue'] as const),
      ...(['define', 'block', 'template'] as const),
    )
    if (keyword === null) this.#add(parser.action('print'))
    else if (keyword === 'end') this.#end(parser)
    else if (keyword === 'else') this.#else(parser)
    else if (keyword === 'if' || keyword === 'with' || keyword === 'range') {
      this.#begin(parser.action(keyword), false)
    } else if (keyword === 'break' || keyword === 'continue') {
      if (!this.#open.some(({ action }) => action?.kind === 'range')) parser.fail()
      this.#add(newAction(keyword, source, nil))
    } else this.#named(keyword, parser)
    if (!parser.isAtEnd) parser.fail()
    if (this.#open.length > maxTemplateDepth) {
      throw new TemplateError(source, 'is nested too deeply')
    }
  }

  #named(keyword: 'define' | 'block' | 'template', parser: ActionParser): void {
    const { source } = parser
    const name = parser.name()
    if (keyword !== 'define') {
      const value = parser.isAtEnd ? nil : parser.pipeline(0)
      this.#add({ ...newAction('template', source, value), names: [name] })
    }
    if (keyword === 'template') return
    const nodes: TemplateNode[] = []
    this.#definitions.set(name, nodes)
    this.#open.push({ source, action: null, nodes, isChained: false })
  }

  #begin(action: TemplateAction, isChained: boolean): void {
    this.#add(action)
    this.#open.push({ source: action.source, action, nodes: action.body, isChained })
  }

  #else(parser: ActionParser): void {
    const block = this.#open.at(-1)
    if (!block?.action || block.nodes !== block.action.body) return parser.fail()
    block.nodes = block.action.otherwise
    const keyword = parser.accept('if', 'with')
    if (keyword !== null) this.#begin(parser.action(keyword), true)
  }

  #end(parser: ActionParser): void {
    if (this.#open.length === 0) throw new TemplateError(parser.source, 'closes nothing')
    this.#open.length = this.#open.findLastIndex(({ isChained }) => !isChained)
  }
}

const newAction = (
  kind: TemplateAction['kind'],
  source: string,
  value: TemplateExpression,
): TemplateAction => ({
  kind,
  source,
  value,
  names: [],
  isAssignment: false,
  body: [],
  otherwise: [],
})

/** Reads the tokens of one action. */
class ActionParser {
  readonly source: string
  readonly #canCall: CanCall
  /**
   * The action's tokens, each with the white space before it, which separates `(a).B` from
   * `(a) .B`.
   */
  readonly #tokens: readonly string[]
  #at = 0

  constructor(source: string, body: string, canCall: CanCall) {
    this.source = source
    this.#canCall = canCall
    const trimmed = body.trim()
    this.#tokens = trimmed.match(tokenPattern) ?? []
    if (this.#tokens.join('').length !== trimmed.length) this.fail()
  }

  get isAtEnd(): boolean {
    return this.#at >= this.#tokens.length
  }

  fail(): never {
    throw new TemplateError(this.source)
  }

  /** Consumes the next token if it is one of `choices`. */
  accept<const Token extends string>(...choices: Token[]): Token | null {
    const token = choices.find((choice) => choice === this.#peek()) ?? null
    if (token !== null) this.#at++
    return token
  }

  /** Reads a pipeline with its optional variables: `$key, $value := …`. */
  action(kind: TemplateAction['kind']): TemplateAction {
    const count = this.#peek(1) === ',' && kind === 'range' ? 2 : 1
    const operator = this.#peek(2 * count - 1)
    const names = [':=', '='].includes(operator)
      ? [this.#peek(), this.#peek(2)].slice(0, count)
      : []
    if (!names.every((name) => /^\$\w*$/.test(name))) this.fail()
    this.#at += 2 * names.length
    const action = newAction(kind, this.source, this.pipeline(0))
    if (!this.isAtEnd) this.fail()
    return { ...action, names, isAssignment: operator === '=' }
  }

  name(): string {
    const name = this.#operand(0)
    return name.kind === 'literal' && typeof name.value === 'string' ? name.value : this.fail()
  }

  pipeline(depth: number): TemplateExpression {
    let value = this.#command(depth, [])
    for (let stage = 1; this.accept('|') !== null; stage++) {
      value = this.#command(depth + stage, [value])
    }
    return value
  }

  #peek(offset = 0): string {
    return this.#tokens[this.#at + offset]?.trimStart() ?? ''
  }

  /**
   * Parses one stage of a pipeline: a call or a single operand.
   *
   * @param piped - The result of the previous stage, which becomes the last argument.
   */
  #command(depth: number, piped: readonly TemplateExpression[]): TemplateExpression {
    if (depth > maxTemplateDepth) throw new TemplateError(this.source, 'is nested too deeply')
    const name = this.#peek()
    const isCall = /^[a-zA-Z_]\w*$/.test(name) && !constants.has(name)
    if (!isCall) return piped.length === 0 ? this.#operand(depth) : this.fail()
    this.#at++
    const args: TemplateExpression[] = []
    while (!['', '|', ')'].includes(this.#peek())) args.push(this.#operand(depth))
    return this.#call(name, [...args, ...piped])
  }

  #call(name: string, args: readonly TemplateExpression[]): TemplateExpression {
    return this.#canCall(name, args.length) ? { kind: 'call', name, args } : this.fail()
  }

  #operand(depth: number): TemplateExpression {
    const token = this.#peek()
    this.#at++
    if (token === '(') return this.#parenthesized(depth + 1)
    if (token === '.') return { kind: 'variable', name: '.', path: [] }
    const variable = /^\$\w*/.exec(token)?.[0]
    if (variable !== undefined || token.startsWith('.')) {
      const path = this.#path(token.slice(variable?.length ?? 0))
      return { kind: 'variable', name: variable ?? '.', path }
    }
    const value = parseLiteral(token)
    return value === undefined ? this.#call(token, []) : { kind: 'literal', value }
  }

  #parenthesized(depth: number): TemplateExpression {
    const of = this.pipeline(depth)
    if (this.accept(')') === null) this.fail()
    const next = this.#tokens[this.#at] ?? ''
    if (!next.startsWith('.')) return of
    this.#at++
    return { kind: 'field', of, path: this.#path(next) }
  }

  #path(text: string): string[] {
    if (text === '') return []
    return fieldPattern.test(text) ? text.slice(1).split('.') : this.fail()
  }
}

const constants = new Map<string, unknown>([
  ['true', true],
  ['false', false],
  ['nil', null],
])

/** Returns undefined if `token` is not a constant, a number or a string. */
function parseLiteral(token: string): unknown {
  if (constants.has(token)) return constants.get(token)
  if (token.startsWith('`')) return token.slice(1, -1)
  if (/^0[0-7]+$/.test(token)) return Number.parseInt(token, 8)
  if (/^[-+]?\d/.test(token)) return Number.isFinite(Number(token)) ? Number(token) : undefined
  if (!token.startsWith('"')) return undefined
  const json = token.replace(/\\x([\da-f]{2})|\\.|\t/gi, (escape, hex?: string) =>
    hex === undefined ? (jsonEscapes.get(escape) ?? escape) : `\\u00${hex}`,
  )
  return tryParseJson(json)
}

/** The JSON form of the escapes and characters that Go allows in a string and JSON does not. */
const jsonEscapes = new Map([
  ['\\a', '\\u0007'],
  ['\\v', '\\u000b'],
  ['\t', '\\t'],
])
