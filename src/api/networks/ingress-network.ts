// Swarm's `ingress` network. meshd proxies published ports and needs no such network, but API
// clients do: Prometheus finds a service only through its virtual IPs, and a task's published ports
// only through its attachments. So the API derives the network and its addresses, and stores neither.
import { hash32 } from '#mesh/base/hash.ts'
import { formatIpv4Block } from '#mesh/base/ipv4.ts'
import type { CatalogReader, StoredObject } from '#mesh/catalog/types.ts'
import { addressSpaceOf } from '#manager/allocator/address-space.ts'
import { ingressSubnet } from '#manager/allocator/subnets.ts'
import { memoize } from '#model/catalog-object.ts'
import type { Network, NetworkAddress } from '#model/docker.ts'
import { networkView } from '#model/network.ts'
import { servicesOf, type ServiceView } from '#model/service.ts'
import { tasksOf } from '#model/task.ts'
import { asStored, type Stored } from '../server/lookup.ts'

/** The catalog object that records that an operator removed the built-in network. It has no body. */
export const ingressTombstone = { kind: 'tombstone', id: 'ingress-network' } as const

const builtInBody: Network = {
  Spec: { Name: 'ingress', Ingress: true },
  Subnet: ingressSubnet,
  Gateway: '10.255.0.1',
}

/** Returns the built-in network, unless an operator has removed it. */
export function builtInIngressOf(catalog: CatalogReader): Stored<Network> | undefined {
  const [cluster] = catalog.list('cluster')
  if (cluster === undefined || catalog.get(ingressTombstone.kind, ingressTombstone.id)) return
  return catalog.list('network').some(isIngress) ? undefined : builtInOf(cluster)
}

const isIngress = (object: StoredObject): boolean => networkView(object).isIngress

/**
 * Derives the built-in ingress network from the cluster object. Its id is the cluster's id
 * reversed, so all nodes agree on it.
 */
const builtInOf = memoize(({ id, createdAtMs }: StoredObject): Stored<Network> => ({
  kind: 'network',
  id: id.split('').toReversed().join(''),
  claims: [],
  body: builtInBody,
  version: 1,
  createdAtMs,
  updatedAtMs: createdAtMs,
}))

/** Returns the network that was created with `--ingress`, or else the built-in one. */
export function ingressNetworkOf(catalog: CatalogReader): Stored<Network> | undefined {
  const custom = catalog.list('network').find(isIngress)
  return custom === undefined ? builtInIngressOf(catalog) : asStored('network', custom)
}

/** Whether Swarm would attach a service to the ingress network. */
export const hasIngressPorts = ({ ports }: ServiceView): boolean =>
  ports.some(({ publishMode }) => publishMode === 'ingress')

/** Bounds the search for a free address in a small subnet. */
const maxProbes = 64

/**
 * Returns service or task id → its address on the ingress network. The address is a hash of the id,
 * so it is stable. After a collision, the newer object takes the next free one.
 */
export function ingressAddressesOf(catalog: CatalogReader): ReadonlyMap<string, NetworkAddress> {
  const addresses = new Map<string, NetworkAddress>()
  const network = ingressNetworkOf(catalog)
  if (network === undefined) return addresses
  const { first, size } = addressSpaceOf(network.body).subnet
  const services = new Set(servicesOf(catalog).filter(hasIngressPorts).map(idOf))
  const tasks = tasksOf(catalog).filter(
    ({ serviceId, node, hasEnded }) => services.has(serviceId) && node !== null && !hasEnded,
  )

  const taken = new Set<number>()
  for (const id of [...services, ...tasks.map(idOf)]) {
    let offset = hash32(id) % (size - 3)
    for (let probe = 0; probe < maxProbes && taken.has(offset); probe++) {
      offset = (offset + 1) % (size - 3)
    }
    taken.add(offset)
    const Addr = formatIpv4Block({ first: first + 2 + offset, size })
    addresses.set(id, { NetworkID: network.id, Addr })
  }
  return addresses
}

const idOf = ({ id }: { readonly id: string }): string => id
