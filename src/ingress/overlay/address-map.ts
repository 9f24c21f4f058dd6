import type { NodeId } from '#mesh/base/ids.ts'
import { ipv4ToNumber, parseIpv4Block } from '#mesh/base/ipv4.ts'
import type { OverlayNetwork } from '#wire/tables/network-table.ts'

/** The node that holds an address. */
export interface AddressOwner {
  readonly node: NodeId
  readonly isLocal: boolean
  /** The endpoint has terminated, or its node is lost. */
  readonly isDown: boolean
}

interface Prefix {
  readonly base: number
  readonly mask: number
}

/**
 * Maps the addresses of one network to their nodes. Addresses are signed 32-bit integers.
 *
 * No node owns the gateway, a virtual IP, the subnet's first and last address, or anything outside
 * the subnet. Packets from a peer therefore cannot be addressed to the host.
 */
export class AddressMap {
  readonly gateway: number
  /** Virtual IP → the id of its service, if that has `mesh.sleep`. */
  readonly sleepers = new Map<number, string>()
  readonly #subnet: Prefix
  /**
   * The owners of single addresses. Null marks an address that has no owner even if it is in a
   * range.
   */
  readonly #owners = new Map<number, AddressOwner | null>()
  readonly #members: ReadonlySet<NodeId>
  readonly #ranges: readonly (Prefix & { readonly owner: AddressOwner })[]

  constructor(network: OverlayNetwork, self: NodeId) {
    this.gateway = toAddress(network.gateway)
    this.#subnet = toPrefix(network.subnet)
    this.#ranges = network.ranges.map(({ node, range }) => ({
      ...toPrefix(range),
      owner: { node, isLocal: node === self, isDown: false },
    }))
    for (const { node, state, address: text } of network.endpoints) {
      const address = toAddress(text)
      const isDown = state === 'down'
      // An address may have been given to a new endpoint while the old one is still listed.
      if (!contains(this.#subnet, address) || (isDown && this.#owners.has(address))) continue
      this.#owners.set(address, { node, isLocal: node === self, isDown })
    }
    const live = network.endpoints.filter(({ state }) => state !== 'down')
    this.#members = new Set([...live, ...network.ranges].map(({ node }) => node))
    const { base, mask } = this.#subnet
    const vips = network.services.flatMap(({ vip }) => (vip === undefined ? [] : [toAddress(vip)]))
    for (const address of [this.gateway, base, base | ~mask, ...vips]) {
      this.#owners.set(address, null)
    }
    for (const { id, vip, sleepsAfterMs } of network.services) {
      if (vip !== undefined && sleepsAfterMs !== undefined) this.sleepers.set(toAddress(vip), id)
    }
  }

  isInSubnet(address: number): boolean {
    return contains(this.#subnet, address)
  }

  /** Whether a node owns any address that is not down. */
  isMember(node: NodeId): boolean {
    return this.#members.has(node)
  }

  ownerOf(address: number): AddressOwner | null {
    const owner = this.#owners.get(address)
    if (owner !== undefined) return owner
    if (!contains(this.#subnet, address)) return null
    for (const range of this.#ranges) if (contains(range, address)) return range.owner
    return null
  }
}

const toAddress = (text: string): number => (ipv4ToNumber(text) ?? 0) | 0

function toPrefix(cidr: string): Prefix {
  const { first, size } = parseIpv4Block(cidr) ?? { first: 0, size: 1 }
  return { base: first | 0, mask: -size | 0 }
}

const contains = ({ base, mask }: Prefix, address: number): boolean => (address & mask) === base
