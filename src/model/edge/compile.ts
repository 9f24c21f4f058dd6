// Links the declarations of all services into the routes of the edge.
import { leadsToLoopback } from '#mesh/base/ip-address.ts'
import { memoize } from '../catalog-object.ts'
import { buildRoutes, type LinkedRouter } from './build-routes.ts'
import { findCertificateGaps } from './certificate-gaps.ts'
import {
  fileOwner,
  isSameDeclaration,
  type BackendDeclaration,
  type Declarations,
  type EdgeService,
  type FileDeclarations,
  type RouterDeclaration,
} from './declarations.ts'
import { compileFallback } from './fallback.ts'
import { parseHttpUrl } from './http-url.ts'
import { MiddlewareRegistry } from './middleware-registry.ts'
import { isGuard, type Middleware } from './middleware.ts'
import { describeOwner, isKept } from './ownership.ts'
import type { NetworkNames } from './reach/reach.ts'
import { TargetLimit } from './reach/target-limit.ts'
import { LinkCache, staticSettingsOf } from './reuse.ts'
import type { EdgeRoutes } from './route-model.ts'
import type { HostBinding } from './scope/bindings.ts'
import { findHeldHosts, spareHeldHosts } from './scope/held-hosts.ts'
import { findLateClaims } from './scope/host-claims.ts'
import { keepImportedGuards } from './scope/imported-guards.ts'
import { NameScope, type NameUse } from './scope/name-scope.ts'
import { confineSubrequests } from './scope/subrequests.ts'
import {
  belongsToService,
  confineContainers,
  keepServiceRoutes,
  type ConfinedRouter,
  type LinkedEdge,
} from './service-hosts.ts'
import { entryPointsFor, withDefaults } from './router-defaults.ts'
import { entryPointNamed, isBuiltInEntryPoint, type EdgeSettings } from './settings.ts'
import { BackendSharing, type OwnedRouter } from './shared-backends.ts'
import { resolveTakeovers } from './takeover.ts'
import { requiredCertificateOf, TlsHosts } from './tls-hosts.ts'
import { parseConstraints } from './traefik/constraints.ts'
import { readTraefikLabels } from './traefik/labels.ts'
import { UpstreamRegistry, type EdgeUpstream } from './upstreams.ts'

/**
 * The edge's routes and upstreams, compiled from its settings, the dynamic file and the services'
 * labels. It does not depend on tasks.
 */
export interface CompiledEdge {
  /** The settings that the edge was compiled with. */
  readonly settings: EdgeSettings
  readonly file: FileDeclarations
  readonly services: readonly EdgeService[]
  readonly networkNames: NetworkNames
  /** What the names of hosts, middlewares and backends have led to, by `nameKey`. */
  readonly names: ReadonlyMap<string, NameUse>
  /** The bindings of the hosts that no service has taken over. */
  readonly heldHosts: readonly HostBinding[]
  /** The bindings of the hosts that services have taken over. */
  readonly takenHosts: readonly HostBinding[]
  readonly routes: EdgeRoutes
  readonly upstreams: readonly EdgeUpstream[]
  /** Every declared router, including those that are not served. */
  readonly routers: readonly LinkedRouter[]
  /** By service id: the problems that concern no single router. */
  readonly problems: ReadonlyMap<string, readonly string[]>
  /**
   * The entries of `problems` that let requests past a guard, each with the name of its service.
   */
  readonly exposures: readonly string[]
  /** The DNS names that need a certificate: sorted, in lower case, and possibly `*.a.test`. */
  readonly certificateNames: readonly string[]
}

interface LinkContext {
  readonly settings: EdgeSettings
  readonly file: FileDeclarations
  readonly upstreams: UpstreamRegistry
  readonly middlewares: MiddlewareRegistry
  readonly links: LinkCache
}

const verifiedTransport = { skipsVerification: false }
const unverifiedTransport = { skipsVerification: true }

/**
 * Returns the routers and middlewares that an imported Traefik had in its own labels. They count as
 * part of the dynamic file, but keep their names.
 */
export const importedDeclarationsOf: (settings: EdgeSettings) => Declarations = memoize(
  ({ TraefikLabels: labels = {} }: EdgeSettings) =>
    readTraefikLabels({ name: 'traefik', labels, ports: [] }).declarations,
)

