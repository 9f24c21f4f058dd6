// Writes one alternative of a rule as the address that a client uses.
import type { Matcher } from '../edge/route-model.ts'
import type { RuleTerm } from '../edge/rule-overlap.ts'

const defaultPorts: Readonly<Record<string, number>> = { http: 80, https: 443 }

/**
 * Returns an address such as `https://a.test/api if method POST`. A path stands for a prefix, unless
 * it ends with `$`. The value of a header field or a query parameter may be a key, and is left out.
 */
export function routeAddressOf(scheme: string, port: number, term: RuleTerm): string {
  const { host, path, conditions } = term
  const name = host === null ? '*' : host.kind === 'host' ? host.name : `{${host.pattern}}`
  const origin = `${scheme}://${name}${defaultPorts[scheme] === port ? '' : `:${port}`}`
  const location = path?.kind === 'path' ? `${path.path}$` : (path?.path ?? '').replace(/^\/$/, '')
  const others = conditions.filter((it) => it !== path && !isHostCondition(it))
  return origin + location + (others.length > 0 ? ` if ${others.map(describe).join(' and ')}` : '')
}

/** Whether a condition is a host name or a pattern for host names. */
export const isHostCondition = ({ kind }: Matcher): boolean =>
  kind === 'host' || kind === 'host-regexp'

/** Whether a condition is on a header field or a query parameter. */
export const isFieldCondition = (
  matcher: Matcher,
): matcher is Extract<Matcher, { kind: `${'header' | 'query'}${string}` }> =>
  'name' in matcher && matcher.kind !== 'host'

function describe(matcher: Matcher): string {
  if ('operands' in matcher) return `(${matcher.operands.map(describe).join(` ${matcher.kind} `)})`
  if (matcher.kind === 'not') return `not ${describe(matcher.operand)}`
  if (isFieldCondition(matcher)) return `${matcher.kind} ${matcher.name}`
  const { kind, ...values } = matcher
  return `${kind} ${Object.values(values).join('=')}`
}
