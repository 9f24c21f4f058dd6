import type { NodeId } from '../../../../mesh/base/ids.ts'
import type { HttpRoute, TcpRoute, UdpRoute } from '../../../../src/edge/route-model.ts'
import {
  defaultIngressOptions,
  type IngressOptions,
} from '../../../../src/model/labels/ingress-options.ts'
import type { EdgeUpstreamConfig, Peer, RouteTable } from '../../../../src/routing/route-table.ts'
import { endpointOf, targetPort, taskAt } from '../test-routes.ts'

/** The parts of a table with one entry point that a test sets. */
export interface EntryTableSpec {
  readonly port: number
  readonly http?: readonly HttpRoute[]
  readonly tcp?: readonly TcpRoute[]
  readonly udp?: readonly UdpRoute[]
  /** The address of the one task of each upstream. */
  readonly tasks: Readonly<Record<string, string>>
  /** Where the tasks run. Default: on this node. */
  readonly taskNode?: NodeId
  readonly upstream?: Partial<EdgeUpstreamConfig>
  readonly options?: Partial<IngressOptions>
  readonly peers?: readonly Peer[]
}

const entryPoint = 'main'
let lastVersion = 0

/** Builds a route table with one entry point, which is for UDP if there are UDP routes. */
export function entryTable(self: NodeId, spec: EntryTableSpec): RouteTable {
  const { port, http = [], tcp = [], udp = [], taskNode = self } = spec
  const protocol = udp.length > 0 ? 'udp' : 'tcp'
  const options: IngressOptions = { ...defaultIngressOptions, protocol: 'http', ...spec.options }
  const tasks = Object.entries(spec.tasks)
  lastVersion += 1
  return {
    version: lastVersion,
    self,
    listeners: [
      { protocol, port, serviceId: '', serviceName: 'edge', options, endpoints: [], entryPoint },
    ],
    peers: spec.peers ?? [],
    localTasks: taskNode === self ? tasks.map(([task, address]) => taskAt(task, address)) : [],
    edge: { entryPoints: [{ name: entryPoint, protocol, port }], http, tcp, udp },
    edgeUpstreams: tasks.map(([key]) => ({
      key,
      protocol,
      serviceId: `service-${key}`,
      serviceName: key,
      port: targetPort,
      scheme: 'http',
      options,
      endpoints: [endpointOf(key, taskNode)],
      ...spec.upstream,
    })),
  }
}

/** Builds a TCP route with the rule HostSNI(`name`). */
export const tcpRoute = (name: string, tls: TcpRoute['tls'], upstream: string): TcpRoute => ({
  name: `${name} ${tls}`,
  entryPoints: [entryPoint],
  matcher: { kind: 'host', name },
  tls,
  allowLists: [],
  upstream,
})

/** Builds an HTTP route with the rule Host(`name`). */
export const hostRoute = (name: string, upstream: string, isTls = true): HttpRoute => ({
  name: `${name} ${isTls}`,
  entryPoints: [entryPoint],
  matcher: { kind: 'host', name },
  isTls,
  middlewares: [],
  action: { kind: 'forward', upstream, passesHostHeader: true },
})
