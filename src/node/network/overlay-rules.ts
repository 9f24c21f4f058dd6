// The nftables rules of a node's overlay networks: virtual IPs, DNS, isolation and routing marks. Pure.
import type { NodeId } from '#mesh/base/ids.ts'
import { formatIpv4, parseIpv4Blocks } from '#mesh/base/ipv4.ts'
import {
  bridgeDevice,
  bridgeMac,
  containerMacPrefix,
  dnsPort,
  remoteMac,
  tapDevice,
} from '#model/network.ts'
import {
  preferNodes,
  preferReachable,
  type NetworkEndpoint,
  type NetworkService,
  type OverlayNetwork,
} from '#wire/tables/network-table.ts'
import type { BridgeMember } from '../containers/engine-networks.ts'
import { callRules, checkVipRule, matchCallers } from './call-rules.ts'
import { exceptPorts, httpRules, redirectRules, toInternalHttp } from './http-rules.ts'
import type { NftChain, NftTable, Ruleset } from './nft-script.ts'
import { orphanChains, orphansOf } from './orphan-rules.ts'
import { aliasMark, overlayMark } from './route-plan.ts'
import { recordUseRule, usedVipsSet } from './sleeping-vips.ts'
import { acceptForeign, anyVeth, hasCheckedSources, sourceRules } from './source-rules.ts'
import { divertRule, routedSynChain, untrackedChain, type WaitingVip } from './waiting-vips.ts'

export interface OverlayRulesInput {
  readonly self: NodeId
  /** The overlay networks that have a bridge on this node. Their subnets must not overlap. */
  readonly networks: readonly OverlayNetwork[]
  readonly members: readonly BridgeMember[]
  /** The endpoints of this node's tasks that may call before their veth is bound. */
  readonly newTasks?: readonly NetworkEndpoint[]
  /** The ports of the host's other bridges. */
  readonly foreignPorts?: readonly string[]
  /** The IPv4 servers to which the engine forwards the queries of a container without `--dns`. */
  readonly nameServers: readonly string[]
  /**
   * Whether the kernel accepts rules that rewrite headers. If not, containers of other nodes cannot
   * be routers, and a VIP needs `br_netfilter` for a backend on the client's own bridge. Default:
   * true.
   */
  readonly canRewrite?: boolean
  /** The ids of the restarting services whose callers still wait. */
  readonly awaited?: ReadonlySet<string>
}

/** A virtual IP with the endpoints of its service that are not down. */
export interface VirtualIp extends Omit<NetworkService, 'vip'> {
  readonly network: OverlayNetwork
  readonly address: string
  readonly backends: readonly NetworkEndpoint[]
}

const anyBridge = '"mb-*"'
const anyTap = '"mt-*"'
const bridgeOf = ({ id }: OverlayNetwork): string => `"${bridgeDevice(id)}"`
const toPort = (port: number): string => `meta l4proto { tcp, udp } th dport ${port}`
const protocolNumbers: Readonly<Record<string, number>> = { tcp: 6, udp: 17, sctp: 132 }
const setMark = `meta mark set meta mark | ${overlayMark}`
/**
 * The rule that drops a packet from an overlay bridge whose source is in no overlay subnet. It
 * takes the place of a strict reverse path check.
 */
const dropForged = `iifname ${anyBridge} ip saddr != @subnets drop`
const isReply = 'ct state established,related'

/**
 * Lists the virtual IPs of the networks. Tasks belong to a virtual IP by their service's name, so
 * those of a removed service keep their connections when a successor takes over the address.
 */
export function virtualIpsOf(networks: readonly OverlayNetwork[]): VirtualIp[] {
  return networks.flatMap((network) => {
    const live = network.endpoints.filter(({ state }) => state !== 'down')
    const names = new Map(network.services.map(({ id, name }) => [id, name]))
    const byName = Map.groupBy(live, ({ serviceId = '' }) => names.get(serviceId))
    return network.services.flatMap(({ vip: address, ...service }) => {
      const backends = byName.get(service.name) ?? []
      return address === undefined ? [] : { ...service, network, address, backends }
    })
  })
}

