// The Ethernet frames that probe and announce an address: ARP (RFC 826, RFC 5227) and NDP (RFC 4861).
import { ipToBytes } from '#mesh/base/ip-address.ts'
import { formatMac } from '#platform/kernel/interfaces.ts'
import type { FrameFilter } from '#platform/kernel/packet-socket.ts'

const etherTypes = { arp: 0x0806, ipv6: 0x86dd } as const
const ICMPV6 = 58
const ndpTypes = { solicitation: 135, advertisement: 136 } as const
const ipv6MulticastPrefix = 0x3333
const overrideFlag = 0x20
/** The option types of the source's and of the target's link-layer address. */
const ndpOptions = { source: 1, target: 2 } as const
const allNodes = ipToBytes('ff02::1')
/** The byte offsets of ARP and NDP fields in an Ethernet frame. */
const offsets = {
  arpOperation: 21,
  arpSender: 28,
  arpTarget: 38,
  nextHeader: 20,
  type: 54,
  target: 62,
} as const
const arpRequestOperation = 1

/** The ARP or NDP frames and frame filters for one address on one interface. */
export interface NeighbourFrames {
  /** Requests a response from every machine that has the address. No cache changes its entry for it. */
  readonly probe: Buffer
  /** Makes the neighbours that know the address send its traffic to this interface. */
  readonly announcement: Buffer
  /** Matches the responses to `probe`, and announcements. */
  readonly responses: FrameFilter
  /** Matches the requests of neighbours. For IPv4, it also matches announcements. */
  readonly requests: FrameFilter
}

/**
 * Builds the frames and filters for an address: ARP for IPv4, and NDP for IPv6.
 *
 * @param linkAddress - The interface's own address. A solicitation from `::` would make each
 *   responder advertise to all nodes, and so take the clients from the holder.
 */
export function neighbourFrames(
  address: string,
  mac: string,
  linkAddress: string,
): NeighbourFrames {
  const target = ipToBytes(address)
  const own = Buffer.from(mac.replaceAll(':', ''), 'hex')
  const targetAt = (offset: number) =>
    Array.from(target, (byte, at) => [offset + at, byte] as const)

  if (target.length === 4) {
    return {
      probe: arpRequest(own, new Uint8Array(4), target),
      announcement: arpRequest(own, target, target),
      responses: { etherType: etherTypes.arp, bytes: targetAt(offsets.arpSender) },
      requests: {
        etherType: etherTypes.arp,
        bytes: [[offsets.arpOperation, arpRequestOperation], ...targetAt(offsets.arpTarget)],
      },
    }
  }

  const solicitedNode = ipToBytes('ff02::1:ff00:0')
  solicitedNode.set(target.subarray(13), 13)
  const message = (type: number, flags: number, option: number): Buffer =>
    Buffer.from([type, 0, 0, 0, flags, 0, 0, 0, ...target, option, 1, ...own])
  const solicitation = message(ndpTypes.solicitation, 0, ndpOptions.source)
  const advertisement = message(ndpTypes.advertisement, overrideFlag, ndpOptions.target)

  const filterOf = (type: number): FrameFilter => ({
    etherType: etherTypes.ipv6,
    bytes: [[offsets.nextHeader, ICMPV6], [offsets.type, type], ...targetAt(offsets.target)],
  })
  return {
    probe: multicastIcmp(own, ipToBytes(linkAddress), solicitedNode, solicitation),
    announcement: multicastIcmp(own, target, allNodes, advertisement),
    responses: filterOf(ndpTypes.advertisement),
    requests: filterOf(ndpTypes.solicitation),
  }
}

/** Returns the MAC address of a frame's sender. */
export const senderOf = (frame: Buffer): string => formatMac(frame.subarray(6, 12))

/** Whether a frame is an ARP announcement. Two holders that responded to those would never stop. */
export const isArpAnnouncement = (frame: Buffer): boolean =>
  frame.readUInt16BE(12) === etherTypes.arp &&
  frame.readUInt32BE(offsets.arpSender) === frame.readUInt32BE(offsets.arpTarget)

/** Whether a frame that matches `responses` is an announcement. A program sends it, whereas a kernel responds. */
export const isAnnouncement = (frame: Buffer): boolean =>
  isArpAnnouncement(frame) || frame.readUInt16BE(0) === ipv6MulticastPrefix

const ethernet = (to: Iterable<number>, from: Buffer, type: number, body: number[]): Buffer =>
  Buffer.from([...to, ...from, type >> 8, type & 0xff, ...body])

function arpRequest(mac: Buffer, sender: Uint8Array, target: Uint8Array): Buffer {
  // Ethernet, IPv4, the lengths of their addresses, and the operation.
  const header = [0, 1, 8, 0, 6, 4, 0, 1]
  const body = [...header, ...mac, ...sender, ...new Uint8Array(6), ...target]
  return ethernet(Buffer.alloc(6, 0xff), mac, etherTypes.arp, body)
}

function multicastIcmp(
  mac: Buffer,
  source: Uint8Array,
  group: Uint8Array,
  message: Buffer,
): Buffer {
  const pseudoHeader = [...source, ...group, 0, 0, 0, message.length, 0, 0, 0, ICMPV6]
  message.writeUInt16BE(checksum(Buffer.from([...pseudoHeader, ...message])), 2)
  // Receivers require the hop limit 255.
  const header = [0x60, 0, 0, 0, 0, message.length, ICMPV6, 255, ...source, ...group]
  return ethernet([0x33, 0x33, ...group.subarray(12)], mac, etherTypes.ipv6, [
    ...header,
    ...message,
  ])
}

/** The Internet checksum (RFC 1071) of an even number of bytes. */
function checksum(bytes: Buffer): number {
  let sum = 0
  for (let at = 0; at < bytes.length; at += 2) sum += bytes.readUInt16BE(at)
  return 0xffff - (sum % 0xffff || 0xffff)
}
