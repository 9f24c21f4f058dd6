// Reads and validates the frames of a TAP device: a virtio_net_hdr (virtio 1.2 §5.1.6), an Ethernet
// header, and an IPv4 packet (RFC 791). Each function takes a buffer and the offset of the frame in
// it, and allocates nothing. Addresses are signed 32-bit integers, which V8 does not box.

import { bridgeMac, containerMacPrefix, remoteMac } from '#model/network.ts'

/** The offsets of the virtio, Ethernet and IPv4 header fields, from the start of a frame. */
export const field = {
  virtioFlags: 0,
  gsoType: 1,
  headerLength: 2,
  gsoSize: 4,
  checksumStart: 6,
  checksumOffset: 8,
  destinationMac: 10,
  sourceMac: 16,
  etherType: 22,
  /** The start of the IPv4 or ARP packet. */
  payload: 24,
  totalLength: 26,
  fragment: 30,
  ttl: 32,
  protocol: 33,
  ipChecksum: 34,
  source: 36,
  destination: 40,
} as const

/** Values of the EtherType field. `routed` occurs only between nodes; see `packet-frame.ts`. */
export const etherType = { ipv4: 0x0800, arp: 0x0806, routed: 0x88b5 } as const
/** Values of the IPv4 protocol field. */
export const ipProtocol = { icmp: 1, tcp: 6, udp: 17 } as const
/** The size of an IPv4 header without options. */
export const minIpHeaderBytes = 20

const virtioHeaderBytes = 10
const ethernetHeaderBytes = 14
const VIRTIO_NET_HDR_F_NEEDS_CSUM = 1
const VIRTIO_NET_HDR_F_DATA_VALID = 2
const VIRTIO_NET_HDR_GSO_NONE = 0
const VIRTIO_NET_HDR_GSO_TCPV4 = 1
const moreFragments = 0x2000
const fragmentOffsetMask = 0x1fff

const parseMac = (text: string): Uint8Array =>
  Uint8Array.from(text.split(':'), (part) => Number.parseInt(part, 16))

/** `bridgeMac` and `remoteMac` as bytes. */
export const mac = { bridge: parseMac(bridgeMac), remote: parseMac(remoteMac) } as const

const macPrefix = parseMac(containerMacPrefix)

/** Reads a big-endian 16-bit word. */
export const read16 = (bytes: Uint8Array, at: number): number =>
  ((bytes[at] ?? 0) << 8) | (bytes[at + 1] ?? 0)

/** Reads a big-endian 32-bit word as a signed integer. */
export const read32 = (bytes: Uint8Array, at: number): number =>
  (read16(bytes, at) << 16) | read16(bytes, at + 2)

const read16LittleEndian = (bytes: Uint8Array, at: number): number =>
  (bytes[at] ?? 0) | ((bytes[at + 1] ?? 0) << 8)

/** Whether `bytes` holds `expected` at offset `at`. */
export function hasBytes(bytes: Uint8Array, at: number, expected: Uint8Array): boolean {
  for (let index = 0; index < expected.length; index++) {
    if (bytes[at + index] !== expected[index]) return false
  }
  return true
}

/** Copies `source` to offset `at`, like `bytes.set`, but faster for a few bytes. */
export function setBytes(bytes: Uint8Array, at: number, source: Uint8Array): void {
  for (let index = 0; index < source.length; index++) bytes[at + index] = source[index] ?? 0
}

/** Writes a big-endian word of `size` bytes, from the low end of `value`. */
export function writeWord(bytes: Uint8Array, at: number, size: number, value: number): void {
  for (let index = 0; index < size; index++) bytes[at + index] = value >> (8 * (size - 1 - index))
}

/** Writes the MAC address that stands for a container's address; see `containerMacPrefix`. */
export function setContainerMac(bytes: Uint8Array, at: number, address: number): void {
  setBytes(bytes, at, macPrefix)
  writeWord(bytes, at + macPrefix.length, 3, address)
}

/** Whether `setContainerMac` may have written the MAC address at offset `at`. */
export const isContainerMac = (bytes: Uint8Array, at: number): boolean =>
  hasBytes(bytes, at, macPrefix)

