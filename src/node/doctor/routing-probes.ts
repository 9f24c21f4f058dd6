// Asks the kernel where overlay networks and the host's own traffic get in each other's way.
import { networkInterfaces } from 'node:os'
import { isInCidr } from '#mesh/base/ipv4.ts'
import type { RoutingFault } from '#model/diagnosis/observations.ts'
import { bridgeDevice } from '#model/network.ts'
import { readHostRoutes } from '#platform/runtime/host-routes.ts'
import { readNameServers } from '#platform/runtime/name-servers.ts'
import { runCommand } from '../network/host-command.ts'
import { hostAddresses } from '../network/host-support.ts'
import type { ObservedParts } from './node-parts.ts'

/** Checks the gateway's address and the route of each overlay network of this node. */
export async function probeRouting(parts: ObservedParts): Promise<RoutingFault[]> {
  const networks = parts.networks()?.networks ?? []
  if (networks.length === 0) return []
  const needed = [...hostAddresses(await readHostRoutes()), ...readNameServers()]
  const links = Object.entries(networkInterfaces()).flatMap(([device, addresses = []]) =>
    device.startsWith('mb-') ? [] : addresses.flatMap(({ cidr }) => cidr ?? []),
  )
  const misrouted = await findMisrouted(parts)
  return networks.flatMap(({ id, name: network, gateway }): RoutingFault | [] => {
    if (needed.includes(gateway)) return { kind: 'gateway-needed', network, gateway }
    if (misrouted.has(id)) return { kind: 'misrouted', network, gateway }
    const isOnLink = links.some((cidr) => isInCidr(gateway, cidr))
    return isOnLink ? { kind: 'gateway-on-link', network, gateway } : []
  })
}

/** Returns the ids of the networks on which a packet from the gateway does not reach the bridge. */
async function findMisrouted({ networks, node }: ObservedParts): Promise<Set<string>> {
  const queries = () =>
    (networks()?.networks ?? []).flatMap(({ id, gateway, endpoints }) => {
      const local = endpoints.find((each) => each.node === node.self && each.state === 'ready')
      return local === undefined ? [] : { id, query: `${local.address} from ${gateway}` }
    })
  const sent = queries()
  if (sent.length === 0) return new Set()
  const script = sent.map(({ query }) => `route get ${query}\n`).join('')
  const { output } = await runCommand('ip', ['-force', '-batch', '-'], script)
  const failed = sent.filter(
    ({ id, query }) => !output.includes(`${query} dev ${bridgeDevice(id)}`),
  )
  const remaining = new Set(queries().map(({ id }) => id))
  return new Set(failed.map(({ id }) => id)).intersection(remaining)
}
