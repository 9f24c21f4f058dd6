// Words the guards of a route for operators. `edge/link/guards.ts` decides what a guard is.
import { coversAddressFamily } from '#mesh/base/ip-address.ts'
import { memoize } from '../catalog-object.ts'
import { listOf } from '../formats/words.ts'
import { parseHttpUrl } from '../edge/http-url.ts'
import { guardChecksOf, type GuardCheck } from '../edge/link/guards.ts'
import type { LinkedRouter } from '../edge/link/linked-router.ts'
import { isGuard, middlewareRows, type Middleware } from '../edge/middleware.ts'
import { isPrivateEntryPoint } from '../edge/private-entry-points.ts'
import type { Matcher } from '../edge/route-model.ts'
import { termsOf, type RuleTerm } from '../edge/rule-overlap.ts'
import type { EdgeSettings, EntryPointSettings } from '../edge/settings.ts'
import type { AccessGuard } from './way.ts'

/** Lists the guards of one alternative of a router's rule. */
export const guardsOf = (linked: LinkedRouter, term: RuleTerm): AccessGuard[] =>
  [...term.conditions.flatMap(allowListAmong), ...guardChecksOf(linked, term)].flatMap(guardOfCheck)

/** Returns the allow list that the `ClientIP` alternatives of a rule are, if the rule is too large to split them. */
function allowListAmong(condition: Matcher): Middleware[] {
  if (!('operands' in condition)) return []
  const ranges = termsOf(condition).map(
    ({ conditions }) => conditions.find((it) => it.kind === 'client-ip')?.range,
  )
  if (!ranges.every((range) => range !== undefined)) return []
  return [{ kind: 'ip-allow-list', ranges, rejectStatus: 404 }]
}

/** Returns the guard that a private entry point is, or an empty list for any other. */
export const guardOfEntryPoint = (
  entryPoint: EntryPointSettings,
  settings: EdgeSettings,
): AccessGuard[] => (isPrivateEntryPoint(entryPoint, settings) ? guardOfListen(entryPoint) : [])

const guardOfListen = memoize(({ Name, Listen = [] }: EntryPointSettings) =>
  coversAddressFamily(Listen)
    ? []
    : guardOfCheck({ kind: 'entry-point', name: Name, listen: Listen }),
)

/** Returns the guard that a middleware is, or an empty list. */
export const guardOfStep = (step: Middleware): AccessGuard[] =>
  isGuard(step) ? guardOfCheck(step) : []

/**
 * Returns the guard that a check is, or an empty list. `0.0.0.0/1,128.0.0.0/1` keeps no one out. The compiler
 * still takes that list for a guard, so that an upgrade changes no route.
 */
const guardOfCheck = memoize((check: GuardCheck): AccessGuard[] => {
  const admitsEveryone = check.kind === 'ip-allow-list' && coversAddressFamily(check.ranges)
  return admitsEveryone ? [] : [{ text: describeCheck(check), check }]
})

function describeCheck(check: GuardCheck): string {
  if (check.kind === 'certificate') return 'client certificate'
  if (check.kind === 'entry-point') return `limit to ${listOf(check.listen)}`
  const name = middlewareRows[check.kind].guard ?? check.kind
  if (check.kind === 'ip-allow-list') return `${name} ${listOf(check.ranges)}`
  // The rest of the URL may hold a token.
  if (check.kind === 'forward-auth') return `${name} at ${parseHttpUrl(check.url)?.host}`
  return name
}
