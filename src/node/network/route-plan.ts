// The addresses, routes and policy rules of overlay bridges. Pure.
//
// The routes are in a table of their own, so that the host's traffic to an overlay's subnet goes
// where it would go without the overlay. A packet uses that table if it comes from the network's
// bridge or from its gateway's address, or if nftables has marked it (ip-rule(8)).
import { bridgeDevice, overlayRoutingTable, tapDevice } from '#model/network.ts'
import type { HostLink } from '#platform/kernel/interfaces.ts'
import { transparentMark } from '#wire/tables/route-table.ts'
import type { WantedLinks } from './link-plan.ts'

/** The bit of the packet mark that selects the overlays' routing table. */
export const overlayMark = '0x1000'
/** The bit of a connection's mark which says that its client has dialled an alias of the edge. */
export const aliasMark = '0x2000'

/** The `ip -batch` script whose output `planRoutes` reads. It fails if the last table is absent. */
export const routeListing: string = `rule show
route show table local type broadcast
route show table ${overlayRoutingTable}
`

/** The links, routes and policy rules that the kernel has now. */
export interface RoutingState {
  readonly links: readonly HostLink[]
  /** The output of `routeListing`. */
  readonly listing: string
}

interface Rule {
  readonly preference: number
  /** The policy rule without its preference, as `ip rule show` prints it. */
  readonly text: string
}

const lookup = `lookup ${overlayRoutingTable}`
/**
 * The usual preference of the overlays' policy rules. It puts them before the rules of
 * `ReturnPath`.
 */
const usualPreference = 78
/**
 * The lowest preference that the overlays' policy rules take. A rule that is added without a
 * preference gets a lower one than all others, which needs room.
 */
const minPreference = 10
/**
 * The preference of the catch-all rule for the overlays' table, after the tables `main` and
 * `default`.
 */
const lastPreference = 32_800
/**
 * The option that protects a rule or a route from systemd-networkd, which deletes all other foreign
 * rules and routes.
 */
const kept = 'protocol kernel'
const ownTable = `table ${overlayRoutingTable}`

/**
 * Returns the commands for `ip -batch` that give overlay bridges their routes, policy rules and
 * addresses. A bridge gets its address only after its routes and rules.
 */
export function planRoutes(networks: readonly WantedLinks[], state: RoutingState): string[] {
  const links = new Map(state.links.map((link) => [link.name, link]))
  const bridged = networks.filter(({ id }) => links.has(bridgeDevice(id)))

  const lines = state.listing.split('\n')
  const rules = lines.flatMap((line): Rule | [] => {
    const [, preference, text] = /^(\d+):\s+(.*?)(?: proto \w+)?\s*$/.exec(line) ?? []
    if (text === undefined) return []
    return { preference: Number(preference), text: text.replace(' [detached]', '') }
  })
  const presentRules = new Set(rules.filter(isOwn).map(formatRule))
  const wantedRules = new Set(rulesFor(bridged, firstPreference(rules)).map(formatRule))
  const presentRoutes = new Set(lines.flatMap((line) => /^[\d./]+ dev \S+/.exec(line) ?? []))
  const wantedRoutes = new Set(bridged.flatMap(routesFor))

  const addresses = bridged.flatMap(({ id, subnet, gateway }) => {
    const bridge = bridgeDevice(id)
    if (links.get(bridge)?.addresses.includes(gateway)) return []
    // Installers take the first global address outside `docker*`, `br-*` and `veth*` for the machine's.
    const address = subnet.replace(/.*\//, `${gateway}/`)
    return `address add ${address} dev ${bridge} scope link noprefixroute`
  })

  const devices = new Set(bridged.flatMap(({ id }) => [bridgeDevice(id), tapDevice(id)]))
  return [
    ...missing(wantedRoutes, presentRoutes).map(addRoute),
    ...missing(wantedRules, presentRules).map((rule) => `rule add ${rule} ${kept}`),
    ...addresses,
    ...missing(presentRules, wantedRules).map((rule) => `rule delete ${rule}`),
    ...missing(presentRoutes, wantedRoutes).map(deleteRoute),
    // The kernel adds these with every address.
    ...lines.flatMap((line) => {
      const [route, device = ''] = /^broadcast \S+ dev (\S+)/.exec(line) ?? []
      return devices.has(device) ? `route delete ${route} table local` : []
    }),
  ]
}

/**
 * Returns the commands that lead from the routes of `previous` to those of `networks`, without a look
 * at the kernel. Null if more than their VIPs differ.
 */
export function planVipRoutes(
  networks: readonly WantedLinks[],
  previous: readonly WantedLinks[],
): string[] | null {
  if (keyOf(networks) !== keyOf(previous)) return null

  const wanted = new Set(networks.flatMap(routesFor))
  const present = new Set(previous.flatMap(routesFor))
  return [...missing(wanted, present).map(addRoute), ...missing(present, wanted).map(deleteRoute)]
}

const keyOf = (list: readonly WantedLinks[]): string =>
  list.map(({ id, subnet, gateway }) => `${id} ${subnet} ${gateway}`).join()

const addRoute = (route: string): string => `route replace ${route} ${ownTable} ${kept}`
const deleteRoute = (route: string): string => `route delete ${route} ${ownTable}`
const missing = (from: ReadonlySet<string>, other: ReadonlySet<string>): string[] => [
  ...from.difference(other),
]
const isOwn = ({ text }: Rule): boolean => text.endsWith(lookup)
const formatRule = ({ preference, text }: Rule): string => `pref ${preference} ${text}`

/**
 * Returns a preference that puts the overlays' policy rules before those of other programs.
 * wg-quick, for example, puts a rule that takes all traffic before the first one that it finds.
 */
const firstPreference = (rules: readonly Rule[]): number =>
  rules
    .filter((rule) => !isOwn(rule) && rule.preference > minPreference)
    .reduce((lowest, { preference }) => Math.min(lowest, preference - 1), usualPreference)

/**
 * Lists the routes of a network: its subnet to the bridge, and each VIP to the TAP device. Proxy
 * ARP responds for an address that is routed to another device. No packet takes a VIP's route.
 */
const routesFor = ({ id, subnet, vips }: WantedLinks): string[] => [
  `${subnet} dev ${bridgeDevice(id)}`,
  ...vips.map((vip) => `${vip} dev ${tapDevice(id)}`),
]

function rulesFor(networks: readonly WantedLinks[], preference: number): Rule[] {
  if (networks.length === 0) return []
  const selectors = [
    `from all fwmark ${overlayMark}/${overlayMark}`,
    `from all fwmark 0x${transparentMark.toString(16)} iif lo`,
    ...networks.flatMap(({ id, subnet, gateway }) => [
      `from ${gateway} to ${subnet}`,
      `from all to ${subnet} iif ${bridgeDevice(id)}`,
      // For the reverse path check of an ARP request for a VIP.
      `from all to ${subnet} iif ${tapDevice(id)}`,
    ]),
  ]
  return [
    ...selectors.map((selector) => ({ preference, text: `${selector} ${lookup}` })),
    // The host's packets are marked only after they have a route, and it may have no default route.
    { preference: lastPreference, text: `from all ${lookup}` },
  ]
}