/**
 * Returns the IPv4 address that a container's MAC address stands for; see `setContainerMac`. Its
 * first byte comes from `neighbour`, an address of the same subnet, which is at most a /8.
 */
export const addressOfMac = (bytes: Uint8Array, at: number, neighbour: number): number =>
  (neighbour & ~0xff_ffff) | (read32(bytes, at + 2) & 0xff_ffff)

/** The size of the IPv4 header, with its options. */
export const ipHeaderBytes = (bytes: Uint8Array, frame: number): number =>
  ((bytes[frame + field.payload] ?? 0) & 0x0f) * 4

/** Whether the packet starts with its transport header: it is whole, or the first fragment. */
export const isFirstFragment = (bytes: Uint8Array, frame: number): boolean =>
  (read16(bytes, frame + field.fragment) & fragmentOffsetMask) === 0

/**
 * Whether the `length` bytes at `frame` hold an IPv4 packet whose lengths and offload instructions
 * are within bounds. The functions that read IPv4 fields require that.
 */
export function isValidIpv4Frame(bytes: Uint8Array, frame: number, length: number): boolean {
  if (length < field.payload + minIpHeaderBytes) return false
  if (read16(bytes, frame + field.etherType) !== etherType.ipv4) return false
  if ((bytes[frame + field.payload] ?? 0) >> 4 !== 4) return false
  const headerBytes = ipHeaderBytes(bytes, frame)
  const totalBytes = read16(bytes, frame + field.totalLength)
  if (headerBytes < minIpHeaderBytes || totalBytes < headerBytes) return false
  return field.payload + totalBytes <= length && isValidVirtioHeader(bytes, frame, length)
}

function isValidVirtioHeader(bytes: Uint8Array, frame: number, length: number): boolean {
  const flags = bytes[frame + field.virtioFlags] ?? 0
  if ((flags & ~(VIRTIO_NET_HDR_F_NEEDS_CSUM | VIRTIO_NET_HDR_F_DATA_VALID)) !== 0) return false
  if (read16LittleEndian(bytes, frame + field.headerLength) > length - virtioHeaderBytes) {
    return false
  }

  if ((flags & VIRTIO_NET_HDR_F_NEEDS_CSUM) !== 0) {
    const start = read16LittleEndian(bytes, frame + field.checksumStart) - ethernetHeaderBytes
    const end = start + read16LittleEndian(bytes, frame + field.checksumOffset) + 2
    // The kernel stores the checksum there. It must not overwrite addresses that were checked.
    if (start < ipHeaderBytes(bytes, frame)) return false
    if (end > read16(bytes, frame + field.totalLength)) return false
  }

  const gsoType = bytes[frame + field.gsoType]
  if (gsoType === VIRTIO_NET_HDR_GSO_NONE) return true
  return (
    gsoType === VIRTIO_NET_HDR_GSO_TCPV4 &&
    bytes[frame + field.protocol] === ipProtocol.tcp &&
    read16LittleEndian(bytes, frame + field.gsoSize) > 0
  )
}

/**
 * Hashes the addresses and ports of a packet to 16 bits. Both directions of a flow have the same
 * hash. Fragments are hashed without ports, which only the first one has.
 */
export function flowHash(bytes: Uint8Array, frame: number): number {
  let hash = read32(bytes, frame + field.source) ^ read32(bytes, frame + field.destination)
  const protocol = bytes[frame + field.protocol]
  const headerBytes = ipHeaderBytes(bytes, frame)
  const hasPorts =
    (protocol === ipProtocol.tcp || protocol === ipProtocol.udp) &&
    (read16(bytes, frame + field.fragment) & (moreFragments | fragmentOffsetMask)) === 0 &&
    read16(bytes, frame + field.totalLength) >= headerBytes + 4
  if (hasPorts) {
    const ports = frame + field.payload + headerBytes
    hash ^= (read16(bytes, ports) + read16(bytes, ports + 2)) << 8
  }
  // The finalizer of MurmurHash3.
  hash = Math.imul(hash ^ (hash >>> 16), 0x85eb_ca6b)
  return Math.imul(hash ^ (hash >>> 13), 0xc2b2_ae35) >>> 16
}
