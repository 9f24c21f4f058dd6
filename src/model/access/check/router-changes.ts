// Pairs the routers of two edges, whether or not they get requests.
import type { CompiledEdge } from '../../edge/compile.ts'
import type { LinkedRouter } from '../../edge/link/linked-router.ts'
import { ownerKeyOf } from '../../edge/ownership.ts'

/** A router that a change affects. */
export interface RouterChange {
  readonly former: LinkedRouter
  /** The new or changed routers of the same owner that have its rule. Empty if the router is removed. */
  readonly successors: readonly LinkedRouter[]
}

/** Identifies a router among the routers of two edges by its rule, which a rename keeps. */
export const ruleIdentityOf = ({ service, router }: LinkedRouter): string =>
  `${ownerKeyOf(service)} ${router.protocol} rule ${router.rule} ${router.tls} ${router.entryPoints.join()}`

/** Lists the routers of `edge` that `other` lacks. The compiler keeps the identity of an unchanged router. */
const changedRoutersOf = (edge: CompiledEdge, other: CompiledEdge): LinkedRouter[] => [
  ...new Set(edge.routers).difference(new Set(other.routers)),
]

/** Lists the routers of `before` that are changed or removed in `after`. */
export function diffRouters(before: CompiledEdge, after: CompiledEdge): RouterChange[] {
  if (before === after) return []
  const byRule = Map.groupBy(changedRoutersOf(after, before), ruleIdentityOf)
  return changedRoutersOf(before, after).map((former) => ({
    former,
    successors: byRule.get(ruleIdentityOf(former)) ?? [],
  }))
}

/** Names the services that give a guarded router to another service of their stack. */
export function servicesGivingUpGuards(before: CompiledEdge, after: CompiledEdge): Set<string> {
  const moved = diffRouters(before, after).filter(({ former, successors }) => {
    const guarded = successors.filter(({ isGuarded }) => isGuarded)
    const staysInService = guarded.some(({ service }) => service.id === former.service.id)
    return former.isGuarded && guarded.length > 0 && !staysInService
  })
  return new Set(moved.map(({ former }) => former.service.name))
}
