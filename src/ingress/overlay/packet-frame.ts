// Frames of the packet protocol, which carries overlay packets between two ingresses over one TLS
// connection. A frame is a big-endian header followed by its payload:
//
// type (1 byte) | payload length (3) | payload
//
// The payload of PACKET is a frame of the sender's TAP device, in which the first 12 characters of
// the network's id have replaced the two MAC addresses:
//
// virtio_net_hdr (10 bytes, little-endian) | network (12) | EtherType (2) | IPv4 packet
//
// If a container routes the packet, so that its source or its destination is outside the subnet, the
// EtherType is 0x88b5 (local experimental, IEEE 802), and the next hop's address (4) ends the frame.

import { copyBytes } from '#platform/io/byte-buffer.ts'
import { maxTapFrameBytes } from '#platform/io/tap-reader.ts'
import { read16, read32 } from './packet.ts'

/** The size of a frame's header. */
export const packetHeaderBytes = 4

/**
 * The type codes. KEEPALIVE and GOAWAY have no payload. GOAWAY announces that the connection closes
 * soon, so that both sides send further packets on another one. The payload of PIN is the hash of a
 * flow (2 bytes); see `bulk-flows.ts`.
 */
export const packetFrameType = { packet: 1, keepalive: 2, goaway: 3, pin: 4 } as const

/** The size of the payload of PIN. */
export const pinPayloadBytes = 2

/** A value of `packetFrameType`. */
export type PacketFrameType = (typeof packetFrameType)[keyof typeof packetFrameType]

/** Writes a frame header at offset `at`. */
export function writePacketHeader(
  into: Uint8Array,
  at: number,
  type: PacketFrameType,
  length: number,
): void {
  into[at] = type
  into[at + 1] = length >>> 16
  into[at + 2] = length >>> 8
  into[at + 3] = length
}

/** Reads the payload length from the frame header at offset `at`. */
export const readPayloadLength = (bytes: Uint8Array, at: number): number =>
  read32(bytes, at) & 0xff_ffff

/** Receives the frames of a `PacketFrameDecoder`. */
export interface PacketFrameHandler {
  /**
   * Receives the payload of a PACKET frame, which is not validated. It may be changed, and is valid
   * only during the call.
   */
  onPacket(bytes: Uint8Array, offset: number, length: number): void
  onGoaway(): void
  onPin(flow: number): void
}

/** Splits a byte stream into frames. It copies only a frame that spans two chunks. */
export class PacketFrameDecoder {
  readonly #handler: PacketFrameHandler
  /** The start of an incomplete frame. Most connections never need it. */
  #partial: Uint8Array | null = null
  #partialBytes = 0
  #isBroken = false

  constructor(handler: PacketFrameHandler) {
    this.#handler = handler
  }

  /** Decodes the first `length` bytes. Returns false from the first invalid header on. */
  push(bytes: Uint8Array, length: number): boolean {
    let at = this.#partialBytes > 0 ? this.#appendPartial(bytes, 0, length) : 0
    while (length - at >= packetHeaderBytes && !this.#isBroken) {
      const frameBytes = this.#readHeader(bytes, at)
      if (this.#isBroken || length - at < frameBytes) break
      this.#deliver(bytes, at, frameBytes)
      at += frameBytes
    }
    if (at < length) this.#appendPartial(bytes, at, length)
    return !this.#isBroken
  }

  /** Adds to the incomplete frame, and delivers it once it is whole. Returns the next offset. */
  #appendPartial(bytes: Uint8Array, start: number, end: number): number {
    const partial = (this.#partial ??= new Uint8Array(packetHeaderBytes + maxTapFrameBytes))
    let at = start
    for (;;) {
      const hasHeader = this.#partialBytes >= packetHeaderBytes
      const wanted = hasHeader ? this.#readHeader(partial, 0) : packetHeaderBytes
      if (this.#isBroken) return end
      if (this.#partialBytes === wanted) {
        this.#partialBytes = 0
        this.#deliver(partial, 0, wanted)
        return at
      }
      if (at === end) return end
      const count = Math.min(wanted - this.#partialBytes, end - at)
      copyBytes(bytes, at, at + count, partial, this.#partialBytes)
      this.#partialBytes += count
      at += count
    }
  }

  /** Validates a header, and returns the size of its frame. */
  #readHeader(bytes: Uint8Array, at: number): number {
    const length = readPayloadLength(bytes, at)
    if (!isValidLength(bytes[at], length)) this.#isBroken = true
    return packetHeaderBytes + length
  }

  #deliver(bytes: Uint8Array, at: number, frameBytes: number): void {
    const payload = at + packetHeaderBytes
    if (bytes[at] === packetFrameType.packet) {
      this.#handler.onPacket(bytes, payload, frameBytes - packetHeaderBytes)
    } else if (bytes[at] === packetFrameType.pin) this.#handler.onPin(read16(bytes, payload))
    else if (bytes[at] === packetFrameType.goaway) this.#handler.onGoaway()
  }
}

function isValidLength(type: number | undefined, length: number): boolean {
  if (type === packetFrameType.packet) return length <= maxTapFrameBytes
  if (type === packetFrameType.pin) return length === pinPayloadBytes
  return length === 0 && (type === packetFrameType.keepalive || type === packetFrameType.goaway)
}
