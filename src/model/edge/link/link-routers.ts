// Joins each router with its entry points, TLS options, middlewares and backend.
import { leadsToLoopback } from '#mesh/base/ip-address.ts'
import {
  fileOwner,
  hasSameItems,
  isSameDeclaration,
  type EdgeService,
  type FileDeclarations,
  type RouterDeclaration,
} from '../declarations.ts'
import { parseHttpUrl } from '../http-url.ts'
import { asksServer, isGuard, type Middleware } from '../middleware.ts'
import { ownerKeyOf } from '../ownership.ts'
import type { Declared } from '../read/active-declarations.ts'
import { entryPointsFor, inheritsDefaultTls } from '../read/router-defaults.ts'
import type { MiddlewareRegistry, RouterSteps } from '../resolve/middlewares.ts'
import type { NameUser } from '../resolve/names.ts'
import { leadsToService, type EdgeUpstream, type UpstreamRegistry } from '../resolve/upstreams.ts'
import { closedHandshake, type NamedTlsOptions } from '../route-model.ts'
import {
  entryPointNamed,
  httpEntryPoint,
  isBuiltInEntryPoint,
  type EdgeSettings,
} from '../settings.ts'
import type { ClientAuth } from '../tls-requirement.ts'
import { hasGuard, redirectsEveryRequest } from './guards.ts'
import { closeRouter, isClosedRouter, warn, type LinkedRouter } from './linked-router.ts'

/** What routers are linked against. */
export interface LinkContext {
  readonly settings: EdgeSettings
  readonly file: FileDeclarations
  readonly upstreams: UpstreamRegistry
  readonly middlewares: MiddlewareRegistry
}

/** What the names in a router stand for. A string is a problem. The link depends on nothing else. */
interface ResolvedRouter {
  readonly service: EdgeService
  readonly settings: EdgeSettings
  readonly middlewares: RouterSteps
  /** Undefined if nothing has the backend's name. */
  readonly backend: EdgeUpstream | string | undefined
  /** The TLS options that the router names, or else the default options. */
  readonly tlsOptions: NamedTlsOptions | undefined
}

/** Links the routers. A router that cannot be built is closed if it may be guarded, and otherwise left out. */
export function linkRouters(
  declared: readonly Declared<RouterDeclaration>[],
  context: LinkContext,
): LinkedRouter[] {
  const clashes = findClashes(declared)
  const routers = declared.map((entry) => {
    const { service, declaration } = entry
    const user = nameUserOf(entry, context)
    const problem = clashes.get(entry)
    const router = withRuleSyntax(
      user,
      problem ? { ...declaration, problem } : declaration,
      context,
    )

    return linkCached(router, {
      service,
      settings: context.settings,
      middlewares: context.middlewares.resolve(user, router),
      backend: context.upstreams.resolve(user, router.protocol, router.backend),
      tlsOptions: context.file.tlsOptions.get(router.tlsOptions ?? 'default'),
    })
  })
  return closeBesideInvalidRules(routers)
}

const withoutDefaults = ({ declaration }: Declared<RouterDeclaration>) =>
  declaration.declared ?? declaration

const differ = (left: Declared<RouterDeclaration>, right: Declared<RouterDeclaration>): boolean =>
  left.declaration.rule !== right.declaration.rule ||
  !isSameDeclaration(withoutDefaults(left), withoutDefaults(right))

/** Returns the problem of each router whose name has different definitions within one owner. Traefik drops them too. */
function findClashes(
  routers: readonly Declared<RouterDeclaration>[],
): Map<Declared<RouterDeclaration>, string> {
  // A `mesh.route` is named after its site, which two services may both have.
  const named = routers.filter(({ declaration }) => declaration.tls !== 'redirect')
  const groups = [...Map.groupBy(named, (it) => withoutDefaults(it).name).values()]
    .filter((group) => group.length > 1)
    .flatMap((group) => [
      ...Map.groupBy(
        group,
        (it) => `${it.declaration.protocol} ${ownerKeyOf(it.service)}`,
      ).values(),
    ])

  const clashes = new Map<Declared<RouterDeclaration>, string>()
  for (const group of groups) {
    const [first] = group
    const other = first && group.find((it) => differ(first, it))
    if (!first || !other) continue
    const problem = `it is defined differently by ${first.service.name} and ${other.service.name}; rename one of the routers`
    for (const entry of group) clashes.set(entry, problem)
  }
  return clashes
}

/** Decides whose names a router sees. A route to a service never depends on what a node reports. */
function nameUserOf(
  { service, declaration }: Declared<RouterDeclaration>,
  { upstreams }: LinkContext,
): NameUser {
  const user = { service, seesContainers: service.container !== undefined }
  if (service !== fileOwner) return user
  const backend = upstreams.resolve(user, declaration.protocol, declaration.backend)
  return { service, seesContainers: typeof backend !== 'object' || !leadsToService(backend) }
}

