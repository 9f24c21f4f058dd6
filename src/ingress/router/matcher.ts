import { RE2JS } from 're2js'
import { unreachable } from '#mesh/base/assert.ts'
import { isInRanges } from '#mesh/base/ip-address.ts'
import type { Matcher } from '#model/edge/route-model.ts'
import { ascii, foldedByte, slash } from '../http/message/char-classes.ts'
import type { EdgeRequest } from '../http/message/edge-request.ts'
import { FieldName } from '../http/message/editable-fields.ts'
import { decodePath, encodePath, escapeRawBytes } from '../http/message/request-path.ts'
import { parseRanges } from '../middleware/ip-allow-list.ts'

/** A compiled rule. Host, path, method and header comparisons do not allocate. */
export type RequestPredicate = (request: EdgeRequest) => boolean

const dot = 0x2e

/**
 * Compiles an HTTP route's rule into a predicate on requests.
 *
 * @param isGuarded - The route restricts access. Its host patterns then also see a name without its
 *   trailing dot, as `Host` does, so that the dot does not lead to a lower route.
 * @throws Error if a pattern, a header name or an address range is invalid.
 */
export function compileMatcher(matcher: Matcher, isGuarded = false): RequestPredicate {
  switch (matcher.kind) {
    case 'and':
      return matchOperands(
        matcher.operands.map((operand) => compileMatcher(operand, isGuarded)),
        false,
      )
    case 'or':
      return matchAny(matcher.operands, isGuarded)
    case 'not': {
      const operand = compileMatcher(matcher.operand, isGuarded)
      return (request) => !operand(request)
    }

    case 'host':
      return matchHost(matcher.name)
    case 'host-regexp':
      return matchPattern(matcher.pattern, ({ hostname }) => {
        const name = hostname.toLowerCase()
        return isGuarded && name.endsWith('.') ? [name, name.slice(0, -1)] : [name]
      })

    case 'path':
    case 'path-prefix':
    case 'path-segments':
      return matchPath(matcher.kind, matcher.path)
    case 'path-regexp':
      return matchPattern(matcher.pattern, ({ path }) => [decodePath(path)])

    case 'method': {
      const method = ascii(matcher.method.toLowerCase())
      return ({ fields, methodFrom, methodTo }) =>
        fields.equalsIgnoreCase(methodFrom, methodTo, method)
    }
    case 'header':
      return matchHeader(new FieldName(matcher.name), Buffer.from(matcher.value))
    case 'header-regexp': {
      const name = new FieldName(matcher.name)
      return matchPattern(matcher.pattern, ({ fields }) => fields.values(name))
    }
    case 'query':
      return (request) => queryValues(request, matcher.name).includes(matcher.value)
    case 'query-regexp':
      return matchPattern(matcher.pattern, (request) => queryValues(request, matcher.name))

    case 'client-ip': {
      const ranges = parseRanges([matcher.range])
      return ({ peerAddress }) => isInRanges(peerAddress, ranges)
    }
    case 'alpn':
      return () => false
    default:
      return unreachable(matcher)
  }
}

/**
 * Combines predicates with `and` or `or`.
 *
 * @param decisive - The result of an operand that decides: true for `or`, false for `and`.
 */
function matchOperands(operands: readonly RequestPredicate[], decisive: boolean): RequestPredicate {
  return (request) => {
    for (const operand of operands) if (operand(request) === decisive) return decisive
    return !decisive
  }
}

/** The number of exact hosts in one `or` from which they are looked up by their hash. */
const minIndexedHosts = 8

/** Compiles an `or`. A container's rule for all hosts may exclude the hosts of thousands of services. */
function matchAny(operands: readonly Matcher[], isGuarded: boolean): RequestPredicate {
  const compile = (list: readonly Matcher[]): RequestPredicate =>
    matchOperands(
      list.map((operand) => compileMatcher(operand, isGuarded)),
      true,
    )
  const groups = Map.groupBy(operands, (one) => {
    if (one.kind !== 'host' || one.name.startsWith('*')) return null
    const name = ascii(bracketed(one.name))
    return hashHost(name, 0, name.length)
  })
  if (groups.size < minIndexedHosts) return compile(operands)

  const byHash = new Map([...groups].map(([hash, list]) => [hash, compile(list)]))
  const others = byHash.get(null)
  return (request) => {
    const exact = byHash.get(hashHost(request.fields.bytes, request.hostFrom, request.domainTo))
    return exact?.(request) === true || others?.(request) === true
  }
}

function matchHost(name: string): RequestPredicate {
  if (name === '*') return () => true
  const isWildcard = name.startsWith('*.')
  const expected = ascii(isWildcard ? name.slice(1) : bracketed(name))
  return (request) => {
    const from = isWildcard ? endOfFirstLabel(request) : request.hostFrom
    if (isWildcard && from === request.hostFrom) return false
    return request.fields.equalsIgnoreCase(from, request.domainTo, expected)
  }
}

/** Returns a rule's host as it appears in a request, where an IPv6 address has brackets. */
export const bracketed = (name: string): string => (/^[^[]*:.*:/.test(name) ? `[${name}]` : name)

/** Returns the position of the first dot of the request's host, or its end. */
export function endOfFirstLabel({ fields, hostFrom, domainTo }: EdgeRequest): number {
  let at = hostFrom
  while (at < domainTo && fields.bytes[at] !== dot) at++
  return at
}

function matchPath(kind: 'path' | 'path-prefix' | 'path-segments', path: string): RequestPredicate {
  const expected = ascii(encodePath(kind === 'path-segments' ? path.replace(/\/$/, '') : path))
  return ({ fields, targetFrom, pathTo }) => {
    if (!fields.startsWith(targetFrom, pathTo, expected)) return false
    const end = targetFrom + expected.length
    if (kind === 'path-prefix' || end === pathTo) return true
    return kind === 'path-segments' && fields.bytes[end] === slash
  }
}

function matchHeader(name: FieldName, value: Uint8Array): RequestPredicate {
  return ({ fields }) => {
    for (let index = fields.indexOf(name); index >= 0; index = fields.indexOf(name, index + 1)) {
      const from = fields.valueFrom(index)
      const to = fields.valueTo(index)
      if (to - from === value.length && fields.startsWith(from, to, value)) return true
    }
    return false
  }
}

/**
 * Returns a predicate that holds if any of a request's values matches `pattern`. RE2 takes linear
 * time, so no request can make a pattern backtrack.
 */
function matchPattern(
  pattern: string,
  valuesOf: (request: EdgeRequest) => readonly string[],
): RequestPredicate {
  const compiled = RE2JS.compile(pattern)
  return (request) => valuesOf(request).some((value) => compiled.test(value))
}

/**
 * Returns the values of a query parameter. Some servers end the query at a `#`, so a rule also sees
 * the values of that reading.
 */
function queryValues(request: EdgeRequest, name: string): string[] {
  const query = escapeRawBytes(request.query)
  const readings = query.includes('#') ? [query, query.slice(0, query.indexOf('#'))] : [query]
  return readings.flatMap((reading) => new URLSearchParams(reading).getAll(name))
}

/**
 * Hashes a host name with FNV-1a, ignoring case. The result is cut to 30 bits, so that V8 stores it
 * without a heap number.
 */
export function hashHost(bytes: Uint8Array, from: number, to: number): number {
  let hash = 0x811c9dc5 | 0
  for (let at = from; at < to; at++) {
    hash = Math.imul(hash ^ (foldedByte[bytes[at] ?? 0] ?? 0), 0x01000193)
  }
  return hash & 0x3fffffff
}
