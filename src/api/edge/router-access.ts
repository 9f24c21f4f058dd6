// Sums up for one router who gets through it: its guards, and the router that shadows it.
import { memoize } from '#model/catalog-object.ts'
import { byPrecedence } from '#model/edge/order/precedence.ts'
import { servedMatcherOf, type LinkedRouter } from '#model/edge/link/linked-router.ts'
import type { CompiledEdge } from '#model/edge/compile.ts'
import { RivalIndex } from '#model/access/rival-index.ts'
import { coverageOf, takenBy, type RouteCoverage } from '#model/access/route-coverage.ts'
import type { RouterAccess } from '#model/responses/extensions.ts'
import { guardsOf } from '#model/access/guards.ts'
import type { RuleTerm } from '#model/edge/rule-overlap.ts'

/** Most routes with which one host of a route is compared. A host may have thousands. */
const maxRivals = 64

const indexOf = memoize(
  ({ routers }: CompiledEdge) =>
    new RivalIndex(routers.flatMap((linked) => coverageOf(linked) ?? [])),
)

const upstreamsByKey = memoize(
  ({ upstreams }: CompiledEdge) => new Map(upstreams.map((it) => [it.key, it])),
)

/** An open dashboard asks for all routers every few seconds. */
const knownAccessOf = memoize<CompiledEdge, Map<LinkedRouter, RouterAccess>>(() => new Map())

/** Describes which requests reach the targets of one of the edge's routers. */
export const accessOfRouter = (edge: CompiledEdge, linked: LinkedRouter): RouterAccess =>
  knownAccessOf(edge).getOrInsertComputed(linked, () => describeAccess(edge, linked))

function describeAccess(edge: CompiledEdge, linked: LinkedRouter): RouterAccess {
  if (linked.isDuplicate) return { IsDuplicate: true }
  const route = coverageOf(linked)
  if (route === null) return {}

  const shadows = route.sites.map((site) => findShadow(indexOf(edge), { ...route, sites: [site] }))
  const shadow = shadows.find((it) => it !== undefined)
  const IsPartial = shadows.includes(undefined)
  const LoginServices = loginServicesOf(edge, linked)
  return {
    Guards: guardsOfRoute(route),
    ...(LoginServices.length > 0 && { LoginServices }),
    ...(linked.onlyRedirects && { IsRedirect: true }),
    ...(shadow && {
      ShadowedBy: {
        Name: shadow.name,
        Protocol: shadow.router.protocol,
        Priority: shadow.router.priority,
        IsPartial,
      },
    }),
  }
}

function loginServicesOf(edge: CompiledEdge, { middlewares }: LinkedRouter): string[] {
  return middlewares
    .flatMap((step) => (step.kind === 'forward-auth' && step.upstream) || [])
    .flatMap((key) => upstreamsByKey(edge).get(key)?.members ?? [])
    .flatMap(({ container, serviceName }) => (container ? [] : serviceName))
}

/** Names the guards of the kinds that every alternative of a route's rule has. */
function guardsOfRoute({ linked, sites }: RouteCoverage): string[] {
  const byTerm = sites.flat().map((term) => guardsOf(linked, term))
  const guards = [...Map.groupBy(byTerm.flat(), ({ check }) => check.kind)]
    .filter(([kind]) => byTerm.every((own) => own.some(({ check }) => check.kind === kind)))
    .flatMap(([, ofKind]) => ofKind)
  return [...new Set(guards.map(({ text }) => text))]
}

/** Finds the router that gets, at one input, all requests for one alternative of another router's rule. */
export function findWinner(
  edge: CompiledEdge,
  linked: LinkedRouter,
  term: RuleTerm,
  input: string,
): LinkedRouter | undefined {
  const route = coverageOf(linked)
  if (route === null) return undefined
  return findShadow(indexOf(edge), { ...route, sites: [[term]], inputs: [input] })
}

/** Finds the first router that gets all requests of a route. A redirect loses nothing to another redirect. */
function findShadow(index: RivalIndex, route: RouteCoverage): LinkedRouter | undefined {
  const takesAll = (rival: RouteCoverage): boolean =>
    takenBy({ ...rival, matcher: servedMatcherOf(rival.linked, rival.matcher) }, route) === 'all'
  return index
    .rivalsOf(route)
    .filter((rival) => rival.linked !== route.linked && route.pathStart.startsWith(rival.pathStart))
    .slice(0, maxRivals)
    .filter((rival) => !(rival.linked.onlyRedirects && route.linked.onlyRedirects))
    .sort((left, right) => byPrecedence(left.linked, right.linked))
    .find(takesAll)?.linked
}
