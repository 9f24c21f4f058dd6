// Takes the addresses from which containers connect out of the ranges of trusted proxies.
import { parseHostPort } from '#mesh/base/host-port.ts'
import type { NodeId } from '#mesh/base/ids.ts'
import {
  blocksOverlap,
  formatIpv4Block,
  parseIpv4Block,
  parseIpv4Blocks,
  type Ipv4Block,
} from '#mesh/base/ipv4.ts'
import { networksOf } from '../network.ts'
import { nodesOf } from '../node.ts'
import type { ClusterView } from '../observed.ts'

/** The IPv4 sources from which containers reach the ingress of one node. */
export interface ContainerSources {
  /** The overlay networks, and the bridges of the node's engine. */
  readonly subnets: readonly Ipv4Block[]
  /** The other nodes, whose engines give their own address to the connections of containers. */
  readonly peers: readonly Ipv4Block[]
  /** The networks that the node has routes to. */
  readonly localSubnets: readonly Ipv4Block[]
}

/** Returns the IPv4 ranges from which containers reach the ingress of the node `self`. */
export function containerSourcesOf(
  { catalog, observed }: ClusterView,
  self: NodeId,
): ContainerSources {
  const { bridgeSubnets = [], localSubnets } = observed.nodes.get(self) ?? {}
  const overlays = networksOf(catalog).flatMap(({ isIngress, subnet }) => (isIngress ? [] : subnet))
  // Without `localSubnets`, a range that names the nodes' own network could not be recognised.
  const peers = (localSubnets === undefined ? [] : nodesOf(catalog))
    .filter(({ id, runtime }) => id !== self && runtime === 'docker')
    .flatMap(({ address, mesh }) => [address, parseHostPort(mesh.DataPathAddress)?.host ?? ''])
    .filter((address) => !address.startsWith('127.'))
  return {
    subnets: parseIpv4Blocks([...overlays, ...bridgeSubnets]),
    peers: parseIpv4Blocks([...new Set(peers)]),
    localSubnets: parseIpv4Blocks(localSubnets ?? []),
  }
}

const isWithin = (inner: Ipv4Block, outer: Ipv4Block): boolean =>
  inner.size <= outer.size && blocksOverlap(inner, outer)

/**
 * Lists the containers' sources that must be cut out of a trusted range. A range that is one of the
 * subnets, or a part of it, names that subnet on purpose, and loses nothing.
 */
function gapsIn(range: Ipv4Block, { subnets, peers, localSubnets }: ContainerSources): Ipv4Block[] {
  const namesNodes = localSubnets.some((subnet) => isWithin(range, subnet))
  return [...subnets, ...(namesNodes ? [] : peers)].filter(
    (block) => block.size < range.size && blocksOverlap(block, range),
  )
}

/**
 * Returns the CIDR blocks that remain of `range` without the `gaps`. The depth of the recursion is
 * at most 32.
 */
function subtract(range: Ipv4Block, gaps: readonly Ipv4Block[]): Ipv4Block[] {
  const inside = gaps.filter((gap) => blocksOverlap(gap, range))
  if (inside.length === 0) return [range]
  if (inside.some((gap) => gap.size >= range.size)) return []
  const size = range.size / 2
  return [range.first, range.first + size].flatMap((first) => subtract({ first, size }, inside))
}

/**
 * Cuts the sources from which containers connect out of the trusted addresses and CIDRs. A source
 * that `trust` names exactly stays trusted.
 */
export const narrowTrust = (trust: readonly string[], sources: ContainerSources): string[] =>
  trust.flatMap((text) => {
    const range = parseIpv4Block(text)
    const gaps = range === null ? [] : gapsIn(range, sources)
    return range === null || gaps.length === 0 ? text : subtract(range, gaps).map(formatIpv4Block)
  })

/** Whether an IPv4 subnet lies in a trusted range. */
export function isTrustedSubnet(trust: readonly string[], subnet: string): boolean {
  const block = parseIpv4Block(subnet)
  return block !== null && parseIpv4Blocks(trust).some((range) => isWithin(block, range))
}

/**
 * Adds the sources that a proxy in a container on these `bridges` has trusted through `trust`:
 *
 * - Each subnet in a trusted range. `narrowTrust` then keeps it, because it is named exactly.
 * - The loopback addresses, if a gateway is trusted. The host's programs reach a container from its
 *   gateway, but reach the edge from loopback.
 */
export function withTrustedBridges(
  trust: readonly string[],
  bridges: readonly { readonly Subnet: string; readonly Gateway: string }[],
): string[] {
  const subnets = bridges.map(({ Subnet }) => Subnet).filter((it) => isTrustedSubnet(trust, it))
  const trustsHost = bridges.some(({ Gateway }) => isTrustedSubnet(trust, Gateway))
  const loopback = trustsHost ? ['127.0.0.1', '::1'] : []
  return [
    ...new Set([...trust, ...parseIpv4Blocks(subnets).map(formatIpv4Block).sort(), ...loopback]),
  ]
}

const maxListed = 5

/** Tells the operator what `narrowTrust` leaves out, and where containers stay trusted. */
export function trustWarnings(trust: readonly string[], sources: ContainerSources): string[] {
  const ranges = parseIpv4Blocks(trust)
  const isNamed = (block: Ipv4Block): boolean =>
    ranges.some((range) => range.size === block.size && range.first === block.first)
  return ranges.flatMap((range) => {
    const gaps = gapsIn(range, sources)
    const left = gaps.filter((gap) => !isNamed(gap)).map(formatIpv4Block)
    const listed = [...left.slice(0, maxListed), ...(left.length > maxListed ? ['…'] : [])]
    const hasNodes = sources.peers.some(
      (peer) => isWithin(peer, range) && !isNamed(peer) && !gaps.includes(peer),
    )
    const subject = `the trusted range ${formatIpv4Block(range)}`
    return [
      left.length === 0
        ? []
        : `${subject} leaves out ${listed.join(', ')}, from where containers connect; to trust a proxy there, name its subnet or address exactly`,
      hasNodes
        ? `${subject} includes the nodes, so their containers can state any client address; name only the proxies' addresses`
        : [],
    ].flat()
  })
}
