import type { ApiNode, ApiService } from '../../client/types.ts'
import { nodeName, type Session } from '../session.ts'

const maxUrls = 10

/** Where the service answers now: every published port on every node that could bind it. */
export function sayUrls({ io }: Session, service: ApiService, nodes: readonly ApiNode[]): void {
  const doors = doorsOf(service, nodes)
  const urls = [...new Set(doors.flatMap((door) => (door.conflict === undefined ? door.urls : [])))]
  if (urls.length > 0) io.out('it answers on:\n')
  for (const url of urls.slice(0, maxUrls)) io.out(`  ${url}\n`)
  if (urls.length > maxUrls) io.out(`  … and ${urls.length - maxUrls} more\n`)
  for (const { node, port, conflict } of doors) {
    if (conflict !== undefined) io.err(`warning: port ${port} is closed on ${node}: ${conflict}\n`)
  }
}

/** Nodes on which the service does not answer, with the reason. */
export function closedDoorLines(service: ApiService, nodes: readonly ApiNode[]): string[] {
  const closed = doorsOf(service, nodes).flatMap(({ node, port, conflict }) =>
    conflict === undefined ? [] : [` ${port} on ${node}: ${conflict}`],
  )
  return closed.length === 0 ? [] : ['Closed Ports:', ...closed]
}

function doorsOf(service: ApiService, nodes: readonly ApiNode[]): Door[] {
  const ready = nodes.filter(({ Status }) => Status.State === 'ready')
  return (service.Endpoint?.Ports ?? []).flatMap(({ PublishedPort: port, Protocol }) => {
    if (port === undefined) return []
    const isUdp = Protocol === 'udp'
    const name = isUdp ? `${port}/udp` : String(port)
    const listen = service.Spec.Labels?.[`mesh.ingress.${port}.listen`]?.split(',') ?? []
    return ready.map((node) => ({
      node: nodeName(node),
      port: name,
      urls: hostsOf(node, listen).map((host) => `${isUdp ? 'udp' : 'http'}://${host}:${port}`),
      conflict: node.Mesh?.PortConflicts?.[name],
    }))
  })
}

interface Door {
  readonly node: string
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
