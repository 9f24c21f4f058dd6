// Variable substitution (Compose Specification, "Interpolation").
import { reject, type Diagnostics, type SourcePosition } from './diagnostics.ts'

/** Returns the value of a variable, or undefined if it is not set. */
export type VariableLookup = (name: string) => string | undefined

/** What every step of reading a file needs. */
export interface VariableScope {
  readonly lookup: VariableLookup
  readonly diagnostics: Diagnostics
  /** `--compat swarm`: a value that both tools accept is read as `docker stack` reads it. */
  readonly isSwarmCompatible: boolean
}

/**
 * Substitutes the variables in a value of a Compose file. It warns if `docker stack` would get
 * another result.
 *
 * @throws InvalidValueError if the syntax is wrong or a required variable has no value.
 */
export function interpolate(text: string, at: SourcePosition, scope: VariableScope): string {
  if (!text.includes('$')) return text
  const inSwarm = substituteAsSwarm(text, scope.lookup)
  if (scope.isSwarmCompatible && inSwarm !== null) return inSwarm
  const result = substitute(text, at, scope)
  if (inSwarm !== null && inSwarm !== result) {
    scope.diagnostics.warnOfDifference(at, 'docker stack substitutes this value differently')
  }
  return result
}

const maxNesting = 32
/**
 * Longest value after substitution, in characters. Bounded, because variables of an env file can
 * refer to each other, and so double in size with each line.
 */
const maxResultLength = 2 * 1024 * 1024
const expressionStart = /\$(?:\$|([a-z_]\w*)|\{)/i
const bracedExpression = /^([a-z_]\w*)(?:(:?)([-+?])(.*))?$/is

/**
 * Substitutes variables as Compose does. A `$` that starts no expression is literal, and a default
 * is evaluated only if it is used.
 *
 * @throws InvalidValueError as `interpolate` does.
 */
export function substitute(
  text: string,
  at: SourcePosition,
  scope: VariableScope,
  depth = 0,
): string {
  if (depth > maxNesting) reject(at, `variables are nested more than ${maxNesting} deep`)
  let result = ''
  let rest = text
  for (let match; (match = expressionStart.exec(rest)) !== null;) {
    const [token, name] = match
    result += rest.slice(0, match.index)
    rest = rest.slice(match.index + token.length)
    if (token === '$$') result += '$'
    else if (name !== undefined) result += evaluate(name, at, scope, depth)
    else {
      const end = closingBrace(rest)
      if (end < 0) reject(at, '"${" is not closed; write "$$" for a dollar sign')
      result += evaluate(rest.slice(0, end), at, scope, depth)
      rest = rest.slice(end + 1)
    }
    if (result.length > maxResultLength) reject(at, 'the value is larger than 2 MiB')
  }
  return result + rest
}

/**
 * Returns the index of the brace that closes an open `${`, or -1. If the braces are not balanced,
 * the last closing brace counts.
 */
function closingBrace(text: string): number {
  let open = 1
  for (const { 0: brace, index } of text.matchAll(/[{}]/g)) {
    open += brace === '{' ? 1 : -1
    if (open === 0) return index
  }
  return text.lastIndexOf('}')
}

function evaluate(body: string, at: SourcePosition, scope: VariableScope, depth: number): string {
  const [, name, colon, operator, operand = ''] = bracedExpression.exec(body) ?? []
  if (name === undefined) {
    reject(at, 'expected ${NAME} or ${NAME:-default}; write "$$" for a dollar sign')
  }
  const value = scope.lookup(name)
  const isSet = value !== undefined && (colon !== ':' || value !== '')
  const alternative = (): string => substitute(operand, at, scope, depth + 1)
  if (operator === '+') return isSet ? alternative() : ''
  if (isSet) return value
  if (operator === '-') return alternative()
  if (operator === '?') {
    reject(at, `the required variable ${name} has no value${operand && `: ${alternative()}`}`)
  }
  scope.diagnostics.warn(
    at,
    `the variable ${name} is not set, and is read as an empty string`,
    'unset-variable',
  )
  return ''
}

const swarmBody = String.raw`[a-z_]\w*(?::?[-?][^}]*)?`
const swarmExpression = new RegExp(String.raw`\$(?:(\$)|(${swarmBody})|\{(${swarmBody})\}|)`, 'gi')

/**
 * Substitutes variables as `docker stack` does, or returns null where that is an error. It has no
 * nesting, and looks for each operator anywhere in the expression.
 * See `test/findings/docker-stack-hyphen-after-variable.sh`.
 */
function substituteAsSwarm(text: string, lookup: VariableLookup): string | null {
  let isValid = true
  const result = text.replace(swarmExpression, (_all, ...groups: (string | undefined)[]) => {
    const [dollar, plain, braced] = groups
    const body = plain ?? braced
    if (body === undefined) {
      isValid &&= dollar !== undefined
      return '$'
    }
    const operator = [':-', '-', ':?', '?'].find((candidate) => body.includes(candidate))
    if (operator === undefined) return lookup(body) ?? ''
    const value = lookup(body.slice(0, body.indexOf(operator)))
    if (value !== undefined && (value !== '' || !operator.startsWith(':'))) return value
    isValid &&= operator.endsWith('-')
    return body.slice(body.indexOf(operator) + operator.length)
  })
  return isValid ? result : null
}
