import type { Clock } from '#mesh/base/clock.ts'
import type { NodeId } from '#mesh/base/ids.ts'
import { TokenBucket } from '#mesh/base/rate-limit.ts'
import { dropReasons, type DropReason, type NetworkCount } from '#wire/ingress-counts.ts'
import type { AddressMap } from './address-map.ts'
import {
  arpReply,
  arpTarget,
  bridgeArpRequest,
  hostUnreachableFor,
  useQuotedDestinationAsSource,
} from './control-packets.ts'
import {
  etherType,
  field,
  hasBytes,
  isValidIpv4Frame,
  mac,
  read16,
  read32,
  setBytes,
} from './packet.ts'

/** The counters of one network in one worker. */
export class NetworkStats {
  packetsIn = 0
  packetsOut = 0
  bytesIn = 0
  bytesOut = 0
  readonly #drops = dropReasons.map(() => 0)

  drop(reason: DropReason): void {
    const at = dropReasons.indexOf(reason)
    this.#drops[at] = (this.#drops[at] ?? 0) + 1
  }

  snapshot(): NetworkCount {
    const { packetsIn, packetsOut, bytesIn, bytesOut } = this
    return { packetsIn, packetsOut, bytesIn, bytesOut, drops: [...this.#drops] }
  }
}

/** The outputs of a `Forwarder`. */
export interface ForwarderDeps {
  readonly clock: Clock
  /** Writes a frame to the network's TAP. Returns false if that is not possible. */
  writeToTap(bytes: Uint8Array, offset: number, length: number): boolean
  /** Queues the first `length` bytes for a peer. Returns null, or why it cannot. */
  sendToPeer(node: NodeId, bytes: Uint8Array, length: number): DropReason | null
}

/** The limit on ICMP errors and on ARP requests that the forwarder creates. */
const controlRate = { burst: 50, perSecond: 200 } as const

/** Returns the bytes that name a network in a PACKET frame. */
export const networkTag = (networkId: string): Uint8Array =>
  Buffer.from(networkId.slice(0, 12).padEnd(12), 'latin1')

/** Decides what happens to each packet of one network, from the local bridge or from a peer. */
export class Forwarder {
  readonly stats = new NetworkStats()
  readonly tag: Uint8Array
  addresses: AddressMap
  readonly #deps: ForwarderDeps
  readonly #controlTokens = new TokenBucket(controlRate.burst, controlRate.perSecond)

  constructor(networkId: string, addresses: AddressMap, deps: ForwarderDeps) {
    this.tag = networkTag(networkId)
    this.addresses = addresses
    this.#deps = deps
  }

  /** Handles a frame from the TAP, which is the first `length` bytes. It may change them. */
  fromBridge(bytes: Uint8Array, length: number): void {
    const type = length < field.payload ? 0 : read16(bytes, field.etherType)
    if (type === etherType.arp) return this.#replyToArp(bytes, length)
    const isMulticast = ((bytes[field.destinationMac] ?? 0) & 1) === 1
    const reason =
      type !== etherType.ipv4 || isMulticast ? 'unsupported' : this.#route(bytes, length)
    if (reason !== null) this.stats.drop(reason)
  }

  /**
   * Handles the payload of a PACKET frame from an authenticated peer. It may change the bytes.
   *
   * @returns Whether the packet passed all checks.
   */
  fromPeer(peer: NodeId, bytes: Uint8Array, offset: number, length: number): boolean {
    const reason = this.#checkInbound(peer, bytes, offset, length)
    if (reason !== null) {
      this.stats.drop(reason)
      return false
    }
    if (this.#deliver(bytes, offset, length)) {
      this.stats.packetsIn += 1
      this.stats.bytesIn += length - field.payload
    } else this.stats.drop('no-device')
    return true
  }

  /** Each of these checks is a security rule: a peer may be compromised. */
  #checkInbound(peer: NodeId, bytes: Uint8Array, frame: number, length: number): DropReason | null {
    if (!isValidIpv4Frame(bytes, frame, length)) return 'malformed'
    const source = this.addresses.ownerOf(read32(bytes, frame + field.source))
    if (source === null || source.node !== peer || source.isDown) return 'wrong-source'
    const destination = this.addresses.ownerOf(read32(bytes, frame + field.destination))
    if (destination === null || !destination.isLocal) return 'wrong-destination'
    return destination.isDown ? 'endpoint-down' : null
  }

  /** Routes by IP address alone, because a container may still use the MAC of a former holder. */
  #route(bytes: Uint8Array, length: number): DropReason | null {
    if (!isValidIpv4Frame(bytes, 0, length)) return 'malformed'
    const { addresses, stats } = this
    const destination = addresses.ownerOf(read32(bytes, field.destination))
    if (destination === null) return 'no-route'
    if (destination.isDown) {
      const error = this.#takeToken() ? hostUnreachableFor(bytes) : null
      if (error !== null) this.#deps.writeToTap(error, 0, error.length)
      return 'endpoint-down'
    }
    if (destination.isLocal) return this.#returnToBridge(bytes, length)
    if (read32(bytes, field.source) === addresses.gateway) useQuotedDestinationAsSource(bytes)
    const source = addresses.ownerOf(read32(bytes, field.source))
    if (source === null || !source.isLocal || source.isDown) return 'wrong-source'
    setBytes(bytes, field.destinationMac, this.tag)
    const reason = this.#deps.sendToPeer(destination.node, bytes, length)
    if (reason !== null) return reason
    stats.packetsOut += 1
    stats.bytesOut += length - field.payload
    return null
  }

  /** The address has moved to this node, and the sender's neighbour entry is stale. */
  #returnToBridge(bytes: Uint8Array, length: number): DropReason | null {
    // Otherwise the bridge has flooded the frame, and the container has received it too.
    if (!hasBytes(bytes, field.destinationMac, mac.remote)) return null
    // The host would route the frame back here, unless its own entry is corrected first.
    if (hasBytes(bytes, field.sourceMac, mac.bridge)) {
      if (!this.#takeToken()) return 'no-route'
      const request = bridgeArpRequest(this.addresses.gateway, read32(bytes, field.destination))
      this.#deps.writeToTap(request, 0, request.length)
    }
    return this.#deliver(bytes, 0, length) ? null : 'no-device'
  }

  /** Passes a packet to the host's IP stack, which reverses a VIP's NAT and finds the container. */
  #deliver(bytes: Uint8Array, frame: number, length: number): boolean {
    setBytes(bytes, frame + field.destinationMac, mac.bridge)
    setBytes(bytes, frame + field.sourceMac, mac.remote)
    return this.#deps.writeToTap(bytes, frame, length)
  }

  /** Also replies for an endpoint that is down, so that its clients get an ICMP error at once. */
  #replyToArp(bytes: Uint8Array, length: number): void {
    const target = arpTarget(bytes, length)
    if (target === null || this.addresses.ownerOf(target)?.isLocal !== false) return
    const reply = arpReply(bytes)
    this.#deps.writeToTap(reply, 0, reply.length)
  }

  #takeToken(): boolean {
    return this.#controlTokens.take(this.#deps.clock.monotonicMs())
  }
}
