// The bridge's nftables rules that close the container of a task which the network table no longer has. Pure.
import type { NodeId } from '#mesh/base/ids.ts'
import { blockContains, ipv4ToNumber, parseIpv4Blocks } from '#mesh/base/ipv4.ts'
import type { NetworkTable } from '#wire/tables/network-table.ts'
import type { BridgeMember } from '../containers/engine-networks.ts'
import type { NftTable } from './nft-script.ts'

/**
 * Picks the containers of tasks that have no endpoint, and so no guard. While a node is lost, the
 * leader may delete its tasks or give their addresses away. Any other task keeps its endpoint until it ends.
 */
export function orphansOf(
  members: readonly BridgeMember[],
  { self, networks }: Pick<NetworkTable, 'self' | 'networks'>,
): BridgeMember[] {
  const isLocal = ({ node }: { readonly node: NodeId }): boolean => node === self
  const known = new Set(
    networks.flatMap(({ id, endpoints }) =>
      endpoints.filter(isLocal).map((it) => `${id} ${it.id}`),
    ),
  )

  return members.filter(({ overlayId, taskId, address }) => {
    if (taskId === undefined || known.has(`${overlayId} ${taskId}`)) return false
    // `docker network connect` gives a task an address of the node's range, without an endpoint.
    const ranges = networks.find(({ id }) => id === overlayId)?.ranges.filter(isLocal) ?? []
    const blocks = parseIpv4Blocks(ranges.map(({ range }) => range))
    return !blocks.some((block) => blockContains(block, ipv4ToNumber(address) ?? 0))
  })
}

/**
 * Builds the chains of the table `bridge mesh` that let only the node itself and open TCP connections
 * reach an orphan. They match its veth, or else its MAC address, because another task may have its IP address.
 */
export function orphanChains(orphans: readonly BridgeMember[]): NftTable['chains'] {
  if (orphans.length === 0) return {}
  const matches = orphans.flatMap(({ veths = [], mac }) =>
    veths.length === 0 ? `ether daddr ${mac}` : veths.map((veth) => `oifname "${veth}"`),
  )
  return {
    orphans: {
      hook: 'type filter hook postrouting priority 5',
      rules: matches.map((match) => `${match} goto to_orphan`),
    },
    to_orphan: {
      rules: [
        'ether type arp accept',
        'ip saddr @gateways accept',
        'tcp flags & (syn | ack) != syn accept',
        'drop',
      ],
    },
  }
}