/** Builds the tables `ip mesh` and `bridge mesh`. Without networks, neither exists. */
export function overlayRules(input: OverlayRulesInput): Ruleset {
  if (input.networks.length === 0) return { 'ip mesh': null, 'bridge mesh': null }
  const vips = virtualIpsOf(input.networks)
  const localBackends = vips
    .flatMap(({ backends }) => backends)
    .filter(({ node }) => node === input.self)
    .map(({ address }) => address)
  const waiting = vips
    .filter((vip) => isWaiting(vip, input))
    .flatMap((vip) => waitingCallersOf(vip, input.self))
  return {
    'ip mesh': ipTable(input, vips, localBackends, waiting),
    'bridge mesh': bridgeTable(input, localBackends, waiting),
  }
}

/** Whether new connections to a virtual IP wait for a task, because its service sleeps or restarts. */
export const isWaiting = (
  vip: VirtualIp,
  { self, awaited }: Pick<OverlayRulesInput, 'self' | 'awaited'>,
): boolean =>
  (vip.sleepsAfterMs !== undefined || awaited?.has(vip.id) === true) &&
  balancerRules(vip, self).length === 0

/** Lists the matches for the calls that wait. The ingress holds the requests to its HTTP ports itself. */
function waitingCallersOf(
  { id, address, network, httpPorts, backends }: VirtualIp,
  self: NodeId,
): WaitingVip[] {
  // A task that calls its own service would wait for itself.
  const own = backends.flatMap((task) => (task.node === self ? task.address : []))
  const exceptOwn = own.length === 0 ? '' : ` ip saddr != { ${own.join(', ')} }`
  return matchCallers(network, id, self).map((callers) => ({
    address,
    callers: callers + exceptOwn + exceptPorts(httpPorts),
  }))
}

/**
 * Builds the table `arp mesh`. Linux answers ARP for all its addresses on every interface, so a
 * gateway would take its address from a machine on the host's own link.
 */
export function arpRules(networks: readonly OverlayNetwork[]): Ruleset {
  if (networks.length === 0) return { 'arp mesh': null }
  const rules = [`iifname != ${anyBridge} arp operation request arp daddr ip @gateways drop`]
  return {
    'arp mesh': {
      sets: { gateways: { type: 'ipv4_addr', elements: networks.map(({ gateway }) => gateway) } },
      chains: { input: { hook: 'type filter hook input priority 0', rules } },
    },
  }
}

