// Derives the request for a site's first page from the routes of its service.
import type { CatalogReader } from '#mesh/catalog/types.ts'
import { memoize } from '#model/catalog-object.ts'
import { compiledEdgeOf, edgeServiceOf } from '#model/cluster/edge.ts'
import type { ProbeRequest, ProbeRoute } from '#model/docker.ts'
import type { CompiledEdge } from '#model/edge/compile.ts'
import type { RouterDeclaration } from '#model/edge/declarations.ts'
import type { LinkedRouter } from '#model/edge/link/linked-router.ts'
import { guardsOf } from '#model/access/guards.ts'
import type { Middleware } from '#model/edge/middleware.ts'
import { isHostName } from '#model/edge/read/mesh-route.ts'
import type { Matcher } from '#model/edge/route-model.ts'
import { exactHostOf, termsOf, type RuleTerm } from '#model/edge/rule-overlap.ts'
import type { ServiceView } from '#model/service.ts'

/** Most entries of `ProbeRequest.Routes`, which every new task stores. */
const maxRoutes = 64

/** One alternative of an HTTP router's rule that names a host. */
interface HostRule {
  readonly host: string
  /** The path of its first page. */
  readonly path: string
  readonly term: RuleTerm
  /** The name of its router. */
  readonly name: string
  readonly middlewares: readonly Middleware[]
  /** A password, a login, an allow list or a client certificate decides who may use it. */
  readonly isGuarded: boolean
  /** The service that declares the router and gets its requests. Null if it forwards elsewhere. */
  readonly target: { readonly serviceId: string; readonly port: number } | null
  readonly scheme: 'http' | 'https' | 'h2c'
}

/**
 * Lists a request for each port of a service, from the port's first rule for a page of a host. The entries
 * of `mesh.route` keep their order. Traefik's labels have no order, so the shortest path comes first:
 * `/api` may be 404 in every version, and then says nothing about `/`.
 */
export function firstPageRequestsOf(catalog: CatalogReader, service: ServiceView): ProbeRequest[] {
  const edge = compiledEdgeOf(catalog)
  const rules = edge === null ? declaredRulesOf(service) : servedRulesOf(edge)

  // A gRPC server has no page, and may close an HTTP/1 connection without an answer.
  const own = rules.filter(
    ({ target, scheme }) => target?.serviceId === service.id && scheme !== 'h2c',
  )
  const meshRoutes = new Set(edgeServiceOf(service).mesh.routers.map(({ name }) => name))
  const rankOf = ({ name, path }: HostRule): number => (meshRoutes.has(name) ? 0 : path.length)

  const byPort = Map.groupBy(own, ({ target }) => target?.port ?? 0)
  return [...byPort].flatMap(([TargetPort, ofPort]) => {
    const [first] = ofPort.filter(isPage).toSorted((left, right) => rankOf(left) - rankOf(right))
    if (first === undefined) return []
    const Routes = routesOf(ofPort, rules)
    return {
      TargetPort,
      Host: first.host,
      Path: escapePath(taskPathOf(first)),
      ...(first.scheme === 'https' && { IsTls: true }),
      ...(Routes.length <= maxRoutes && { Routes }),
    }
  })
}

/**
 * Whether a visitor's plain `GET` may ask for a rule's path. A hook often leaves its method, its token
 * and its password to the proxy, and would run at a request that goes straight to the task.
 */
function isPage({ term, isGuarded }: HostRule): boolean {
  const isExactPath = term.path?.kind === 'path' && term.path.path !== '/'
  if (isGuarded && isExactPath) return false
  return term.conditions.every((condition) => matchesPlainGet(condition) !== false)
}

/**
 * Whether a `GET` without headers or a query meets a condition. Undefined if that depends on the
 * host, the path or the client.
 */
function matchesPlainGet(condition: Matcher): boolean | undefined {
  if (condition.kind === 'method') return condition.method.toUpperCase() === 'GET'
  if ('name' in condition && condition.kind !== 'host') return false
  if (condition.kind === 'not') {
    const matches = matchesPlainGet(condition.operand)
    return matches === undefined ? undefined : !matches
  }
  if (!('operands' in condition)) return undefined

  const results = condition.operands.map(matchesPlainGet)
  const decisive = condition.kind === 'or'
  if (results.includes(decisive)) return decisive
  return results.includes(undefined) ? undefined : !decisive
}

