// Recognizes that an owner only edits the addresses of its own allow list. That is as common as a new user of
// a password, so it needs no answer: a CI job would keep the id, which also accepts the loss of every guard.
import { coversAddressFamily } from '#mesh/base/ip-address.ts'
import { memoize } from '../../catalog-object.ts'
import type { CompiledEdge } from '../../edge/compile.ts'
import { isServed, type LinkedRouter } from '../../edge/link/linked-router.ts'
import type { IpAllowListMiddleware } from '../../edge/middleware.ts'
import { byPrecedence } from '../../edge/order/precedence.ts'
import { ownerKeyOf } from '../../edge/ownership.ts'
import { originOfStep } from '../../edge/resolve/middlewares.ts'
import type { Matcher } from '../../edge/route-model.ts'
import { termsOf } from '../../edge/rule-overlap.ts'
import { jsonEqual } from '../../json-equal.ts'
import { missingIn } from '../guard-strength.ts'
import { guardsOfSite, shareTasks, sitesOf, type RoutedSite } from './route-choice.ts'
import type { ServedDiff } from './route-diff.ts'
import type { AccessGuard } from '../way.ts'

/** Lists the guards of `from` that `to` neither keeps nor has with edited addresses. */
export const lostGuardsOf = (from: RoutedSite, to: RoutedSite): AccessGuard[] =>
  missingIn(guardsOfSite(to), guardsOfSite(from)).filter(
    ({ check }) => check.kind !== 'ip-allow-list' || !isEdited(check, from, to),
  )

/**
 * Whether `to` has the same allow list as `from`, with other addresses. For example, the list `office` of
 * `a.test/admin` gets one more address. The list `lan` in its place is no edit, and nor is a list for everyone.
 */
function isEdited(former: IpAllowListMiddleware, from: RoutedSite, to: RoutedSite): boolean {
  const { key } = definitionOf(former, from.linked)
  return guardsOfSite(to).some(({ check }) => {
    if (check.kind !== 'ip-allow-list' || !jsonEqual(check.ipStrategy, former.ipStrategy)) {
      return false
    }
    const next = definitionOf(check, to.linked)
    return next.key === key && !coversAddressFamily(next.ranges)
  })
}

/** An allow list as its owner writes it: a middleware, or all `ClientIP` conditions of one rule. */
interface ListDefinition {
  /** Identifies the list among the lists of two edges. */
  readonly key: string
  readonly ranges: readonly string[]
}

function definitionOf(list: IpAllowListMiddleware, linked: LinkedRouter): ListDefinition {
  const origin = originOfStep(list)
  if (origin === undefined) return definitionInRuleOf(linked)

  // The list of `mesh.route.allow` has the same name in every service.
  const isOfRouter = linked.router.ownMiddlewares?.[origin.name] !== undefined
  const scope = isOfRouter ? routerKeyOf(linked) : ownerKeyOf(origin.definer)
  return { key: `${scope} middleware ${origin.name}`, ranges: list.ranges }
}

const routerKeyOf = ({ service, router }: LinkedRouter): string =>
  `${ownerKeyOf(service)} ${router.protocol} router ${router.name}`

const definitionInRuleOf = memoize((linked: LinkedRouter): ListDefinition => ({
  key: routerKeyOf(linked),
  ranges: linked.router.matcher ? clientRangesIn(linked.router.matcher) : [],
}))

/** Lists the ranges of all `ClientIP` conditions, also of the negated conditions. */
function clientRangesIn(matcher: Matcher): string[] {
  if ('operands' in matcher) return matcher.operands.flatMap(clientRangesIn)
  if (matcher.kind === 'not') return clientRangesIn(matcher.operand)
  return matcher.kind === 'client-ip' ? [matcher.range] : []
}

const servedRoutersOf = memoize(
  ({ routers }: CompiledEdge) =>
    new Map(routers.filter(isServed).map((it) => [routerKeyOf(it), it])),
)

const withoutClientIp = ({ term }: RoutedSite) =>
  term.conditions.filter(({ kind }) => kind !== 'client-ip')

/**
 * Whether some requests change their route only because its `ClientIP` has other addresses. For example, a
 * router lets the office use `a.test/admin` without the password, and now names a second office.
 */
export function joinsExemptClients({ from, to, input }: ServedDiff): boolean {
  const former = servedRoutersOf(from.edge).get(routerKeyOf(to.linked))
  const wasAhead = former?.inputs.includes(input) && byPrecedence(former, from.linked) < 0
  if (!former || !wasAhead) return false

  return sitesOf(former).some(
    (site) =>
      jsonEqual(withoutClientIp(site), withoutClientIp(to)) &&
      shareTasks(site, to) &&
      lostGuardsOf(site, to).length === 0,
  )
}

/** Whether a condition is `!ClientIP(a)` or `!(ClientIP(a) || ClientIP(b))`. */
const excludesClients = (condition: Matcher): boolean =>
  condition.kind === 'not' &&
  termsOf(condition.operand).every(({ conditions }) =>
    conditions.every(({ kind }) => kind === 'client-ip'),
  )

const withoutExcludedClients = ({ term }: RoutedSite) =>
  term.conditions.filter((it) => !excludesClients(it))

/**
 * Whether some requests leave a guarded route only because its `!ClientIP` has other addresses. For example,
 * `a.test/admin` asks everyone but the office for the password, and now leaves out a second office.
 */
export function leavesGuardedClients({ from, to, input }: ServedDiff): boolean {
  const next = servedRoutersOf(to.edge).get(routerKeyOf(from.linked))
  const staysAhead = next?.inputs.includes(input) && byPrecedence(next, to.linked) < 0
  if (!next || !staysAhead || !from.term.conditions.some(excludesClients)) return false
  if (coversAddressFamily(definitionInRuleOf(next).ranges)) return false

  return sitesOf(next).some(
    (site) =>
      jsonEqual(withoutExcludedClients(site), withoutExcludedClients(from)) &&
      lostGuardsOf(from, site).length === 0,
  )
}
