// What keeps a request of a route from its tasks: guards and redirects.
import { RE2JS } from 're2js'
import { memoize } from '../catalog-object.ts'
import { listOf } from '../diagnosis/report.ts'
import type { LinkedRouter } from '../edge/build-routes.ts'
import { parseHttpUrl } from '../edge/http-url.ts'
import type { Middleware } from '../edge/middleware.ts'
import { exactHostOf, type RuleTerm } from '../edge/rule-overlap.ts'
import type { AccessGuard } from './way.ts'

/** The guard of a router for whose host another router requires a client certificate. */
export const certificateGuard: AccessGuard = {
  kind: 'certificate',
  text: 'client certificate',
  admitted: [],
}

/**
 * Lists the guards of one alternative of a router's rule. A certificate that is not verified is no
 * guard, because a client can sign its own.
 */
export function guardsOf(linked: LinkedRouter, { conditions }: RuleTerm): AccessGuard[] {
  const { requiredCertificate: required, middlewares } = linked
  return [
    ...(required?.isVerified ? [{ ...certificateGuard, admitted: [required.caPem] }] : []),
    ...conditions.flatMap((it) => (it.kind === 'client-ip' ? addressGuard([it.range]) : [])),
    ...middlewares.flatMap(guardOfStep),
  ]
}

function guardOfStep(step: Middleware): AccessGuard[] {
  if (step.kind === 'ip-allow-list') return addressGuard(step.ranges)
  if (step.kind === 'basic-auth') {
    return [{ kind: 'password', text: 'password', admitted: step.users.map((it) => it.join(':')) }]
  }
  if (step.kind !== 'forward-auth') return []
  // The rest of the URL may hold a token.
  return [{ kind: 'login', text: `login at ${parseHttpUrl(step.url)?.host}`, admitted: [step.url] }]
}

/** Returns the guard of an allow list, unless the list admits a whole address family. */
const addressGuard = (ranges: readonly string[]): AccessGuard[] =>
  ranges.some((range) => range.endsWith('/0'))
    ? []
    : [{ kind: 'addresses', text: `allow list ${listOf(ranges)}`, admitted: ranges }]

/** Whether `guards` refuse every client that `wanted` refuse. Ranges are compared by their text. */
export const coversGuards = (
  guards: readonly AccessGuard[],
  wanted: readonly AccessGuard[],
): boolean =>
  wanted.every(({ kind, admitted }) =>
    guards.some((it) => it.kind === kind && new Set(it.admitted).isSubsetOf(new Set(admitted))),
  )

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
