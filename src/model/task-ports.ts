// How published ports map to the ports of a task, and the compact forms that are stored and
// gossiped.
import { memoize } from './catalog-object.ts'
import type { IngressPortRange, ProbeRequest, RoutePort, Task } from './docker.ts'
import type { TaskRecord } from './observed.ts'
import { formatPortList, parsePortList } from './formats/port-list.ts'
import { ingressPortsOf, type ServiceView } from './service.ts'

/** How one published port reaches a task. */
export interface PortMapping {
  readonly protocol: 'tcp' | 'udp'
  readonly publishedPort: number
  readonly targetPort: number
  readonly proxyProtocol: 'none' | 'v1' | 'v2'
}

/** The mappings of a task's published ports, by `portKey`, such as `8080/tcp`. */
export type PortMappings = ReadonlyMap<string, PortMapping>

/** Formats a port as Docker does: `8080/tcp`. */
export const portKey = (protocol: string, publishedPort: number): string =>
  `${publishedPort}/${protocol}`

/** The ingress ports of a service's current spec, in the compact form that tasks store. */
export const portRangesOf: (service: ServiceView) => readonly IngressPortRange[] = memoize(
  (service) => {
    const ranges: IngressPortRange[] = []
    const ports = ingressPortsOf(service).sort(
      (left, right) =>
        Number(left.protocol === 'udp') - Number(right.protocol === 'udp') ||
        left.publishedPort - right.publishedPort,
    )

    for (const { protocol, publishedPort, targetPort } of ports) {
      const ProxyProtocol = service.mesh.ingress.get(publishedPort)?.proxyProtocol ?? 'none'
      const next: IngressPortRange = {
        Protocol: protocol === 'udp' ? 'udp' : 'tcp',
        PublishedPort: publishedPort,
        TargetPort: targetPort,
        Count: 1,
        ...(ProxyProtocol !== 'none' && { ProxyProtocol }),
      }
      const last = ranges.at(-1)
      if (last !== undefined && extendsRange(last, next)) {
        ranges[ranges.length - 1] = { ...last, Count: last.Count + 1 }
      } else ranges.push(next)
    }
    return ranges
  },
)

const extendsRange = (range: IngressPortRange, next: IngressPortRange): boolean =>
  range.Protocol === next.Protocol &&
  range.ProxyProtocol === next.ProxyProtocol &&
  range.PublishedPort + range.Count === next.PublishedPort &&
  range.TargetPort + range.Count === next.TargetPort

/** Expands port ranges to one mapping per published port. */
export const mappingsOf: (ranges: readonly IngressPortRange[]) => PortMappings = memoize(
  (ranges) => {
    const mappings = new Map<string, PortMapping>()
    for (const { Protocol, PublishedPort, TargetPort, Count, ProxyProtocol } of ranges) {
      for (let offset = 0; offset < Count; offset++) {
        mappings.set(portKey(Protocol, PublishedPort + offset), {
          protocol: Protocol,
          publishedPort: PublishedPort + offset,
          targetPort: TargetPort + offset,
          proxyProtocol: ProxyProtocol ?? 'none',
        })
      }
    }
    return mappings
  },
)

/** The ports of a task's own spec. They differ from its service's during an update. */
export interface TaskPorts {
  readonly mappings: PortMappings
  /** The ports behind routes of the edge, by `RoutePort.Name`. */
  readonly routes: ReadonlyMap<string, RoutePort>
  /** All target ports, TCP and UDP. */
  readonly targetPorts: ReadonlySet<number>
  /** The TCP target ports. UDP ports cannot be probed by connecting. */
  readonly probedPorts: readonly number[]
  /**
   * The target ports that the task must open before it counts as running: those behind
   * `Task.AwaitedPorts` and `Task.AwaitedRoutes`.
   */
  readonly awaitedPorts: readonly number[]
  /** See `Task.ProbeRequests`. */
  readonly requests: readonly ProbeRequest[]
}

/** Expands the port ranges that a task stores. The result is cached. */
export const portsOfTask: (task: Task) => TaskPorts = memoize((task) => {
  const mappings = mappingsOf(task.IngressPorts ?? [])
  const { RoutePorts: routes = [], AwaitedRoutes: served = [] } = task
  const all = [
    ...mappings.values(),
    ...routes.map(({ Protocol, TargetPort }) => ({ protocol: Protocol, targetPort: TargetPort })),
  ]

  const awaitedRoutes = routes.filter(
    ({ Name, Protocol, TargetPort }) =>
      Protocol === 'tcp' &&
      served.some((old) => old.Name === Name || old.TargetPort === TargetPort),
  )
  const tcp = all.filter(({ protocol }) => protocol === 'tcp')
  const awaited = parsePortList(task.AwaitedPorts ?? '') ?? []

  return {
    mappings,
    routes: new Map(routes.map((route) => [route.Name, route])),
    targetPorts: new Set(all.map(({ targetPort }) => targetPort)),
    probedPorts: [...new Set(tcp.map(({ targetPort }) => targetPort))],
    awaitedPorts: [
      ...awaited.flatMap((port) => mappings.get(portKey('tcp', port))?.targetPort ?? []),
      ...awaitedRoutes.map(({ TargetPort }) => TargetPort),
    ],
    requests: task.ProbeRequests ?? [],
  }
})

/** Returns the `host:port` of a target port. `address` is a `ContainerStatus.address`. */
export const targetAt = (address: string, port: number): string =>
  /:\d+$/.test(address) ? address : `${address}:${port}`

/** Returns `TaskRecord.targets` for a container's address and its task's target ports. */
export const packTargets = (
  address: string | null,
  ports: ReadonlySet<number>,
): TaskRecord['targets'] =>
  address === null || ports.size === 0 ? {} : { [formatPortList(ports)]: address }

/** The port lists of a task record, expanded. */
export interface ReportedPorts {
  /** Target port → `host:port`. */
  readonly targets: Readonly<Record<string, string>>
  /** TCP target ports that have not accepted a connection yet. */
  readonly closed: ReadonlySet<number>
}

/** Expands the port lists of a record; the inverse of `packTargets`. The result is cached. */
export const portsOfRecord: (record: TaskRecord) => ReportedPorts = memoize((record) => {
  const targets: Record<string, string> = {}
  for (const [list, address] of Object.entries(record.targets)) {
    for (const port of parsePortList(list) ?? []) targets[port] = targetAt(address, port)
  }
  return { targets, closed: new Set(parsePortList(record.closedPorts ?? '')) }
})

/** Whether a task's record has a target port, and does not list it as closed. */
export function isPortOpen(record: TaskRecord, port: number): boolean {
  const { targets, closed } = portsOfRecord(record)
  return port in targets && !closed.has(port)
}
