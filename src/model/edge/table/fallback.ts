// While stacks move in from a Swarm, the edge passes every host that it does not serve to the Swarm's
// Traefik. A TLS connection is passed as it is, so Traefik keeps its certificates and TLS options. Each
// connection to Traefik begins with a PROXY header, so its guards see the client's address.
import { hostsOf } from '../rule-overlap.ts'
import type { LinkedRouter } from '../link/linked-router.ts'
import type { EdgeRoutes, EntryPoint } from '../route-model.ts'
import { belongsToService } from '../link/linked-router.ts'
import { httpEntryPoint, type EdgeFallback } from '../settings.ts'
import { upstreamKey, type EdgeUpstream } from '../resolve/upstreams.ts'

/** Ends the names of the fallback's routes and upstreams. No label can declare such a name. */
export const fallbackSuffix = '@fallback'

/**
 * The health check of the Swarm's Traefik. Only `doctor` needs it, so it runs on the upstream that
 * has no traffic: TLS on the cleartext port.
 */
const healthCheck = { intervalMs: 10_000, unhealthyIntervalMs: 1000, timeoutMs: 5000 }

/**
 * Compiles the fallback that passes unknown hosts to the Swarm's Traefik. It returns the fields of
 * the routes that change, and the upstreams that they name.
 */
export function compileFallback(
  { Ports, Servers, Services }: EdgeFallback,
  entryPoints: readonly EntryPoint[],
  routers: readonly LinkedRouter[],
): { routes: Pick<EdgeRoutes, 'entryPoints' | 'ownHosts'>; upstreams: EdgeUpstream[] } {
  const isPassed = ({ service, target }: LinkedRouter): boolean =>
    Services.includes(service.name) ||
    (target.kind === 'forward' &&
      target.upstream.members.some(({ serviceName }) => Services.includes(serviceName)))
  const ownHosts = routers
    .filter((linked) => belongsToService(linked) && !isPassed(linked))
    .flatMap(({ router: { matcher } }) => (matcher === null ? [] : hostsOf(matcher)))

  const upstreams: EdgeUpstream[] = []
  const withFallback = (entryPoint: EntryPoint): EntryPoint => {
    const port = new Map(Object.entries(Ports)).get(entryPoint.name)
    if (port === undefined) return entryPoint

    const name = entryPoint.name + fallbackSuffix
    const addUpstream = (protocol: 'http' | 'tcp'): string => {
      const key = upstreamKey(protocol, name)
      const check = protocol === 'tcp' && entryPoint.name === httpEntryPoint && { healthCheck }
      const backend = { protocol, name, port, passesHostHeader: true, ...check }
      upstreams.push({
        key,
        backend: { ...backend, scheme: 'http', proxyProtocol: 'v2' },
        // A connection carries the address of one client, so no other client may reuse it.
        transport: { skipsVerification: false, connections: { maxIdle: 0 } },
        members: [],
        servers: Servers.map(({ Address: host }) => ({ host, port })),
      })
      return key
    }

    const route = { name, entryPoints: [], matcher: { kind: 'host', name: '*' } } as const
    const forward = { kind: 'forward', passesHostHeader: true, omitsPeer: true } as const
    const action = { ...forward, upstream: addUpstream('http') }
    return {
      ...entryPoint,
      fallback: {
        cleartext: { ...route, isTls: false, middlewares: [], action },
        tls: { ...route, tls: 'passthrough', allowLists: [], upstream: addUpstream('tcp') },
      },
    }
  }

  const routes = { entryPoints: entryPoints.map(withFallback), ownHosts: [...new Set(ownHosts)] }
  return { routes, upstreams }
}
