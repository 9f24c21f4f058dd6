// The bridge's nftables rules that keep a container from passing as another, and from getting around
// `call-rules.ts`. Pure.
//
// A veth is "bound" once the daemon knows its container. Until then it reaches a guarded address only
// from the address of a new task, so that the task's first call does not wait for the binding.
import type { NodeId } from '#mesh/base/ids.ts'
import { bridgeMac } from '#model/network.ts'
import type { NetworkEndpoint, OverlayNetwork } from '#wire/tables/network-table.ts'
import type { BridgeMember } from '../containers/engine-networks.ts'
import { checkedMark, guardedTasksOf, guardedVipsOf } from './call-rules.ts'
import { addressSet, type NftTable } from './nft-script.ts'

/** Whether the containers of a network are bound to their addresses. */
export const hasCheckedSources = ({ guards }: OverlayNetwork): boolean => guards !== undefined

const keyOf = ({ id, address }: NetworkEndpoint): string => `${id} ${address}`

/**
 * Tracks which tasks of this node have never been bound. A task does not become new again when its
 * container ends, although its endpoint stays a little longer.
 */
export class NewTasks {
  /** The endpoints that have been bound, as `task-id address`. */
  #bound: ReadonlySet<string> = new Set()

  /** Records the current bindings, and returns the endpoints that still wait for their first. */
  update(
    networks: readonly OverlayNetwork[],
    members: readonly BridgeMember[],
    self: NodeId,
  ): NetworkEndpoint[] {
    const tasks = networks
      .filter(hasCheckedSources)
      .flatMap(({ endpoints }) => endpoints)
      .filter(({ node, serviceId }) => node === self && serviceId !== undefined)
    const boundNow = members.flatMap(({ taskId, address, veths = [] }) =>
      veths.length > 0 ? `${taskId} ${address}` : [],
    )

    this.#bound = this.#bound.union(new Set(boundNow)).intersection(new Set(tasks.map(keyOf)))
    return tasks.filter((task) => task.state !== 'down' && !this.#bound.has(keyOf(task)))
  }
}

/** Matches the ports of containers. The table also sees the host's other bridges. */
export const anyVeth = '"veth*"'

/**
 * The rule that leaves the host's other bridges alone. Their ports are listed, and not ours, so that
 * a new container is checked from its first frame. Not every kernel has `meta ibrname`.
 */
export const acceptForeign = 'iifname @foreign_ports accept'

/** Picks the ports of the host's other bridges. A name that nft could misread is left out. */
export const foreignPortsOf = (ports: readonly { name: string; master: string }[]): string[] =>
  ports.flatMap(({ name, master }) =>
    !master.startsWith('mb-') && /^[\w.-]+$/.test(name) ? name : [],
  )

const hook = 'type filter hook prerouting priority -310'

const dropSources = (set: string): string[] => [
  `ip saddr @${set} drop`,
  `arp saddr ip @${set} drop`,
]

/** The rules for all networks. Applications trust the gateway's address as that of their proxy. */
const gatewayRules = [
  `iifname != ${anyVeth} accept`,
  acceptForeign,
  // A receiver strips the tags of VLAN 0, which would hide the addresses from these rules.
  'ether type { 0x8100, 0x88a8 } @ll,112,16 & 0xfff == 0 drop',
  ...dropSources('gateways'),
]

const checkedChains: NftTable['chains'] = {
  sources: {
    hook,
    rules: [
      ...gatewayRules,
      // A frame that goes straight to the TAP device would wake a sleeping service.
      `ip daddr @guarded_vips ether daddr != ${bridgeMac} drop`,
      'iifname @bound iifname . ether saddr != @macs drop',
      'iifname . ip saddr @ports accept',
      'iifname . arp saddr ip @ports accept',
      // What is left comes from a router, or from a veth that is not bound.
      ...dropSources('taken'),
      ...dropSources('assigned').map((rule) => `iifname @bound ${rule}`),
      'ip saddr @new_tasks accept',
      'ip daddr @guarded drop',
      'ip daddr @guarded_vips drop',
    ],
  },
  // What the host does not route: broadcasts, IPv6, and the packets of routers.
  unchecked: {
    hook: 'type filter hook forward priority 10',
    rules: [
      `oifname != ${anyVeth} accept`,
      'ether type arp accept',
      `meta mark & ${checkedMark} != 0 accept`,
      acceptForeign,
      'oifname @guarded_ports drop',
      'ip daddr @guarded drop',
      'iifname @bound oifname != @bound drop',
    ],
  },
  // Neither flooding nor an early false ARP reply may show a guarded task's packets to a neighbour.
  deliveries: {
    hook: 'type filter hook postrouting priority 0',
    rules: ['ip daddr @guarded oifname @bound oifname . ip daddr != @ports drop'],
  },
}

/**
 * Builds the part of the table `bridge mesh` that checks sources.
 *
 * @param newTasks - The endpoints of this node's tasks that have never been bound.
 */
export function sourceRules(
  networks: readonly OverlayNetwork[],
  members: readonly BridgeMember[],
  self: NodeId,
  newTasks: readonly NetworkEndpoint[] = [],
): NftTable {
  const gateways = { type: 'ipv4_addr', elements: networks.map(({ gateway }) => gateway) }
  const checked = networks.filter(hasCheckedSources)
  if (checked.length === 0) {
    return { sets: { gateways }, chains: { sources: { hook, rules: gatewayRules } } }
  }

  const ids = new Set(checked.map(({ id }) => id))
  const bound = members
    .filter(({ overlayId }) => ids.has(overlayId))
    .flatMap(({ veths = [], address, mac }) =>
      veths.map((it) => ({ port: `"${it}"`, address, mac })),
    )
  const boundAddresses = new Set(bound.map(({ address }) => address))

  // A stand-alone container returns with its address on a new veth, also while the daemon is down.
  const endpoints = checked.flatMap((it) => it.endpoints).filter(({ state }) => state !== 'down')
  const taken = endpoints.filter(
    ({ node, serviceId, address }) =>
      node !== self || (serviceId !== undefined && boundAddresses.has(address)),
  )
  const vips = checked
    .flatMap((it) => it.services)
    .flatMap(({ vip }) => (vip ? { address: vip } : []))

  const guarded = addressSet(checked.flatMap(guardedTasksOf))
  const guardedAddresses = new Set(guarded.elements)
  const guardedPorts = bound.filter(({ address }) => guardedAddresses.has(address))

  return {
    sets: {
      gateways,
      bound: { type: 'ifname', elements: bound.map(({ port }) => port) },
      macs: { type: 'ifname . ether_addr', elements: bound.map((it) => `${it.port} . ${it.mac}`) },
      ports: {
        type: 'ifname . ipv4_addr',
        elements: bound.map((it) => `${it.port} . ${it.address}`),
      },
      taken: addressSet([...taken, ...vips]),
      assigned: addressSet(endpoints.filter(({ node }) => node === self)),
      new_tasks: addressSet(newTasks),
      guarded,
      guarded_vips: addressSet(checked.flatMap(guardedVipsOf)),
      guarded_ports: { type: 'ifname', elements: guardedPorts.map(({ port }) => port) },
    },
    chains: checkedChains,
  }
}