/** The two passes share no links, because the second pass tells its routers from those of the first. */
const linkCaches = { services: new LinkCache(), containers: new LinkCache() }

/**
 * Compiles the edge. A problem affects only the service that has it, and routers that refer to that
 * service's objects. If two services define one name differently, the older one keeps it.
 *
 * @param services - Oldest first, and containers after all services.
 * @param base - If there are containers: the result without them.
 */
export function compileEdge(
  settings: EdgeSettings,
  file: FileDeclarations,
  services: readonly EdgeService[],
  base?: CompiledEdge,
  networkNames: NetworkNames = base?.networkNames ?? new Map(),
): CompiledEdge {
  const defaultTransport = settings.InsecureSkipVerify ? unverifiedTransport : verifiedTransport
  const staticSettings = staticSettingsOf(settings)
  const scope = new NameScope(settings, services, networkNames)
  const upstreams = new UpstreamRegistry(scope, file.transports, defaultTransport)
  const middlewares = new MiddlewareRegistry(file.middlewares, upstreams, scope, settings)
  const problems = new Map<string, string[]>()
  const report = (service: EdgeService, problem: string | null | undefined): void => {
    if (problem) problems.getOrInsert(service.id, []).push(problem)
  }

  // Collect the routers, middlewares and backends: first the operator's, then those of the
  // services.
  const declared: OwnedRouter[] = []
  const declare = (service: EdgeService, from: Pick<Declarations, 'routers' | 'ruleFields'>) => {
    for (const router of from.routers) {
      for (const one of withDefaults(router, staticSettings, from.ruleFields)) {
        declared.push([service, one])
      }
    }
  }
  const imported = importedDeclarationsOf(settings)
  for (const one of imported.middlewares) middlewares.add(fileOwner, one)
  for (const from of [file, imported]) declare(fileOwner, from)

  const backends: [EdgeService, BackendDeclaration][] = []
  for (const service of services) {
    report(service, explainIgnoredLabels(service, settings))
    for (const declarations of activeDeclarations(service, settings)) {
      for (const problem of declarations.problems) report(service, problem)
      for (const one of declarations.middlewares) report(service, middlewares.add(service, one))
      for (const backend of declarations.backends) backends.push([service, backend])
      declare(service, declarations)
    }
  }

  // Register the backends. Whether stacks may share a backend depends on the guards of its routers.
  for (const backend of file.backends) upstreams.addFromFile(backend)
  const sharing = new BackendSharing(
    declared,
    (one) =>
      requiredCertificateOf(one[1], file, settings) !== undefined || middlewares.isGuarded(...one),
  )
  const exposures: string[] = []
  for (const [service, backend] of backends) {
    const { isSeparate, isExposing, problem } = sharing.judge(service, backend)
    const rejection = upstreams.add(service, backend, isSeparate)
    report(service, rejection ?? problem)
    if (isExposing && rejection === null) exposures.push(`${describeOwner(service)}: ${problem}`)
  }

  // Resolve the routers' references, and settle the conflicts between them.
  const limit = new TargetLimit(settings, services, networkNames)
  const links = base === undefined ? linkCaches.services : linkCaches.containers
  const unlimited = confineSubrequests(
    linkRouters(declared, { settings, file, upstreams, middlewares, links }),
    services,
    upstreams.used,
  )
  const linked = closeUnguarded(limit.limitRouters(unlimited, upstreams.used, report))
  const unsettled = {
    settings,
    routers: linked,
    upstreams: upstreams.used.map((it) => limit.limitUpstream(it)),
  }
  const { served, open, heldHosts, takenHosts } = settle(unsettled, services, base)
  for (const [service, problem] of open) {
    report(service, problem)
    exposures.push(`${describeOwner(service)}: ${problem}`)
  }

  const { routes, certificateNames } = buildRoutes(staticSettings, served.routers)
  const fallback =
    settings.Fallback && !settings.Fallback.IsDraining
      ? compileFallback(settings.Fallback, routes.entryPoints, served.routers)
      : undefined
  return {
    routes: {
      ...routes,
      ...fallback?.routes,
      ...(file.tlsOptions.size > 0 && { tlsOptions: [...file.tlsOptions.values()] }),
      ...(settings.AccessLogFormat && { accessLog: settings.AccessLogFormat }),
    },
    certificateNames,
    file,
    services,
    networkNames,
    names: scope.uses,
    heldHosts,
    takenHosts,
    ...served,
    ...(fallback && { upstreams: [...served.upstreams, ...fallback.upstreams] }),
    problems,
    exposures,
  }
}

