// Chooses the subnet of a new overlay network, and finds what a requested one collides with.
import {
  formatIpv4Block,
  isDefaultRoute,
  blocksOverlap,
  parseIpv4Blocks,
  type Ipv4Block,
} from '#mesh/base/ipv4.ts'
import { memoize } from '#model/catalog-object.ts'
import { clusterOf } from '#model/cluster/cluster.ts'
import type { Cluster } from '#model/docker.ts'
import { networksOf } from '#model/network.ts'
import { nodesOf } from '#model/node.ts'
import type { ClusterView, NodeRecord } from '#model/observed.ts'
import { tasksOf } from '#model/task.ts'

/**
 * The pools from which overlay subnets are taken, in order of preference. The first is a part of
 * Swarm's pool that offices, VPNs and clouds rarely use. The last (RFC 2544) serves sites that
 * route all of 10.0.0.0/8. 100.64.0.0/10 would not: VPNs drop it on every interface but their own.
 */
const defaultAddressPools: readonly string[] = ['10.232.0.0/13', '10.0.0.0/8', '198.18.0.0/15']

/**
 * Prefix length of a new overlay subnet. Swarm's default is 24, which a few hundred tasks exhaust.
 */
const defaultPrefixLength = 20

/** Returns the pools and the prefix length that the cluster was created with, or the defaults. */
export const addressPoolsOf = (
  cluster: Cluster | undefined,
): NonNullable<Cluster['AddressPools']> =>
  cluster?.AddressPools ?? { Pools: defaultAddressPools, SubnetSize: defaultPrefixLength }

/** The subnet of the built-in `ingress` network. No node has an interface in it. */
export const ingressSubnet = '10.255.0.0/16'

/** A block of addresses that is in use. */
export interface UsedSubnet {
  readonly block: Ipv4Block
  readonly kind: 'network' | 'node'
  /** The name of the network or node. */
  readonly name: string
}

/** Returns a network or node that rules `subnet` out, if there is one. A mere route does not. */
export const findOverlap = (view: ClusterView, subnet: Ipv4Block): UsedSubnet | undefined =>
  usedSubnets(view, reservedBlocksOf).find(({ block }) => blocksOverlap(block, subnet))

/**
 * Chooses the lowest free subnet of the cluster's pools. If possible, it avoids the whole /16 around
 * a node's networks, where the site usually has more hosts behind the default route. It also avoids
 * a removed network whose tasks are still stopping.
 *
 * @returns Null if the pools have no free subnet.
 */
export function chooseOverlaySubnet(view: ClusterView): Ipv4Block | null {
  const used = usedSubnets(view, localBlocksOf)
  const orphaned = tasksOf(view.catalog)
    .flatMap(({ body }) => body.Addresses ?? [])
    .filter(({ NetworkID }) => view.catalog.get('network', NetworkID) === undefined)
  const taken = [
    ...used.map(({ block }) => block),
    ...parseIpv4Blocks([ingressSubnet, ...orphaned.map(({ Addr }) => Addr)]),
  ]
  const sites = used.filter(({ kind }) => kind === 'node').map(({ block }) => siteOf(block))

  const { Pools, SubnetSize } = addressPoolsOf(clusterOf(view.catalog)?.body)
  const size = 2 ** (32 - SubnetSize)
  for (const pool of parseIpv4Blocks(Pools)) {
    const subnet = lowestFree(pool, size, [...taken, ...sites]) ?? lowestFree(pool, size, taken)
    if (subnet !== null) return subnet
  }
  return null
}

function siteOf(block: Ipv4Block): Ipv4Block {
  const size = Math.max(block.size, 2 ** 16)
  return { first: block.first - (block.first % size), size }
}

function lowestFree(pool: Ipv4Block, size: number, taken: readonly Ipv4Block[]): Ipv4Block | null {
  let { first } = pool
  for (const block of taken.toSorted((left, right) => left.first - right.first)) {
    if (!blocksOverlap(block, { first, size })) continue
    first = Math.ceil((block.first + block.size) / size) * size
  }
  return first + size <= pool.first + pool.size ? { first, size } : null
}

function usedSubnets(
  { catalog, observed }: ClusterView,
  blocksOf: (record: NodeRecord) => readonly Ipv4Block[],
): UsedSubnet[] {
  const networks = networksOf(catalog).flatMap(({ name, subnet }) =>
    parseIpv4Blocks([subnet]).map((block): UsedSubnet => ({ block, kind: 'network', name })),
  )
  const nodes = nodesOf(catalog).flatMap(({ id, name, address }) => {
    const record = observed.nodes.get(id)
    const blocks = [...(record ? blocksOf(record) : []), ...parseIpv4Blocks([address])]
    return blocks.map((block): UsedSubnet => ({ block, kind: 'node', name }))
  })
  return [...networks, ...nodes]
}

const localBlocksOf = memoize((record: NodeRecord) =>
  parseIpv4Blocks(record.localSubnets ?? []).filter((block) => !isDefaultRoute(block)),
)

const reservedBlocksOf = memoize((record: NodeRecord) =>
  record.reservedSubnets ? parseIpv4Blocks(record.reservedSubnets) : localBlocksOf(record),
)

/** Returns a CIDR that a node needs for itself and that overlaps `subnet`, or null if it has none. */
export function findLocalOverlap(record: NodeRecord, subnet: Ipv4Block): string | null {
  const block = reservedBlocksOf(record).find((local) => blocksOverlap(local, subnet))
  return block === undefined ? null : formatIpv4Block(block)
}
