import type { ApiNode, ApiService } from '#model/responses/objects.ts'
import { routeLabel } from '#model/edge/mesh-route.ts'
import { readLabel } from '#model/labels/service-labels.ts'
import { httpsPortOf } from '#model/edge/settings.ts'
import { showHostError } from '#model/node-errors.ts'
import { nodeName, type Session } from '../session/session.ts'

const maxUrls = 10

/**
 * Prints a URL for each site and for each published port on each ready node, and warns of ports that
 * are not bound. A host-mode port is open only on the nodes that run a task.
 */
export async function printUrls(
  session: Session,
  service: ApiService,
  nodes: readonly ApiNode[],
): Promise<void> {
  const { io } = session
  const all = bindingsOf(service, nodes)
  const filters = { service: [service.ID], 'desired-state': ['running'] }
  const tasks = all.some(({ isHostMode }) => isHostMode)
    ? await session.client.call('GET /tasks', { query: { filters } })
    : []
  const taskNodes = new Set(tasks.map(({ NodeID }) => NodeID))
  const bindings = all.filter(({ isHostMode, nodeId }) => !isHostMode || taskNodes.has(nodeId))
  const urls = [
    ...(await siteUrls(session, service)),
    ...new Set(bindings.flatMap((binding) => (binding.conflict === undefined ? binding.urls : []))),
  ]
  if (urls.length > 0) io.out('reachable at:\n')
  for (const url of urls.slice(0, maxUrls)) io.out(`  ${url}\n`)
  if (urls.length > maxUrls) io.out(`  … and ${urls.length - maxUrls} more\n`)
  for (const { node, port, conflict } of bindings) {
    if (conflict !== undefined)
      io.err(`warning: port ${port} is closed on ${node}: ${showHostError(conflict)}\n`)
  }
}

async function siteUrls({ client }: Session, { Spec }: ApiService): Promise<string[]> {
  const routes = readLabel(Spec.Labels, routeLabel)
  if (routes === null) return []
  const settings = await client.call('GET /mesh/edge', { query: { brief: true } })
  if (!settings.Enabled) return []
  const port = httpsPortOf(settings) === 443 ? '' : `:${httpsPortOf(settings)}`
  return routes.map(({ host, prefix }) => `https://${host}${port}${prefix}`)
}

/** Formats the published ports that nodes could not bind, with the reasons. */
export function unboundPortLines(service: ApiService, nodes: readonly ApiNode[]): string[] {
  const closed = bindingsOf(service, nodes).flatMap(({ node, port, conflict }) =>
    conflict === undefined ? [] : [` ${port} on ${node}: ${showHostError(conflict)}`],
  )
  return closed.length === 0 ? [] : ['Closed Ports:', ...closed]
}

function bindingsOf(service: ApiService, nodes: readonly ApiNode[]): PortBinding[] {
  const ready = nodes.filter(({ Status }) => Status.State === 'ready')
  return (service.Endpoint?.Ports ?? []).flatMap(
    ({ PublishedPort: port, Protocol, PublishMode }) => {
      if (port === undefined) return []
      const isUdp = Protocol === 'udp'
      const scheme = isUdp ? 'udp' : port === 443 ? 'https' : 'http'
      const name = isUdp ? `${port}/udp` : String(port)
      const listen = service.Spec.Labels?.[`mesh.ingress.${port}.listen`]?.split(',') ?? []
      return ready.map((node) => ({
        node: nodeName(node),
        nodeId: node.ID,
        port: name,
        isHostMode: PublishMode === 'host',
        urls: hostsOf(node, listen).map((host) => `${scheme}://${host}:${port}`),
        conflict: node.Mesh?.PortConflicts?.[name],
      }))
    },
  )
}

interface PortBinding {
  readonly node: string
  readonly nodeId: string
  readonly isHostMode: boolean
  /** `80`, or `53/udp`. */
  readonly port: string
  readonly urls: readonly string[]
  /** Why the node could not bind the port. */
  readonly conflict: string | undefined
}

/** The hosts of a port's URLs: those of its `listen` label, or else the node's publish address. */
function hostsOf({ Status, Mesh }: ApiNode, listen: readonly string[]): string[] {
  const bound = listen.length > 0 ? listen.map((host) => host.trim()) : [Mesh?.PublishAddr ?? '::']
  return bound
    .map((host) => (host === '::' || host === '0.0.0.0' ? Status.Addr : host))
    .map((host) => (host.includes(':') ? `[${host}]` : host))
}
