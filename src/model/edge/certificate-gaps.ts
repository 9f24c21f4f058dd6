// Finds the other ways to the tasks behind a router that requires a client certificate. They may be
// intended, so they stay open and are reported.
import { formatHostPort } from '#mesh/base/host-port.ts'
import type { LinkedRouter } from './build-routes.ts'
import type { EdgeService } from './declarations.ts'
import { isSameStack } from './ownership.ts'
import { httpsEntryPoint, type EdgeSettings } from './settings.ts'
import { warn, type TlsHosts } from './tls-hosts.ts'

interface CertificateGaps {
  /**
   * All routers, with a warning on each router that reaches protected tasks without a client
   * certificate.
   */
  readonly routers: readonly LinkedRouter[]
  /** The services whose port can be reached without the edge, each with its problem. */
  readonly services: readonly (readonly [EdgeService, string])[]
}

/** Reports the routers and the published ports that lead to protected tasks without a certificate. */
export function findCertificateGaps(
  settings: EdgeSettings,
  services: readonly EdgeService[],
  routers: readonly LinkedRouter[],
  hosts: TlsHosts,
): CertificateGaps {
  const guards = new Map<string, LinkedRouter>()
  for (const linked of routers) {
    if (linked.requiredCertificate === undefined) continue
    for (const target of targetsOf(linked)) guards.getOrInsert(target, linked)
  }
  if (guards.size === 0) return { routers, services: [] }

  const review = (linked: LinkedRouter): LinkedRouter => {
    const [guard] = targetsOf(linked).flatMap((target) => guards.get(target) ?? [])
    if (guard === undefined || linked.requiredCertificate !== undefined) return linked
    const isChosen = linked.tlsOptions !== undefined && isSameStack(linked.service, guard.service)
    if (isChosen || alwaysRedirects(linked, settings) || hosts.hasOnlyProtectedHosts(linked)) {
      return linked
    }
    const problem = `it reaches the tasks of router ${guard.name} without the client certificate that this one requires; remove it, or make it a router that names its TLS options`
    return warn(linked, problem, true)
  }

  return {
    routers: routers.map(review),
    services: services.flatMap((service) =>
      findOpenPorts(service, guards).map((problem) => [service, problem] as const),
    ),
  }
}

/**
 * Lists where a router forwards to: `SERVICE_ID PORT` for tasks, and the address of a server
 * outside the cluster.
 */
function targetsOf({ router, target, entryPoints, isDuplicate }: LinkedRouter): string[] {
  if (target.kind !== 'forward' || router.protocol === 'udp') return []
  if (entryPoints.length === 0 || isDuplicate) return []
  const { members, servers = [] } = target.upstream
  return [
    ...members.map(({ serviceId, port }) => `${serviceId} ${port}`),
    ...servers.map(formatHostPort),
  ]
}

/**
 * Whether a router redirects every request to HTTPS, and so forwards none. A request passes the
 * redirect if a trusted proxy has received it over HTTPS.
 */
const alwaysRedirects = (
  { router, entryPoints, middlewares }: LinkedRouter,
  { Trust, TlsDefault }: EdgeSettings,
): boolean =>
  router.tls === 'none' &&
  Trust.length === 0 &&
  !(TlsDefault && entryPoints.includes(httpsEntryPoint)) &&
  middlewares.some((step) => step.kind === 'redirect-scheme' && step.scheme === 'https')

function findOpenPorts(
  { id, isOnHostNetwork, publishedTargets }: EdgeService,
  guards: ReadonlyMap<string, LinkedRouter>,
): string[] {
  const ports = isOnHostNetwork
    ? [...guards.keys()].flatMap((key) => (key.startsWith(`${id} `) ? key.split(' ').slice(1) : []))
    : new Set(publishedTargets)
  const way = isOnHostNetwork ? "is on the host's network" : 'is published'
  return [...ports].flatMap((port) => {
    const guard = guards.get(`${id} ${port}`)
    if (guard === undefined) return []
    return `its port ${port} ${way}, where clients need no certificate, unlike at router ${guard.name}, and can forge X-Forwarded-Tls-Client-Cert; let only the edge reach that port`
  })
}
