// Words the guards of a route for operators. `edge/link/guards.ts` decides what a guard is.
import { listOf } from '../diagnosis/report.ts'
import { parseHttpUrl } from '../edge/http-url.ts'
import { guardChecksOf, type GuardCheck } from '../edge/link/guards.ts'
import type { LinkedRouter } from '../edge/link/linked-router.ts'
import { isGuard, type Middleware } from '../edge/middleware.ts'
import type { RuleTerm } from '../edge/rule-overlap.ts'
import type { AccessGuard } from './way.ts'

/** Lists the guards of one alternative of a router's rule. */
export const guardsOf = (linked: LinkedRouter, term: RuleTerm): AccessGuard[] =>
  guardChecksOf(linked, term).map(describeCheck)

/** Returns the guard that a middleware is, or an empty list. */
export const guardOfStep = (step: Middleware): AccessGuard[] =>
  isGuard(step) ? [describeCheck(step)] : []

function describeCheck(check: GuardCheck): AccessGuard {
  if (check.kind === 'certificate') {
    return { kind: 'certificate', text: 'client certificate', check }
  }
  if (check.kind === 'ip-allow-list') {
    return { kind: 'addresses', text: `allow list ${listOf(check.ranges)}`, check }
  }
  if (check.kind === 'forward-auth') {
    // The rest of the URL may hold a token.
    return { kind: 'login', text: `login at ${parseHttpUrl(check.url)?.host}`, check }
  }
  return { kind: 'password', text: 'password', check }
}
