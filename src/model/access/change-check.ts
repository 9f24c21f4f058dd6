// The check before a change: finds what it would take, break or open.
import { stateOf, type LinkedRouter } from '../edge/link/linked-router.ts'
import type { CompiledEdge } from '../edge/compile.ts'
import { fileOwner } from '../edge/declarations.ts'
import { ownerKeyOf } from '../edge/ownership.ts'
import { termsOf } from '../edge/rule-overlap.ts'
import { findBypassed, isOpenOnPurpose, isWideOpen } from './bypasses.ts'
import { brokenRouteRisk, findDroppedGuards, risksOfDiff } from './route-risks.ts'
import { diffRoutes } from './route-diff.ts'
import { changeRisk, siteNameOf, uncheckedRisk, type ChangeRisk } from './risk.ts'
import { describeGuards, isOpenToAnyone, withoutRepeats, type AccessWay } from './way.ts'

/** The cluster before or after a change. */
export interface CheckedState {
  /** Null while the edge is disabled. */
  readonly edge: CompiledEdge | null
  readonly ways: readonly AccessWay[]
}

/**
 * Lists the risks of a change, each id once.
 *
 * @param changed - The names of the services that the change writes or removes, and the name of
 *   `fileOwner` if it replaces the dynamic file. Their owners may give their own sites away.
 */
export function findChangeRisks(
  before: CheckedState,
  after: CheckedState,
  changed: ReadonlySet<string>,
): ChangeRisk[] {
  if (before.edge === null || after.edge === null) return []
  const services = [fileOwner, ...before.edge.services, ...after.edge.services]
  const authors = new Set(services.filter(({ name }) => changed.has(name)).map(ownerKeyOf))
  const openRouters = new Set(
    after.ways.filter(isOpenOnPurpose).flatMap(({ route }) => route?.linked ?? []),
  )
  const change = { authors, after: after.edge, openRouters }

  const diffs = diffRoutes(before.edge, after.edge)
  const risks = [
    ...findBrokenRoutes(before.edge, after.edge),
    ...(diffs?.flatMap((it) => risksOfDiff(it, change)) ?? [
      uncheckedRisk('too many rules overlap'),
    ]),
    ...findRouterRisks(before.edge, after.edge),
    ...findNewBypasses(before.ways, after.ways),
  ]
  return [...Map.groupBy(risks, ({ id }) => id).values()].flatMap((same) => same.slice(0, 1))
}

/** Identifies a router among those of two edges by its rule, which a rename keeps. */
const ruleIdentityOf = ({ service, router }: LinkedRouter): string =>
  `${ownerKeyOf(service)} ${router.protocol} rule ${router.rule} ${router.tls} ${router.entryPoints.join()}`

/** Identifies a router by its name, and by its rule. */
const identitiesOf = (linked: LinkedRouter): string[] => [
  `${ownerKeyOf(linked.service)} ${linked.router.protocol} name ${linked.router.name}`,
  ruleIdentityOf(linked),
]

/** Lists the routers of `edge` that `other` lacks. The compiler keeps the identity of an unchanged router. */
const changedRoutersOf = (edge: CompiledEdge, other: CompiledEdge): LinkedRouter[] => [
  ...new Set(edge.routers).difference(new Set(other.routers)),
]

/** Finds the routers that stay in their labels, but lose a guard or their `traefik.enable`. */
function findRouterRisks(before: CompiledEdge, after: CompiledEdge): ChangeRisk[] {
  const successors = Map.groupBy(changedRoutersOf(after, before), ruleIdentityOf)
  const mayBeHidden = after.settings.ExposedByDefault ? [] : after.services
  const hidden = new Set(
    mayBeHidden.flatMap((it) => (it.isEnabled === null && it.hasTraefikLabels ? it.id : [])),
  )

  return changedRoutersOf(before, after).flatMap((linked) => {
    const { service, router } = linked
    const candidates = successors.get(ruleIdentityOf(linked)) ?? []
    const next =
      candidates.find((it) => it.service.id === service.id && it.router.name === router.name) ??
      candidates[0]
    if (next !== undefined) return findDroppedGuards(linked, next)

    const isHidden = hidden.has(service.id) && router.tls !== 'redirect' && !router.hasDefaultRule
    if (!isHidden || router.matcher === null || stateOf(linked) !== 'active') return []
    return termsOf(router.matcher).map((term) =>
      brokenRouteRisk({ linked, term }, after.problems.get(service.id) ?? []),
    )
  })
}

