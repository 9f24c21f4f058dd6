// The nftables rules that decide and record the calls between containers. They trust source
// addresses, which `source-rules.ts` checks. Pure.
import type { NodeId } from '#mesh/base/ids.ts'
import { isGrantedTo, type CallGrant, type CallPolicy } from '#model/calls/call-grant.ts'
import { bridgeDevice } from '#model/network.ts'
import type { NetworkEndpoint, OverlayNetwork } from '#wire/tables/network-table.ts'
import { addressSet, type NftTable } from './nft-script.ts'

/** The bit of the packet mark which says that a packet has passed the chain `calls`. */
export const checkedMark = '0x2000'
/**
 * The bit of a connection's mark which says that no container of this node had its source address.
 * A neighbour could open a flow from the address of a future task, and later call it with "replies".
 */
const foreignMark = '0x8000'

/** The sizes of the sets that record answered and refused calls. Small, because they slow every listing. */
export const callSets = { seen: 4096, refused: 1024 } as const
/** How long a call stays in its set after its last packet. */
export const callTimeoutSeconds = 900

/** Returns the rule that records a call. It has no verdict, because a full set ends the rule. */
export const record = (set: keyof typeof callSets): string =>
  `meta l4proto { tcp, udp } update @${set} { ip saddr . ip daddr . meta l4proto . th dport timeout ${callTimeoutSeconds}s counter }`

const callSet = (size: number): NftTable['sets'][string] => ({
  type: 'ipv4_addr . ipv4_addr . inet_proto . inet_service',
  isDynamic: true,
  size,
  elements: [],
})

/** The address of a guarded task or virtual IP. */
interface GuardedAddress {
  readonly address: string
  readonly guard: CallPolicy
  /** The task's node. Absent for a virtual IP. */
  readonly node?: NodeId
}

/** Lists the guarded tasks of a network. A task that is down counts, because its container may still run. */
export const guardedTasksOf = ({ endpoints, guards }: OverlayNetwork): GuardedAddress[] =>
  endpoints.flatMap(({ address, node, serviceId = '' }) => {
    const guard = guards?.[serviceId]
    return guard ? { address, node, guard } : []
  })

/** Lists the guarded virtual IPs of a network. */
export const guardedVipsOf = ({ services, guards }: OverlayNetwork): GuardedAddress[] =>
  services.flatMap(({ id, vip }) => {
    const guard = guards?.[id]
    return guard && vip !== undefined ? { address: vip, guard } : []
  })

const liveEndpointsOf = ({ endpoints }: OverlayNetwork): NetworkEndpoint[] =>
  endpoints.filter(({ state }) => state !== 'down')

/** Returns the addresses that a grant admits, or null if it admits every container. */
const sourcesOf = (grant: CallGrant, callers: readonly NetworkEndpoint[]): string[] | null =>
  isGrantedTo(grant, {})
    ? null
    : callers.filter((caller) => isGrantedTo(grant, caller)).map(({ address }) => address)

/** Returns nft expressions that together match the TCP calls that this node's containers may make to a service. */
export function matchCallers(network: OverlayNetwork, serviceId: string, self: NodeId): string[] {
  const local = liveEndpointsOf(network).filter(({ node }) => node === self)
  return (network.guards?.[serviceId] ?? [{}]).flatMap((grant) => {
    const sources = sourcesOf(grant, local)
    if (sources?.length === 0) return []
    const from = `ip saddr ${sources ? `{ ${sources.join(', ')} }` : network.subnet}`
    return grant.port === undefined ? from : `${from} tcp dport ${grant.port}`
  })
}

