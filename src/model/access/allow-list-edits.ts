// Recognizes that an owner only edits the addresses of its own allow list. That is as common as a new user of
// a password, so it needs no answer: a CI job would keep the id, which also accepts the loss of every guard.
import { coversAddressFamily } from '#mesh/base/ip-address.ts'
import { memoize } from '../catalog-object.ts'
import type { CompiledEdge } from '../edge/compile.ts'
import { isServed, type LinkedRouter } from '../edge/link/linked-router.ts'
import type { IpAllowListMiddleware } from '../edge/middleware.ts'
import { byPrecedence } from '../edge/order/precedence.ts'
import { originOfStep } from '../edge/resolve/middlewares.ts'
import { jsonEqual } from '../json-equal.ts'
import { missingIn } from './guard-strength.ts'
import { guardsOfSite, shareTasks, sitesOf, type RoutedSite } from './route-choice.ts'
import type { ServedDiff } from './route-diff.ts'
import type { AccessGuard } from './way.ts'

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
    if (check.kind !== 'ip-allow-list' || !jsonEqual(check.ipStrategy, former.ipStrategy))
      return false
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
  return { key: `${origin.definer.name} middleware ${origin.name}`, ranges: list.ranges }
}

const routerKeyOf = ({ service, router }: LinkedRouter): string =>
  `${service.name} ${router.protocol} router ${router.name}`

const definitionInRuleOf = memoize((linked: LinkedRouter): ListDefinition => {
  const ranges = sitesOf(linked)
    .flatMap(guardsOfSite)
    .flatMap(({ check }) =>
      check.kind === 'ip-allow-list' && !originOfStep(check) ? check.ranges : [],
    )
  return { key: routerKeyOf(linked), ranges: [...new Set(ranges)] }
})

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
