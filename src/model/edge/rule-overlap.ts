// Estimates which part of one rule's requests another rule matches too. Patterns are tried on
// samples, so a pattern that is written to miss only those is taken to match a part.
import { RE2JS } from 're2js'
import { isSameDeclaration } from './declarations.ts'
import type { Matcher } from './route-model.ts'

/** Which part of a set of requests a rule matches. */
export type Overlap = 'none' | 'some' | 'all'

/** One alternative of a rule: the requests that meet all of `conditions`. */
export interface RuleTerm {
  readonly conditions: readonly Matcher[]
  /** Its first condition on the host that does not match every host, or null. */
  readonly host: Extract<Matcher, { kind: 'host' }> | PatternMatcher | null
  /** Its longest literal condition on the path. */
  readonly path: PathMatcher | null
}

type PathMatcher = Extract<Matcher, { path: string }>
/** A condition with a pattern for the host or the path. */
export type PatternMatcher = Extract<Matcher, { kind: 'host-regexp' | 'path-regexp' }>

/**
 * The most alternatives into which a conjunction is expanded, since it multiplies those of its
 * operands. Beyond this, an operand stays one condition.
 */
const maxTerms = 256
const maxCachedSamples = 20_000
const sampleLabels = ['a', 'sample']
const sampleTails = ['', '/a', '/x-9/Y.z']

/** Returns the matcher for the requests that meet all conditions. */
export const allOf = (operands: readonly Matcher[]): Matcher => ({ kind: 'and', operands })

/** Splits a rule into its alternatives (disjunctive normal form). */
export const termsOf = (matcher: Matcher): RuleTerm[] =>
  alternativesOf(matcher).map((conditions) => ({
    conditions,
    host:
      conditions.filter((one) => one.kind === 'host').find(({ name }) => name !== '*') ??
      conditions.filter(isHostPattern).find((one) => !matchesAnyHost(one)) ??
      null,
    path:
      conditions
        .filter((one) => 'path' in one)
        .toSorted((left, right) => right.path.length - left.path.length)[0] ?? null,
  }))

/** Whether a term still holds alternatives because of `maxTerms`. Its `host` and `path` then miss theirs. */
export const hasAlternatives = ({ conditions }: RuleTerm): boolean =>
  conditions.some((it) => 'operands' in it)

function alternativesOf(matcher: Matcher): Matcher[][] {
  if (!('operands' in matcher)) return [[matcher]]
  if (matcher.kind === 'or') return matcher.operands.flatMap(alternativesOf)
  let terms: Matcher[][] = [[]]
  for (const operand of matcher.operands) {
    const split = alternativesOf(operand)
    const isTooLarge = terms.length > 1 && terms.length * split.length > maxTerms
    const factors = isTooLarge ? [[operand]] : split
    terms = terms.flatMap((term) => factors.map((factor) => [...term, ...factor]))
  }
  return terms
}

const isHostPattern = (matcher: Matcher): matcher is PatternMatcher =>
  matcher.kind === 'host-regexp'

/** The exact host name that a term asks for. Null for a wildcard, a pattern, or no condition. */
export const exactHostOf = ({ host }: RuleTerm): string | null =>
  host?.kind === 'host' && !host.name.startsWith('*') ? host.name : null

/** Lists the host names that a matcher asks for, without the negated names. */
export function hostsOf(matcher: Matcher): string[] {
  if (matcher.kind === 'host') return [matcher.name]
  return matcher.kind === 'and' || matcher.kind === 'or' ? matcher.operands.flatMap(hostsOf) : []
}

const opposites = { none: 'all', some: 'some', all: 'none' } as const

/** Returns the part of the requests of `term` that `matcher` matches. */
export function overlapOf(matcher: Matcher, term: RuleTerm): Overlap {
  const found = estimate(matcher, term)
  if (found !== 'some') return found
  const isOwn = (one: Matcher): boolean =>
    one.kind === matcher.kind && isSameDeclaration(one, matcher)
  if (term.conditions.some(isOwn)) return 'all'
  return term.conditions.some((one) => one.kind === 'not' && isOwn(one.operand)) ? 'none' : 'some'
}