function ipTable(
  { self, networks, members, nameServers, canRewrite = true }: OverlayRulesInput,
  vips: readonly VirtualIp[],
  localBackends: readonly string[],
  waiting: readonly WaitingVip[],
): NftTable {
  const balancers: Record<string, NftChain> = {}
  const jumps: string[] = []
  for (const vip of vips) {
    const rules = balancerRules(vip, self)
    // A node is often silent only for seconds. Unlike a refusal, a drop lets the client's next SYN through.
    const isSilent =
      vip.sleepsAfterMs === undefined && vip.backends.some((it) => it.state === 'silent')
    if (rules.length === 0 && isSilent) rules.push('drop')
    if (rules.length > 0 && vip.sleepsAfterMs) rules.unshift(recordUseRule(vip.sleepsAfterMs))
    rules.unshift(...redirectRules(vip.network, vip.httpPorts))
    if (rules.length === 0) continue

    const chain = `vip_${vip.address.replaceAll('.', '_')}`
    balancers[chain] = { rules }
    jumps.push(`${bridgeOf(vip.network)} . ${vip.address} : goto ${chain}`)
  }

  const ranges = networks.flatMap(({ ranges }) => ranges.filter(({ node }) => node === self))
  const internal = networks.filter(({ isInternal }) => isInternal)
  const containers = networks
    .flatMap(({ endpoints }) => endpoints)
    .flatMap(({ node, state, address }) => (node === self && state !== 'down' ? address : []))
  const published = members.flatMap(({ address, ports }) =>
    ports.map(({ protocol, port }) => `${address} . ${protocolNumbers[protocol] ?? 0} . ${port}`),
  )
  const calls = callRules(networks, self)
  const http = httpRules(networks)

  return {
    sets: {
      // The key includes the bridge, so that a VIP works only on its own network.
      vips: { type: 'ifname . ipv4_addr : verdict', elements: jumps },
      self_calls: { type: 'ipv4_addr . ipv4_addr', elements: localBackends.map(paired) },
      same_bridge: { type: 'ifname . ifname', elements: networks.map(bridgeOf).map(paired) },
      internal: { type: 'ifname', elements: internal.map(bridgeOf) },
      gateways: { type: 'ipv4_addr', elements: networks.map(({ gateway }) => gateway) },
      name_servers: { type: 'ipv4_addr', elements: nameServers },
      containers: { type: 'ipv4_addr', elements: containers },
      published: { type: 'ipv4_addr . inet_proto . inet_service', elements: published },
      ranges: prefixSet(ranges.map(({ range }) => range)),
      subnets: prefixSet(networks.map(({ subnet }) => subnet)),
      ...(vips.some(({ sleepsAfterMs }) => sleepsAfterMs) && usedVipsSet),
      ...calls.sets,
      ...http.sets,
    },
    chains: {
      ...natChains,
      ...filterChains,
      ...markChains,
      ...calls.chains,
      ...http.chains,
      dns_clients: dnsClients(networks),
      icmp_errors: icmpErrors(networks, canRewrite),
      from_gateway: fromGateway(networks),
      ...balancers,
      ...(waiting.length > 0 && untrackedChain(waiting)),
      ...(waiting.length > 0 && routedSynChain(waiting, canRewrite)),
    },
  }
}

/**
 * Lists the tasks that may get a new connection to a virtual IP. An unreachable task does only if
 * there is no other.
 */
export function eligibleBackends({
  backends,
  canary,
  withdrawnTask,
  isRemoved,
}: VirtualIp): readonly NetworkEndpoint[] {
  // A successor with another address has the same name, and so its tasks are among the backends.
  if (isRemoved) return []
  const unused = [withdrawnTask, ...(canary?.percent === 0 ? canary.tasks : [])]
  return preferReachable(
    backends.filter(({ id, state }) => state === 'ready' && !unused.includes(id)),
  )
}

/**
 * Returns the DNAT rules that balance a virtual IP. They pick the version first, and then one of
 * its tasks. Empty if no task may take a connection.
 */
function balancerRules(vip: VirtualIp, self: NodeId): string[] {
  const { prefersLocal, siteNodes, canary } = vip
  const eligible = eligibleBackends(vip)
  const ruleFor = (isCanary: boolean): string[] => {
    const ofVersion = eligible.filter(
      ({ id }) => (canary?.tasks.includes(id) ?? false) === isCanary,
    )
    const targets = preferNodes(ofVersion, prefersLocal === true ? [self] : siteNodes)
    const slots = targets.map((backend, slot) => `${slot} : ${backend.address}`).join(', ')
    // Round robin, as Swarm's IPVS.
    return slots === '' ? [] : [`dnat to numgen inc mod ${targets.length} map { ${slots} }`]
  }
  const stable = ruleFor(false)
  const percent = canary?.percent ?? 0
  const [tried] = ruleFor(true)
  if (tried === undefined) return stable
  if (percent === 100 || stable.length === 0) return [tried]
  return [`numgen random mod 100 < ${percent} ${tried}`, ...stable]
}

/**
 * Builds the chain that accepts a DNS query only from the subnet of the bridge that it came from.
 * The DNS server identifies a client by its source address. With that of another network, a
 * container on an internal one could have its queries forwarded to the outside. The
 * same holds for the callers of `mesh.http`.
 */
