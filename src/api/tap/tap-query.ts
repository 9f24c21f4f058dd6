// Turns the query of `GET /mesh/tap` into the filter that the nodes apply.
import { formatHostPort } from '#mesh/base/host-port.ts'
import { parseIpRange } from '#mesh/base/ip-address.ts'
import { quote } from '#mesh/base/mesh-error.ts'
import { servedEdgeOf } from '#model/cluster/edge-containers.ts'
import { listOf } from '#model/formats/words.ts'
import { buildRoutes } from '#model/edge/table/build-routes.ts'
import type { LinkedRouter } from '#model/edge/link/linked-router.ts'
import type { CompiledEdge } from '#model/edge/compile.ts'
import type { EdgeContainer, EdgeService } from '#model/edge/declarations.ts'
import type { HttpRoute } from '#model/edge/route-model.ts'
import { hostMatchersOf } from '#model/edge/tls-requirement.ts'
import type { EdgeUpstream } from '#model/edge/resolve/upstreams.ts'
import { parseGoDuration } from '#model/formats/units.ts'
import { httpLabel } from '#model/labels/http-label.ts'
import type { ClusterView } from '#model/observed.ts'
import { isLookup, type TapQuery } from '#model/responses/tap.ts'
import { serviceByName, servicesNamed, type ServiceView } from '#model/service.ts'
import type { RouteTable } from '#wire/tables/route-table.ts'
import type { HistoryQuery, TapFilter } from '#wire/tap.ts'
import { maxHistoryAgeMs } from '#wire/tap-limits.ts'
import { badRequest, missing } from '../server/api-error.ts'
import { suggestServices } from '../server/lookup.ts'

/** Bounds on the parts of a filter, which travels in a URL. */
const maxValueLength = 230
const maxNames = 32

/**
 * Validates a query, and resolves its names.
 *
 * @throws ApiError 400 for a malformed value, or 404 for an unknown name.
 */
export function parseTapQuery(view: ClusterView, query: URLSearchParams): TapFilter {
  const read = <T>(name: keyof TapQuery, parse: (text: string) => T): T | undefined => {
    const text = query.get(name) ?? ''
    if (text.length <= maxValueLength) return text === '' ? undefined : parse(text)
    throw badRequest(`the ${name} is too long`, `it may have ${maxValueLength} characters`)
  }
  return {
    ...read('target', (name) => resolveTarget(view, name)),
    routes: read('route', (name) => resolveRoute(servedEdgeOf(view), name)),
    statuses: read('status', (list) => list.split(',').map(parseStatus)),
    pathPrefix: read('path', parsePath),
    client: read('client', (client) => resolveClient(view, client)),
    minDurationMs: read('min-duration', parseMinDuration),
    requestId: read('id', parseRequestId),
  }
}

/** The ages of the kept requests that a look-up selects. */
export type TapPeriod = Pick<HistoryQuery, 'minAgeMs' | 'maxAgeMs'>

/**
 * Returns the period of a look-up, or null for a live tap.
 *
 * @throws ApiError 400 for a malformed time, or an empty period.
 */
export function parseTapPeriod(query: URLSearchParams, nowMs: number): TapPeriod | null {
  if (!isLookup(Object.fromEntries(query))) return null
  const ageOf = (name: 'since' | 'until'): number | undefined => {
    const text = query.get(name) ?? ''
    if (text === '') return undefined
    if (/^-?\d{1,12}(?:\.\d{1,9})?$/.test(text)) return nowMs - Number(text) * 1000
    throw badRequest(`invalid ${name} ${quote(text)}`, 'it must be in Unix seconds')
  }

  const maxAgeMs = ageOf('since')
  const minAgeMs = ageOf('until')
  if ((minAgeMs ?? -Infinity) > (maxAgeMs ?? Infinity)) {
    throw badRequest('the period is empty', 'it ends before it begins', 'swap --since and --until')
  }
  return { minAgeMs: minAgeMs ?? 0, maxAgeMs: maxAgeMs ?? maxHistoryAgeMs }
}

function parseRequestId(text: string): string {
  const id = text.trim().toLowerCase()
  if (/^[\da-f]{16}-[\da-f]{1,14}$/.test(id)) return id
  const why = 'the ingress makes no id of this form'
  throw badRequest(
    `invalid request id ${quote(text)}`,
    why,
    'copy it from the error page, such as 975098a3c316b602-1f',
  )
}