/** Builds the sets of allowed calls: from anywhere to this node's tasks, and from this node to virtual IPs. */
function allowedSets(networks: readonly OverlayNetwork[], self: NodeId): NftTable['sets'] {
  const pairs: string[] = []
  const pairsWithPort: string[] = []
  const openPorts: string[] = []
  const allow = ({ address, guard }: GuardedAddress, callers: readonly NetworkEndpoint[]): void => {
    for (const grant of guard) {
      const sources = sourcesOf(grant, callers)
      const target = grant.port === undefined ? address : `${address} . ${grant.port}`
      const elements = grant.port === undefined ? pairs : pairsWithPort
      if (sources === null) openPorts.push(target)
      else for (const source of sources) elements.push(`${source} . ${target}`)
    }
  }

  for (const network of networks) {
    const live = liveEndpointsOf(network)
    const local = live.filter(({ node }) => node === self)
    for (const task of guardedTasksOf(network)) if (task.node === self) allow(task, live)
    for (const vip of guardedVipsOf(network)) allow(vip, local)
  }
  return {
    allowed: { type: 'ipv4_addr . ipv4_addr', elements: pairs },
    allowed_ports: { type: 'ipv4_addr . ipv4_addr . inet_service', elements: pairsWithPort },
    open_ports: { type: 'ipv4_addr . inet_service', elements: openPorts },
  }
}

/** The rules that leave a chain if the guard of the destination admits the packet. */
export const returnIfAllowed: readonly string[] = [
  'ip saddr . ip daddr @allowed return',
  'meta l4proto { tcp, udp } ip saddr . ip daddr . th dport @allowed_ports return',
  'meta l4proto { tcp, udp } ip daddr . th dport @open_ports return',
]

const checkChains: NftTable['chains'] = {
  // Without its translation, the connection is reset like that to a virtual IP without tasks. A
  // `reject` here, or after the translation, would not always reach the caller.
  check_vip: {
    rules: [...returnIfAllowed, record('refused'), 'accept'],
  },
  check_task: {
    rules: [
      ...returnIfAllowed,
      // A host-mode port is open to all.
      'ct status dnat ip daddr . meta l4proto . th dport @published return',
      // The rules may lag behind a new task. Unlike a refusal, a drop lets its next SYN through.
      'ip saddr != @known drop',
      // After a flush of conntrack, a reply looks like a call until the real caller sends again.
      'tcp flags & syn == 0 ct state new,invalid drop',
      record('refused'),
      'goto refuse',
    ],
  },
}

/** The rule that checks the caller of a virtual IP. It must precede the translation, in the same chain. */
export const checkVipRule = 'iifname "mb-*" ip daddr @guarded_vips jump check_vip'

/** Builds the part of the table `ip mesh` that decides and records calls. */
export function callRules(networks: readonly OverlayNetwork[], self: NodeId): NftTable {
  const guarded = networks.filter(({ guards }) => guards !== undefined)
  const local = networks.flatMap(({ id, endpoints }) =>
    endpoints.flatMap(({ node, address }) =>
      node === self ? `"${bridgeDevice(id)}" . ${address}` : [],
    ),
  )
  const rules = [
    `ct state new ip saddr @subnets iifname . ip saddr != @local ct mark set ct mark | ${foreignMark}`,
    'iifname . ip daddr != @local accept',
    `meta mark set meta mark | ${checkedMark}`,
    `ct direction reply ct mark & ${foreignMark} == 0 accept`,
    'ct state related accept',
    'ip daddr @guarded jump check_task',
    `ct direction original ct status seen-reply ${record('seen')}`,
  ]

  return {
    sets: {
      local: { type: 'ifname . ipv4_addr', elements: local },
      known: addressSet(guarded.flatMap(liveEndpointsOf)),
      guarded: addressSet(guarded.flatMap(guardedTasksOf).filter(({ node }) => node === self)),
      guarded_vips: addressSet(guarded.flatMap(guardedVipsOf)),
      ...allowedSets(guarded, self),
      seen: callSet(callSets.seen),
      refused: callSet(callSets.refused),
    },
    chains: { ...checkChains, calls: { hook: 'type filter hook forward priority -15', rules } },
  }
}