const dnsClients = (networks: readonly OverlayNetwork[]): NftChain => ({
  rules: [
    ...networks.map((each) => `iifname ${bridgeOf(each)} ip saddr ${each.subnet} accept`),
    'drop',
  ],
})

/**
 * Builds the chain that keeps an ICMP error about a packet between two containers on their network.
 * The host would otherwise route it like its own traffic. The quoted destination is at byte 24 of
 * the message (RFC 792).
 */
const icmpErrors = (networks: readonly OverlayNetwork[], canRewrite: boolean): NftChain => ({
  rules: networks.flatMap(({ subnet, gateway }) =>
    parseIpv4Blocks([subnet]).map(
      ({ first, size }) =>
        `ip daddr ${subnet} @th,192,32 & ${2 ** 32 - size} == ${first} ${canRewrite ? `ip saddr set ${gateway}` : setMark}`,
    ),
  ),
})

/**
 * Builds the chain that rewrites a packet's source to the gateway of its destination's network. It
 * takes the place of `masquerade`, which never chooses an address with the scope `link`.
 */
const fromGateway = (networks: readonly OverlayNetwork[]): NftChain => ({
  rules: networks.map(({ subnet, gateway }) => `ip daddr ${subnet} snat to ${gateway}`),
})

const paired = (value: string): string => `${value} . ${value}`

const prefixSet = (elements: readonly string[]): NftTable['sets'][string] => ({
  type: 'ipv4_addr',
  hasIntervals: true,
  elements,
})

/**
 * The NAT chains for virtual IPs, DNS and outgoing traffic. The engine's NAT chains have the
 * priorities -100 and 100. The first translation wins.
 */
const natChains: NftTable['chains'] = {
  nat_prerouting: {
    hook: 'type nat hook prerouting priority -105',
    rules: [
      checkVipRule,
      'iifname . ip daddr vmap @vips',
      `iifname ${anyBridge} ip daddr @gateways ${toPort(53)} redirect to :${dnsPort}`,
      // A container that was started on the engine's own socket knows only the host's servers.
      `iifname ${anyBridge} ip saddr @ranges ip daddr @name_servers ${toPort(53)} redirect to :${dnsPort}`,
    ],
  },
  nat_to_bridge: {
    hook: 'type nat hook postrouting priority 95',
    rules: [
      // A task that its own VIP picks would drop a packet that has its own address as the source.
      'ct status dnat ip saddr . ip daddr @self_calls goto from_gateway',
      // The engine's proxy has chosen the source address of the route that it did not take.
      `oifname ${anyBridge} meta skuid 0 meta mark ${overlayMark} ct status & dnat == 0 goto from_gateway`,
      // Without its proxy, the engine masquerades all connections of the host to a bridge.
      `oifname ${anyBridge} ip saddr @gateways goto from_gateway`,
      `oifname ${anyBridge} ip saddr 127.0.0.0/8 goto from_gateway`,
    ],
  },
  nat_postrouting: {
    hook: 'type nat hook postrouting priority 105',
    rules: [
      // The engine has the same rule, but does not restore it after a flush of the ruleset.
      `iifname ${anyBridge} oifname != ${anyBridge} ip saddr @subnets masquerade`,
    ],
  },
}

/**
 * The chains that mark the packets which are for a container, although they come neither from its
 * bridge nor from its gateway. The address alone does not tell, because an outside machine may have
 * the same address. Except for `mark_loopback`, the chains run after destination NAT.
 */
