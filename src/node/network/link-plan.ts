// The `ip` commands that complete the engine's bridges: MAC address and TAP device. Pure.
import { bridgeDevice, bridgeMac, tapDevice } from '#model/network.ts'
import type { HostLink } from '#platform/kernel/interfaces.ts'

/** Lists the TAP devices that have another owner or none, as after a change of the ingress's user. */
export const tapsOfOthers = (links: readonly HostLink[], uid: number): string[] =>
  links.flatMap(({ name, owner }) => (isTapDevice(name) && owner !== uid ? name : []))

/** A network whose bridge the engine has created. */
export interface WantedLinks {
  readonly id: string
  readonly subnet: string
  readonly gateway: string
  readonly vips: readonly string[]
}

/** The bridge of the node's tasks, or of those that have only internal networks. The engine sets it up. */
export interface TaskBridgeLink {
  readonly device: string
  readonly gateway: string
  readonly prefixLength: number
}

/** Marks a bridge that replaces a deleted one. The engine does not remove it with its network. */
const restoredAlias = 'restored-by-meshd'

/**
 * Returns the commands for `ip -batch` that lead from the current links to the wanted ones.
 *
 * @param tapOwner - The uid of the ingress.
 */
export function planLinks(
  networks: readonly WantedLinks[],
  links: readonly HostLink[],
  tapOwner = 0,
  taskBridges: readonly TaskBridgeLink[] = [],
): string[] {
  const byName = new Map(links.map((link) => [link.name, link]))

  // Delete the TAP devices and the restored bridges that are no longer needed.
  const taps = new Set(networks.map(({ id }) => tapDevice(id)))
  const commands = links
    .filter(({ name }) => isTapDevice(name) && !taps.has(name))
    .map(({ name }) => `link delete ${name}`)
  const bridges = new Set([
    ...networks.map(({ id }) => bridgeDevice(id)),
    ...taskBridges.map(({ device }) => device),
  ])
  for (const { name, alias } of links) {
    if (alias !== restoredAlias || bridges.has(name)) continue
    if (!hasContainers(name, links)) commands.push(`link delete ${name}`)
  }

  // Complete the bridge of each network, and restore it if it was deleted.
  for (const { id } of networks) {
    const bridge = bridgeDevice(id)
    const tap = tapDevice(id)
    const detached = links.filter(({ master, alias }) => !master && alias === bridge)
    // Without containers, the engine may be removing the network.
    if (!byName.has(bridge) && detached.length === 0) continue
    if (!byName.has(bridge)) {
      commands.push(
        `link add ${bridge} type bridge`,
        `link set ${bridge} alias ${restoredAlias} up`,
      )
    }

    const ports = links.filter(({ name, master }) => master === bridge && name !== tap)
    commands.push(
      ...deviceCommands(id, byName, tapOwner),
      ...detached.map(({ name }) => `link set ${name} master ${bridge}`),
      ...[...ports, ...detached].flatMap((port) => portCommands(port, bridge)),
    )
  }

  return [...commands, ...taskBridges.flatMap((bridge) => taskBridgeCommands(bridge, links))]
}

/**
 * Returns the `ip` commands that restore a task bridge, its address and its ports. The alias of a
 * port also has the bridge's MAC address, which its container keeps in its ARP cache.
 */
function taskBridgeCommands(
  { device, gateway, prefixLength }: TaskBridgeLink,
  links: readonly HostLink[],
): string[] {
  const bridge = links.find(({ name }) => name === device)
  const detached = links.filter(({ master, alias }) => !master && alias?.startsWith(`${device}/`))
  const mac = bridge?.mac ?? detached[0]?.alias?.slice(device.length + 1)
  // Without containers, the network is removed, and created again for the next task.
  if (mac === undefined) return []

  const commands: string[] = []
  if (bridge === undefined) {
    commands.push(
      `link add ${device} address ${mac} type bridge`,
      `link set ${device} alias ${restoredAlias}`,
    )
  }

  const ports = links.filter(({ master }) => master === device)
  // The engine may still be setting up a bridge without ports.
  if (ports.length + detached.length === 0) return []
  if (bridge?.addresses.includes(gateway) !== true) {
    commands.push(`address add ${gateway}/${prefixLength} broadcast + dev ${device}`)
  }
  if (bridge?.isUp !== true) commands.push(`link set ${device} up`)

  const portAlias = `${device}/${mac}`
  return [
    ...commands,
    ...detached.map(({ name }) => `link set ${name} master ${device}`),
    ...ports.flatMap(({ name, alias }) =>
      alias === portAlias ? [] : `link set ${name} alias ${portAlias}`,
    ),
  ]
}

