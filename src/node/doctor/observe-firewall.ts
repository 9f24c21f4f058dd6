// Finds out which firewall manages this machine, so that a remedy can name its commands.
import { networkInterfaces } from 'node:os'
import { isInRanges, parseIpRange } from '#mesh/base/ip-address.ts'
import type { FirewallObservation } from '#model/diagnosis/observations.ts'
import { bridgeDevice } from '#model/network.ts'
import { nodesOf } from '#model/node.ts'
import { callFirewalld, findBinding, readActiveZones, zoneEntryOf } from '../network/firewalld.ts'
import { runCommand } from '../network/host-command.ts'
import type { ObservedParts } from './node-parts.ts'

/** The zones of firewalld whose target is ACCEPT, unless the operator has changed that. */
const openZones = new Set(['docker', 'trusted', 'meshd-bridges'])

/**
 * Finds out which firewall manages this machine, and for firewalld the zones of clients, peers and
 * bridges. Returns undefined if neither firewalld nor ufw is active.
 */
export async function observeFirewall(
  parts: ObservedParts,
): Promise<FirewallObservation | undefined> {
  const zones = await readActiveZones(runCommand)
  if (zones === null) {
    const { output } = await runCommand('iptables', ['-w', '1', '-S', 'ufw-before-input'])
    return output.includes('-j ufw-user-input') ? { name: 'ufw' } : undefined
  }

  const { result } = await callFirewalld(runCommand, 'getDefaultZone')
  const defaultZone = typeof result === 'string' ? result : 'public'
  const nodes = nodesOf(parts.view().catalog)
  const own = nodes.find(({ id }) => id === parts.node.self)?.address
  const [uplink = ''] =
    Object.entries(networkInterfaces()).find(([, addresses]) =>
      addresses?.some(({ address }) => address === own),
    ) ?? []
  const clientZone = findBinding(zones, uplink)?.zone ?? defaultZone

  const sourcesOf = (zone: string) =>
    zones[zone]?.sources.flatMap((source) => parseIpRange(source) ?? []) ?? []
  const zoneOfPeer = (address: string): string =>
    Object.keys(zones).find((zone) => isInRanges(address, sourcesOf(zone))) ?? clientZone
  const peers = nodes.filter(({ id }) => id !== parts.node.self)

  const closedBridges = (parts.networks()?.networks ?? [])
    .filter(({ endpoints }) => endpoints.some(({ node }) => node === parts.node.self))
    .map(({ id }) => bridgeDevice(id))
    .map(
      (device) => findBinding(zones, device) ?? { zone: defaultZone, entry: zoneEntryOf(device) },
    )
    .filter(({ zone }) => !openZones.has(zone))

  return {
    name: 'firewalld',
    clientZone,
    peerZones: [...new Set(peers.map(({ address }) => zoneOfPeer(address)))],
    bridgeZone: 'docker' in zones ? 'docker' : 'trusted',
    closedBridges,
  }
}
