// What keeps a request of a route from its tasks: guards and redirects.
import { RE2JS } from 're2js'
import { memoize } from '../catalog-object.ts'
import { listOf } from '../diagnosis/report.ts'
import type { LinkedRouter } from '../edge/build-routes.ts'
import type { CompiledEdge } from '../edge/compile.ts'
import { parseHttpUrl } from '../edge/http-url.ts'
import type { Middleware } from '../edge/middleware.ts'
import { exactHostOf, type RuleTerm } from '../edge/rule-overlap.ts'
import { TlsHosts } from '../edge/tls-hosts.ts'
import type { AccessGuard } from './way.ts'

/** The guard of a router for whose host another router requires a client certificate. */
export const certificateGuard: AccessGuard = {
  kind: 'certificate',
  text: 'client certificate',
  check: { kind: 'certificate' },
}

/** Returns the hosts for which a router requires and verifies a client certificate. */
export const verifiedHostsOf: (edge: CompiledEdge) => TlsHosts = memoize(
  ({ settings, services, routers }: CompiledEdge) => {
    const verifying = routers.filter((it) => it.requiredCertificate?.isVerified !== false)
    return new TlsHosts(settings, services, verifying)
  },
)

/**
 * Lists the guards of one alternative of a router's rule. A certificate that is not verified is no
 * guard, because a client can sign its own.
 */
export function guardsOf(linked: LinkedRouter, { conditions }: RuleTerm): AccessGuard[] {
  const { requiredCertificate: required, middlewares } = linked
  const certificate: AccessGuard[] = required?.isVerified
    ? [{ ...certificateGuard, check: { kind: 'certificate', required } }]
    : []
  const ofRule = conditions.flatMap((it): Middleware | [] =>
    it.kind === 'client-ip' ? { kind: 'ip-allow-list', ranges: [it.range], rejectStatus: 404 } : [],
  )
  return [...certificate, ...[...ofRule, ...middlewares].flatMap(guardOfStep)]
}

/** Returns the guard that a middleware is, or an empty list. */
export function guardOfStep(check: Middleware): AccessGuard[] {
  if (check.kind === 'basic-auth') return [{ kind: 'password', text: 'password', check }]
  if (check.kind === 'forward-auth') {
    // The rest of the URL may hold a token.
    return [{ kind: 'login', text: `login at ${parseHttpUrl(check.url)?.host}`, check }]
  }

  // A list that admits a whole address family is no guard.
  if (check.kind !== 'ip-allow-list' || check.ranges.some((it) => it.endsWith('/0'))) return []
  return [{ kind: 'addresses', text: `allow list ${listOf(check.ranges)}`, check }]
}

type RegexRedirect = Extract<Middleware, { kind: 'redirect-regex' }>

const patternOf = memoize(({ pattern }: RegexRedirect) => RE2JS.compile(pattern))

/** Whether a router redirects all requests of a term, as from `www`. Its patterns are tried on samples. */
export function redirectsAll(linked: LinkedRouter, term: RuleTerm, scheme: string): boolean {
  const start = `${scheme}://${exactHostOf(term) ?? 'a.test'}${term.path?.path ?? '/'}`
  const samples = term.path?.kind === 'path' ? [start] : [start, `${start}x-9/Y.z`]
  return linked.middlewares.some(
    (step) => step.kind === 'redirect-regex' && samples.every((url) => redirects(step, url)),
  )
}

/** Whether a middleware redirects a URL. A request passes if the replacement leaves its URL as it is. */
function redirects(step: RegexRedirect, url: string): boolean {
  const match = patternOf(step).matcher(url)
  if (!match.find()) return false
  const replacement = step.replacement.replaceAll(/\$\{?(\d+)\}?/g, (_, group: string) =>
    Number(group) > match.groupCount() ? '' : (match.group(Number(group)) ?? ''),
  )
  // A named group is not expanded here, so the result would be a guess.
  return !replacement.includes('$') && replacement !== match.group(0)
}
