// The check before a change: finds what it would take, break or open.
import type { CompiledEdge } from '../edge/compile.ts'
import { findBypassed, isOpenOnPurpose, isWideOpen } from './bypasses.ts'
import { changeRisk, siteNameOf, uniqueRisks, type ChangeRisk } from './risk.ts'
import { checkRoutes, type CheckResult } from './route-risks.ts'
import { describeGuards, isOpenToAnyone, withoutRepeats, type AccessWay } from './way.ts'

/** The cluster before or after a change. */
export interface CheckedState {
  /** Null while the edge is disabled. */
  readonly edge: CompiledEdge | null
  readonly ways: readonly AccessWay[]
}

/**
 * Checks the routes of a change, and its new ways to guarded tasks.
 *
 * @param changed - The names of the services that the change writes or removes, and the name of
 *   `fileOwner` if it replaces the dynamic file. Their owners may give their own sites away.
 */
export function checkAccess(
  before: CheckedState,
  after: CheckedState,
  changed: ReadonlySet<string>,
): CheckResult {
  const openRouters = new Set(
    after.ways.filter(isOpenOnPurpose).flatMap(({ route }) => route?.linked ?? []),
  )
  const ofRoutes = checkRoutes({ before: before.edge, after: after.edge, changed, openRouters })
  const bypasses = findNewBypasses(before.ways, after.ways)
  return { ...ofRoutes, risks: uniqueRisks([...ofRoutes.risks, ...bypasses]) }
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
