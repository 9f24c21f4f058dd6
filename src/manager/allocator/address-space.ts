// How the subnet of an overlay network is divided between tasks, virtual IPs and the nodes' ranges.
import { assert } from '#mesh/base/assert.ts'
import { blocksOverlap, parseIpv4Blocks, type Ipv4Block } from '#mesh/base/ipv4.ts'
import { memoize } from '#model/catalog-object.ts'
import type { Network } from '#model/docker.ts'

/** The address blocks into which one network's subnet is divided. */
export interface AddressSpace {
  readonly subnet: Ipv4Block
  /** Where tasks and virtual IPs go: `--ip-range` or the subnet, or its lower half if attachable. */
  readonly primary: Ipv4Block
  /**
   * The upper half of an attachable network. Nodes get their ranges from its top, and tasks use the
   * rest once `primary` is full.
   */
  readonly shared: Ipv4Block | null
  /** The gateway and the auxiliary addresses. */
  readonly reserved: readonly Ipv4Block[]
  readonly nodeRanges: readonly Ipv4Block[]
}

/** Returns the cached division of a network's subnet. */
export const addressSpaceOf: (network: Network) => AddressSpace = memoize((network) => {
  const [config] = network.Spec.IPAM?.Config ?? []
  const [subnet] = parseIpv4Blocks([network.Subnet])
  assert(subnet !== undefined, 'a network has an IPv4 subnet')
  const [range = subnet] = parseIpv4Blocks([config?.IPRange ?? ''])
  const size = range.size / 2
  const isSplit = network.Spec.Attachable === true && size >= 1
  const auxiliary = Object.values(config?.AuxiliaryAddresses ?? {})
  return {
    subnet,
    primary: isSplit ? { first: range.first, size } : range,
    shared: isSplit ? { first: range.first + size, size } : null,
    reserved: parseIpv4Blocks([network.Gateway, ...auxiliary]),
    nodeRanges: parseIpv4Blocks(Object.values(network.NodeRanges ?? {})),
  }
})

/** Whether the managers may give an address of `primary` or `shared` to a task or a service. */
export function isAssignable(space: AddressSpace, address: number): boolean {
  const { subnet, reserved, nodeRanges } = space
  if (address === subnet.first || address === subnet.first + subnet.size - 1) return false
  const single = { first: address, size: 1 }
  const covers = (block: Ipv4Block): boolean => blocksOverlap(block, single)
  return !reserved.some(covers) && !nodeRanges.some(covers)
}

/** The number of addresses that a network has for tasks and virtual IPs, free or not. */
export function capacityOf(network: Network): number {
  const { subnet, primary, shared, reserved, nodeRanges } = addressSpaceOf(network)
  const range = { first: primary.first, size: primary.size + (shared?.size ?? 0) }
  const special = [
    subnet.first,
    subnet.first + subnet.size - 1,
    ...reserved.map((one) => one.first),
  ]
  const excluded = [...new Set(special)]
    .map((first) => ({ first, size: 1 }))
    .filter(
      (one) => blocksOverlap(one, range) && !nodeRanges.some((block) => blocksOverlap(block, one)),
    )
  return [...excluded, ...nodeRanges].reduce((rest, { size }) => rest - size, range.size)
}
