// The `ip` commands that complete the engine's bridges: MAC address, TAP device and VIP routes. Pure.
import { bridgeDevice, bridgeMac, tapDevice } from '#model/network.ts'
import type { HostRoute } from '#platform/runtime/host-routes.ts'

/** The fields of `ip -json -details link show` that the plan reads. */
export interface HostLink {
  readonly ifname: string
  readonly address?: string
  readonly master?: string
  readonly flags: readonly string[]
  readonly linkinfo?: { readonly info_slave_data?: { readonly hairpin?: boolean } }
}

/** A network whose bridge the engine has created. */
export interface WantedLinks {
  readonly id: string
  readonly vips: readonly string[]
}

/** The commands for `ip -batch`, and the networks whose sysctls must be set before they run. */
export interface LinkPlan {
  readonly commands: readonly string[]
  readonly unconfigured: readonly string[]
}

/** Plans the changes from the current links and routes to the wanted ones. */
export function planLinks(
  networks: readonly WantedLinks[],
  links: readonly HostLink[],
  routes: readonly HostRoute[],
): LinkPlan {
  const byName = new Map(links.map((link) => [link.ifname, link]))
  const taps = new Set(networks.map(({ id }) => tapDevice(id)))
  const commands = links
    .filter(({ ifname }) => isTapDevice(ifname) && !taps.has(ifname))
    .map(({ ifname }) => `link delete ${ifname}`)
  const unconfigured: string[] = []
  const routesByDevice = Map.groupBy(routes, ({ device }) => device)
  for (const { id, vips } of networks) {
    const [bridge, tap] = [bridgeDevice(id), tapDevice(id)]
    if (!byName.has(bridge)) continue
    const setup = deviceCommands(id, byName)
    if (setup.length > 0) unconfigured.push(id)
    // With br_netfilter, a task's packet to its own VIP is bridged back to the port it came from.
    const hairpins = links
      .filter(({ ifname, master }) => master === bridge && ifname !== tap)
      .filter(({ linkinfo }) => linkinfo?.info_slave_data?.hairpin !== true)
      .map(({ ifname }) => `link set ${ifname} type bridge_slave hairpin on`)
    // Proxy ARP responds for an address that is routed to another device. No packet takes the route.
    const routed = new Set(routesByDevice.get(tap)?.map(({ destination }) => destination))
    const wanted = new Set(vips.map((vip) => `${vip}/32`))
    commands.push(
      ...setup,
      ...hairpins,
      ...[...routed.difference(wanted)].map((route) => `route delete ${route} dev ${tap}`),
      ...[...wanted.difference(routed)].map((route) => `route replace ${route} dev ${tap}`),
    )
  }
  return { commands, unconfigured }
}

function deviceCommands(id: string, links: ReadonlyMap<string, HostLink>): string[] {
  const [bridge, tap] = [bridgeDevice(id), tapDevice(id)]
  const link = links.get(tap)
  const commands: string[] = []
  if (links.get(bridge)?.address !== bridgeMac) {
    commands.push(`link set ${bridge} address ${bridgeMac}`)
  }
  if (link === undefined) {
    commands.push(`tuntap add dev ${tap} mode tap multi_queue vnet_hdr`)
  }
  if (link?.master !== bridge || !link.flags.includes('UP')) {
    commands.push(`link set ${tap} master ${bridge} up`)
  }
  return commands
}

/** Whether an interface has the name that `tapDevice` gives to a network's. */
const isTapDevice = (name: string): boolean => /^mt-[a-z0-9]{12}$/.test(name)

/** The sysctls of a network's devices: path under `/proc/sys/net` → value. */
export function sysctlsOf(id: string): Readonly<Record<string, number>> {
  const [bridge, tap] = [bridgeDevice(id), tapDevice(id)]
  return {
    [`ipv4/conf/${bridge}/forwarding`]: 1,
    [`ipv4/conf/${bridge}/proxy_arp`]: 1,
    // The default delays each response by up to 0.8 s.
    [`ipv4/neigh/${bridge}/proxy_delay`]: 0,
    // Containers that started before the bridge got its MAC address learn the new one.
    [`ipv4/conf/${bridge}/arp_notify`]: 1,
    // The rules cover IPv4 only, so the host must not have a link-local address on the network.
    [`ipv6/conf/${bridge}/disable_ipv6`]: 1,
    [`ipv6/conf/${tap}/disable_ipv6`]: 1,
  }
}
