// Keeps the subrequests of error pages and logins from the guarded tasks of other owners.
import { isClosedRouter, type LinkedRouter } from '../build-routes.ts'
import { fileOwner, type EdgeService } from '../declarations.ts'
import { subrequestOf } from '../middleware-registry.ts'
import { isGuard, type Middleware } from '../middleware.ts'
import {
  describeOwner,
  isConfined,
  isSameStack,
  isSharedWith,
  shareLabelFor,
} from '../ownership.ts'
import { keysOfReference, upstreamKey, type EdgeUpstream } from '../upstreams.ts'
import { hasGuardsOf } from './guard-strength.ts'

/** A port of a service or a server, with the routers that its owner or the dynamic file has for it. */
interface RoutedPort {
  readonly owner: EdgeService
  readonly routers: LinkedRouter[]
}

/** Lists the ports behind an upstream. Several upstreams may lead to one port. */
const portsOf = ({ members, servers = [] }: EdgeUpstream) => [
  ...members.map(({ serviceId, port }) => ({ serviceId, key: `${serviceId} ${port}` })),
  ...servers.map(({ host, port }) => ({ serviceId: fileOwner.id, key: `${host}:${port}` })),
]

/**
 * Leaves out the error pages, and closes the routers with a login, that would pass on the responses of
 * guarded tasks. What 0.8 or a Traefik has served only gets a warning.
 */
export function confineSubrequests(
  routers: LinkedRouter[],
  services: readonly EdgeService[],
  upstreams: readonly EdgeUpstream[],
): LinkedRouter[] {
  let ports: ReadonlyMap<string, RoutedPort> | undefined
  return routers.map((linked) => {
    if (!linked.middlewares.some(subrequestOf)) return linked
    ports ??= indexPorts(routers, services, upstreams)
    return confine(linked, ports)
  })
}

function indexPorts(
  routers: readonly LinkedRouter[],
  services: readonly EdgeService[],
  upstreams: readonly EdgeUpstream[],
): Map<string, RoutedPort> {
  const byId = new Map(services.map((one) => [one.id, one]))
  const byKey = new Map(upstreams.map((one) => [one.key, one]))
  const ports = new Map<string, RoutedPort>()
  for (const linked of routers) {
    const { service, router, middlewares } = linked
    const isRedirect =
      router.tls === 'none' &&
      middlewares[0]?.kind === 'redirect-scheme' &&
      !middlewares.some(isGuard)
    if (isRedirect) continue

    for (const { serviceId, key } of portsBehind(linked, byKey)) {
      const owner = byId.get(serviceId) ?? fileOwner
      if (service !== fileOwner && !isSameStack(owner, service)) continue
      ports.getOrInsert(key, { owner, routers: [] }).routers.push(linked)
    }
  }
  return ports
}

/** Lists the ports to which a router leads, or would lead if it were not closed. */
function portsBehind(linked: LinkedRouter, upstreams: ReadonlyMap<string, EdgeUpstream>) {
  const { service, router, target } = linked
  if (target.kind === 'forward') return portsOf(target.upstream)
  if (!isClosedRouter(linked)) return []

  // A backend that only closed routers name has no upstream.
  const keys = keysOfReference(service, router.protocol, router.backend)
  const own = [...service.mesh.backends, ...service.traefik.backends]
    .filter(({ protocol, name }) => keys.includes(upstreamKey(protocol, name)))
    .map(({ port }) => ({ serviceId: service.id, key: `${service.id} ${port}` }))
  return [...own, ...keys.flatMap((key) => upstreams.get(key) ?? []).flatMap(portsOf)]
}

function confine(linked: LinkedRouter, ports: ReadonlyMap<string, RoutedPort>): LinkedRouter {
  let result = linked
  for (const step of linked.middlewares) {
    const { definer, upstream } = subrequestOf(step) ?? {}
    if (!definer || !upstream || definer === fileOwner) continue
    const owner = portsOf(upstream)
      .flatMap(({ key }) => ports.get(key) ?? [])
      .find((port) => !isOpenTo(port, definer) && bypassesGuard(linked, step, port))?.owner
    if (owner === undefined) continue

    const isLogin = step.kind === 'forward-auth'
    const isNewDefinition = definer === linked.service || (definer.isScoped && !definer.isImported)
    const isRefused = isNewDefinition && isConfined(linked.service, linked.router)
    const remedy =
      owner === fileOwner
        ? 'define the middleware in that file'
        : `give ${owner.name} the label ${shareLabelFor(definer)}`
    const conflict = `its ${isLogin ? 'login' : 'error page'} ${isRefused ? 'is refused, because it would reach' : 'reaches'} the guarded tasks of ${describeOwner(owner)} without their guards; if that is intended, ${remedy}`

    const problems = [...result.problems, conflict]
    if (isRefused && isLogin) {
      return { ...linked, problems, middlewares: [], target: { kind: 'respond', status: 503 } }
    }
    const middlewares = result.middlewares.filter((one) => !isRefused || one !== step)
    result = { ...result, problems, conflict, middlewares }
  }
  return result
}

const isOpenTo = ({ owner }: RoutedPort, definer: EdgeService): boolean =>
  isSameStack(owner, definer) || isSharedWith(owner, definer)

/** Whether a step of `linked` shows a port's responses to clients that the port's routers refuse. */
function bypassesGuard(linked: LinkedRouter, step: Middleware, port: RoutedPort): boolean {
  if (step.kind === 'forward-auth' && mayBeLoginServer(port)) return false
  // An error page also replaces the refusal of a later guard.
  const middlewares = linked.middlewares.slice(0, linked.middlewares.indexOf(step))
  return port.routers.some(
    (model) => isClosedRouter(model) || !hasGuardsOf({ ...linked, middlewares }, model),
  )
}

/** Whether some route leads to a port without a password, and without the login of another server. */
function mayBeLoginServer({ owner, routers }: RoutedPort): boolean {
  const isOtherLogin = (step: Middleware): boolean =>
    step.kind === 'basic-auth' ||
    (step.kind === 'forward-auth' &&
      !subrequestOf(step)?.upstream.members.some(({ serviceId }) => serviceId === owner.id))
  return routers.some((one) => !isClosedRouter(one) && !one.middlewares.some(isOtherLogin))
}