const markChains: NftTable['chains'] = {
  mark_connection: {
    rules: [
      `ct direction reply ct mark & ${overlayMark} != 0 ${setMark}`,
      // The engine translates the destination of a host-mode port.
      `ct direction original ct status dnat ip daddr @containers ${setMark}`,
      `ct direction original ct status dnat ip daddr @ranges ${setMark}`,
    ],
  },
  mark_prerouting: {
    hook: 'type filter hook prerouting priority -90',
    rules: [
      `iifname ${anyBridge} ct direction original ct mark set ct mark | ${overlayMark}`,
      'ip daddr @subnets goto mark_connection',
      // For the reverse path check. The table has no route for the packet itself.
      `iifname ${anyBridge} meta mark 0 ${setMark}`,
    ],
  },
  // Without its proxy, the engine translates loopback connections. The kernel routes those again at
  // once, and drops one with a loopback source that would leave by another interface than the bridge.
  mark_loopback: {
    hook: 'type filter hook output priority -110',
    rules: [
      `ip saddr 127.0.0.0/8 meta mark 0 ct state new ${setMark}`,
      `ip saddr 127.0.0.0/8 meta mark 0 ct status dnat ${setMark}`,
    ],
  },
  mark_output: {
    hook: 'type route hook output priority -90',
    rules: [
      `ip saddr 127.0.0.0/8 ip daddr != @subnets meta mark ${overlayMark} meta mark set 0`,
      'ip daddr != @subnets accept',
      // The host routes packets back to the bridge that they came from. `send_redirects` would have
      // to be 0 for all interfaces.
      'icmp type redirect drop',
      'icmp type { destination-unreachable, time-exceeded, parameter-problem } jump icmp_errors',
      // Nothing else identifies docker-proxy, which serves host-mode ports on loopback and IPv6.
      `ct direction original meta mark 0 meta skuid 0 ip daddr . meta l4proto . th dport @published ${setMark}`,
      'goto mark_connection',
    ],
  },
}

/**
 * The filter chains that isolate the overlay networks. An `accept` ends only its own chain, so the
 * engine's and the operator's rules still apply.
 */
const filterChains: NftTable['chains'] = {
  refuse: { rules: ['meta l4proto tcp reject with tcp reset', 'reject'] },
  input: {
    hook: 'type filter hook input priority -10',
    rules: [
      `iifname != "lo" ip daddr @gateways ${toPort(dnsPort)} goto dns_clients`,
      `${toInternalHttp} ct status dnat goto dns_clients`,
      dropForged,
      `${isReply} accept`,
      `iifname @internal ct mark & ${aliasMark} != 0 accept`,
      'iifname @internal ip daddr @gateways icmp type echo-request accept',
      'iifname @internal goto refuse',
    ],
  },
  forward: {
    hook: 'type filter hook forward priority -10',
    rules: [
      'iifname . oifname @same_bridge accept',
      // Only VIPs are routed to a TAP device, and only one without a ready task is not translated.
      `oifname ${anyTap} goto refuse`,
      'iifname @internal goto refuse',
      'oifname @internal drop',
      dropForged,
      // The host's own link may have a smaller MTU than the bridge.
      `iifname ${anyBridge} tcp flags & (syn | rst) == syn tcp option maxseg size set rt mtu`,
      `${isReply} accept`,
      // The engine translates the destination of a host-mode port.
      `oifname ${anyBridge} ct status dnat accept`,
      `oifname ${anyBridge} drop`,
    ],
  },
  output: {
    hook: 'type filter hook output priority -10',
    rules: [
      // While the ingress process is replaced, a resolver must repeat its query, and not give up
      // because the port is unreachable.
      `ip daddr @subnets meta l4proto icmp ct protocol udp ct reply proto-src ${dnsPort} drop`,
    ],
  },
}

const guardOf = ({ subnet }: OverlayNetwork): string => `tap_${subnet.replaceAll(/\D/g, '_')}`

/** Maps the MAC address by which the ingress names a local container to its real one. */
function nextHopOf({ overlayId, address, mac }: BridgeMember): string {
  const bytes = address.split('.').map((byte) => Number(byte).toString(16).padStart(2, '0'))
  return `"${tapDevice(overlayId)}" . ${[containerMacPrefix, ...bytes.slice(1)].join(':')} : ${mac}`
}

