// The functions that a Traefik rule can call, in both the v2 and the v3 form.
import { parseIpRange } from '#mesh/base/ip-address.ts'
import { closestMatch } from '../../../formats/did-you-mean.ts'
import type { Matcher } from '../../route-model.ts'
import { findPatternError, isToken } from './options.ts'

/** The protocol and the syntax version in which a rule is parsed. */
export interface RuleDialect {
  readonly protocol: 'http' | 'tcp'
  /** The router's `ruleSyntax`. If it is empty, each call is read in the form that it has. */
  readonly syntax: 'v2' | 'v3' | ''
}

/** The error of a malformed rule. `parseRule` catches it, and returns its message. */
export class RuleError extends Error {
  override readonly name: string = 'RuleError'
  /** The message without any quotation that could be the value of a header field or a query. */
  readonly redacted: string

  constructor(message = '', redacted: string = message) {
    super(message)
    this.redacted = redacted
  }
}

type Builder = (values: readonly string[], syntax: RuleDialect['syntax']) => Matcher

/**
 * Makes a builder that matches any of a call's values, because in v2 several values are
 * alternatives.
 */
const anyOf =
  (build: (value: string, syntax: RuleDialect['syntax']) => Matcher): Builder =>
  (values, syntax) =>
    combine(
      'or',
      values.map((value) => build(value, syntax)),
    )

const combine = (kind: 'and' | 'or', operands: Matcher[]): Matcher =>
  operands.length === 1 && operands[0] !== undefined ? operands[0] : { kind, operands }

const notAscii = (name: string): string => `${name} is not an ASCII name; use punycode`

const host = anyOf((value) => {
  if (/[^!-~]/.test(value)) throw new RuleError(notAscii(value))
  return { kind: 'host', name: value.toLowerCase().replace(/\.$/, '') }
})

const hostRegexp = anyOf((value, syntax) => ({
  kind: 'host-regexp',
  pattern: checked(
    syntax === 'v2' || isTemplate(value, syntax) ? `(?i)^${expand(value, '[^.]+')}$` : value,
  ),
}))

const path = (kind: 'path' | 'path-prefix'): Builder =>
  anyOf((value, syntax) => {
    if (!value.startsWith('/')) throw new RuleError(`the path ${value} does not start with /`)
    if (!isTemplate(value, syntax)) return { kind, path: value }
    const pattern = `^${expand(value, '[^/]+')}${kind === 'path' ? '$' : ''}`
    return { kind: 'path-regexp', pattern: checked(pattern) }
  })

const clientIp = anyOf((range) => {
  if (parseIpRange(range) === null) throw new RuleError(`${range} is no address or CIDR`)
  return { kind: 'client-ip', range }
})

const header: Builder = (values) => {
  const [name, value] = pair(values)
  return { kind: 'header', name: fieldName(name), value }
}

const headerRegexp: Builder = (values) => {
  const [name, pattern] = pair(values)
  return { kind: 'header-regexp', name: fieldName(name), pattern: checked(pattern) }
}

/**
 * Builds the matcher for `Query`. v2 takes `name=value` pairs, which must all match. v3 takes a
 * name and a value.
 */
const query: Builder = (values, syntax) => {
  if (syntax === 'v3' || !values.every((value) => value.includes('='))) {
    const [name, value] = pair(values.length === 1 ? [...values, ''] : values)
    return { kind: 'query', name, value }
  }
  const operands = values.map((text): Matcher => {
    const name = text.slice(0, text.indexOf('='))
    const value = text.slice(text.indexOf('=') + 1)
    if (!isTemplate(value, syntax)) return { kind: 'query', name, value }
    return { kind: 'query-regexp', name, pattern: checked(`^${expand(value, '.*')}$`) }
  })
  return combine('and', operands)
}

const builders: Readonly<Record<RuleDialect['protocol'], Readonly<Record<string, Builder>>>> = {
  http: {
    Host: host,
    HostHeader: host,
    HostRegexp: hostRegexp,
    Path: path('path'),
    PathPrefix: path('path-prefix'),
    PathRegexp: anyOf((pattern) => ({ kind: 'path-regexp', pattern: checked(pattern) })),
    Method: anyOf((method) => ({ kind: 'method', method: method.toUpperCase() })),
    Header: header,
    Headers: header,
    HeaderRegexp: headerRegexp,
    HeadersRegexp: headerRegexp,
    Query: query,
    QueryRegexp: (values) => {
      const [name, pattern] = pair(values.length === 1 ? [...values, ''] : values)
      return { kind: 'query-regexp', name, pattern: checked(pattern) }
    },
    ClientIP: clientIp,
  },
  tcp: {
    HostSNI: host,
    HostSNIRegexp: hostRegexp,
    ClientIP: clientIp,
    ALPN: anyOf((protocol) => ({ kind: 'alpn', protocol })),
  },
}

