import { ipv4ToNumber } from '#mesh/base/ipv4.ts'
import {
  field,
  ipHeaderBytes,
  ipProtocol,
  isFirstFragment,
  mac,
  read16,
  read32,
  setBytes,
} from './packet.ts'

/** Most SYNs that one worker keeps for one network. The oldest go first, and their clients repeat them. */
export const maxWaitingSyns = 4096

const minTcpHeaderBytes = 20
const tcpField = { dataOffset: 12, flags: 13 } as const
const FIN = 0x01
const SYN = 0x02
const RST = 0x04
const ACK = 0x10

/**
 * Keeps the SYNs for virtual IPs whose service sleeps or restarts, so that a connection need not wait
 * for its next retransmission. A client that has left meanwhile resets the handshake.
 */
export class WaitingSyns {
  #vips: ReadonlySet<number> = new Set()
  /** The latest SYN of each connection, oldest first. */
  readonly #frames = new Map<string, Uint8Array>()

  /** Keeps a valid IPv4 frame if it is a SYN for a waiting virtual IP. Returns whether it is. */
  keep(bytes: Uint8Array): boolean {
    const vip = read32(bytes, field.destination)
    if (!this.#vips.has(vip) || !isBareSyn(bytes)) return false

    const ports = read32(bytes, field.payload + ipHeaderBytes(bytes, 0))
    const key = `${read32(bytes, field.source)} ${vip} ${ports}`
    const length = field.payload + read16(bytes, field.totalLength)
    this.#frames.delete(key)
    this.#frames.set(key, Uint8Array.from(bytes.subarray(0, length)))
    const [oldest = ''] = this.#frames.keys()
    if (this.#frames.size > maxWaitingSyns) this.#frames.delete(oldest)
    return true
  }

  /** Sets the waiting virtual IPs. Returns the frames of all others, addressed to the host. */
  release(waitingVips: ReadonlySet<number>): Uint8Array[] {
    this.#vips = waitingVips
    const released: Uint8Array[] = []
    for (const [key, frame] of this.#frames) {
      if (waitingVips.has(read32(frame, field.destination))) continue
      this.#frames.delete(key)
      setBytes(frame, field.destinationMac, mac.bridge)
      // With the client's MAC address, the bridge would look for the client behind the TAP device.
      setBytes(frame, field.sourceMac, mac.remote)
      released.push(frame)
    }
    return released
  }
}

/** Converts `NetworkTable.waitingVips` to the signed integers of packets. */
export const parseVips = (vips: readonly string[] = []): Set<number> =>
  new Set(vips.map((vip) => (ipv4ToNumber(vip) ?? 0) | 0))

/** Whether a packet is a SYN without data. Data could reach the task after its client has left. */
function isBareSyn(bytes: Uint8Array): boolean {
  const tcp = field.payload + ipHeaderBytes(bytes, 0)
  const tcpBytes = field.payload + read16(bytes, field.totalLength) - tcp
  const isTcp = bytes[field.protocol] === ipProtocol.tcp && isFirstFragment(bytes, 0)
  if (!isTcp || tcpBytes < minTcpHeaderBytes) return false

  const headerBytes = ((bytes[tcp + tcpField.dataOffset] ?? 0) >> 4) * 4
  const flags = (bytes[tcp + tcpField.flags] ?? 0) & (FIN | SYN | RST | ACK)
  return flags === SYN && headerBytes === tcpBytes
}
