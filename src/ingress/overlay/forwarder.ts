import type { Clock } from '#mesh/base/clock.ts'
import type { NodeId } from '#mesh/base/ids.ts'
import { TokenBucket } from '#mesh/base/rate-limit.ts'
import { copyBytes } from '#platform/io/byte-buffer.ts'
import { maxTapFrameBytes } from '#platform/io/tap-reader.ts'
import type { NetworkCount } from '#wire/ingress-counts.ts'
import { dropReasons, type DropReason } from '#wire/ingress-series.ts'
import type { AddressMap } from './address-map.ts'
import {
  arpReply,
  arpTarget,
  bridgeArpRequest,
  hostUnreachableFor,
  useQuotedDestinationAsSource,
} from './control-packets.ts'
import {
  addressOfMac,
  etherType,
  field,
  hasBytes,
  isContainerMac,
  isValidIpv4Frame,
  mac,
  read16,
  read32,
  setBytes,
  setContainerMac,
  writeWord,
} from './packet.ts'
import { WaitingSyns } from './waiting-syns.ts'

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
  /** Whether `source` is in any network of this node, and does not belong to `node` there. */
  isForged(node: NodeId, source: number): boolean
  /** Called when a container connects to the virtual IP of a service that may be asleep. */
  readonly onWake?: ((serviceId: string) => void) | undefined
}

/** The limit on ICMP errors and on ARP requests that the forwarder creates. */
const controlRate = { burst: 50, perSecond: 200 } as const

const nextHopBytes = 4
/**
 * Scratch space for a routed frame with its next hop behind it. Allocated on first use, because
 * most threads never need it.
 */
let routedFrame: Uint8Array | null = null

/**
 * Whether an IPv4 address is an ordinary unicast address. False for "this network", loopback,
 * multicast and the reserved range (RFC 6890).
 */
