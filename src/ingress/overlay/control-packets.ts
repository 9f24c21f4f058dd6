// The ARP (RFC 826) and ICMP (RFC 792) packets that the overlay creates or changes. All of them are
// TAP frames, laid out as in `packet.ts`, and start at offset 0 of their buffer.

import {
  etherType,
  field,
  ipHeaderBytes,
  ipProtocol,
  isFirstFragment,
  hasBytes,
  mac,
  minIpHeaderBytes,
  read16,
  read32,
  setContainerMac,
} from './packet.ts'

/** The offsets of an ARP packet's fields, from the start of its frame. */
const arp = {
  operation: 30,
  senderMac: 32,
  sender: 38,
  targetMac: 42,
  target: 48,
  end: 52,
} as const
/** The hardware and protocol types and their lengths, for IPv4 on Ethernet. */
const arpPrefix = Uint8Array.of(0, 1, 8, 0, 6, 4)
const arpOperation = { request: 1, reply: 2 } as const
const macBytes = 6
const broadcastMac = new Uint8Array(macBytes).fill(0xff)

const icmpHeaderBytes = 8
/** An ICMP error quotes the IP header and this much of the payload. */
const quotedPayloadBytes = 8
const destinationUnreachable = 3
const hostUnreachable = 1
/**
 * The ICMP types that report errors: destination unreachable, source quench, redirect, time
 * exceeded and parameter problem.
 */
const icmpErrorTypes: readonly number[] = [3, 4, 5, 11, 12]
const icmpRedirect = 5

/**
 * Returns the address that an ARP request looks for. Null for any other frame, and for probes and
 * announcements (RFC 5227), to which a reply would claim an address conflict.
 */
export function arpTarget(bytes: Uint8Array, length: number): number | null {
  if (length < arp.end || !hasBytes(bytes, field.payload, arpPrefix)) return null
  if (read16(bytes, arp.operation) !== arpOperation.request) return null
  const sender = read32(bytes, arp.sender)
  const target = read32(bytes, arp.target)
  return sender === 0 || sender === target ? null : target
}

/** Returns the reply to an ARP request for a container on another node. */
export function arpReply(request: Uint8Array): Uint8Array {
  const requester = request.subarray(arp.senderMac, arp.senderMac + macBytes)
  const frame = arpFrame(arpOperation.reply, requester)
  setContainerMac(frame, field.sourceMac, read32(request, arp.target))
  setContainerMac(frame, arp.senderMac, read32(request, arp.target))
  frame.writeInt32BE(read32(request, arp.target), arp.sender)
  frame.set(requester, arp.targetMac)
  frame.writeInt32BE(read32(request, arp.sender), arp.target)
  return frame
}

/** Returns an ARP request on behalf of the bridge. The reply updates the host's neighbour table. */
export function bridgeArpRequest(gateway: number, target: number): Uint8Array {
  const frame = arpFrame(arpOperation.request, broadcastMac)
  frame.set(mac.bridge, arp.senderMac)
  frame.writeInt32BE(gateway, arp.sender)
  frame.writeInt32BE(target, arp.target)
  return frame
}

function arpFrame(operation: number, destination: Uint8Array): Buffer {
  const frame = ethernetFrame(arp.end, etherType.arp, destination)
  frame.set(arpPrefix, field.payload)
  frame.writeUInt16BE(operation, arp.operation)
  return frame
}

function ethernetFrame(length: number, type: number, destination: Uint8Array): Buffer {
  const frame = Buffer.alloc(length)
  frame.set(destination, field.destinationMac)
  frame.set(mac.remote, field.sourceMac)
  frame.writeUInt16BE(type, field.etherType)
  return frame
}

/**
 * Returns an ICMP host unreachable for a valid IPv4 frame, or null if RFC 1122 §3.2.2 forbids one.
 *
 * It is addressed to the bridge, so that conntrack translates it for a client of a virtual IP. Its
 * source is the unreachable address, because the host drops packets from its own addresses.
 */
export function hostUnreachableFor(packet: Uint8Array): Uint8Array | null {
  if (!isFirstFragment(packet, 0) || icmpErrorType(packet) !== null) return null
  const totalBytes = read16(packet, field.totalLength)
  const quotedBytes = Math.min(totalBytes, ipHeaderBytes(packet, 0) + quotedPayloadBytes)
  const icmp = field.payload + minIpHeaderBytes
  const frame = ethernetFrame(icmp + icmpHeaderBytes + quotedBytes, etherType.ipv4, mac.bridge)
  frame[field.payload] = 0x45
  frame.writeUInt16BE(frame.length - field.payload, field.totalLength)
  frame[field.ttl] = 64
  frame[field.protocol] = ipProtocol.icmp
  frame.writeInt32BE(read32(packet, field.destination), field.source)
  frame.writeInt32BE(read32(packet, field.source), field.destination)
  setChecksum(frame, field.ipChecksum, field.payload, icmp)
  frame.set([destinationUnreachable, hostUnreachable], icmp)
  frame.set(packet.subarray(field.payload, field.payload + quotedBytes), icmp + icmpHeaderBytes)
  setChecksum(frame, icmp + 2, icmp, frame.length)
  return frame
}

/**
 * If a valid IPv4 frame is an ICMP error, replaces its source with the destination of the packet
 * that it quotes. This lets an error from the gateway address, which every node has, reach another
 * node. A redirect concerns only the local bridge, and stays as it is.
 */
export function useQuotedDestinationAsSource(packet: Uint8Array): void {
  const type = icmpErrorType(packet)
  if (type === null || type === icmpRedirect) return
  const icmp = field.payload + ipHeaderBytes(packet, 0)
  const quotedEnd = icmp + icmpHeaderBytes + minIpHeaderBytes
  if (quotedEnd > field.payload + read16(packet, field.totalLength)) return
  packet.copyWithin(field.source, quotedEnd - 4, quotedEnd)
  setChecksum(packet, field.ipChecksum, field.payload, icmp)
}

function icmpErrorType(packet: Uint8Array): number | null {
  if (packet[field.protocol] !== ipProtocol.icmp || !isFirstFragment(packet, 0)) return null
  const headerBytes = ipHeaderBytes(packet, 0)
  if (read16(packet, field.totalLength) === headerBytes) return null
  const type = packet[field.payload + headerBytes] ?? 0
  return icmpErrorTypes.includes(type) ? type : null
}

/** Stores the Internet checksum (RFC 1071) of the bytes from `start` to `end` at offset `at`. */
function setChecksum(bytes: Uint8Array, at: number, start: number, end: number): void {
  bytes.fill(0, at, at + 2)
  let sum = 0
  for (let next = start; next < end; next++) {
    sum += (bytes[next] ?? 0) << ((next - start) % 2 === 0 ? 8 : 0)
  }
  while (sum > 0xffff) sum = (sum & 0xffff) + (sum >>> 16)
  bytes.set([~sum >>> 8, ~sum], at)
}