/**
 * Builds the matcher for one call. Traefik also takes a name in lower case, in upper case, or with
 * only its first letter in upper case.
 *
 * @throws RuleError if the name or a value is invalid.
 */
export function buildMatcher(
  name: string,
  values: readonly string[],
  { protocol, syntax }: RuleDialect,
): Matcher {
  const known = Object.keys(builders[protocol])
  const spelled = known.find((one) =>
    [one, one.toLowerCase(), one.toUpperCase(), one[0] + one.slice(1).toLowerCase()].includes(name),
  )
  const build = builders[protocol][spelled ?? '']
  if (build === undefined) {
    throw new RuleError(`${name} is unknown; did you mean ${closestMatch(name, known)}?`)
  }
  if (values.length === 0 || values.includes('')) throw new RuleError(`${name} has an empty value`)
  return build(values, syntax)
}

/**
 * Returns what is wrong with a host of a rule that no client can name, or null. It is no
 * `RuleError`, because a stored service may have such a rule, and the rule's other hosts are served:
 * `books.test` of ``HostRegexp(`(bücher|books)\.test`)`` must outlast an upgrade.
 */
export function findHostError(matcher: Matcher, protocol: RuleDialect['protocol']): string | null {
  if (matcher.kind === 'not') return findHostError(matcher.operand, protocol)
  if ('operands' in matcher) {
    return matcher.operands.flatMap((operand) => findHostError(operand, protocol) ?? [])[0] ?? null
  }
  if (matcher.kind === 'host-regexp' && /\P{ASCII}/u.test(matcher.pattern)) {
    return notAscii(matcher.pattern)
  }

  if (matcher.kind !== 'host') return null
  if (protocol === 'http') {
    // From Traefik 3.8 on, `**` stands for several labels. Here, a guard on that host would never apply.
    return matcher.name.startsWith('**') ? `${matcher.name} is not supported; use HostRegexp` : null
  }
  const domain = matcher.name.replace(/^\*(?:\.|$)/, '')
  return domain.includes('*')
    ? `${matcher.name} may have * only as its first label; use HostSNIRegexp`
    : null
}

function pair(values: readonly string[]): [string, string] {
  const [name, value] = values
  if (name !== undefined && value !== undefined && values.length === 2) return [name, value]
  throw new RuleError(
    `${name} needs exactly one value`,
    'a header or a query needs exactly one value after its name',
  )
}

function fieldName(name: string): string {
  if (!isToken(name)) {
    throw new RuleError(`${name} is not a header name`, 'a header name is invalid')
  }
  return name.toLowerCase()
}

function checked(pattern: string): string {
  const error = findPatternError(pattern)
  if (error !== null) throw new RuleError(error, 'a regular expression is invalid or too long')
  return pattern
}

/**
 * Whether a value is a v2 template. It tells `{name}` and `{name:pattern}` from `{2,3}`, `\p{L}`
 * and `\x{e9}` of a v3 pattern.
 */
const isTemplate = (text: string, syntax: RuleDialect['syntax']): boolean =>
  syntax !== 'v3' && /(?<!\\[pPx]?)\{[A-Za-z_][\w-]*[:}]/.test(text)

/** Converts a v2 template to a pattern. A variable without a pattern matches `anyValue`. */
function expand(template: string, anyValue: string): string {
  let pattern = ''
  let variable = ''
  let depth = 0
  for (const char of template) {
    if (char === '}' && --depth === 0) {
      pattern += `(?:${variable.includes(':') ? variable.slice(variable.indexOf(':') + 1) : anyValue})`
      variable = ''
    } else if (depth < 0) break
    else if (depth > 0) variable += char
    else if (char !== '{') pattern += char.replace(/[\\.+*?()|[\]^$]/, '\\$&')
    if (char === '{') depth++
  }
  if (depth !== 0) {
    throw new RuleError(`${template} has unbalanced braces`, 'a value has unbalanced braces')
  }
  return pattern
}