function portCommands({ name, alias, isHairpin }: HostLink, bridge: string): string[] {
  const commands: string[] = []
  // With br_netfilter, a task's packet to its own VIP is bridged back to the port it came from.
  if (!isHairpin) commands.push(`link set ${name} type bridge_slave hairpin on`)
  // If the bridge is deleted, nothing else shows which one the container was on.
  if (alias === undefined) commands.push(`link set ${name} alias ${bridge}`)
  return commands
}

function deviceCommands(
  id: string,
  links: ReadonlyMap<string, HostLink>,
  tapOwner: number,
): string[] {
  const bridge = bridgeDevice(id)
  const tap = tapDevice(id)
  const link = links.get(tap)
  const commands: string[] = []
  if (links.get(bridge)?.mac !== bridgeMac) {
    commands.push(`link set ${bridge} address ${bridgeMac}`)
  }
  if (link === undefined) {
    // Without an owner, every user could attach to it.
    commands.push(`tuntap add dev ${tap} mode tap user ${tapOwner} multi_queue vnet_hdr`)
  }
  if (link?.master !== bridge || !link.isUp || link.usesArp) {
    // Nothing answers ARP for a waiting VIP; see `routedSynChain`.
    commands.push(`link set ${tap} master ${bridge} arp off up`)
  }
  // With br_netfilter, a SYN that has waited in the ingress is bridged back to it for a remote task.
  if (link?.isHairpin !== true) commands.push(`link set ${tap} type bridge_slave hairpin on`)
  return commands
}

/** Lists the networks whose bridge or TAP device is missing, or is not set up yet. */
export function incompleteNetworks(
  networks: readonly WantedLinks[],
  links: readonly HostLink[],
): WantedLinks[] {
  const byName = new Map(links.map((link) => [link.name, link]))
  return networks.filter(({ id }) => deviceCommands(id, byName, 0).length > 0)
}

/** Whether a bridge has a port other than its TAP device. */
export const hasContainers = (bridge: string, links: readonly HostLink[]): boolean =>
  links.some(({ master, name }) => master === bridge && !isTapDevice(name))

/** Whether an interface has the name that `bridgeDevice` gives to a network's. */
export const isBridgeDevice = (name: string): boolean => /^mb-[a-z0-9]{12}$/.test(name)

/** Whether an interface has the name that `tapDevice` gives to a network's. */
const isTapDevice = (name: string): boolean => /^mt-[a-z0-9]{12}$/.test(name)

/** The sysctls of a network's devices: path under `/proc/sys/net` → value. */
export function sysctlsOf(id: string): Readonly<Record<string, number>> {
  const bridge = bridgeDevice(id)
  const tap = tapDevice(id)
  return {
    [`ipv4/conf/${bridge}/forwarding`]: 1,
    [`ipv4/conf/${bridge}/proxy_arp`]: 1,
    // The main table has no route to the bridge, so a strict reverse path check would fail. The
    // kernel takes the higher of this value and that of `all`. The rules check sources instead.
    [`ipv4/conf/${bridge}/rp_filter`]: 2,
    // A loose check still needs some route, which the packet's mark then selects.
    [`ipv4/conf/${bridge}/src_valid_mark`]: 1,
    // The default delays each response by up to 0.8 s.
    [`ipv4/neigh/${bridge}/proxy_delay`]: 0,
    // Containers that started before the bridge got its MAC address learn the new one.
    [`ipv4/conf/${bridge}/arp_notify`]: 1,
    // The rules cover IPv4 only, so the host must not have a link-local address on the network.
    [`ipv6/conf/${bridge}/disable_ipv6`]: 1,
    [`ipv6/conf/${tap}/disable_ipv6`]: 1,
  }
}
