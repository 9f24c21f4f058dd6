// The nftables rules that keep containers away from their own node. Pure.
import type { NodeId } from '#mesh/base/ids.ts'
import { bridgeNameOf, replyBridgeNameOf } from '../containers/docker/container-state.ts'
import type { EngineNetwork } from '../containers/engine-networks.ts'
import type { Ruleset } from './nft-script.ts'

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
 * Whether the engine has chosen the name of this bridge. A bridge that an operator named may also
 * carry the node's own link.
 */
const isEngineBridge = ({ id, device }: EngineNetwork): boolean =>
  device === 'docker0' || device === `br-${id.slice(0, 12)}`

/**
 * Builds the nftables table `inet mesh_guard`, which keeps containers away from their own node's
 * cluster ports. It does not exist while the engine has no bridge.
 *
 * @param networks - All networks of the engine.
 */
export function guardRules(
  self: NodeId,
  networks: readonly EngineNetwork[],
  { gossipPort, dataPathPort }: PeerPorts,
): Ruleset {
  const taskBridge = bridgeNameOf({ node: self })
  const bridges = networks.filter(
    (network) =>
      network.name === taskBridge || network.overlay !== undefined || isEngineBridge(network),
  )
  const replyBridges = networks.filter(({ name }) => name === replyBridgeNameOf({ node: self }))
  if (bridges.length + replyBridges.length === 0) return { 'inet mesh_guard': null }

  const devices = bridges.flatMap(({ device }) => (device === null ? [] : `"${device}"`))
  const subnets = replyBridges.flatMap((network) => network.subnets)
  const isReply = 'ct state established,related accept'
  return {
    'inet mesh_guard': {
      sets: {
        bridges: { type: 'ifname', elements: devices },
        reply_subnets: { type: 'ipv4_addr', hasIntervals: true, elements: subnets },
      },
      chains: {
        refuse: { rules: ['meta l4proto tcp reject with tcp reset', 'reject'] },
        input: {
          hook: 'type filter hook input priority -11',
          rules: [
            isReply,
            ...onlyReplies,
            // Overlay networks have no IPv6, but the host has a link-local address on each bridge.
            `iifname ${anyOverlay} meta nfproto ipv6 drop`,
            `iifname @bridges tcp dport { ${gossipPort}, ${dataPathPort} } drop`,
            `iifname @bridges udp dport ${gossipPort} drop`,
          ],
        },
        forward: {
          hook: 'type filter hook forward priority -11',
          rules: [isReply, ...onlyReplies],
        },
      },
    },
  }
}
