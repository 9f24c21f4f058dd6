// Says who had an overlay address at the time of a call. Pure.
import { isInCidr } from '#mesh/base/ipv4.ts'
import type { RecordedCall } from '#model/calls/call-record.ts'
import { overlayProbePort } from '#model/network.ts'
import type { OverlayNetwork } from '#wire/tables/network-table.ts'
import type { KernelCall } from './call-sets.ts'

/** The service or stand-alone container that has an address, or had it until `untilMs`. */
interface NamedAddress {
  readonly address: string
  readonly network: string
  readonly ranges: OverlayNetwork['ranges']
  readonly name: string
  readonly isContainer: boolean
  readonly untilMs: number
}

const maxFormerHolders = 16_384
const maxNameLength = 256

/** Follows the network table, and remembers released addresses, so that the end of a task needs no reading of the kernel. */
export class AddressNames {
  #networks: readonly OverlayNetwork[] = []
  /** The released addresses, oldest first. */
  #former: NamedAddress[] = []

  setNetworks(networks: readonly OverlayNetwork[], nowMs: number): void {
    const byId = new Map(networks.map((network) => [network.id, network]))
    for (const before of this.#networks) {
      const after = byId.get(before.id)
      if (after === before) continue
      const names = new Map(after && holdersOf(after).map(({ address, name }) => [address, name]))
      for (const holder of holdersOf(before)) {
        if (names.get(holder.address) !== holder.name) {
          this.#former.push({ ...holder, untilMs: nowMs })
        }
      }
    }
    this.#former.splice(0, this.#former.length - maxFormerHolders)
    this.#networks = networks
  }

  /** Forgets the addresses that were released before a time. */
  forget(beforeMs: number): void {
    this.#former = this.#former.filter(({ untilMs }) => untilMs >= beforeMs)
  }

  /** Names the ends of calls. It leaves out those that do not lead from a container to a service of its network. */
  name(calls: readonly KernelCall[]): RecordedCall[] {
    if (calls.length === 0) return []
    const holders = Map.groupBy(
      [...this.#former, ...this.#networks.flatMap(holdersOf)],
      ({ address }) => address,
    )
    const holderAt = (address: string, atMs: number): NamedAddress | undefined => {
      const all = holders.get(address)
      return all?.find(({ untilMs }) => untilMs >= atMs) ?? all?.at(-1)
    }

    return calls.flatMap(({ source, destination, packets, ...call }) => {
      const isDoctorProbe =
        call.isRefused && call.protocol === 'tcp' && call.port === overlayProbePort
      if (isDoctorProbe || call.port === 0) return []

      const to = holderAt(destination, call.lastAtMs)
      if (to === undefined || to.isContainer) return []
      const from = holderAt(source, call.lastAtMs)
      // A stand-alone container may end before it is in the table.
      const isMember = from
        ? from.network === to.network
        : to.ranges.some(({ range }) => isInCidr(source, range))
      if (!isMember) return []
      return {
        ...call,
        network: to.network,
        from: from?.name ?? '',
        isFromContainer: from?.isContainer ?? true,
        to: to.name,
        tries: call.isRefused ? packets : 0,
      }
    })
  }
}

function holdersOf({ name: network, ranges, services, endpoints }: OverlayNetwork): NamedAddress[] {
  const serviceNames = new Map(services.map(({ id, name }) => [id, name]))
  const holder = (address: string | undefined, name: string | undefined, isContainer = false) =>
    address === undefined || name === undefined
      ? []
      : { address, network, ranges, name, isContainer, untilMs: Infinity }
  return [
    ...services.flatMap(({ vip, name }) => holder(vip, name)),
    ...endpoints.flatMap(({ address, serviceId, names: [name = ''] }) =>
      serviceId === undefined
        ? holder(address, name.slice(0, maxNameLength), true)
        : holder(address, serviceNames.get(serviceId)),
    ),
  ]
}
