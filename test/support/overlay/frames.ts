// Builds TAP frames and network tables for tests. It shares no code with the parser under test.

import { nodeId, type NodeId } from '#mesh/base/ids.ts'
import type { EndpointState, NetworkEndpoint, OverlayNetwork } from '#wire/tables/network-table.ts'

export const testNodes = {
  self: nodeId('a'.repeat(25)),
  peer: nodeId('b'.repeat(25)),
  third: nodeId('c'.repeat(25)),
}

export const endpointAt = (
  node: NodeId,
  address: string,
  state: EndpointState = 'ready',
): NetworkEndpoint => ({ id: `task-${address}`, node, address, state, names: [] })

/** A network whose subnet is `<prefix>.0/24`, with the gateway `<prefix>.1`. */
export const networkOf = (
  name: string,
  prefix: string,
  members: Partial<OverlayNetwork>,
): OverlayNetwork => ({
  id: name.padEnd(25, '0'),
  name,
  subnet: `${prefix}.0/24`,
  gateway: `${prefix}.1`,
  isInternal: false,
  isAttachable: false,
  ranges: [],
  endpoints: [],
  services: [],
  ...members,
})

export const ipBytes = (address: string): Buffer => Buffer.from(address.split('.').map(Number))
export const macBytes = (mac: string): Buffer => Buffer.from(mac.replaceAll(':', ''), 'hex')

/** The Internet checksum. It is 0 over data that contains its correct checksum. */
export function checksumOf(bytes: Uint8Array): number {
  const padded = Buffer.concat([bytes, Buffer.alloc(bytes.length % 2)])
  let sum = 0
  for (let at = 0; at < padded.length; at += 2) sum += padded.readUInt16BE(at)
  return 0xffff - (sum % 0xffff || 0xffff)
}

export interface TestPacket {
  readonly from: string
  readonly to: string
  /** Default: UDP. */
  readonly protocol?: number
  /** What follows the IP header. Default: an empty UDP datagram. */
  readonly body?: Uint8Array
}

export function udpDatagram(sourcePort: number, destinationPort: number, text = ''): Buffer {
  const datagram = Buffer.concat([Buffer.alloc(8), Buffer.from(text)])
  datagram.writeUInt16BE(sourcePort, 0)
  datagram.writeUInt16BE(destinationPort, 2)
  datagram.writeUInt16BE(datagram.length, 4)
  return datagram
}

export function ipPacket({
  from,
  to,
  protocol = 17,
  body = udpDatagram(1, 2),
}: TestPacket): Buffer {
  const start = Buffer.from([0x45, 0, 0, 0, 0, 0, 0, 0, 64, protocol, 0, 0])
  const packet = Buffer.concat([start, ipBytes(from), ipBytes(to), body])
  packet.writeUInt16BE(packet.length, 2)
  packet.writeUInt16BE(checksumOf(packet.subarray(0, 20)), 10)
  return packet
}

/** A TAP frame without offloads. `macs` are the 12 bytes of destination and source. */
export const tapFrame = (macs: Uint8Array, payload: Uint8Array, etherType = 0x0800): Buffer =>
  Buffer.concat([Buffer.alloc(10), macs, Buffer.from([etherType >> 8, etherType & 255]), payload])

/** The payload of a PACKET frame. */
export const peerFrame = (networkId: string, packet: TestPacket): Buffer =>
  tapFrame(Buffer.from(networkId.slice(0, 12)), ipPacket(packet))

/** Adds the header of the packet protocol. */
export function withHeader(payload: Uint8Array, type = 1): Buffer {
  const header = Buffer.from([type, 0, 0, 0])
  header.writeUIntBE(payload.length, 1, 3)
  return Buffer.concat([header, payload])
}