/** Returns why a service's `traefik.*` labels have no effect, or null if there is nothing to report. */
function explainIgnoredLabels(service: EdgeService, settings: EdgeSettings): string | null {
  const ignored = 'its traefik.* labels have no effect'
  if (service.hasTraefikLabels && !meetsConstraints(service, settings)) {
    return `${ignored}, because it does not meet the edge's --service-constraints ${settings.ServiceConstraints}`
  }
  return lacksEnableLabel(service, settings) ? `${ignored} without traefik.enable=true` : null
}

/** Settles all conflicts of a compilation. With `base`, those between services and containers come first. */
function settle(edge: LinkedEdge, services: readonly EdgeService[], base?: CompiledEdge) {
  const { settings } = edge
  const apart = base && separateContainers(base, services, edge.routers)
  const confined =
    apart?.confined ?? edge.routers.map((one) => [withPlaceKept(one, settings)] as const)
  const { routers, services: open } = resolveConflicts(settings, services, confined)
  const full = { ...edge, routers }
  if (apart === undefined) return { served: full, open, heldHosts: [], takenHosts: [] }

  const joined = spareHeldHosts(keepServiceRoutes(apart.base, full), apart.held)
  const served = keepImportedGuards(joined, edge.routers)
  return { served, open, heldHosts: [...apart.held.values()], takenHosts: apart.taken }
}

/**
 * Serves a router of the file with 404 in the compilation without containers, if its backend is that of a
 * container. No new service can then take its requests.
 */
function withPlaceKept(linked: LinkedRouter, { Bindings, Containers }: EdgeSettings): LinkedRouter {
  const { service, router, target } = linked
  if (service !== fileOwner || target.kind !== 'none' || !Containers?.length) return linked
  const isBound = Bindings?.Names.some(
    ({ User, Name, Owner }) => User.Name === '' && Name === router.backend && Owner.Node,
  )
  return isBound ? { ...linked, target: { kind: 'respond', status: 404 } } : linked
}

/** Keeps the routers of containers from the hosts of services, and from those of other containers. */
function confine(
  base: LinkedEdge,
  linked: readonly LinkedRouter[],
  held: ReadonlyMap<string, HostBinding>,
): ConfinedRouter[] {
  const confined = confineContainers(base, linked, held)
  const remaining = confined.flatMap(([one, problem]) => (problem ? [] : one))
  const locks = findLateClaims(remaining, held, base.settings)
  return confined.map(([one, problem = locks.get(one)]) => (problem ? [one, problem] : [one]))
}

/** Returns the routers of containers as they are served while they keep all their hosts. */
function beforeTakeovers(
  base: CompiledEdge,
  services: readonly EdgeService[],
  linked: readonly LinkedRouter[],
): LinkedRouter[] {
  const held = new Map(base.settings.Bindings?.Hosts.map((one) => [one.Name, one]))
  const confined = confine(base, linked, held).filter(([one]) => !belongsToService(one))
  return resolveConflicts(base.settings, services, confined).routers.filter(
    ({ service }) => service.container,
  )
}

/** Divides the hosts between the services of `base` and the containers among `linked`. */
function separateContainers(
  base: CompiledEdge,
  all: readonly EdgeService[],
  linked: readonly LinkedRouter[],
) {
  const { settings, services } = base
  const { held, taken, locks } = findHeldHosts(base, linked, () =>
    beforeTakeovers(base, all, linked),
  )
  const settled =
    locks.size === 0 ? base.routers : resolveTakeovers(settings, services, base.routers, locks)
  const routers = base.routers.map((one, at): LinkedRouter => {
    const result = settled[at] ?? one
    return locks.has(one) ? { ...result, isWaiting: true } : result
  })

  // A service's waiting or inactive router must not decide on the TLS options of the containers' host.
  const active = linked.map((one, at) => (routers[at]?.isWaiting ? routers[at] : one))
  const confined = confine({ ...base, routers }, active, held).map((entry, at): ConfinedRouter => {
    const own = routers[at]
    const problem = own?.isInactive && belongsToService(own) && own.problems.at(-1)
    return problem ? [entry[0], problem] : entry
  })
  return { base: { ...base, routers }, confined, held, taken }
}

