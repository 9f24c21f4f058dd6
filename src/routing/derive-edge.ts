// The edge's part of a route table: its listeners, and the tasks behind its upstreams.
import type { CatalogReader } from '../../mesh/catalog/types.ts'
import type { EdgeSettings } from '../edge/settings.ts'
import type { EdgeUpstream } from '../edge/upstreams.ts'
import { memoize } from '../model/catalog-object.ts'
import { compiledEdgeOf, edgeSettingsOf } from '../model/cluster/edge.ts'
import { jsonEqual } from '../model/json-equal.ts'
import { defaultIngressOptions, type IngressOptions } from '../model/labels/ingress-options.ts'
import type { EdgeUpstreamConfig, Endpoint, ListenerConfig, RouteTable } from './route-table.ts'
import { targetState, type ServingTask } from './serving-tasks.ts'

type ServingTasks = ReadonlyMap<string, readonly ServingTask[]>

/** Returns one listener for each entry point, or none while the edge is disabled. */
export function entryPointListeners(catalog: CatalogReader): readonly ListenerConfig[] {
  const settings = edgeSettingsOf(catalog)
  return settings === null ? [] : listenersOf(settings)
}

/** The cookies of single sign-on often exceed the 16 KiB of a published port. Traefik allows 1 MiB. */
const maxHeadBytes = 64 * 1024

const listenersOf = memoize(({ EntryPoints, Trust, AccessLogEvery }: EdgeSettings) =>
  EntryPoints.map(({ Name, Protocol, Port }): ListenerConfig => ({
    protocol: Protocol,
    port: Port,
    serviceId: '',
    serviceName: 'edge',
    options: {
      ...defaultIngressOptions,
      ...(Protocol === 'tcp' && {
        protocol: 'http',
        trust: Trust,
        maxHeadBytes,
        accessLogEvery: AccessLogEvery || null,
      }),
    },
    endpoints: [],
    entryPoint: Name,
  })),
)

/** An unchanged upstream keeps its identity, so that two tables are compared quickly. */
const lastConfigs = new WeakMap<EdgeUpstream, EdgeUpstreamConfig>()

/** Returns the routes, which keep their identity while only tasks change, and their upstreams. */
export function deriveEdge(
  catalog: CatalogReader,
  serving: ServingTasks,
): Pick<RouteTable, 'edge' | 'edgeUpstreams'> {
  const compiled = compiledEdgeOf(catalog)
  if (compiled === null) return {}
  const edgeUpstreams = compiled.upstreams.map((upstream) => {
    const { open, closed } = endpointsOf(upstream, serving)
    const endpoints = open.length > 0 ? open : closed
    const last = lastConfigs.get(upstream)
    if (last !== undefined && jsonEqual(last.endpoints, endpoints)) return last
    const config = configOf(upstream, endpoints)
    lastConfigs.set(upstream, config)
    return config
  })
  return { edge: compiled.routes, edgeUpstreams }
}

/** Sorts the tasks of an upstream by whether their port has accepted a connection. */
export function endpointsOf(
  { key, backend, members }: EdgeUpstream,
  serving: ServingTasks,
): { readonly open: Endpoint[]; readonly closed: Endpoint[] } {
  const protocol = backend.protocol === 'udp' ? 'udp' : 'tcp'
  const endpoints = { open: [] as Endpoint[], closed: [] as Endpoint[] }
  for (const { serviceId, port } of members) {
    for (const task of serving.get(serviceId) ?? []) {
      // During an update, an old task is dialled at the port of its own spec.
      const targetPort = task.ports.routes.get(key)?.TargetPort ?? port
      const state = targetState(task, protocol, targetPort)
      if (state !== 'unavailable') endpoints[state].push({ ...task.endpoint, targetPort })
    }
  }
  return endpoints
}

function configOf(upstream: EdgeUpstream, endpoints: readonly Endpoint[]): EdgeUpstreamConfig {
  const { key, backend, transport, members } = upstream
  const { serviceId = '', serviceName = '', port = backend.port } = members[0] ?? {}
  const { skipsVerification, serverName, caPem } = transport
  const verification = { ...(serverName && { serverName }), ...(caPem && { caPem }) }
  return {
    key,
    protocol: backend.protocol === 'udp' ? 'udp' : 'tcp',
    serviceId,
    serviceName,
    port,
    scheme: backend.scheme,
    ...(backend.scheme === 'https' && !skipsVerification && { verification }),
    options: optionsOf(upstream),
    endpoints,
  }
}

const httpOptions: IngressOptions = { ...defaultIngressOptions, protocol: 'http' }
/** As with Traefik, a task does not see the client's address as the source of a connection. */
const streamOptions: IngressOptions = { ...defaultIngressOptions, hidesClientAddress: true }

/** Most upstreams share one object, which makes the comparison of two tables cheap. */
function optionsOf({ backend, transport }: EdgeUpstream): IngressOptions {
  const defaults = backend.protocol === 'http' ? httpOptions : streamOptions
  const { connectTimeoutMs, responseTimeoutMs } = transport
  const changes = {
    ...(backend.proxyProtocol && { proxyProtocol: backend.proxyProtocol }),
    ...(connectTimeoutMs && { connectTimeoutMs }),
    ...(responseTimeoutMs && { answerTimeoutMs: responseTimeoutMs }),
  }
  return Object.keys(changes).length === 0 ? defaults : { ...defaults, ...changes }
}