/** Explains why a tap stays empty, or shows other requests than its user may expect. */
export function tapWarnings(
  view: ClusterView,
  table: RouteTable | null,
  { target, host }: TapFilter,
): string[] {
  const edge = servedEdgeOf(view)
  if (host !== undefined && !isNamedByRoute(edge, host)) {
    return [
      `no route names the host ${quote(host)}; if no requests appear, see \`meshctl route ls\``,
    ]
  }

  const asked = edge?.upstreams.filter((it) => target?.services.includes(nameInIngress(it))) ?? []
  const guarded = routesGuardedBy(edge, asked)
  if (guarded.length > 0) {
    const shown = guarded.filter((name) => target?.routes.includes(name)).length
    const routes =
      shown < guarded.length ? `${shown} of the ${guarded.length} routes` : 'the routes'
    return [
      `calls to a login server have no lines of their own, so this tap includes ${routes} that it guards; its time is in "guards"`,
    ]
  }

  const services = target?.services.flatMap((name) => serviceByName(view.catalog, name) ?? []) ?? []
  if (services.length === 0 || table === null) return []
  if (services.some((service) => hasHttp(service, edge, table))) return []
  return [
    `the ingress reads no HTTP for ${listOf(services.map(({ name }) => name))}; that needs a route, mesh.http, or mesh.ingress.PORT.protocol=http`,
  ]
}

function hasHttp(service: ServiceView, edge: CompiledEdge | null, table: RouteTable): boolean {
  const isOwn = ({ serviceId }: { serviceId: string }): boolean => serviceId === service.id
  return (
    service.body.Spec.Labels?.[httpLabel] !== undefined ||
    table.listeners.some((port) => isOwn(port) && port.options.protocol === 'http') ||
    httpRoutersOf(edge).some((linked) => linked.service.id === service.id) ||
    (edge?.upstreams ?? []).some(
      ({ backend, members }) => backend.protocol === 'http' && members.some(isOwn),
    )
  )
}

const httpRoutersOf = (edge: CompiledEdge | null): LinkedRouter[] =>
  edge?.routers.filter(({ router }) => router.protocol === 'http') ?? []

const routesOf = (edge: CompiledEdge | null, routers: LinkedRouter[]): readonly HttpRoute[] =>
  edge === null ? [] : buildRoutes(edge.settings, routers).routes.http

/** Returns the name by which the ingress knows an upstream, which is that of its first member. */
const nameInIngress = ({ members: [first], backend }: EdgeUpstream): string =>
  first?.container?.name ?? first?.serviceName ?? backend.name

const namesOfContainer = ({ name, defaultName, project, service }: EdgeContainer) => [
  name,
  defaultName,
  project,
  service,
  service && `${project}_${service}`,
]

const isNamedByRoute = (edge: CompiledEdge | null, host: string): boolean =>
  httpRoutersOf(edge)
    .flatMap(({ router }) => (router.matcher ? hostMatchersOf(router.matcher) : []))
    .some((matcher) => matcher.kind === 'host' && matcher.name === host)

/** Returns the names of the routes whose login server is one of `upstreams`. */
function routesGuardedBy(edge: CompiledEdge | null, upstreams: readonly EdgeUpstream[]): string[] {
  const keys = new Set(upstreams.map(({ key }) => key))
  return (edge?.routes.http ?? [])
    .filter(({ middlewares }) =>
      middlewares.some((it) => it.kind === 'forward-auth' && keys.has(it.upstream ?? '')),
    )
    .map(({ name }) => name)
}

