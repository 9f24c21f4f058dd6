// Finds the ways from outside that lead past a guard.
import { memoize } from '../catalog-object.ts'
import { listOf } from '../formats/words.ts'
import type { CompiledEdge } from '../edge/compile.ts'
import type { EdgeService, MiddlewareDeclaration } from '../edge/declarations.ts'
import { parseHttpUrl } from '../edge/http-url.ts'
import { isGuard, type Middleware } from '../edge/middleware.ts'
import { splitReference } from '../edge/read/reference.ts'
import { ignoreBypassLabel } from '../labels/service-labels.ts'
import { missingIn } from './guard-strength.ts'
import { GuardedWays } from './guarded-ways.ts'
import { firstWarnings } from './risk.ts'
import { describeGuards, isOpenToAnyone, withoutRepeats } from './way.ts'
import type { AccessDestination, AccessGuard, AccessWay } from './way.ts'

/** The ways past a guard of one destination, in sentences for the operator. */
export interface GuardBypass {
  readonly destination: AccessDestination
  readonly what: string
  readonly hint: string
}

/**
 * Reports the ways from outside that lack a guard which their destination is meant to have, unless the
 * destination's label `mesh.ignore-bypass` names them.
 */
export function findBypasses(ways: readonly AccessWay[], edge: CompiledEdge | null): GuardBypass[] {
  if (edge === null) return []
  const guarded = withoutRepeats(
    withoutIdleLimits(ways).filter(({ guards }) => guards.length > 0),
    (way) => way,
  )
  const guardedWays = new GuardedWays(guarded)
  const outranked = outrankedGuardsOf(guarded)
  const unused = unusedGuardsOf(edge)

  const findGuard = (way: AccessWay): string | undefined => {
    const outrankedWay =
      way.route && isOpenToAnyone(way) ? outranked.get(way.route.linked) : undefined
    const passed = guardedWays.findBypassedBy(way) ?? outrankedWay
    if (passed !== undefined) return describeBypassed(way, passed)
    const middleware = guardedWays.guardsDestinationOf(way)
      ? undefined
      : unused.get(way.destination.name)
    return middleware && `its middleware ${middleware}, which no router uses`
  }

  // A server outside the cluster has no labels, so nothing could end its warning.
  const open = ways.filter((it) => it.clients.kind === 'anyone' && it.destination.kind !== 'server')
  const found = open.filter((way) => !isOpenOnPurpose(way) && findGuard(way) !== undefined)
  const byDestination = Map.groupBy(
    withoutRepeats(found, (way) => way),
    ({ destination }) => destination,
  )
  return [...byDestination].flatMap(([destination, own]) =>
    [...Map.groupBy(own, findGuard)].map(([guard, group]) => ({
      destination,
      what: `${describeBypassers(group)} can reach it through ${listOf(group.map(({ address }) => address))}, without ${guard}`,
      hint: `close this bypass, or if it is intended, set the label ${openLabelFor(destination, group)}`,
    })),
  )
}

const isLimit = ({ check }: AccessGuard): boolean => check.kind === 'entry-point'

/** Leaves out the private ways of the routers that are public too, as a router without `entrypoints` is. Their limit is meant to hide nothing. */
function withoutIdleLimits(ways: readonly AccessWay[]): readonly AccessWay[] {
  if (!ways.some(({ guards }) => guards.some(isLimit))) return ways
  const publicWays = ways.filter(
    ({ clients, guards }) => clients.kind === 'anyone' && !guards.some(isLimit),
  )
  const publicRouters = new Set(publicWays.map(({ route }) => route?.linked))
  return ways.filter(
    ({ guards, route }) => !guards.some(isLimit) || !publicRouters.has(route?.linked),
  )
}

/** Names the guards of `passed` that `way` lacks, such as `the password of https://a.test`. */
export const describeBypassed = (way: AccessWay, passed: AccessWay): string =>
  `the ${describeGuards(missingIn(way.guards, passed.guards))} of ${passed.address}`

/** Says who can use some bypasses. A bypass that has a part of the guards does not admit everyone. */
export const describeBypassers = (ways: readonly AccessWay[]): string =>
  ways.some(isOpenToAnyone) ? 'anyone' : 'clients'

/** Words the first bypasses as warnings, each with the name of its destination. */
export const bypassWarnings = (bypasses: readonly GuardBypass[]): string[] =>
  firstWarnings(
    bypasses.map(({ destination, what, hint }) => `${destination.name}: ${what}; ${hint}`),
  )

/** Whether the label `mesh.ignore-bypass` of its destination names a way. */
export const isOpenOnPurpose = ({ destination, name }: AccessWay): boolean =>
  destination.openWays.includes(name)

/** Returns the label that declares `ways` open too. A container's names are data, so only plain ones count. */
function openLabelFor({ openWays }: AccessDestination, ways: readonly AccessWay[]): string {
  const names = [...new Set([...openWays, ...ways.map(({ name }) => name)])]
  return `${ignoreBypassLabel}=${names.map((it) => (/^[\w*./@-]{1,128}$/.test(it) ? it : 'NAME')).join(',')}`
}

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
function findUnusedGuards({ services, routers, file }: CompiledEdge): Map<string, string> {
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

const unusedGuardsOf = memoize(findUnusedGuards)

/** Whether a middleware may be meant to guard its service. A login server defines its middleware for others. */
function isGuardFor(service: EdgeService, { definition }: MiddlewareDeclaration): boolean {
  const ownNames = [service.name, service.container?.name ?? '', ...service.aliases]
  const asksItself = (step: Middleware): boolean =>
    step.kind === 'forward-auth' && ownNames.includes(parseHttpUrl(step.url)?.host ?? '')
  return (
    definition.kind === 'steps' && definition.steps.some((it) => isGuard(it) && !asksItself(it))
  )
}
