// Compiles the routes of the edge. Each stage has a folder: read, resolve, link, order and table.
import type { EdgeService, FileDeclarations, NetworkNames } from './declarations.ts'
import { linkRouters } from './link/link-routers.ts'
import type { LinkedRouter } from './link/linked-router.ts'
import { TargetLimit } from './link/reach/target-limit.ts'
import { protectGuardedTasks } from './order/guarded-tasks.ts'
import { byPrecedence, compareNames, precedenceWith } from './order/precedence.ts'
import { mergeReplicas } from './order/replicas.ts'
import { markStandbys, reserveServiceHosts } from './order/service-hosts.ts'
import { applyTlsOptions } from './order/tls-hosts.ts'
import { collectDeclarations } from './read/active-declarations.ts'
import { HostNames } from './resolve/hosts.ts'
import { MiddlewareRegistry, subrequestOf } from './resolve/middlewares.ts'
import { UpstreamRegistry, type EdgeUpstream } from './resolve/upstreams.ts'
import type { EdgeRoutes } from './route-model.ts'
import { staticSettingsOf } from './static-settings.ts'
import type { EdgeSettings } from './settings.ts'
import { buildRoutes } from './table/build-routes.ts'
import { compileFallback } from './table/fallback.ts'

/**
 * The edge's routes and upstreams, compiled from its settings, the dynamic file and the services'
 * labels. It does not depend on tasks.
 */
export interface CompiledEdge {
  /** The settings that the edge was compiled with. */
  readonly settings: EdgeSettings
  readonly file: FileDeclarations
  /** The services by name, and then the containers by name. */
  readonly services: readonly EdgeService[]
  readonly networkNames: NetworkNames
  readonly routes: EdgeRoutes
  readonly upstreams: readonly EdgeUpstream[]
  /** Every declared router, including the routers that are not served. */
  readonly routers: readonly LinkedRouter[]
  /** What each name means. The check before a change compares the meanings in two edges. */
  readonly names: {
    readonly middleware: MiddlewareRegistry['names']
    readonly backend: UpstreamRegistry['names']
  }
  /** By service id: the problems that concern no single router. */
  readonly problems: ReadonlyMap<string, readonly string[]>
  /** The DNS names that need a certificate: sorted, in lower case, and possibly `*.a.test`. */
  readonly certificateNames: readonly string[]
}

/** Sorts services before containers, and each by name. Only two containers can have one name. */
export const byServiceName = (left: EdgeService, right: EdgeService): number =>
  Number(left.container !== undefined) - Number(right.container !== undefined) ||
  compareNames(left.name, right.name) ||
  compareNames(left.id, right.id)

/**
 * Compiles the edge. It reads no age and no record of the past, so the same files give the same routes.
 *
 * @param deployed - The services and stand-alone containers, in any order.
 */
export function compileEdge(
  allSettings: EdgeSettings,
  file: FileDeclarations,
  deployed: readonly EdgeService[],
  networkNames: NetworkNames,
): CompiledEdge {
  const settings = staticSettingsOf(allSettings)
  const services = deployed.toSorted(byServiceName)

  // Read the declarations.
  const declared = collectDeclarations(settings, file, services)
  const { problems } = declared

  // Resolve names.
  const hosts = new HostNames(settings, services, networkNames)
  const upstreams = new UpstreamRegistry(settings, declared.backends, file.transports, hosts)
  const middlewares = new MiddlewareRegistry(
    settings,
    file.middlewares,
    declared.middlewares,
    upstreams,
  )

  // Link each router, within the edge's reach.
  const limit = new TargetLimit(settings, services, networkNames)
  const linked = limit.limitRouters(
    linkRouters(declared.routers, { settings, file, upstreams, middlewares }),
    ({ id }, problem) => problem && problems.getOrInsert(id, []).push(problem),
  )

  // Decide between the routers.
  const servicesById = new Map(services.map((service) => [service.id, service]))
  const onOwnHosts = applyTlsOptions(reserveServiceHosts(linked, servicesById))
  const routers = markStandbys(mergeReplicas(protectGuardedTasks(onOwnHosts, servicesById)))

  // Build the table.
  const { routes, certificateNames } = buildRoutes(settings, routers.toSorted(byPrecedence))
  const fallback =
    settings.Fallback && !settings.Fallback.IsDraining
      ? compileFallback(settings.Fallback, routes.entryPoints, routers)
      : undefined
  return {
    settings: allSettings,
    file,
    services,
    networkNames,
    routes: {
      ...routes,
      ...fallback?.routes,
      ...(file.tlsOptions.size > 0 && { tlsOptions: [...file.tlsOptions.values()] }),
      ...(settings.AccessLogFormat && { accessLog: settings.AccessLogFormat }),
    },
    upstreams: [...upstreamsOf(routers, limit), ...(fallback?.upstreams ?? [])],
    routers,
    names: { middleware: middlewares.names, backend: upstreams.names },
    problems,
    certificateNames,
  }
}

/** Lists the upstreams to which routers send requests, also for their logins and error pages. */
function upstreamsOf(routers: readonly LinkedRouter[], limit: TargetLimit): Iterable<EdgeUpstream> {
  const byKey = new Map<string, EdgeUpstream>()
  for (const { target, middlewares, isDuplicate } of routers) {
    if (isDuplicate) continue
    for (const step of middlewares) {
      const upstream = subrequestOf(step)?.upstream
      if (upstream) byKey.getOrInsertComputed(upstream.key, () => limit.limitUpstream(upstream))
    }
    if (target.kind === 'forward') byKey.set(target.upstream.key, target.upstream)
  }
  return byKey.values()
}

/** Returns the routes while the standby routers in `serving` come before their services. */
export function routesWithStandbys(
  edge: CompiledEdge,
  serving: readonly LinkedRouter[],
): EdgeRoutes {
  if (serving.length === 0) return edge.routes
  const ordered = edge.routers.toSorted(precedenceWith(new Set(serving)))
  const { http, tcp, udp } = buildRoutes(staticSettingsOf(edge.settings), ordered).routes
  return { ...edge.routes, http, tcp, udp }
}
