// Finds an entry point with an address that hides the sites of the public entry point on its port.
import { isPublicIp } from '#mesh/base/ip-address.ts'
import { orNull } from '#mesh/base/mesh-error.ts'
import type { PortObservation } from '#model/diagnosis/observations.ts'
import { internalEdgeAddress } from '#model/edge/aliases/alias.ts'
import { selectAddresses } from '#model/edge/listen.ts'
import type { EdgeRoutes } from '#model/edge/route-model.ts'
import { linkIndexOf, listAddresses } from '#platform/kernel/interfaces.ts'
import type { ListenerConfig } from '#wire/tables/route-table.ts'

/**
 * Finds the entry point that takes the node's advertised address from a public one with sites. A private one
 * takes none. A node that keeps a public IP address for those sites has none: its cluster runs over the VPN or the LAN.
 */
export function findTakenAddress(
  { entryPoint = '', privateEntryPoints, options }: ListenerConfig,
  edge: EdgeRoutes | undefined,
  address: string | undefined,
): PortObservation['takenAddress'] {
  if (!privateEntryPoints || !edge || !address) return undefined
  const hasSites = [...edge.http, ...edge.tcp].some((it) => it.entryPoints.includes(entryPoint))
  if (!hasSites || options.listen.includes(internalEdgeAddress)) return undefined

  const all = orNull(listAddresses) ?? []
  const select = (item: string) =>
    selectAddresses(item, all, (name) => orNull(() => linkIndexOf(name)))
  const isPrivate = (name: string) => edge.entryPoints.some((it) => it.name === name && it.privacy)
  const takers = privateEntryPoints.filter(({ name }) => !isPrivate(name))
  const takerOf = (host: string) =>
    takers.find(({ listen }) => listen.flatMap(select).some((it) => it.address === host))

  const taker = takerOf(address)
  const keepsPublicIp = all.some((it) => isPublicIp(it.address) && !takerOf(it.address))
  return taker && !keepsPublicIp ? { address, by: taker.name, from: entryPoint } : undefined
}