/**
 * Settles conflicts between routers. It applies the rules between stacks, and then the rules
 * between the routers that are still served.
 */
function resolveConflicts(
  settings: EdgeSettings,
  services: readonly EdgeService[],
  confined: readonly ConfinedRouter[],
): ReturnType<typeof findCertificateGaps> {
  const linked = confined.map(([one]) => one)
  const intruders = confined.flatMap(([one, problem]) => (problem ? [[one, problem] as const] : []))
  const remaining = confined.flatMap(([one, problem]) => (problem ? [] : one))
  const locks = new Map([...new TlsHosts(settings, services, remaining).findLocks(), ...intruders])
  const hosts = new TlsHosts(
    settings,
    services,
    resolveTakeovers(settings, services, linked, locks),
  )
  return findCertificateGaps(settings, services, hosts.review(), hosts)
}

/**
 * Returns the declarations of a service that are in effect: those of `mesh.route`, and Traefik's if
 * the service is exposed. A service that has only `mesh.route` does not get Traefik's default
 * router.
 */
function activeDeclarations(service: EdgeService, settings: EdgeSettings): Declarations[] {
  const { mesh, traefik, isEnabled } = service
  const wantsTraefik = service.hasTraefikLabels || mesh.routers.length === 0
  const isExposed = isEnabled ?? (settings.ExposedByDefault && wantsTraefik)
  return isExposed && meetsConstraints(service, settings) ? [mesh, traefik] : [mesh]
}

const constraintsOf = memoize(({ ServiceConstraints = '' }: EdgeSettings) => ({
  meets: parseConstraints(ServiceConstraints),
}))

/**
 * Whether a service meets the edge's `--service-constraints`. A container always does, because its
 * node has applied its own constraints.
 */
function meetsConstraints({ container, traefik }: EdgeService, settings: EdgeSettings): boolean {
  if (!settings.ServiceConstraints || container !== undefined) return true
  const { meets } = constraintsOf(settings)
  return typeof meets !== 'string' && meets(traefik.ruleFields?.Labels ?? {})
}

/**
 * Whether a service's Traefik labels have no effect, and it has no `traefik.enable`. Traefik
 * exposes services by default, so a stack that worked there may not have the label.
 */
const lacksEnableLabel = (service: EdgeService, settings: EdgeSettings): boolean =>
  service.isEnabled === null &&
  service.hasTraefikLabels &&
  !activeDeclarations(service, settings).includes(service.traefik)

function linkRouters(declared: readonly OwnedRouter[], context: LinkContext): LinkedRouter[] {
  const owners = new Map<string, OwnedRouter>()
  return declared.map((entry) => {
    const [service, router] = entry
    const { protocol, name } = router.declared ?? router
    const [owner, first] = owners.getOrInsert(`${protocol}/${name}`, entry)
    if (service.container && redefinesImported(router.declared ?? router, context.settings)) {
      const problem = 'it is defined differently by the labels of the imported Traefik'
      const linked = linkRouter(service, { ...router, problem, isInvalidInTraefik: true }, context)
      // Traefik's own container has another default host too, and a closed route would fail the import.
      return router.hasDefaultRule ? { ...linked, target: { kind: 'none' } } : linked
    }

    if (owner === service) return context.links.reuse(linkRouter(service, router, context))
    const renamed = { name: `${router.name}@${service.name}` }
    const isSame = isSameDeclaration(first.declared ?? first, router.declared ?? router)
    if (isSame && first.rule === router.rule) {
      return { ...linkRouter(service, router, context), ...renamed, isDuplicate: true }
    }
    const problem = `it is defined differently by the older ${owner.container ? 'container' : 'service'} ${owner.name}`
    return { ...linkRouter(service, { ...router, problem }, context), ...renamed }
  })
}

