// What floating addresses need of the kernel.
import { createReadStream } from 'node:fs'
import { createInterface } from 'node:readline'
import { SerialQueue } from '#mesh/base/fifo.ts'
import { ipToBytes } from '#mesh/base/ip-address.ts'
import {
  findRouter,
  leaseAddress,
  listAddresses,
  listLinks,
  removeAddress,
} from '#platform/kernel/interfaces.ts'
import { openPacketSocket } from '#platform/kernel/packet-socket.ts'
import { hostEvents, type HostEvents } from '#platform/runtime/host-watch.ts'
import { Firewall } from '../network/firewall.ts'
import { runCommand } from '../network/host-command.ts'
import type { Ruleset } from '../network/nft-script.ts'
import { isAnnouncement, isArpAnnouncement, neighbourFrames, senderOf } from './neighbour-frames.ts'
import type { HostLinks, SegmentLink } from './placement.ts'

/**
 * A packet socket that probes for one floating address and announces it on the segment. Its methods
 * return false if they could not send.
 */
export interface SegmentSocket extends Disposable {
  readonly isOpen: boolean
  probe(): boolean
  announce(): boolean
}

/** Gets the MAC address of each machine that responds for the address, or announces it. */
export type ResponseListener = (mac: string, isAnnouncement: boolean) => void

/**
 * The kernel operations that floating addresses need. Its synchronous methods throw `KernelError`.
 */
export interface AddressHost {
  /** Reports when the result of `read` may have changed. */
  readonly events: HostEvents
  read(): HostLinks
  /** Adds or renews an address on the interface with the index `link`. */
  lease(link: number, address: string): void
  remove(link: number, address: string): void
  open(link: SegmentLink, address: string, onResponse: ResponseListener): SegmentSocket
  /** Calls `onRequest` whenever a neighbour resolves the address. */
  watchRequests(link: SegmentLink, address: string, onRequest: () => void): Disposable
  /**
   * Sends the TCP segments for `address` that belong to no connection of this machine to the neighbour `to`.
   * Null ends that. It rejects with nft's message.
   */
  forward(address: string, to: string | null): Promise<void>
  /** Whether a TCP connection to `address` may still carry data. It never rejects. */
  hasConnections(address: string): Promise<boolean>
}

/**
 * Destinations with which to look up the default routers. They are documentation addresses (RFC
 * 5737, RFC 3849), which only a default route matches.
 */
const internetHosts = ['192.0.2.1', '2001:db8::1']

/** Returns the `AddressHost` of this network namespace. */
export function systemAddressHost(): AddressHost {
  const firewall = new Firewall(runCommand)
  const forwarded = new Map<string, string>()
  const changes = new SerialQueue()

  return {
    events: hostEvents('addresses', 'routes'),
    read: () => ({
      links: listLinks(),
      addresses: listAddresses(),
      routers: internetHosts.flatMap((host) => findRouter(host) ?? []),
    }),
    lease: leaseAddress,
    remove: removeAddress,

    open(link, address, onResponse) {
      const { probe, announcement, responses } = neighbourFrames(address, link.mac, link.address)
      const socket = openPacketSocket(link.index, responses, (frame) =>
        onResponse(senderOf(frame), isAnnouncement(frame)),
      )
      return {
        get isOpen() {
          return socket.isOpen
        },
        probe: () => socket.send(probe),
        announce: () => socket.send(announcement),
        [Symbol.dispose]: () => socket[Symbol.dispose](),
      }
    },

    watchRequests(link, address, onRequest) {
      const { requests } = neighbourFrames(address, link.mac, link.address)
      return openPacketSocket(link.index, requests, (frame) => {
        if (!isArpAnnouncement(frame)) onRequest()
      })
    },

    async forward(address, to) {
      if (to === null) forwarded.delete(address)
      else forwarded.set(address, to)
      await changes.run(() => firewall.apply(handoverRules(forwarded)))
    },
    hasConnections,
  }
}

/**
 * Builds the nftables rules that pass the segments of unknown TCP connections to an address's
 * previous holder. Without these rules, the new holder would reset each connection that began at
 * the previous one, also in the middle of its handshake. `dup` changes only the MAC addresses and
 * the hop limit, and the previous holder replies directly. It does not drop a packet at the hop
 * limit, so the rule must end a loop.
 */
function handoverRules(forwarded: ReadonlyMap<string, string>): Ruleset {
  const tableOf = (family: 'ip' | 'ip6', hopLimit: string): Ruleset => {
    const rules = [...forwarded]
      .filter(([address]) => address.includes(':') === (family === 'ip6'))
      .map(
        ([address, to]) =>
          `${family} daddr ${address} ${family} ${hopLimit} > 1 tcp flags & syn == 0 ct state invalid,new dup to ${to} drop`,
      )
    const prerouting = { hook: 'type filter hook prerouting priority -150', rules }
    return {
      [`${family} mesh_handover`]: rules.length > 0 ? { sets: {}, chains: { prerouting } } : null,
    }
  }
  return { ...tableOf('ip', 'ttl'), ...tableOf('ip6', 'hoplimit') }
}

/**
 * Matches the TCP states in `/proc/net/tcp` that may still carry data: `ESTABLISHED`, `SYN_RECV`,
 * `FIN_WAIT1`, `CLOSE_WAIT`, `LAST_ACK` and `CLOSING`.
 */
const openStates = '0[13489B]'

/**
 * Whether `/proc/net` lists an open TCP connection with this local address. Its tables have each
 * 32-bit word in host byte order, and a dual-stack socket has a mapped address.
 */
async function hasConnections(address: string): Promise<boolean> {
  const hex = Buffer.from(ipToBytes(address)).swap32().toString('hex').toUpperCase()
  const row = new RegExp(String.raw`^ *\d+: (?:0{16}FFFF0000)?${hex}:\S+ \S+ ${openStates} `)
  for (const table of ['tcp6', 'tcp']) {
    const input = createReadStream(`/proc/net/${table}`, 'latin1')
    try {
      for await (const line of createInterface({ input })) if (row.test(line)) return true
    } catch (error) {
      // A kernel without IPv6 has no such table.
      if ((error as NodeJS.ErrnoException).code !== 'ENOENT') return true
    } finally {
      input.destroy()
    }
  }
  return false
}
