// The nftables rules that keep containers away from the nodes, and outsiders from the task bridges
// and from a Swarm's Traefik. Pure.
import type { NodeId } from '#mesh/base/ids.ts'
import type { FallbackPorts } from '#wire/tables/network-table.ts'
import { bridgeNameOf, replyBridgeNameOf } from '../containers/docker/container-state.ts'
import type { EngineNetwork } from '../containers/engine-networks.ts'
import type { NftChain, Ruleset } from './nft-script.ts'

/** The ports that only other nodes need. The API's port stays open, because it also serves users. */
export interface PeerPorts {
  /** The port of the gossip, for TCP and UDP. */
  readonly gossipPort: number
  /** The TCP port of the data path. */
  readonly dataPathPort: number
}

const anyOverlay = '"mb-*"'
const anyReplyBridge = '"mr-*"'

/**
 * The rules that refuse new connections from a reply bridge, the bridge of the tasks that have only
 * internal networks. A task with `NET_RAW` can use any source address, so the rules match its
 * bridge.
 */
const onlyReplies = [
  // A refusal is sent to the source address, and quotes the packet.
  `iifname ${anyReplyBridge} ip saddr @reply_subnets goto refuse`,
  `iifname ${anyReplyBridge} drop`,
]

/**
 * The chain that closes a task bridge to all but replies and host-mode ports. The engine has such
 * rules too, but does not restore them after a flush of the ruleset. The chain also ends the
 * connections that were opened during that gap. The ingress dials from the host, and does not pass it.
 */
const toTaskBridge: NftChain = {
  rules: ['ct direction reply return', 'ct status dnat return', 'drop'],
}

const devicesOf = (networks: readonly EngineNetwork[]): string[] =>
  networks.flatMap(({ device }) => (device === null ? [] : `"${device}"`))

/**
 * Whether the engine has chosen the name of this bridge. A bridge that an operator named may also
 * carry the node's own link.
 */
const isEngineBridge = ({ id, device }: EngineNetwork): boolean =>
  device === 'docker0' || device === `br-${id.slice(0, 12)}`

/** Returns a match for each family that has one of these addresses. */
function addressMatches(field: 'saddr' | 'daddr', addresses: readonly string[]): string[] {
  const byFamily = Map.groupBy(new Set(addresses), (it) => (it.includes(':') ? 'ip6' : 'ip'))
  return [...byFamily].map(([family, all]) => `${family} ${field} { ${all.join(', ')} }`)
}

/**
 * Builds the chains that close the ports of a Swarm's Traefik to all but the nodes. Traefik believes
 * the PROXY header of a node, and the engine makes other clients look like a node: it masquerades
 * containers, and its userland proxy relays IPv6 from a bridge's gateway.
 */
function fallbackChains({
  ports,
  isLocal,
  servers,
  clients,
}: FallbackPorts): Record<string, NftChain> {
  // The engine's DNAT has changed the port of a forwarded packet. Each port has its own rule, because
  // nft cannot read its own listing of such a set (test/findings/nft-lists-invalid-ct-ports.sh).
  const toPorts = ports.map(
    (port) => `meta l4proto tcp ct direction original ct original proto-dst ${port}`,
  )
  const forwarded = [
    ...addressMatches('daddr', servers),
    // A virtual IP may have the same port.
    ...(isLocal ? [`ct status dnat oifname != ${anyOverlay}`] : []),
  ]
  const fromNodes = ['iifname "lo"', ...addressMatches('saddr', clients)]

  return {
    only_nodes: { rules: [...fromNodes.map((match) => `${match} accept`), 'goto refuse'] },
    fallback_input: {
      hook: 'type filter hook input priority -12',
      rules: isLocal ? toPorts.map((toPort) => `${toPort} goto only_nodes`) : [],
    },
    fallback_forward: {
      hook: 'type filter hook forward priority -12',
      rules: toPorts.flatMap((toPort) =>
        forwarded.map((match) => `${toPort} ${match} goto only_nodes`),
      ),
    },
  }
}

/**
 * Builds the nftables table `inet mesh_guard`, which keeps containers away from the nodes'
 * cluster ports and from the task bridges. It does not exist while the engine has no bridge.
 *
 * @param networks - All networks of the engine.
 */
export function guardRules(
  self: NodeId,
  networks: readonly EngineNetwork[],
  { gossipPort, dataPathPort }: PeerPorts,
  fallback?: FallbackPorts,
  peerAddresses: readonly string[] = [],
): Ruleset {
  const taskBridge = bridgeNameOf({ node: self })
  const bridges = networks.filter(
    (network) =>
      network.name === taskBridge || network.overlay !== undefined || isEngineBridge(network),
  )
  const replyBridges = networks.filter(({ name }) => name === replyBridgeNameOf({ node: self }))
  if (bridges.length + replyBridges.length === 0 && !fallback) return { 'inet mesh_guard': null }

  const taskDevices = [
    anyReplyBridge,
    ...devicesOf(bridges.filter(({ name }) => name === taskBridge)),
  ]
  const notToTasks = taskDevices.map((device) => `oifname ${device} jump to_task_bridge`)
  const subnets = replyBridges.flatMap((network) => network.subnets)
  // The ports are this node's, or a worker could close any port of any host by advertising it.
  const toPorts = [`tcp dport { ${gossipPort}, ${dataPathPort} }`, `udp dport ${gossipPort}`]
  const notToPeers = addressMatches('daddr', peerAddresses).flatMap((toPeer) =>
    toPorts.map((toPort) => `iifname @bridges oifname != @bridges ${toPeer} ${toPort} drop`),
  )
  const isReply = 'ct state established,related accept'
  return {
    'inet mesh_guard': {
      sets: {
        bridges: { type: 'ifname', elements: devicesOf(bridges) },
        reply_subnets: { type: 'ipv4_addr', hasIntervals: true, elements: subnets },
      },
      chains: {
        refuse: { rules: ['meta l4proto tcp reject with tcp reset', 'reject'] },
        to_task_bridge: toTaskBridge,
        input: {
          hook: 'type filter hook input priority -11',
          rules: [
            isReply,
            ...onlyReplies,
            // Overlay networks have no IPv6, but the host has a link-local address on each bridge.
            `iifname ${anyOverlay} meta nfproto ipv6 drop`,
            ...toPorts.map((toPort) => `iifname @bridges ${toPort} drop`),
          ],
        },
        forward: {
          hook: 'type filter hook forward priority -11',
          rules: [...notToTasks, isReply, ...onlyReplies, ...notToPeers],
        },
        ...(fallback && fallbackChains(fallback)),
      },
    },
  }
}