const isUnicast = (address: number): boolean =>
  address >>> 24 !== 0 && address >>> 24 !== 127 && address >>> 24 < 224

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
  readonly #waiting = new WaitingSyns()

  constructor(networkId: string, addresses: AddressMap, deps: ForwarderDeps) {
    this.tag = networkTag(networkId)
    this.addresses = addresses
    this.#deps = deps
  }

  /** Sets the virtual IPs whose SYNs wait, and hands the kept SYNs of all others to the host. */
  setWaitingVips(vips: ReadonlySet<number>): void {
    for (const frame of this.#waiting.release(vips)) {
      if (!this.#deps.writeToTap(frame, 0, frame.length)) this.stats.drop('no-device')
    }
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
  fromPeer(peer: NodeId, bytes: Uint8Array, offset: number, payloadBytes: number): boolean {
    const isRouted = read16(bytes, offset + field.etherType) === etherType.routed
    const length = isRouted ? payloadBytes - nextHopBytes : payloadBytes
    const nextHop = read32(bytes, offset + (isRouted ? length : field.destination))
    if (isRouted) writeWord(bytes, offset + field.etherType, 2, etherType.ipv4)
    const reason = isValidIpv4Frame(bytes, offset, length)
      ? (this.#checkSource(peer, read32(bytes, offset + field.source), isRouted) ??
        this.#checkDestination(read32(bytes, offset + field.destination), nextHop))
      : 'malformed'
    if (reason !== null) {
      this.stats.drop(reason)
      return false
    }

    const source = read32(bytes, offset + field.source)
    // The host's IP stack reverses a VIP's NAT. It must not see a packet that it would route away,
    // so nftables gives that one the real MAC address of its next hop.
    if (isRouted) setContainerMac(bytes, offset + field.destinationMac, nextHop)
    else setBytes(bytes, offset + field.destinationMac, mac.bridge)
    // This keeps the bridge's entry for the address, without which it would flood the replies.
    if (this.addresses.isInSubnet(source)) setContainerMac(bytes, offset + field.sourceMac, source)
    else setBytes(bytes, offset + field.sourceMac, mac.remote)

    if (this.#deps.writeToTap(bytes, offset, length)) {
      this.stats.packetsIn += 1
      this.stats.bytesIn += length - field.payload
    } else this.stats.drop('no-device')
    return true
  }

  /**
   * Returns why a peer may not send from this source address, or null. This and the next check are
   * security rules: a peer may be compromised.
   */
  #checkSource(peer: NodeId, source: number, isRouted: boolean): DropReason | null {
    const { addresses } = this
    if (isRouted && !addresses.isInSubnet(source)) {
      const mayRoute = addresses.isMember(peer) && isUnicast(source)
      return mayRoute && !this.#deps.isForged(peer, source) ? null : 'wrong-source'
    }
    const owner = addresses.ownerOf(source)
    return owner === null || owner.node !== peer || owner.isDown ? 'wrong-source' : null
  }

  #checkDestination(destination: number, nextHop: number): DropReason | null {
    const { addresses } = this
    const owner = addresses.ownerOf(nextHop)
    if (owner === null || !owner.isLocal) return 'wrong-destination'
    if (destination !== nextHop && (addresses.isInSubnet(destination) || !isUnicast(destination))) {
      return 'wrong-destination'
    }
    return owner.isDown ? 'endpoint-down' : null
  }

  /**
   * Sends an IPv4 frame from the bridge to the node of its next hop. Returns why it was dropped, or
   * null. Within the subnet, the IP address counts: a container may still use the MAC of a former
   * holder.
   */
  #route(bytes: Uint8Array, length: number): DropReason | null {
    if (!isValidIpv4Frame(bytes, 0, length)) return 'malformed'
    const { addresses, stats } = this

    // Find the next hop, and the node that has it.
    const destination = read32(bytes, field.destination)
    const isForRouter =
      !addresses.isInSubnet(destination) && isContainerMac(bytes, field.destinationMac)
    const nextHop = isForRouter
      ? addressOfMac(bytes, field.destinationMac, addresses.gateway)
      : destination
    const target = addresses.ownerOf(nextHop)
    if (target === null) return isForRouter ? 'no-route' : this.#wait(bytes, nextHop)
    if (target.isDown) {
      const error = !isForRouter && this.#takeToken() ? hostUnreachableFor(bytes) : null
      if (error !== null) this.#deps.writeToTap(error, 0, error.length)
      return 'endpoint-down'
    }
    if (target.isLocal) return this.#returnToBridge(bytes, length, isForRouter)

    // Only a local endpoint may send, or a container that routes for addresses outside the subnet.
    if (read32(bytes, field.source) === addresses.gateway) useQuotedDestinationAsSource(bytes)
    const source = read32(bytes, field.source)
    const isFromRouter =
      !addresses.isInSubnet(source) && !hasBytes(bytes, field.sourceMac, mac.bridge)
    const owner = addresses.ownerOf(source)
    const isFromEndpoint = owner !== null && owner.isLocal && !owner.isDown
    if (!isFromRouter && !isFromEndpoint) return 'wrong-source'

    setBytes(bytes, field.destinationMac, this.tag)
    const reason =
      isForRouter || isFromRouter
        ? this.#sendRouted(target.node, bytes, length, nextHop)
        : this.#deps.sendToPeer(target.node, bytes, length)
    if (reason !== null) return reason
    stats.packetsOut += 1
    stats.bytesOut += length - field.payload
    return null
  }

  /**
   * Handles a packet for an address that no node owns. It keeps a local container's SYN for a waiting
   * virtual IP, and wakes a sleeping service. Returns `no-route` if it does neither.
   */
  #wait(bytes: Uint8Array, address: number): DropReason | null {
    const { addresses } = this
    const isFromLocal = addresses.ownerOf(read32(bytes, field.source))?.isLocal === true
    const isKept = isFromLocal && addresses.isInSubnet(address) && this.#waiting.keep(bytes)
    const serviceId = addresses.sleepers.get(address)
    if (serviceId === undefined) return isKept ? null : 'no-route'
    this.#deps.onWake?.(serviceId)
    return null
  }

  #sendRouted(node: NodeId, bytes: Uint8Array, length: number, nextHop: number): DropReason | null {
    if (length + nextHopBytes > maxTapFrameBytes) return 'malformed'
    const frame = (routedFrame ??= new Uint8Array(maxTapFrameBytes))
    copyBytes(bytes, 0, length, frame, 0)
    writeWord(frame, field.etherType, 2, etherType.routed)
    writeWord(frame, length, nextHopBytes, nextHop)
    return this.#deps.sendToPeer(node, frame, length + nextHopBytes)
  }

  /**
   * Writes a frame for a local address back to the bridge. The address has moved to this node, and
   * the sender's neighbour entry is stale.
   */
  #returnToBridge(bytes: Uint8Array, length: number, isForRouter: boolean): DropReason | null {
    const at = field.destinationMac
    // Otherwise the bridge has flooded the frame, and the container has received it too.
    if (!isContainerMac(bytes, at) && !hasBytes(bytes, at, mac.remote)) return null
    // The TAP device has hairpin mode, so a frame that was returned before could circle.
    if (hasBytes(bytes, field.sourceMac, mac.remote)) return 'no-route'
    // The host would route the frame back here, unless its own entry is corrected first.
    if (hasBytes(bytes, field.sourceMac, mac.bridge)) {
      if (!this.#takeToken()) return 'no-route'
      const request = bridgeArpRequest(this.addresses.gateway, read32(bytes, field.destination))
      this.#deps.writeToTap(request, 0, request.length)
    }
    if (!isForRouter) setBytes(bytes, at, mac.bridge)
    setBytes(bytes, field.sourceMac, mac.remote)
    return this.#deps.writeToTap(bytes, 0, length) ? null : 'no-device'
  }

  /**
   * Answers an ARP request for an address on another node. It also answers for an endpoint that is
   * down, so that its clients get an ICMP error at once.
   */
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
