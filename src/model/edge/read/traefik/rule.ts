// Parses the rules of Traefik v2 and v3, which are Go expressions of calls, `!`, `&&` and `||`.
import { tryParseJson } from '#mesh/base/json.ts'
import type { Matcher } from '../../route-model.ts'
import { buildMatcher, RuleError, type RuleDialect } from './matchers.ts'

/** A parsed rule, or what is wrong with it. */
export type RuleResult =
  | { readonly kind: 'matcher'; readonly matcher: Matcher }
  | { readonly kind: 'malformed'; readonly problem: string }

/** The deepest nesting of a rule. It bounds the recursion here and in the ingress. */
const maxDepth = 32
const tokenPattern = /\s*(&&|\|\||[!(),]|[A-Za-z]\w*|`[^`]*`|"(?:[^"\\\n]|\\.)*")/gy

/** Parses a rule. `&&` binds tighter than `||`. */
export const parseRule = (text: string, dialect: RuleDialect): RuleResult =>
  parseExpression(text, (name, values) => buildMatcher(name, values, dialect))

/** Returns what Traefik 3 makes of a rule, or null if it refuses a call of Traefik 2. */
export function parseAsTraefik3(text: string, protocol: RuleDialect['protocol']): Matcher | null {
  const parsed = parseExpression(text, (name, values) => {
    const maxValues = /^(?:header|query)/i.test(name) ? 2 : 1
    if (values.length > maxValues || /^(?:headers|hostheader)/i.test(name)) throw new RuleError()
    return buildMatcher(name, values, { protocol, syntax: 'v3' })
  })
  return parsed.kind === 'matcher' ? parsed.matcher : null
}

/** Builds the condition of one call. It throws `RuleError` if the call is wrong. */
type CallBuilder = (name: string, values: readonly string[]) => Matcher

/** Parses an expression with the grammar of rules, whose calls `build` knows. */
export function parseExpression(text: string, build: CallBuilder): RuleResult {
  try {
    return { kind: 'matcher', matcher: new RuleParser(tokenize(text), build).parse() }
  } catch (error) {
    if (!(error instanceof RuleError)) throw error
    // A rule may compare a header field or a query with a token, and errors reach the dashboard.
    const mayHaveSecret = /\b(?:header|query)\w*\s*\(/i.test(text)
    return { kind: 'malformed', problem: mayHaveSecret ? error.redacted : error.message }
  }
}

function tokenize(text: string): string[] {
  const tokens: string[] = []
  let end = 0
  for (const [whole, token = ''] of text.matchAll(tokenPattern)) {
    tokens.push(token)
    end += whole.length
  }
  const rest = text.slice(end).trim()
  if (rest === '') return tokens
  const hint = rest.startsWith("'") ? '; put values in backticks' : ''
  throw new RuleError(
    `unexpected ${rest.slice(0, 20)}${hint}`,
    `unexpected text after character ${end}${hint}`,
  )
}

class RuleParser {
  readonly #tokens: readonly string[]
  readonly #build: CallBuilder
  #at = 0

  constructor(tokens: readonly string[], build: CallBuilder) {
    this.#tokens = tokens
    this.#build = build
  }

  parse(): Matcher {
    const matcher = this.#disjunction(0)
    if (this.#at < this.#tokens.length) throw this.#expected('&& or ||')
    return matcher
  }

  #disjunction(depth: number): Matcher {
    return this.#sequence('or', () => this.#sequence('and', () => this.#operand(depth)))
  }

  #sequence(kind: 'and' | 'or', parseOperand: () => Matcher): Matcher {
    const first = parseOperand()
    const operands = [first]
    while (this.#accept(kind === 'and' ? '&&' : '||')) operands.push(parseOperand())
    return operands.length === 1 ? first : { kind, operands }
  }

  #operand(depth: number): Matcher {
    if (depth > maxDepth) throw new RuleError(`it is nested more than ${maxDepth} deep`)
    if (this.#accept('!')) return { kind: 'not', operand: this.#operand(depth + 1) }
    if (!this.#accept('(')) return this.#call()
    const matcher = this.#disjunction(depth + 1)
    if (!this.#accept(')')) throw this.#expected(')')
    return matcher
  }

  #call(): Matcher {
    const name = this.#next(/^[A-Za-z]/, 'a matcher such as Host(`a.example.com`)')
    if (!this.#accept('(')) throw this.#expected('(')
    const values: string[] = []
    while (!this.#accept(')')) {
      values.push(unquote(this.#next(/^["`]/, 'a value in backticks')))
      if (!this.#accept(',') && this.#tokens[this.#at] !== ')') throw this.#expected(')')
    }
    return this.#build(name, values)
  }

  #accept(token: string): boolean {
    if (this.#tokens[this.#at] !== token) return false
    this.#at++
    return true
  }

  #next(pattern: RegExp, description: string): string {
    const token = this.#tokens[this.#at] ?? ''
    if (!pattern.test(token)) throw this.#expected(description)
    this.#at++
    return token
  }

  #expected(description: string): RuleError {
    return new RuleError(
      `expected ${description}, found ${this.#tokens[this.#at] ?? 'the end'}`,
      `expected ${description}`,
    )
  }
}

/**
 * Returns the value of a quoted string in a rule. Double quotes are parsed as JSON, which has Go's
 * common escapes.
 */
function unquote(token: string): string {
  if (token.startsWith('`')) return token.slice(1, -1)
  const text = tryParseJson(token)
  if (typeof text === 'string') return text
  throw new RuleError(
    `${token} has an invalid escape; put it in backticks`,
    'a value has an invalid escape; put it in backticks',
  )
}
