// Finds the ways from outside that lead past a guard.
import { listOf } from '../diagnosis/report.ts'
import type { CompiledEdge } from '../edge/compile.ts'
import type { EdgeService, MiddlewareDeclaration } from '../edge/declarations.ts'
import { parseHttpUrl } from '../edge/http-url.ts'
import { isGuard, middlewareRows, type Middleware } from '../edge/middleware.ts'
import { splitReference } from '../edge/read/reference.ts'
import type { Matcher } from '../edge/route-model.ts'
import { overlapOf, type RuleTerm } from '../edge/rule-overlap.ts'
import { ignoreBypassLabel } from '../labels/service-labels.ts'
import { firstWarnings } from './risk.ts'
import { isHostCondition } from './route-address.ts'
import { allPorts, describeGuards, isOpenToAnyone, withoutRepeats } from './way.ts'
import type { AccessDestination, AccessWay, WayRoute } from './way.ts'

/** The unguarded ways to one destination, in sentences for the operator. */
export interface GuardBypass {
  readonly destination: AccessDestination
  readonly what: string
  readonly hint: string
}

/** The most guarded ways of one destination with which each of its open ways is compared. */
const maxGuardedWays = 64

/**
 * Reports the ways that anyone can use although their destination is meant to be guarded, unless the
 * destination's label `mesh.ignore-bypass` names them.
 */
export function findBypasses(ways: readonly AccessWay[], edge: CompiledEdge | null): GuardBypass[] {
  if (edge === null) return []
  const guarded = withoutRepeats(
    ways.filter(({ guards }) => guards.length > 0),
    (way) => way,
  )
  const guardedByDestination = Map.groupBy(guarded, ({ destination }) => destination)
  const outranked = outrankedGuardsOf(guarded)
  const unused = unusedGuardsOf(edge)

  const findGuard = (way: AccessWay): string | undefined => {
    const passed =
      findBypassed(way, guardedByDestination.get(way.destination)) ??
      (way.route && outranked.get(way.route.linked))
    if (passed !== undefined) return `the ${describeGuards(passed.guards)} of ${passed.address}`
    const middleware = guardedByDestination.has(way.destination)
      ? undefined
      : unused.get(way.destination.name)
    return middleware && `its middleware ${middleware}, which no router uses`
  }

  // A server outside the cluster has no labels, so nothing could end its warning.
  const open = ways.filter((it) => isOpenToAnyone(it) && it.destination.kind !== 'server')
  const found = open.filter((way) => !isOpenOnPurpose(way) && findGuard(way) !== undefined)
  const byDestination = Map.groupBy(
    withoutRepeats(found, (way) => way),
    ({ destination }) => destination,
  )
  return [...byDestination].flatMap(([destination, own]) =>
    [...Map.groupBy(own, findGuard)].map(([guard, group]) => ({
      destination,
      what: `anyone can reach it through ${listOf(group.map(({ address }) => address))}, without ${guard}`,
      hint: `close or guard that way, or if it is open on purpose, set the label ${openLabelFor(destination, group)}`,
    })),
  )
}

/** Words the first bypasses as warnings, each with the name of its destination. */
export const bypassWarnings = (bypasses: readonly GuardBypass[]): string[] =>
  firstWarnings(
    bypasses.map(({ destination, what, hint }) => `${destination.name}: ${what}; ${hint}`),
  )

/** Whether the label `mesh.ignore-bypass` of its destination names a way. */
export const isOpenOnPurpose = ({ destination, name }: AccessWay): boolean =>
  destination.openWays.includes(name)

/** Whether a route already passes every request of anyone to its destination, with the path unchanged. */
export function isWideOpen(way: AccessWay): boolean {
  const { route } = way
  if (route === undefined || !isOpenToAnyone(way)) return false
  const keepsPath = !route.linked.middlewares.some(changesPath)
  return keepsPath && route.exceptions.length === 0 && route.term.conditions.every(isHostCondition)
}

