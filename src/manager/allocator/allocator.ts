// Allocates the addresses of tasks and services, like SwarmKit's network allocator.
import { assert } from '#mesh/base/assert.ts'
import { hash32 } from '#mesh/base/hash.ts'
import {
  blockContains,
  formatIpv4,
  formatIpv4Block,
  parseIpv4Block,
  type Ipv4Block,
} from '#mesh/base/ipv4.ts'
import { byCreation } from '#mesh/catalog/object-groups.ts'
import type { CatalogIndex, CatalogReader, Change } from '#mesh/catalog/types.ts'
import { getBody, typedBody, updateChange } from '#model/catalog-object.ts'
import type { Network, NetworkAddress, Service } from '#model/docker.ts'
import { addressClaim, addressOn, networksOf, overlayIdsOf } from '#model/network.ts'
import type { NodeView } from '#model/node.ts'
import { rollbackSpecOf } from '#model/service.ts'
import { addressSpaceOf, isAssignable } from './address-space.ts'
import { withNodeRanges } from './node-ranges.ts'

/** Network id → the address, as a number, that a task got last. */
export type AddressCursors = ReadonlyMap<string, number>

/**
 * Indexes tasks by their networks. The key is the ids of the networks on which a task has an
 * address, separated by spaces.
 */
const tasksByNetworks: CatalogIndex = {
  kind: 'task',
  keyOf: (object) =>
    typedBody('task', object)
      .Addresses?.map(({ NetworkID }) => NetworkID)
      .join(' '),
}

/**
 * The allocations of one transaction. An address is in use while an object of the catalog claims
 * it, so nothing is counted in advance, and a transaction that takes a used address is refused.
 */
export class Allocator {
  readonly #catalog: CatalogReader
  readonly #cursors: Map<string, number>
  /** The claims of the addresses that this transaction takes. */
  readonly #taken = new Set<string>()
  /** The address that the next task gets on each network; null if the network is full. */
  readonly #next = new Map<string, number | null>()
  /** Blocks without a free address, so that each is searched in full only once. */
  readonly #fullBlocks = new Set<string>()
  readonly #edited = new Map<string, Network>()

  constructor(catalog: CatalogReader, cursors: AddressCursors = new Map()) {
    this.#catalog = catalog
    this.#cursors = new Map([...cursors].filter(([id]) => catalog.get('network', id)))
  }

  /** The last task address of each network, after which the next transaction continues. */
  get cursors(): AddressCursors {
    return this.#cursors
  }

  /** Returns a network with the edits of this transaction; undefined if it was removed. */
  network(id: string): Network | undefined {
    return this.#edited.get(id) ?? getBody(this.#catalog, 'network', id)
  }

  hasFreeAddress(networkId: string): boolean {
    return this.#peek(networkId) !== null
  }

  /**
   * Takes the next free address after the one that a task got last. The rotation keeps a released
   * address unused for as long as possible, because clients and neighbour caches may still have it.
   *
   * @throws InvariantError unless `hasFreeAddress` holds.
   */
  allocateTaskAddress(networkId: string): NetworkAddress {
    const network = this.network(networkId)
    const address = this.#peek(networkId)
    assert(network !== undefined && address !== null, 'the network has a free address')
    this.#cursors.set(networkId, address)
    return this.#take(networkId, network, address)
  }

