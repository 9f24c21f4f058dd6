// What aliases need of the kernel.
import { existsSync } from 'node:fs'
import { isIPv4 } from 'node:net'
import { formatHostPort } from '#mesh/base/host-port.ts'
import { isInSubnet } from '#mesh/base/ip-address.ts'
import { isAliasTarget } from '#model/edge/listen.ts'
import {
  listAddresses,
  listLinks,
  pinAddress,
  removeAddress,
  setLinkDown,
} from '#platform/kernel/interfaces.ts'
import { inNetworkNamespace } from '#platform/kernel/network-namespace.ts'
import { openPacketSocket } from '#platform/kernel/packet-socket.ts'
import { hostEvents, type HostEvents } from '#platform/runtime/host-watch.ts'
import { neighbourFrames } from '../addresses/neighbour-frames.ts'
import { probe } from '../agent/port-probe.ts'
import { Firewall } from '../network/firewall.ts'
import { runCommand } from '../network/host-command.ts'
import {
  aliasRules,
  exceptionsOf,
  internalAddressesOf,
  planExceptions,
  translationsOf,
  type AliasAddress,
  type EdgeLocation,
} from './alias-rules.ts'
import type { Placeholder } from './placeholders.ts'

/** The kernel operations that aliases need. They throw the error of the kernel or of a program. */
export interface AliasHost {
  readonly events: HostEvents
  /** Makes the firewall's rules and the internal entry points' address match. */
  setRules(addresses: readonly AliasAddress[], edge: EdgeLocation): Promise<void>
  /** Moves a placeholder's addresses to the host's side of its bridge, and announces them. */
  takeAddresses(placeholder: Placeholder): void
  /** Removes all addresses of aliases, except those of the given placeholders that still run. */
  keepAddresses(placeholders: readonly Placeholder[]): void
  /** Whether the first TCP port of an address accepts a connection. */
  accepts(address: AliasAddress, edge: EdgeLocation): Promise<boolean>
}

const loopbackIndex = 1
const iptablesByFamily = [
  ['ip', 'iptables'],
  ['ip6', 'ip6tables'],
] as const

const isPinnedOn = (link: number, address: string): boolean =>
  listAddresses().some((it) => it.isPinned && it.link === link && it.address === address)

/** Returns the `AliasHost` of this network namespace. */
export function systemAliasHost(): AliasHost {
  const firewall = new Firewall(runCommand)
  return {
    events: hostEvents('addresses', 'nftables'),
    takeAddresses,

    async setRules(addresses, edge) {
      firewall.verify()
      await firewall.apply(aliasRules(addresses, edge))

      const wanted = new Set(internalAddressesOf(edge))
      const pinned = listAddresses().filter((it) => it.isPinned && it.link === loopbackIndex)
      const present = new Set(pinned.map(({ address }) => address).filter(isAliasTarget))
      for (const address of wanted.difference(present)) pinAddress(loopbackIndex, address)
      for (const address of present.difference(wanted)) removeAddress(loopbackIndex, address)
      await syncExceptions(addresses, edge)
    },

    keepAddresses(placeholders) {
      const running = placeholders.filter(({ pid }) => existsSync(`/proc/${pid}`))
      const kept = new Set(running.flatMap((it) => it.addresses))
      for (const { isPinned, link, address, prefixLength } of listAddresses()) {
        const isKept = kept.has(address) || isAliasTarget(address)
        if (isPinned && !isKept) removeAddress(link, address, prefixLength)
      }
    },

    async accepts(from, edge) {
      const port = translationsOf(from, edge).find(({ protocol }) => protocol === 'tcp')?.port
      return port !== undefined && (await probe(formatHostPort({ host: from.address, port })))
    },
  }
}

async function syncExceptions(
  addresses: readonly AliasAddress[],
  edge: EdgeLocation,
): Promise<void> {
  for (const [family, program] of iptablesByFamily) {
    for (const exceptions of exceptionsOf(family, addresses, edge)) {
      const run = (line: string) =>
        runCommand(program, `-w 5 -t ${exceptions.table} ${line}`.split(' '))
      const listing = await run(`-S ${exceptions.chain}`)
      // Without the program or the table, nothing is dropped there.
      if (listing.error !== null) continue
      for (const change of planExceptions(exceptions, listing.output)) {
        const { error } = await run(change)
        if (error !== null) throw new Error(error)
      }
    }
  }
}

function takeAddresses({ pid, device, addresses }: Placeholder): void {
  const bridge = listLinks().find(({ name }) => name === device)
  if (bridge === undefined) throw new Error(`the host has no bridge ${device}`)

  // The link goes down too, because Engine 28 announces a new container's address for some seconds.
  const wasInside = inNetworkNamespace(pid, () => {
    const found = listAddresses().filter(({ address }) => addresses.includes(address))
    for (const { link, address, prefixLength } of found) removeAddress(link, address, prefixLength)
    for (const { link } of found) setLinkDown(link)
    return found.length > 0
  })

  for (const address of addresses) {
    if (!wasInside && isPinnedOn(bridge.index, address)) continue
    pinAddress(bridge.index, address, gatewayPrefixLength(bridge.index, address))

    // The neighbours remember the MAC address of Traefik, or of the placeholder.
    const { announcement, responses } = neighbourFrames(address, bridge.mac, address)
    using socket = openPacketSocket(bridge.index, responses, () => {})
    socket.send(announcement)
  }
}

/**
 * Returns the prefix length of the bridge's own IPv4 address in the subnet of `address`. With that length,
 * `address` is a secondary address, which the host dials from the gateway. Otherwise the host would dial from
 * `address` itself, and the engine would drop the replies: see `destinationFromHost`.
 */
function gatewayPrefixLength(bridge: number, address: string): number | undefined {
  const own = listAddresses().filter((it) => it.link === bridge && isIPv4(it.address))
  return own.find((it) => isInSubnet(address, `${it.address}/${it.prefixLength}`))?.prefixLength
}
