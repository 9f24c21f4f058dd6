// The members and the used addresses of an overlay network.
import type { NetworkSummary, ServiceSummary, TaskSummary } from '#model/cluster/watch.ts'
import { bySlotThenNewest } from './tiles.ts'

export interface ServiceOnNetwork {
  readonly service: ServiceSummary
  /** The service's virtual IP on the network. Absent with the endpoint mode `dnsrr`. */
  readonly virtualIp: string | undefined
  /** The addresses of its tasks, by slot. */
  readonly addresses: readonly string[]
}

/** Lists the services that are attached to a network or still have tasks on it. */
export function membersOfNetwork(
  { ID }: NetworkSummary,
  services: readonly ServiceSummary[],
  tasksByServiceId: ReadonlyMap<string, readonly TaskSummary[]>,
): { members: ServiceOnNetwork[]; usedAddresses: number } {
  const members = services.flatMap((service) => {
    const addresses = (tasksByServiceId.get(service.ID) ?? [])
      .filter(({ Addresses }) => Addresses?.[ID] !== undefined)
      .sort(bySlotThenNewest)
      .flatMap(({ Addresses }) => Addresses?.[ID] ?? [])
    const isMember = addresses.length > 0 || service.Networks.includes(ID)
    return isMember ? [{ service, virtualIp: service.VirtualIPs[ID], addresses }] : []
  })
  const used = members.flatMap(({ virtualIp, addresses }) => [virtualIp ?? [], addresses].flat())
  return { members, usedAddresses: new Set(used).size }
}