  /**
   * Gives a service one virtual IP on each of its overlay networks, or none in mode `dnsrr`. It keeps
   * those that it has. A full network is skipped. During a canary, the networks of both versions count.
   *
   * @param isStillUsed - Whether tasks remain on a network that the spec no longer names.
   * @returns The same object if nothing changes.
   */
  withVirtualIps(service: Service, isStillUsed: (networkId: string) => boolean): Service {
    const { VirtualIPs: before = [], ...endpoint } = service.Endpoint
    const stable = service.Stable && rollbackSpecOf(service)
    const serving = stable === undefined || service.Stable?.IsSuperseded ? service.Spec : stable
    const hasVips = serving.EndpointSpec?.Mode !== 'dnsrr'
    const overlayIds = [service.Spec, stable].flatMap((spec) => overlayIdsOf(spec?.TaskTemplate))
    const wanted = hasVips ? [...new Set(overlayIds)] : []
    const retained = before.filter(
      ({ NetworkID: id }) =>
        hasVips && this.network(id) && (wanted.includes(id) || isStillUsed(id)),
    )
    const added = wanted
      .filter((id) => !retained.some(({ NetworkID }) => NetworkID === id))
      .flatMap((id) => this.#allocateVirtualIp(id, service.Spec.Name) ?? [])
    if (added.length === 0 && retained.length === before.length) return service
    const VirtualIPs = [...retained, ...added]
    return { ...service, Endpoint: { ...endpoint, ...(VirtualIPs.length > 0 && { VirtualIPs }) } }
  }

  /** Gives new nodes their ranges on the attachable networks, and releases those of removed ones. */
  updateNodeRanges(nodes: readonly NodeView[]): void {
    for (const { id } of networksOf(this.#catalog)) {
      const before = this.network(id)
      const after = before && withNodeRanges(before, nodes, (address) => this.#isHeld(id, address))
      if (after === undefined || after === before) continue
      this.#edited.set(id, after)
      this.#next.delete(id)
    }
  }

  /** Includes a network in the transaction, so that it conflicts with the network's removal. */
  retain(networkId: string): void {
    const network = this.network(networkId)
    if (network !== undefined) this.#edited.set(networkId, network)
  }

  /** The updates of networks, each conditional on the version that was read. */
  changes(): Change[] {
    return [...this.#edited].map(([id, body]) => {
      const before = this.#catalog.get('network', id)
      assert(before !== undefined, 'an edited network is in the catalog')
      return updateChange(before, body)
    })
  }

  /**
   * Takes a virtual IP on a network, or returns null if the network is full or gone. The search starts
   * at a hash of the name, so that a service that is created again gets the address that clients
   * such as nginx have kept. It starts in the upper half of the block, which tasks reach last.
   */
  #allocateVirtualIp(networkId: string, serviceName: string): NetworkAddress | null {
    const network = this.network(networkId)
    if (network === undefined) return null
    const { first, size } = addressSpaceOf(network).primary
    const start = first + size - 1 - (hash32(serviceName) % Math.ceil(size / 2))

    const address = this.#findFree(networkId, start, -1)
    if (address === null) return null
    this.retain(networkId)
    return this.#take(networkId, network, address)
  }

  #peek(networkId: string): number | null {
    return this.#next.getOrInsertComputed(networkId, () => {
      const last = this.#cursors.get(networkId) ?? this.#newestTaskAddress(networkId)
      return this.#findFree(networkId, last, 1)
    })
  }

  /**
   * Returns the address of the newest task on a network. Cursors are not replicated, so a new
   * leader continues after the newest task.
   */
  #newestTaskAddress(networkId: string): number | undefined {
    const newest = this.#catalog
      .keys(tasksByNetworks)
      .filter((key) => key.split(' ').includes(networkId))
      .flatMap((key) => this.#catalog.lookup(tasksByNetworks, key).at(-1) ?? [])
      .sort(byCreation)
      .at(-1)
    const addresses = newest && typedBody('task', newest).Addresses
    return parseIpv4Block(addressOn(addresses, networkId) ?? '')?.first
  }

  #findFree(networkId: string, last: number | undefined, step: 1 | -1): number | null {
    const network = this.network(networkId)
    if (network === undefined) return null
    const space = addressSpaceOf(network)
    const isFree = (address: number): boolean =>
      isAssignable(space, address) && !this.#isHeld(networkId, address)
    for (const block of [space.primary, space.shared]) {
      const key = `${networkId} ${block?.first}`
      if (block === null || this.#fullBlocks.has(key)) continue
      // Node ranges are taken from the top of the shared half, so it always fills upwards.
      const address = findNext(block, { last, step: block === space.shared ? 1 : step }, isFree)
      if (address !== null) return address
      this.#fullBlocks.add(key)
    }
    return null
  }

  #isHeld(networkId: string, address: number): boolean {
    const claim = addressClaim(networkId, formatIpv4(address))
    return this.#taken.has(claim) || this.#catalog.holder(claim) !== undefined
  }

  #take(NetworkID: string, network: Network, address: number): NetworkAddress {
    this.#taken.add(addressClaim(NetworkID, formatIpv4(address)))
    this.#next.delete(NetworkID)
    const { size } = addressSpaceOf(network).subnet
    return { NetworkID, Addr: formatIpv4Block({ first: address, size }) }
  }
}

/**
 * Returns the next free address of a block, searching once around in the direction of `step`. It
 * starts next to `last`, if that is in the block.
 */
function findNext(
  block: Ipv4Block,
  { last, step }: { readonly last: number | undefined; readonly step: 1 | -1 },
  isFree: (address: number) => boolean,
): number | null {
  const { first, size } = block
  let offset = last !== undefined && blockContains(block, last) ? last - first : Math.min(0, -step)
  for (let count = 0; count < size; count++) {
    offset = (offset + step + size) % size
    if (isFree(first + offset)) return first + offset
  }
  return null
}
