// Probes of the ports that tasks publish in host mode. The engine serves them, and not the ingress.
import { networkInterfaces } from 'node:os'
import { sleep, withTimeout } from '#mesh/base/clock.ts'
import { formatHostPort } from '#mesh/base/host-port.ts'
import { probeTcpConnect } from '#mesh/transport/control/reachability.ts'
import type { PortObservation } from '#model/diagnosis/observations.ts'
import { nodeById } from '#model/node.ts'
import type { ObservedParts } from './node-parts.ts'

const listTimeoutMs = 3000
const settleMs = 1000
const maxProbedPorts = 64

/** An item of the engine's `GET /containers/json`. */
interface ListedContainer {
  readonly Id: string
  readonly Labels: Readonly<Record<string, string>>
  readonly Ports: readonly { IP?: string; PublicPort?: number; Type: string }[] | null
}

/**
 * Connects to the lowest host-mode TCP port of each running task of this node, over IPv4. A further
 * port may open only on demand, for one client.
 */
export async function probeHostPorts(parts: ObservedParts): Promise<PortObservation[]> {
  const { view, node, clock, readEngine } = parts
  const portsByContainer = (): ReadonlyMap<string, readonly number[]> => {
    const records = [...(view().observed.tasks.get(node.self)?.values() ?? [])]
    return new Map(
      records.flatMap(({ state, draining, containerId, hostPorts }) =>
        state === 'running' && !draining && hostPorts !== undefined
          ? [[containerId, hostPorts.map(({ publishedPort }) => publishedPort)]]
          : [],
      ),
    )
  }
  const published = portsByContainer()
  if (published.size === 0 || !readEngine) return []

  // The check of the engine reports why this fails.
  const listed: unknown = await withTimeout(
    clock,
    listTimeoutMs,
    readEngine('/containers/json'),
    () => null,
  ).catch(() => null)
  const bindings = (Array.isArray(listed) ? (listed as ListedContainer[]) : []).flatMap(
    ({ Id, Labels, Ports }) =>
      (Ports ?? []).flatMap(({ IP = '', PublicPort: port = 0, Type }) =>
        Type === 'tcp' && !IP.includes(':') && published.get(Id)?.includes(port)
          ? { Id, IP, port, service: Labels['com.docker.swarm.service.name'] ?? Id.slice(0, 12) }
          : [],
      ),
  )

  const ownAddress = ownAddressOf(parts)
  const lowest = [...Map.groupBy(bindings, ({ Id }) => Id).values()].flatMap((ofTask) =>
    ofTask.toSorted((left, right) => left.port - right.port).slice(0, 1),
  )
  const probes = lowest.slice(0, maxProbedPorts).map(async ({ Id, IP, port, service }) => {
    const error = await probeTcpConnect(
      formatHostPort({ host: IP === '0.0.0.0' ? ownAddress : IP, port }),
    )
    // The table learns of a container's end a moment later.
    if (error !== null) await sleep(clock, settleMs)
    const taskError = error !== null && portsByContainer().has(Id) ? error : null
    return {
      port: `${port}/tcp`,
      service,
      bindError: null,
      connectError: null,
      tasks: 1,
      closedTarget: null,
      taskError,
    }
  })
  return Promise.all(probes)
}

/**
 * Returns the node's advertised IPv4 address if an interface has it, or else 127.0.0.1. Loopback is
 * the last choice, because there the engine's proxy accepts a connection even if the task does not.
 */
function ownAddressOf({ view, node }: ObservedParts): string {
  const advertised = nodeById(view().catalog, node.self)?.address
  const local = Object.values(networkInterfaces()).flat()
  return (
    local.find((it) => it?.family === 'IPv4' && it.address === advertised)?.address ?? '127.0.0.1'
  )
}
