// What keeps a request of a route from its tasks. This is the only definition of "guard" and of "only
// redirects", for the compiler and for `meshctl access`.
import { RE2JS } from 're2js'
import { memoize } from '../../catalog-object.ts'
import { isGuard, type Middleware } from '../middleware.ts'
import { redirectOf } from '../read/router-defaults.ts'
import { exactHostOf, termsOf, type RuleTerm } from '../rule-overlap.ts'
import type { EdgeSettings } from '../settings.ts'
import type { ClientAuth } from '../tls-requirement.ts'
import { isTlsInput, type LinkedRouter } from './linked-router.ts'

/** A check that a client must pass: a step of a linked router, a client certificate, or a private entry point. */
export type GuardCheck =
  | Middleware
  | { readonly kind: 'certificate'; readonly required: ClientAuth }
  | { readonly kind: 'entry-point'; readonly name: string; readonly listen: readonly string[] }

/** The part of a router that decides whether a request gets through. */
type RouterChecks = Pick<
  LinkedRouter,
  'router' | 'inputs' | 'middlewares' | 'guardSteps' | 'requiredCertificate' | 'hostCertificate'
>

/**
 * Lists the guards of one alternative of a router's rule: a client certificate, `ClientIP` in the rule, and
 * the middlewares that `isGuard` names. A certificate that is not verified is no guard, because a client can
 * sign its own.
 */
export function guardChecksOf(
  { requiredCertificate, hostCertificate, guardSteps }: RouterChecks,
  { conditions }: Pick<RuleTerm, 'conditions'>,
): GuardCheck[] {
  const required = [requiredCertificate, hostCertificate].find((it) => it?.isVerified)
  const ofRule = conditions.flatMap((it): Middleware | [] =>
    it.kind === 'client-ip' ? { kind: 'ip-allow-list', ranges: [it.range], rejectStatus: 404 } : [],
  )
  const steps = [...ofRule.filter(isGuard), ...guardSteps]
  return required ? [{ kind: 'certificate', required }, ...steps] : steps
}

/** Whether any alternative of a router's rule has a guard. */
export function hasGuard(checks: RouterChecks): boolean {
  const { matcher } = checks.router
  const terms = matcher === null ? [] : termsOf(matcher)
  return guardChecksOf(checks, { conditions: terms.flatMap((it) => it.conditions) }).length > 0
}

/**
 * Says whose requests for one alternative of a rule get a redirect at one input. With `cleartext`, a request
 * still passes if a trusted proxy has received it over HTTPS.
 */
export function redirectedRequestsOf(
  { router, middlewares }: RouterChecks,
  term: RuleTerm,
  input: string,
  settings: EdgeSettings,
): 'all' | 'cleartext' | 'none' {
  if (router.protocol !== 'http') return 'none'
  const isTls = isTlsInput(input)

  // Patterns are tried on samples.
  const start = `${isTls ? 'https' : 'http'}://${exactHostOf(term) ?? 'a.test'}${term.path?.path ?? '/'}`
  const samples = term.path?.kind === 'path' ? [start] : [start, `${start}x-9/Y.z`]
  const redirectsSamples = (step: Middleware): boolean =>
    step.kind === 'redirect-regex' && samples.every((url) => redirects(step, url))
  if (middlewares.some(redirectsSamples)) return 'all'
  if (isTls) return 'none'

  const redirectsToHttps =
    redirectOf(settings, input) !== undefined ||
    middlewares.some((step) => step.kind === 'redirect-scheme' && step.scheme === 'https')
  return redirectsToHttps ? 'cleartext' : 'none'
}

/** Whether a router answers all requests of direct clients with a redirect, and so needs no task. */
export function redirectsEveryRequest(checks: RouterChecks, settings: EdgeSettings): boolean {
  const { router, inputs } = checks
  if (router.matcher === null || router.protocol !== 'http' || inputs.length === 0) return false
  return termsOf(router.matcher).every((term) =>
    inputs.every((input) => redirectedRequestsOf(checks, term, input, settings) !== 'none'),
  )
}

/** Whether all entry points of a cleartext router redirect to HTTPS, so that no visitor notices if the router is broken. */
export function isHiddenByRedirect(
  { router, entryPoints }: LinkedRouter,
  settings: EdgeSettings,
): boolean {
  const isCleartext = router.protocol === 'http' && router.tls === 'none'
  return (
    isCleartext && entryPoints.length > 0 && entryPoints.every((it) => redirectOf(settings, it))
  )
}

type RegexRedirect = Extract<Middleware, { kind: 'redirect-regex' }>

const patternOf = memoize(({ pattern }: RegexRedirect) => RE2JS.compile(pattern))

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