/** Returns the label that declares `ways` open too. A container's names are data, so only plain ones count. */
function openLabelFor({ openWays }: AccessDestination, ways: readonly AccessWay[]): string {
  const names = [...new Set([...openWays, ...ways.map(({ name }) => name)])]
  return `${ignoreBypassLabel}=${names.map((it) => (/^[\w*./@-]{1,128}$/.test(it) ? it : 'NAME')).join(',')}`
}

/** Finds the way among the `guarded` ways of a destination whose requests can also go through `open`. */
export const findBypassed = (
  open: AccessWay,
  guarded: readonly AccessWay[] = [],
): AccessWay | undefined =>
  guarded.slice(0, maxGuardedWays).find(({ port, route }) => {
    if (open.port !== port && open.port !== allPorts) return false
    return !open.route || !route || admitsRequestsOf(open.route, route)
  })

/**
 * Whether `open` passes a task the paths that `guarded` protects. The host does not count, because
 * most programs answer for any host. A public site with a guarded `/admin` is no such case.
 */
function admitsRequestsOf(open: WayRoute, guarded: WayRoute): boolean {
  if (pathChangesOf(open) !== pathChangesOf(guarded)) return true
  if (overlapOf(withoutHost(open.term), guarded.term) === 'none') return false
  if (guarded.term.path && overlapOf(guarded.term.path, open.term) === 'none') return false

  // A route with ClientIP leaves all other clients to the open route.
  const conditions = guarded.term.conditions.filter(({ kind }) => kind !== 'client-ip')
  const requests = { ...guarded.term, conditions }
  return !open.exceptions.some(
    ({ term }) => term.host === open.term.host && overlapOf(withoutHost(term), requests) === 'all',
  )
}

const withoutHost = ({ conditions }: RuleTerm): Matcher => ({
  kind: 'and',
  operands: conditions.filter((it) => !isHostCondition(it)),
})

const changesPath = ({ kind }: Middleware): boolean => middlewareRows[kind].changesPath

const pathChangesOf = ({ linked }: WayRoute): string =>
  JSON.stringify(linked.middlewares.filter(changesPath))

/**
 * By the router of a `mesh.route`: the guarded way of the same stack from which it takes a path. Between
 * stacks, the check before a change asks instead.
 */
const outrankedGuardsOf = (guarded: readonly AccessWay[]) =>
  new Map(
    guarded.flatMap((way) =>
      (way.route?.exceptions ?? [])
        .filter(({ linked }) => linked.router.tls === 'redirect')
        .filter(
          ({ linked: { service } }) =>
            service.stack && service.stack === way.route?.linked.service.stack,
        )
        .map(({ linked }) => [linked, way] as const),
    ),
  )

const nameOf = (reference: string): string => splitReference(reference).name

/** By the name of a service or container: a guard that its labels define, and that no router uses. */
function unusedGuardsOf({ services, routers, file }: CompiledEdge): Map<string, string> {
  const declared = [...file.middlewares, ...services.flatMap(({ traefik }) => traefik.middlewares)]
  const byName = Map.groupBy(declared, ({ name }) => name)

  // The loop also visits the names that it adds, and so follows chains.
  const used = new Set(routers.flatMap(({ router }) => router.middlewares.map(nameOf)))
  for (const name of used) {
    for (const { definition } of byName.get(name) ?? []) {
      if (definition.kind === 'chain') for (const it of definition.references) used.add(nameOf(it))
    }
  }

  return new Map(
    services.flatMap((service) =>
      service.traefik.middlewares
        .filter((it) => !used.has(it.name) && isGuardFor(service, it))
        .map(({ name }) => [service.name, name] as const),
    ),
  )
}

/** Whether a middleware may be meant to guard its service. A login server defines its middleware for others. */
function isGuardFor(service: EdgeService, { definition }: MiddlewareDeclaration): boolean {
  const ownNames = [service.name, service.container?.name ?? '', ...service.aliases]
  const asksItself = (step: Middleware): boolean =>
    step.kind === 'forward-auth' && ownNames.includes(parseHttpUrl(step.url)?.host ?? '')
  return (
    definition.kind === 'steps' && definition.steps.some((it) => isGuard(it) && !asksItself(it))
  )
}