/**
 * Makes a router with a v2 rule match as it did under an imported Traefik 3. A router with a guard
 * of its own is closed instead, or a wider router would get its requests.
 */
function withRuleSyntax(
  user: NameUser,
  router: RouterDeclaration,
  { settings, middlewares }: LinkContext,
): RouterDeclaration {
  const { matcherInV3: matcher, declared = router } = router
  if (settings.RuleSyntax !== 'v3' || matcher === undefined) return router

  const text =
    'the imported Traefik 3 does not understand its v2 rule; rewrite the rule, or set ruleSyntax=v2'
  const own = middlewares.resolve(user, declared)
  const mayGuard = declared.tlsOptions || own.problem !== undefined || own.steps.some(isGuard)
  return matcher === null || mayGuard
    ? { problem: text, ...router }
    : { ...router, matcher, warning: text }
}

const lastLinks = new WeakMap<RouterDeclaration, readonly [ResolvedRouter, LinkedRouter]>()

/** Returns the router's last link if its names stand for the same things, because later stages cache by identity. */
function linkCached(router: RouterDeclaration, resolved: ResolvedRouter): LinkedRouter {
  const last = lastLinks.get(router)
  if (last !== undefined && isSameResolution(last[0], resolved)) return last[1]
  const linked = linkRouter(router, resolved)
  lastLinks.set(router, [resolved, linked])
  return linked
}

const isSameResolution = (left: ResolvedRouter, right: ResolvedRouter): boolean =>
  left.service === right.service &&
  left.settings === right.settings &&
  left.backend === right.backend &&
  left.tlsOptions === right.tlsOptions &&
  left.middlewares.problem === right.middlewares.problem &&
  hasSameItems(left.middlewares.steps, right.middlewares.steps)

function linkRouter(router: RouterDeclaration, resolved: ResolvedRouter): LinkedRouter {
  const { settings, middlewares, backend, tlsOptions } = resolved
  const linked = withoutTarget(router, resolved)
  // A router that restricts access keeps its place, or a lower router would get its requests.
  const fail = (problem: string): LinkedRouter =>
    linked.isGuarded
      ? closeRouter(linked, problem)
      : { ...closeRouter(linked, problem), target: { kind: 'none' } }

  if (router.problem !== undefined) return fail(router.problem)
  if (router.tlsOptions !== undefined && tlsOptions === undefined) {
    return fail(
      `the TLS options ${router.tlsOptions} do not exist or are invalid; define them with \`meshctl edge apply\``,
    )
  }
  if (middlewares.problem !== undefined) {
    // No task is behind Traefik's dashboard, so its route answers 404 with or without its middlewares.
    const isDashboard = router.protocol === 'http' && router.backend === 'api@internal'
    return {
      ...fail(middlewares.problem),
      ...(isDashboard && { target: { kind: 'respond', status: 404 } }),
    }
  }

  if (router.protocol === 'http' && router.backend.endsWith('@internal')) {
    if (router.backend === 'ping@internal') return { ...linked, target: { kind: 'ping' } }
    if (router.backend === 'noop@internal') {
      return { ...linked, target: { kind: 'respond', status: 418 } }
    }
    const problem = `${router.backend} is part of Traefik, so it answers 404`
    const warned = linked.onlyRedirects ? linked : warn(linked, problem)
    return { ...warned, target: { kind: 'respond', status: 404 } }
  }

  if (backend === undefined) return fail(`its service ${router.backend} does not exist`)
  if (typeof backend === 'string') return closeRouter(linked, backend)
  const looped = findLoop(backend, settings)
  if (looped !== undefined) {
    return fail(`on the host's network, the edge and the task cannot both listen on port ${looped}`)
  }
  return { ...linked, target: { kind: 'forward', upstream: backend } }
}

/** Links all of a router but its target, with the problems that leave the router served. */
function withoutTarget(router: RouterDeclaration, resolved: ResolvedRouter): LinkedRouter {
  const { service, settings, backend, tlsOptions } = resolved
  const { steps: middlewares, problem: unresolved } = resolved.middlewares

  const { entryPoints, problems } = resolveEntryPoints(router, settings)
  if (router.warning !== undefined) problems.push(router.warning)
  if (router.protocol === 'tcp' && router.tls === 'none' && entryPoints.some(isBuiltInEntryPoint)) {
    problems.push('it takes connections from the HTTP routers; give it an entry point of its own')
  }
  const unknownLogins = [...new Set(middlewares.flatMap(findUnknownAuthService))]

  const inputs = inputsOf(router, entryPoints)
  const requiredCertificate = requiredCertificateOf(router, settings, tlsOptions)
  const checks = {
    router,
    inputs,
    middlewares,
    guardSteps: middlewares.filter(isGuard),
    ...(requiredCertificate && { requiredCertificate }),
  }
  return {
    service,
    name: router.name,
    entryPoints,
    problems: [...problems, ...unknownLogins],
    target: { kind: 'none' },
    isGuarded: unresolved !== undefined || hasGuard(checks),
    onlyRedirects: redirectsEveryRequest(checks, settings),
    ...checks,
    ...(typeof backend === 'object' && { backend }),
    ...(router.tlsOptions !== undefined && tlsOptions && { tlsOptions }),
    ...(unknownLogins[0] && { conflict: unknownLogins[0] }),
  }
}