/** Lists the rules of all routers of the edge, in the order of their declarations. */
const servedRulesOf = memoize(({ routers, settings }: CompiledEdge): HostRule[] =>
  routers.flatMap((linked) => {
    // Traefik's built-in rule names no site.
    const isSite = !linked.router.hasDefaultRule || Boolean(settings.DefaultRule)
    return isSite ? rulesOfLinked(linked) : []
  }),
)

const rulesOfLinked = memoize((linked: LinkedRouter): HostRule[] => {
  const { service, router, middlewares, backend, onlyRedirects } = linked
  const member = backend?.members.find(({ serviceId }) => serviceId === service.id)
  const target = member === undefined || onlyRedirects ? null : member
  const rules = rulesOf(router, { middlewares, target, scheme: backend?.backend.scheme ?? 'http' })
  return rules.map((rule) => ({ ...rule, isGuarded: guardsOf(linked, rule.term).length > 0 }))
})

/** Lists the rules of `mesh.route` while the edge is off. Traefik's labels then belong to another proxy. */
function declaredRulesOf(service: ServiceView): HostRule[] {
  const { routers, backends } = edgeServiceOf(service).mesh
  return backends.flatMap(({ name, port, scheme }) =>
    routers
      .filter(({ backend }) => backend === name)
      .flatMap((router) =>
        rulesOf(router, { middlewares: [], target: { serviceId: service.id, port }, scheme }),
      ),
  )
}

function rulesOf(
  { protocol, matcher, name }: RouterDeclaration,
  forwarding: Pick<HostRule, 'middlewares' | 'target' | 'scheme'>,
): HostRule[] {
  if (protocol !== 'http' || matcher === null) return []
  return termsOf(matcher).flatMap((term) => {
    const host = exactHostOf(term)
    if (host === null || !isHostName(host)) return []
    return { host, path: term.path?.path ?? '/', term, name, isGuarded: false, ...forwarding }
  })
}

/** Returns the path that the task gets for a rule's first page. Rewrites by a pattern are left out. */
function taskPathOf({ path: requested, middlewares }: HostRule): string {
  let path = requested
  for (const step of middlewares) {
    if (step.kind === 'add-prefix') path = step.path + path
    else if (step.kind === 'replace-path') path = step.path
    else if (step.kind === 'strip-prefix') {
      const prefix = step.prefixes.find((each) => path.startsWith(each)) ?? ''
      path = path.slice(prefix.length)
    }
  }
  return path
}

/** Lists the paths of the hosts of `own`: those that lead to the same port, and those that do not. */
function routesOf(own: readonly HostRule[], all: readonly HostRule[]): ProbeRoute[] {
  const routes = new Map<string, ProbeRoute>()
  const add = (Host: string, path: string, taskPath?: string): void => {
    const Prefix = toPrefix(path)
    const forwarded = taskPath !== undefined && { TaskPrefix: toPrefix(taskPath) }
    routes.getOrInsert(Host + Prefix, { Host, Prefix, ...forwarded })
  }

  for (const rule of own.filter(forwardsAllBelowPath)) add(rule.host, rule.path, taskPathOf(rule))

  const hosts = new Set(own.map(({ host }) => host))
  for (const { host, path, term } of all.filter((rule) => hosts.has(rule.host))) {
    for (const other of [path, ...term.conditions.flatMap(excludedPathOf)]) add(host, other)
  }
  return [...routes.values()]
}

/** Whether the task gets each page below the rule's path, under a path that `taskPathOf` predicts. */
const forwardsAllBelowPath = ({ term, middlewares }: HostRule): boolean =>
  term.conditions.every(isPlainCondition) && !middlewares.some(replacesPath)

const isPlainCondition = (condition: Matcher): boolean =>
  ['host', 'path-prefix', 'path-segments', 'client-ip'].includes(condition.kind) ||
  excludedPathOf(condition).length > 0

const replacesPath = ({ kind }: Middleware): boolean =>
  ['replace-path', 'replace-path-regex', 'strip-prefix-regex'].includes(kind)

/** Returns the path in a condition such as !PathPrefix(`/api`), or nothing. */
const excludedPathOf = (condition: Matcher): string[] =>
  condition.kind === 'not' && 'path' in condition.operand ? [condition.operand.path] : []

const toPrefix = (path: string): string => escapePath(path).replace(/\/$/, '')

/** Makes a path valid in a request line. */
function escapePath(path: string): string {
  const escaped = path.toWellFormed().replaceAll(/[^!-~]/gu, encodeURIComponent)
  return escaped.startsWith('/') ? escaped : `/${escaped}`
}
