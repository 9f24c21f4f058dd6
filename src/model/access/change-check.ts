// The check before a change: finds what it would take, break or open.
import { stateOf, type LinkedRouter } from '../edge/link/linked-router.ts'
import type { CompiledEdge } from '../edge/compile.ts'
import { fileOwner } from '../edge/declarations.ts'
import { ownerKeyOf } from '../edge/ownership.ts'
import { termsOf } from '../edge/rule-overlap.ts'
import { findBypassed, isOpenOnPurpose } from './bypasses.ts'
import { brokenRouteRisk, risksOfHandover } from './handover-risks.ts'
import { findHandovers } from './handovers.ts'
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
  const change = { authors, after: after.edge }

  const handovers = findHandovers(before.edge, after.edge)
  const risks = [
    ...findBrokenRoutes(before.edge, after.edge),
    ...(handovers?.flatMap((it) => risksOfHandover(it, change)) ?? [
      uncheckedRisk('too many rules overlap'),
    ]),
    ...findNewBypasses(before.ways, after.ways),
  ]
  return [...Map.groupBy(risks, ({ id }) => id).values()].flatMap((same) => same.slice(0, 1))
}

/** Identifies a router among those of two edges: by its name, or after a rename by its rule. */
const identitiesOf = ({ service, router }: LinkedRouter): string[] =>
  [`name ${router.name}`, `rule ${router.rule} ${router.tls} ${router.entryPoints.join()}`].map(
    (key) => `${ownerKeyOf(service)} ${router.protocol} ${key}`,
  )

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

const placeOf = ({ target, address }: AccessWay): string => `${target.name} ${address}`

/** Finds the new ways, such as a second host or a published port, that lead anyone to guarded tasks. */
function findNewBypasses(before: readonly AccessWay[], after: readonly AccessWay[]): ChangeRisk[] {
  const guardedWays = before.filter(({ guards }) => guards.length > 0)
  const guarded = Map.groupBy(
    withoutRepeats(guardedWays, (way) => way),
    ({ target }) => target.name,
  )
  const known = new Set(before.filter(isOpenToAnyone).map(placeOf))
  const opened = after.filter(
    (way) => isOpenToAnyone(way) && !isOpenOnPurpose(way) && !known.has(placeOf(way)),
  )

  return withoutRepeats(opened, (way) => way).flatMap((way) => {
    const { target, route, kind, name, address } = way
    const passed = findBypassed(way, guarded.get(target.name))
    if (passed?.route === undefined) return []

    const site = route ? siteNameOf(route.linked, route.term) : `${kind}/${name}`
    const owners = [passed.route, route ?? passed.route].map(({ linked }) => linked.service)
    const text = `the change lets anyone reach ${target.name} through ${address}, without the ${describeGuards(passed.guards)} of ${passed.address}`
    return changeRisk('guard', site, owners, text)
  })
}