/**
 * Whether a container's router has the name of a router in the imported Traefik's own labels, but
 * another rule. Traefik has not served such a router.
 */
const redefinesImported = (router: RouterDeclaration, settings: EdgeSettings): boolean =>
  importedDeclarationsOf(settings).routers.some(
    ({ protocol, name, rule }) =>
      protocol === router.protocol && `${name}@docker` === router.name && rule !== router.rule,
  )

/**
 * Makes a router with a v2 rule match as it did under an imported Traefik 3. A router with a guard
 * of its own is closed instead, or a wider router would get its requests.
 */
function withRuleSyntax(
  service: EdgeService,
  router: RouterDeclaration,
  { settings, middlewares }: LinkContext,
): RouterDeclaration {
  const { matcherInV3: matcher, declared = router } = router
  if (settings.RuleSyntax !== 'v3' || matcher === undefined) return router
  const text =
    'the imported Traefik 3 does not understand its v2 rule; rewrite the rule, or set ruleSyntax=v2'
  return matcher === null || declared.tlsOptions || middlewares.isGuarded(service, declared)
    ? { problem: text, ...router }
    : { ...router, matcher, warning: text }
}

function linkRouter(
  service: EdgeService,
  given: RouterDeclaration,
  context: LinkContext,
): LinkedRouter {
  const { settings, file, upstreams, middlewares } = context
  const router = withRuleSyntax(service, given, context)
  const { entryPoints, problems } = resolveEntryPoints(service, router, settings)
  if (router.warning !== undefined) problems.push(router.warning)
  const steps = middlewares.resolve(service, router)
  const hasOnlyInheritedGuards = router.declared && !middlewares.isGuarded(service, router.declared)
  const tlsOptions =
    router.tlsOptions === undefined ? undefined : file.tlsOptions.get(router.tlsOptions)
  const requiredCertificate = requiredCertificateOf(router, file, settings)

  const link = (used: readonly Middleware[], target: LinkedRouter['target']): LinkedRouter => ({
    service,
    router,
    name: router.name,
    entryPoints,
    problems,
    middlewares: used,
    target,
    ...(tlsOptions && { tlsOptions }),
    ...(requiredCertificate && { requiredCertificate }),
    ...(hasOnlyInheritedGuards && { hasOnlyInheritedGuards }),
  })

  const isGuarded =
    requiredCertificate !== undefined || typeof steps === 'string' || steps.some(isGuard)
  // A router that restricts access keeps its place, or a lower router would get its requests.
  const fail = (problem: string): LinkedRouter => {
    problems.push(problem)
    if (!isGuarded) return link([], { kind: 'none' })
    const closed = link([], { kind: 'respond', status: 503 })
    // The wrong label may be `entrypoints` itself. The router would then close every HTTP site.
    if (!takesAllPorts(router)) return closed
    return { ...closed, entryPoints: entryPoints.filter((name) => !isBuiltInEntryPoint(name)) }
  }

  if (router.problem !== undefined) return fail(router.problem)
  if (router.tlsOptions !== undefined && tlsOptions === undefined) {
    return fail(
      `the TLS options ${router.tlsOptions} do not exist or are invalid; define them with \`meshctl edge apply\``,
    )
  }
  if (typeof steps === 'string') {
    // No task is behind Traefik's dashboard, so its route answers 404 with or without its middlewares.
    const isDashboard = router.protocol === 'http' && router.backend === 'api@internal'
    return { ...fail(steps), ...(isDashboard && { target: { kind: 'respond', status: 404 } }) }
  }

  // These problems leave the router served.
  if (router.protocol === 'tcp' && router.tls === 'none' && entryPoints.some(isBuiltInEntryPoint)) {
    problems.push('it takes connections from the HTTP routers; give it an entry point of its own')
  }
  problems.push(
    ...steps.flatMap(findUnknownAuthService),
    ...middlewares.findAmbiguous(service, router),
  )

  // Resolve the target.
  if (router.protocol === 'http' && router.backend.endsWith('@internal')) {
    if (router.backend === 'ping@internal') return link(steps, { kind: 'ping' })
    const status = router.backend === 'noop@internal' ? 418 : 404
    if (status === 404) problems.push(`${router.backend} is part of Traefik, so it answers 404`)
    return link(steps, { kind: 'respond', status })
  }
  const upstream = upstreams.resolve(service, router.protocol, router.backend)
  if (typeof upstream === 'string') return fail(upstream)
  const looped = findLoop(upstream, settings)
  if (looped !== undefined) {
    return fail(`on the host's network, the edge and the task cannot both listen on port ${looped}`)
  }
  return link(steps, { kind: 'forward', upstream })
}

