import type { NodeId } from '#mesh/base/ids.ts'
import type { EdgeRoutes, HttpRoute } from '#model/edge/route-model.ts'
import { defaultIngressOptions, type IngressOptions } from '#model/labels/ingress-options.ts'
import type { EdgeUpstreamConfig, RouteTable } from '#wire/tables/route-table.ts'
import { endpointOf, targetPort, taskAt } from '../test-routes.ts'

/** An upstream whose tasks are all local. */
export interface UpstreamSpec extends Partial<Omit<EdgeUpstreamConfig, 'key' | 'options'>> {
  /** `host:port` by task id. */
  readonly tasks: Readonly<Record<string, string>>
  readonly options?: Partial<IngressOptions>
}

/** The parts of an edge's route table that a test sets. */
export interface EdgeTableSpec extends Partial<EdgeRoutes> {
  readonly entryPoints: EdgeRoutes['entryPoints']
  /** By key. */
  readonly upstreams?: Readonly<Record<string, UpstreamSpec>>
  readonly isDraining?: boolean
  /** Of all entry points. */
  readonly options?: Partial<IngressOptions>
}

let lastVersion = 0

/** Builds the route table of a node that serves only the edge. */
export function buildEdgeTable(self: NodeId, spec: EdgeTableSpec): RouteTable {
  const { entryPoints, http = [], tcp = [], udp = [], upstreams = {}, tlsOptions, accessLog } = spec
  const options = { ...defaultIngressOptions, protocol: 'http' } as const
  const tasks = Object.values(upstreams).flatMap((upstream) => Object.entries(upstream.tasks))
  lastVersion += 1
  return {
    version: lastVersion,
    self,
    listeners: entryPoints.map(({ name, protocol, port }) => ({
      protocol,
      port,
      serviceId: '',
      serviceName: name,
      entryPoint: name,
      endpoints: [],
      options: { ...options, ...spec.options },
    })),
    peers: [],
    ...(spec.isDraining && { isDraining: true }),
    localTasks: tasks.map(([task, address]) => taskAt(task, address)),
    edge: {
      entryPoints,
      http,
      tcp,
      udp,
      ...(tlsOptions && { tlsOptions }),
      ...(accessLog && { accessLog }),
      ...(spec.ownHosts && { ownHosts: spec.ownHosts }),
    },
    edgeUpstreams: Object.entries(upstreams).map(([key, { tasks: addresses, ...upstream }]) => ({
      key,
      protocol: 'tcp',
      serviceId: `service-${key}`,
      serviceName: key,
      scheme: 'http',
      port: targetPort,
      endpoints: Object.keys(addresses).map((task) => endpointOf(task, self)),
      ...upstream,
      options: { ...options, ...upstream.options },
    })),
  }
}

/** Builds a cleartext route of the entry point `web`, from one host name to an upstream. */
export const httpRoute = (
  host: string,
  upstream: string,
  rest: Partial<HttpRoute> = {},
): HttpRoute => ({
  name: host,
  entryPoints: ['web'],
  matcher: { kind: 'host', name: host },
  isTls: false,
  middlewares: [],
  action: { kind: 'forward', upstream, passesHostHeader: true },
  ...rest,
})