/** Resolves a service, a stack, a container, a Compose service or project, an outside server, or else a host. */
function resolveTarget(view: ClusterView, reference: string): Pick<TapFilter, 'target' | 'host'> {
  const edge = servedEdgeOf(view)
  const named = servicesNamed(view.catalog, reference)
  const isMeant = (id: string, container: EdgeService['container']): boolean =>
    named.length > 0
      ? named.some((service) => service.id === id)
      : container !== undefined && namesOfContainer(container).includes(reference)

  const isSite = isNamedByRoute(edge, reference)
  const upstreams = (edge?.upstreams ?? []).filter(({ backend, members, servers = [] }) => {
    if (members.length > 0) return members.some((it) => isMeant(it.serviceId, it.container))
    const addresses =
      named.length > 0 || isSite ? [] : servers.flatMap((it) => [it.host, formatHostPort(it)])
    return [backend.name, ...addresses].includes(reference)
  })
  const upstreamNames = upstreams.map(nameInIngress)
  const services = [...new Set([...named.map(({ name }) => name), ...upstreamNames])]

  // A route that answers by itself, such as an invalid route, has no upstream.
  const routers = httpRoutersOf(edge).filter((it) => isMeant(it.service.id, it.service.container))
  const routes = routesOf(edge, routers)
    .filter(({ action }) => action.kind !== 'forward')
    .map(({ name }) => name)
    .concat(routesGuardedBy(edge, upstreams))

  if (services.length + routes.length === 0) return { host: resolveHost(view, reference) }
  if (named.length > maxNames) {
    const why = `a tap covers at most ${maxNames} services`
    throw badRequest(`stack ${reference} is too large`, why, 'name a service or a host')
  }
  return { target: { services: services.slice(0, maxNames), routes: routes.slice(0, maxNames) } }
}

/** Returns the name in a host or a URL. Without a dot or a route, it is more likely a mistyped service. */
function resolveHost(view: ClusterView, reference: string): string {
  const url = URL.parse(reference.includes('://') ? reference : `http://${reference}`)
  if (url !== null && url.pathname.length > 1) {
    throw badRequest(
      `invalid host ${quote(reference)}`,
      'it has a path',
      'give the path with --path',
    )
  }

  const host = url?.hostname.replace(/\.$/, '') ?? ''
  const edge = servedEdgeOf(view)
  if (isNamedByRoute(edge, host) || /^localhost$|^[^*]*[.:][^*]*$/.test(host)) return host
  throw missing(
    `${quote(reference)} not found`,
    'no stack, service, routed container or host has this name',
    suggestServices(view, reference) ?? 'see `meshctl service ls` and `meshctl route ls`',
  )
}

/** Returns the names of a router's routes, such as its redirect to HTTPS. `@provider` may be left out. */
function resolveRoute(edge: CompiledEdge | null, name: string): string[] {
  const all = httpRoutersOf(edge)
  const exact = all.filter((linked) => linked.name === name)
  const routers = exact.length > 0 ? exact : all.filter((it) => it.name.startsWith(`${name}@`))
  if (routers.length === 0 && !edge?.routes.http.some((route) => route.name === name)) {
    const why = 'no HTTP route has this name'
    throw missing(`route ${quote(name)} not found`, why, 'see `meshctl route ls`')
  }
  return [...new Set([name, ...routesOf(edge, routers).map((route) => route.name)])]
}

function resolveClient(view: ClusterView, text: string): string {
  const client = parseIpRange(text) === null ? serviceByName(view.catalog, text)?.name : text
  if (client !== undefined) return client
  throw badRequest(
    `invalid client ${quote(text)}`,
    'it is no address, subnet or service',
    suggestServices(view, text) ??
      'write it as 192.0.2.7 or 192.0.2.0/24, or see `meshctl service ls`',
  )
}

function parseStatus(text: string): { from: number; to: number } {
  const status = text.trim().toLowerCase()
  if (!/^[1-5](?:\d\d|xx)$/.test(status)) {
    const why = 'it is neither a status nor a class of statuses'
    throw badRequest(`invalid status ${quote(text)}`, why, 'write it as 404 or 4xx,5xx')
  }
  return { from: Number(status.replace('xx', '00')), to: Number(status.replace('xx', '99')) }
}

/** Returns the start of a path, encoded as a browser sends it. */
function parsePath(text: string): string {
  if (/^\/[^?;#]*$/.test(text)) return text.replaceAll(/[^!-~]+/g, encodeURIComponent)
  const why = 'it must begin with a slash, and have no query or parameters'
  throw badRequest(`invalid path ${quote(text)}`, why, 'give the start of a path, such as /api')
}

function parseMinDuration(text: string): number {
  const durationMs = parseGoDuration(text)
  if (durationMs !== null && durationMs >= 0) return durationMs
  const why = 'it must be a number with a unit'
  throw badRequest(`invalid duration ${quote(text)}`, why, 'write it as 500ms or 2s')
}