function estimate(matcher: Matcher, term: RuleTerm): Overlap {
  if ('operands' in matcher) {
    const decisive = matcher.kind === 'or' ? 'all' : 'none'
    let result: Overlap = opposites[decisive]
    for (const operand of matcher.operands) {
      const overlap = overlapOf(operand, term)
      if (overlap === decisive) return decisive
      if (overlap === 'some') result = 'some'
    }
    return result
  }

  if (matcher.kind === 'not') return opposites[overlapOf(matcher.operand, term)]
  if (matcher.kind === 'host') return overlapOfHost(matcher.name, term)
  if (matcher.kind === 'host-regexp') return overlapOfHostPattern(matcher, term)
  if ('path' in matcher) return overlapOfPath(matcher, term)
  if (matcher.kind === 'path-regexp') return overlapOfPathPattern(matcher, term)
  if (matcher.kind === 'client-ip' && matcher.range === '0.0.0.0/0') return 'all'
  const isOtherMethod =
    matcher.kind === 'method' &&
    term.conditions.some((one) => one.kind === 'method' && one.method !== matcher.method)
  return isOtherMethod ? 'none' : 'some'
}

const isUnder = (name: string, wildcard: string): boolean =>
  wildcard.startsWith('*.') && name.slice(name.indexOf('.')) === wildcard.slice(1)

const samplesOf = (name: string): string[] =>
  name.startsWith('*.') ? sampleLabels.map((label) => label + name.slice(1)) : [name]

/** Whether a host pattern matches a name, or a name under a wildcard. */
export const matchesName = (matcher: PatternMatcher, name: string): boolean =>
  name.startsWith('*.')
    ? overlapOfSamples(matcher, samplesOf(name)) !== 'none'
    : matchesSample(matcher, name)

function overlapOfHost(name: string, { host }: RuleTerm): Overlap {
  if (name === '*') return 'all'
  if (host === null) return 'some'
  if (host.kind !== 'host') return matchesName(host, name) ? 'some' : 'none'
  if (host.name === name || isUnder(host.name, name)) return 'all'
  return isUnder(name, host.name) ? 'some' : 'none'
}

/**
 * Estimates which part of a term's hosts a pattern matches. Two different patterns are taken to be
 * for different sites.
 */
function overlapOfHostPattern(matcher: PatternMatcher, { host }: RuleTerm): Overlap {
  if (host?.kind === 'host') return overlapOfSamples(matcher, samplesOf(host.name))
  if (matchesAnyHost(matcher) || host?.pattern === matcher.pattern) return 'all'
  return host === null ? 'some' : 'none'
}

const matchesAnyHost = (matcher: PatternMatcher): boolean =>
  overlapOfSamples(matcher, ['a.test', 'x-9.sample.example']) === 'all'

function overlapOfPath({ kind, path }: PathMatcher, term: RuleTerm): Overlap {
  const own = term.path?.path ?? '/'
  const isExact = term.path?.kind === 'path'
  if (kind === 'path-prefix' && own.startsWith(path)) return 'all'
  if (kind === 'path-segments' && `${own}/`.startsWith(`${path}/`)) return 'all'
  if (isExact) return own === path ? 'all' : 'none'
  return path.startsWith(own) ? 'some' : 'none'
}

function overlapOfPathPattern(matcher: PatternMatcher, { path }: RuleTerm): Overlap {
  if (path?.kind === 'path') return overlapOfSamples(matcher, [path.path])
  const prefix = path?.path ?? '/'
  const samples = sampleTails.map((tail) => (prefix + tail).replace('//', '/'))
  if (overlapOfSamples(matcher, samples) === 'all') return 'all'
  // The last character may have a quantifier.
  const start = matcher.pattern.includes('|')
    ? ''
    : (/^\^([\w/-]*)[\w/-]/.exec(matcher.pattern)?.[1] ?? '')
  return start.startsWith(prefix) || prefix.startsWith(start) ? 'some' : 'none'
}

/**
 * Caches each compiled pattern and its results, because every compilation tests the same patterns
 * on the same hosts.
 */
const patterns = new WeakMap<PatternMatcher, { compiled: RE2JS; results: Map<string, boolean> }>()

function matchesSample(matcher: PatternMatcher, sample: string): boolean {
  const { compiled, results } = patterns.getOrInsertComputed(matcher, ({ pattern }) => ({
    compiled: RE2JS.compile(pattern),
    results: new Map(),
  }))
  if (results.size > maxCachedSamples) results.clear()
  return results.get(sample) ?? results.getOrInsert(sample, compiled.test(sample))
}

function overlapOfSamples(matcher: PatternMatcher, samples: readonly string[]): Overlap {
  const matched = samples.filter((sample) => matchesSample(matcher, sample))
  if (matched.length === 0) return 'none'
  return matched.length === samples.length ? 'all' : 'some'
}