/** Names the services that hand a guarded router to another service of their stack. */
export function servicesHandingOverGuards(before: CompiledEdge, after: CompiledEdge): Set<string> {
  const guarded = changedRoutersOf(after, before).filter(({ isGuarded }) => isGuarded)
  const successors = Map.groupBy(guarded, ruleIdentityOf)
  const moved = changedRoutersOf(before, after).filter(
    (linked) =>
      linked.isGuarded &&
      successors.get(ruleIdentityOf(linked))?.every((it) => it.service.id !== linked.service.id),
  )
  return new Set(moved.map(({ service }) => service.name))
}

const brokenRoutersOf = ({ routers }: CompiledEdge): Map<string, LinkedRouter> =>
  new Map(
    routers
      .filter((linked) => ['closed', 'off'].includes(stateOf(linked)))
      .flatMap((linked) => identitiesOf(linked).map((key) => [key, linked] as const)),
  )

/** Finds the working routers that stay declared, and can no longer be built. */
function findBrokenRoutes(before: CompiledEdge, after: CompiledEdge): ChangeRisk[] {
  const broken = brokenRoutersOf(after)
  for (const key of brokenRoutersOf(before).keys()) broken.delete(key)
  if (broken.size === 0) return []

  return before.routers.flatMap((linked) => {
    const { matcher } = linked.router
    const [successor] = identitiesOf(linked).flatMap((key) => broken.get(key) ?? [])
    if (successor === undefined || matcher === null || stateOf(linked) !== 'active') return []
    return termsOf(matcher).map((term) => brokenRouteRisk({ linked, term }, successor.problems))
  })
}

const placeOf = ({ destination, address }: AccessWay): string => `${destination.name} ${address}`
const portOf = ({ destination, port }: AccessWay): string => `${destination.name} ${port}`

/** Finds the new ways, such as a second host or a published port, that lead anyone to guarded tasks. */
function findNewBypasses(before: readonly AccessWay[], after: readonly AccessWay[]): ChangeRisk[] {
  // A server outside the cluster has no label mesh.ignore-bypass. Its first open site speaks for the next sites.
  const openServers = new Set(
    before.filter((way) => way.destination.kind === 'server' && isWideOpen(way)).map(portOf),
  )
  const guardedWays = before.filter((way) => way.guards.length > 0 && !openServers.has(portOf(way)))
  const guarded = Map.groupBy(
    withoutRepeats(guardedWays, (way) => way),
    ({ destination }) => destination.name,
  )
  const known = new Set(before.filter(isOpenToAnyone).map(placeOf))
  const opened = after.filter(
    (way) => isOpenToAnyone(way) && !isOpenOnPurpose(way) && !known.has(placeOf(way)),
  )

  return withoutRepeats(opened, (way) => way).flatMap((way) => {
    const { destination, route, kind, name, address } = way
    const passed = findBypassed(way, guarded.get(destination.name))
    if (passed?.route === undefined) return []

    const site = route ? siteNameOf(route.linked, route.term) : `${kind}/${name}`
    const owners = [passed.route, route ?? passed.route].map(({ linked }) => linked.service)
    const text = `the change lets anyone reach ${destination.name} through ${address}, without the ${describeGuards(passed.guards)} of ${passed.address}`
    return changeRisk('guard', site, owners, text)
  })
}