const containerMac = (operator: '==' | '!='): string =>
  `ether daddr & ff:ff:ff:00:00:00 ${operator} ${containerMacPrefix}:00:00:00`

const toHost = `ether daddr set ${bridgeMac} meta pkttype set host`
const routeChainOf = ({ subnet }: OverlayNetwork): string =>
  `route_${subnet.replaceAll(/\D/g, '_')}`

/**
 * Builds the chain that lets the host route the packets within a subnet, so that conntrack and
 * `callRules` see both directions. Without a guard, it spares the packets that a hop could harm.
 */
function routeChain(network: OverlayNetwork): NftChain {
  const only = hasCheckedSources(network) ? '' : ' ip protocol { tcp, udp } ip ttl 2-254'
  return { rules: [`ip daddr ${network.subnet}${only} ${toHost}`] }
}

function bridgeTable(
  { self, networks, members, newTasks, foreignPorts = [], canRewrite = true }: OverlayRulesInput,
  localBackends: readonly string[],
  waiting: readonly WaitingVip[],
): NftTable {
  const jumps = networks.map((each) => `"${tapDevice(each.id)}" : goto ${guardOf(each)}`)
  const sources = sourceRules(networks, members, self, newTasks)
  const routed = canRewrite ? networks : []
  const senders = routed.flatMap((network) =>
    network.endpoints.flatMap(({ node, address }) =>
      node === self ? `${address} : goto ${routeChainOf(network)}` : [],
    ),
  )

  return {
    sets: {
      foreign_ports: { type: 'ifname', elements: foreignPorts.map((name) => `"${name}"`) },
      taps: { type: 'ifname : verdict', elements: jumps },
      next_hops: { type: 'ifname . ether_addr : ether_addr', elements: members.map(nextHopOf) },
      backends: { type: 'ipv4_addr', elements: localBackends },
      routed: { type: 'ipv4_addr : verdict', elements: senders },
      ...sources.sets,
      subnets: prefixSet(networks.map(({ subnet }) => subnet)),
    },
    chains: {
      prerouting: {
        hook: 'type filter hook prerouting priority -300',
        rules: [
          // A packet to or from a router goes straight to its container, and the host does not route it.
          `${containerMac('==')} ether daddr set iifname . ether daddr map @next_hops accept`,
          'iifname vmap @taps',
          `iifname ${anyTap} drop`,
          acceptForeign,
          ...waiting.map(divertRule),
          // A backend's reply to a client on the same bridge must pass conntrack, which restores
          // the VIP. The bridge alone would deliver it directly.
          `ip saddr @backends ip daddr @subnets meta pkttype other ether daddr != ${remoteMac} ${containerMac('!=')} ${toHost}`,
          `iifname ${anyVeth} meta pkttype other ether daddr != ${remoteMac} ip saddr vmap @routed`,
        ].filter((rule) => canRewrite || !rule.includes('ether daddr set')),
      },
      ...Object.fromEntries(networks.map((network) => [guardOf(network), tapGuard(network)])),
      ...Object.fromEntries(routed.map((network) => [routeChainOf(network), routeChain(network)])),
      ...sources.chains,
      ...orphanChains(orphansOf(members, { self, networks })),
    },
  }
}

/**
 * Builds the chain that accepts from a TAP device only ARP, and packets between container
 * addresses, because the host routes these frames.
 */
function tapGuard({ subnet, gateway }: OverlayNetwork): NftChain {
  const [{ first, size } = { first: 0, size: 1 }] = parseIpv4Blocks([subnet])
  const hosts = `${formatIpv4(first + 1)}-${formatIpv4(first + size - 2)}`
  const isContainer = (field: string): string => `ip ${field} ${hosts} ip ${field} != ${gateway}`
  return {
    rules: [
      `${isContainer('saddr')} ${isContainer('daddr')} accept`,
      'ether type arp accept',
      'drop',
    ],
  }
}