function inputsOf(router: RouterDeclaration, entryPoints: readonly string[]): string[] {
  if (router.tls === 'redirect') {
    const secure = entryPoints.flatMap((name) => (name === httpEntryPoint ? [] : `${name} tls`))
    return entryPoints.includes(httpEntryPoint) ? [...secure, httpEntryPoint] : secure
  }
  return entryPoints.map((name) => (router.tls === 'none' ? name : `${name} tls`))
}

/**
 * Returns the client certificate that a router requires of every client, if any. TLS options that
 * are missing admit no client, because they may be meant to require a certificate.
 */
function requiredCertificateOf(
  router: RouterDeclaration,
  settings: EdgeSettings,
  options: NamedTlsOptions | undefined,
): ClientAuth | undefined {
  if (options === undefined) {
    return router.tlsOptions === undefined ? undefined : closedHandshake.clientAuth
  }

  // The cleartext part of a router must not lead past the certificate that its other part requires.
  const terminatesTls =
    router.tls === 'none' ? inheritsDefaultTls(router, settings) : router.tls !== 'passthrough'
  return terminatesTls && options.clientAuth?.isRequired ? options.clientAuth : undefined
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
 * Warns if a login or a bouncer asks a host that is no service of the cluster. A name without a
 * dot was most likely meant to be a service.
 */
export function findUnknownAuthService(step: Middleware): string[] {
  if (!asksServer(step) || step.upstream !== undefined) return []
  const host = parseHttpUrl(step.url)?.host ?? ''
  if (/[.:]|^localhost$/.test(host)) return []
  const asker = step.kind === 'forward-auth' ? 'forward authentication' : 'CrowdSec bouncer'
  return [
    `its ${asker} asks ${host}, but no service has that name; for a service of another stack, write STACK_${host}`,
  ]
}

/**
 * Whether it is a TCP router without TLS that names no entry point. In Traefik, such a router takes
 * all cleartext connections, also those of ports 80 and 443.
 */
const takesAllPorts = ({ protocol, tls, entryPoints }: RouterDeclaration): boolean =>
  protocol === 'tcp' && tls === 'none' && entryPoints.length === 0

function resolveEntryPoints(
  router: RouterDeclaration,
  settings: EdgeSettings,
): { entryPoints: string[]; problems: string[] } {
  const { protocol, entryPoints: wanted } = router
  const transport = protocol === 'udp' ? 'udp' : 'tcp'
  const names = wanted.map((name) => entryPointNamed(settings, name))
  const entryPoints = entryPointsFor(router, settings)

  if (takesAllPorts(router)) {
    const own = entryPoints.filter((name) => !isBuiltInEntryPoint(name))
    const problem =
      'without TLS it would take all connections from the HTTP routers of web and websecure, so it gets those only if its entrypoints name them; `meshctl edge update --entrypoint-add NAME=PORT` adds another'
    return { entryPoints: own, problems: [problem] }
  }

  const missing = names.filter((name) => !entryPoints.includes(name))
  if (entryPoints.length === 0 && names.length === 0) missing.push('NAME')
  const problems = missing.map((name) =>
    transport === 'udp'
      ? `it needs a udp entry point; add it with \`meshctl edge update --entrypoint-add ${name}=PORT/udp\``
      : `it needs a tcp entry point; add a private one with \`meshctl edge update --entrypoint-add ${name}=ADDRESS:PORT\`, or a public one with ${name}=PORT`,
  )
  return { entryPoints, problems }
}

/**
 * Closes the other routers of a service that has a guarded router with an invalid rule. That router
 * cannot match anything, so the others could get its requests.
 */
function closeBesideInvalidRules(routers: LinkedRouter[]): LinkedRouter[] {
  const broken = routers.filter(
    (linked) => linked.router.matcher === null && isClosedRouter(linked),
  )
  if (broken.length === 0) return routers
  const causes = new Map(broken.map((linked) => [scopeOf(linked), linked.name]))
  return routers.map((linked) => {
    const cause = causes.get(scopeOf(linked))
    if (cause === undefined || linked.target.kind !== 'forward') return linked
    const problem = `it could get the requests of router ${cause}, which restricts access and has an invalid rule`
    return closeRouter(linked, problem)
  })
}

const scopeOf = ({ service, router }: LinkedRouter): string => `${service.id}/${router.protocol}`
