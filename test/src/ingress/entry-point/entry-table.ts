import type { NodeId } from '#mesh/base/ids.ts'
import type {
  EdgeRoutes,
  EntryPoint,
  HttpRoute,
  TcpRoute,
  UdpRoute,
} from '#model/edge/route-model.ts'
import type { IngressOptions } from '#model/labels/ingress-options.ts'
import type { Peer, RouteTable } from '#wire/tables/route-table.ts'
import { buildEdgeTable, httpRoute, type UpstreamSpec } from '../router/edge-table.ts'
import { endpointOf } from '../test-routes.ts'

/** The parts of a table with one entry point that a test sets. */
export interface EntryTableSpec
  extends Pick<EdgeRoutes, 'tlsOptions' | 'accessLog' | 'ownHosts'>, Pick<EntryPoint, 'fallback'> {
  readonly port: number
  readonly http?: readonly HttpRoute[]
  readonly tcp?: readonly TcpRoute[]
  readonly udp?: readonly UdpRoute[]
  /** The address of the one task of each upstream. */
  readonly tasks: Readonly<Record<string, string>>
  /** Where the tasks run. Default: on this node. */
  readonly taskNode?: NodeId
  readonly upstream?: Partial<UpstreamSpec>
  readonly options?: Partial<IngressOptions>
  readonly peers?: readonly Peer[]
}

const entryPoint = 'main'
/** A handshake takes several turns of the loop, each of which can be slow on a busy machine. */
const options = { connectTimeoutMs: 60_000, headTimeoutMs: 60_000 }

/** Builds a route table with one entry point, which is for UDP if there are UDP routes. */
export function entryTable(self: NodeId, spec: EntryTableSpec): RouteTable {
  const { port, tasks, upstream, taskNode = self, peers = [], ...rest } = spec
  const protocol = spec.udp === undefined ? 'tcp' : 'udp'
  const upstreams = Object.entries(tasks).map(([key, address]): [string, UpstreamSpec] => [
    key,
    {
      protocol,
      options,
      tasks: { [key]: address },
      endpoints: [endpointOf(key, taskNode)],
      ...upstream,
    },
  ])
  const table = buildEdgeTable(self, {
    ...rest,
    options: { ...options, ...spec.options },
    entryPoints: [
      { name: entryPoint, protocol, port, ...(spec.fallback && { fallback: spec.fallback }) },
    ],
    upstreams: Object.fromEntries(upstreams),
  })
  return { ...table, peers, localTasks: taskNode === self ? table.localTasks : [] }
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
export const hostRoute = (name: string, upstream: string, isTls = true): HttpRoute =>
  httpRoute(name, upstream, { name: `${name} ${isTls}`, entryPoints: [entryPoint], isTls })