/** Finds a port at which the ingress would dial its own entry point. */
function findLoop(
  { backend, members, servers = [] }: EdgeUpstream,
  settings: EdgeSettings,
): number | undefined {
  const transport = backend.protocol === 'udp' ? 'udp' : 'tcp'
  const isTaken = (port: number): boolean =>
    settings.EntryPoints.some(({ Protocol, Port }) => Protocol === transport && Port === port)
  const looped =
    members.find(({ isOnHostNetwork, port }) => isOnHostNetwork && isTaken(port)) ??
    servers.find(({ host, port }) => isTaken(port) && leadsToLoopback(host))
  return looped?.port
}

/**
 * Warns if a forward authentication asks a host that is no service of the cluster. A name without a
 * dot was most likely meant to be a service.
 */
export function findUnknownAuthService(step: Middleware): string[] {
  if (step.kind !== 'forward-auth' || step.upstream !== undefined) return []
  const host = parseHttpUrl(step.url)?.host ?? ''
  if (/[.:]|^localhost$/.test(host)) return []
  return [`its forward authentication asks ${host}, but no service has that name`]
}

/**
 * Whether it is a TCP router without TLS that names no entry point. In Traefik, such a router takes
 * all cleartext connections, also those of ports 80 and 443.
 */
const takesAllPorts = ({ protocol, tls, entryPoints }: RouterDeclaration): boolean =>
  protocol === 'tcp' && tls === 'none' && entryPoints.length === 0

function resolveEntryPoints(
  service: EdgeService,
  router: RouterDeclaration,
  settings: EdgeSettings,
): { entryPoints: string[]; problems: string[] } {
  const { protocol, entryPoints: wanted } = router
  const transport = protocol === 'udp' ? 'udp' : 'tcp'
  const names = wanted.map((name) => entryPointNamed(settings, name))
  const entryPoints = entryPointsFor(router, settings)

  if (takesAllPorts(router) && !isKept(service, router)) {
    const own = entryPoints.filter((name) => !isBuiltInEntryPoint(name))
    const problem =
      'without TLS it would take all connections from the HTTP routers of web and websecure, so it gets those only if its entrypoints name them; `meshctl edge update --entrypoint-add NAME=PORT` adds another'
    return { entryPoints: own, problems: [problem] }
  }

  const missing = names.filter((name) => !entryPoints.includes(name))
  if (entryPoints.length === 0 && names.length === 0) missing.push('NAME')
  const suffix = transport === 'udp' ? '/udp' : ''
  const problems = missing.map(
    (name) =>
      `it needs a ${transport} entry point; add it with \`meshctl edge update --entrypoint-add ${name}=PORT${suffix}\``,
  )
  return { entryPoints, problems }
}

/**
 * Closes the other routers of a service that has a guarded router with an invalid rule. That router
 * cannot match anything, so the others could get its requests.
 */
function closeUnguarded(routers: LinkedRouter[]): LinkedRouter[] {
  const broken = routers.filter(
    ({ router, target }) => router.matcher === null && target.kind === 'respond',
  )
  if (broken.length === 0) return routers
  const causes = new Map(broken.map((linked) => [scopeOf(linked), linked.name]))
  return routers.map((linked) => {
    const cause = causes.get(scopeOf(linked))
    if (cause === undefined || linked.target.kind !== 'forward') return linked
    const problem = `it is closed, because it could get the requests of router ${cause}, which restricts access and has an invalid rule`
    const target = { kind: 'respond', status: 503 } as const
    return { ...linked, middlewares: [], target, problems: [...linked.problems, problem] }
  })
}

const scopeOf = ({ service, router }: LinkedRouter): string => `${service.id}/${router.protocol}`
