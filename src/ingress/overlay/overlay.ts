import type { NodeId } from '#mesh/base/ids.ts'
import { parseAddress, type Loop } from '#platform/io/loop.ts'
import { tapDevice } from '#model/network.ts'
import type { NetworkTable, OverlayNetwork } from '#wire/tables/network-table.ts'
import type { RouteTable } from '#wire/tables/route-table.ts'
import type { NetworkCount } from '#wire/ingress-counts.ts'
import { networkKey, unknownNetworkId, type DropReason } from '#wire/ingress-series.ts'
import { AddressMap } from './address-map.ts'
import { Forwarder, NetworkStats } from './forwarder.ts'
import { laneTickMs, type Lane, type LaneChannel } from './lane.ts'
import { field, hasBytes, read32 } from './packet.ts'
import { PeerLanes, type PeerLanesDeps } from './peer-lanes.ts'
import { TapAttachment } from './tap-attachment.ts'
import { parseVips } from './waiting-syns.ts'

export interface OverlayDeps extends Omit<PeerLanesDeps, 'onPacket' | 'onUnsent'> {
  readonly loop: Loop
  /** A TAP device exists, but cannot be opened. `code` is an errno name. */
  readonly onTapFailed: (device: string, code: string) => void
  readonly onWake?: (serviceId: string) => void
}

interface AttachedNetwork {
  readonly name: string
  readonly forwarder: Forwarder
  readonly tap: TapAttachment
}

/**
 * The overlay networks of one worker thread: a TAP queue for each network, and lanes to the peers.
 * Without networks it has no connection and no timer.
 */
export class Overlay {
  readonly #deps: OverlayDeps
  readonly #laneDeps: PeerLanesDeps
  readonly #networks = new Map<string, AttachedNetwork>()
  /**
   * The cached address map of each network. A network keeps its identity across tables until it
   * changes.
   */
  readonly #addressMaps = new WeakMap<OverlayNetwork, AddressMap>()
  /** The networks' forwarders, by the `hashTag` of the tag that names the network in a frame. */
  #forwarders = new Map<number, Forwarder[]>()
  #peers = new Map<NodeId, PeerLanes>()
  /** Counts the packets that name no network of this node. Null until there is one. */
  #unknown: NetworkStats | null = null
  #cancelTicks: (() => void) | null = null

  constructor(deps: OverlayDeps) {
    this.#deps = deps
    this.#laneDeps = {
      ...deps,
      onPacket: (node, bytes, offset, length) => this.#onPacket(node, bytes, offset, length),
      onUnsent: (bytes, offset, length) =>
        this.#forwarderOf(bytes, offset, length)?.stats.drop('no-connection'),
    }
  }

  setNetworks({ self, networks, waitingVips }: NetworkTable): void {
    const wanted = new Set(networks.map(({ id }) => id))
    for (const [id, { tap }] of this.#networks) {
      if (wanted.has(id)) continue
      this.#networks.delete(id)
      tap.close()
    }

    for (const network of networks) {
      const addresses = this.#addressMaps.getOrInsertComputed(
        network,
        () => new AddressMap(network, self),
      )
      const known = this.#networks.get(network.id)
      if (known === undefined) this.#networks.set(network.id, this.#attach(network, addresses))
      else known.forwarder.addresses = addresses
    }
    const forwarders = [...this.#networks.values()].map(({ forwarder }) => forwarder)
    this.#forwarders = Map.groupBy(forwarders, ({ tag }) => hashTag(tag, 0))
    const vips = parseVips(waitingVips)
    for (const forwarder of forwarders) forwarder.setWaitingVips(vips)

    if (networks.length === 0) return this.#closeLanes()
    // After a long iteration data may still be unread, so the check runs after the pending reads.
    const { clock, loop } = this.#deps
    this.#cancelTicks ??= clock.every(laneTickMs, () => loop.defer(() => this.#tick()))
  }

  /**
   * Sets the members of the cluster. The lanes of any other node are closed, although its
   * certificate may still be valid. `connect` must work from the first call on.
   */
  setPeers({ self, peers }: Pick<RouteTable, 'self' | 'peers'>): void {
    const previous = this.#peers
    this.#peers = new Map()
    for (const { node, address: text } of peers) {
      const address = parseAddress(text)
      if (address === null) continue
      const known = previous.get(node)
      const isSame =
        known?.peer.address.host === address.host && known.peer.address.port === address.port
      if (isSame) previous.delete(node)
      const peer = { node, address, isFollower: self > node }
      this.#peers.set(node, isSame ? known : new PeerLanes(peer, this.#laneDeps))
    }
    for (const lanes of previous.values()) lanes.closeAll()
  }

  /** Takes a connection from an authenticated node. Returns its event handler, or null to refuse. */
  onAccept(
    channel: LaneChannel,
    peer: { readonly nodeId: NodeId; readonly notAfterMs: number },
  ): Lane | null {
    if (this.#networks.size === 0) return null
    return this.#peers.get(peer.nodeId)?.accept(channel, peer.notAfterMs) ?? null
  }

  /** Whether packets were recently exchanged with `node`. */
  hasLanes(node: NodeId): boolean {
    return this.#peers.get(node)?.hasLanes ?? false
  }

  /** Replaces all lanes. Call it after this node's certificate has changed. */
  renew(): void {
    for (const lanes of this.#peers.values()) lanes.retireAll()
  }

  /** Replaces the lanes to one peer. Call it after the way to that peer has changed. */
  renewPeer(node: NodeId): void {
    this.#peers.get(node)?.retireAll()
  }

  /** Returns the counters, by the name of the network. */
  counts(): (NetworkCount & { readonly id: string })[] {
    const counts = [...this.#networks.values()].map(({ name, forwarder }) => ({
      id: networkKey(name),
      ...forwarder.stats.snapshot(),
    }))
    if (this.#unknown !== null) counts.push({ id: unknownNetworkId, ...this.#unknown.snapshot() })
    return counts
  }

  stop(): void {
    for (const { tap } of this.#networks.values()) tap.close()
    this.#networks.clear()
    this.#closeLanes()
  }

  #attach({ id, name }: OverlayNetwork, addresses: AddressMap): AttachedNetwork {
    const { loop, clock, onTapFailed } = this.#deps
    const forwarder = new Forwarder(id, addresses, {
      clock,
      writeToTap: (bytes, offset, length) => tap.write(bytes, offset, length),
      onWake: this.#deps.onWake,
      isForged: (node, source) => this.#isForged(node, source),
      sendToPeer: (node, bytes, length) => this.#send(node, bytes, length),
    })
    const tap: TapAttachment = new TapAttachment(tapDevice(id), {
      loop,
      clock,
      onFrame: (bytes, length) => forwarder.fromBridge(bytes, length),
      onFailed: (code) => onTapFailed(tapDevice(id), code),
    })
    return { name, forwarder, tap }
  }

  #send(node: NodeId, bytes: Uint8Array, length: number): DropReason | null {
    const lanes = this.#peers.get(node)
    if (lanes === undefined) return 'no-connection'
    return lanes.send(bytes, length) ? null : 'queue-full'
  }

  #isForged(node: NodeId, source: number): boolean {
    for (const { forwarder } of this.#networks.values()) {
      const { addresses } = forwarder
      if (addresses.isInSubnet(source) && addresses.ownerOf(source)?.node !== node) return true
    }
    return false
  }

  #onPacket(node: NodeId, bytes: Uint8Array, offset: number, length: number): boolean {
    const forwarder = this.#forwarderOf(bytes, offset, length)
    if (forwarder !== null) return forwarder.fromPeer(node, bytes, offset, length)
    this.#unknown ??= new NetworkStats()
    this.#unknown.drop(length < field.payload ? 'malformed' : 'unknown-network')
    return false
  }

  #forwarderOf(bytes: Uint8Array, frame: number, length: number): Forwarder | null {
    if (length < field.payload) return null
    const at = frame + field.destinationMac
    const candidates = this.#forwarders.get(hashTag(bytes, at))
    if (candidates === undefined) return null
    for (const forwarder of candidates) if (hasBytes(bytes, at, forwarder.tag)) return forwarder
    return null
  }

  #tick(): void {
    const nowMs = this.#deps.clock.nowMs()
    for (const lanes of this.#peers.values()) lanes.tick(nowMs)
  }

  #closeLanes(): void {
    this.#cancelTicks?.()
    this.#cancelTicks = null
    for (const lanes of this.#peers.values()) lanes.closeAll()
  }
}

const hashTag = (bytes: Uint8Array, at: number): number =>
  read32(bytes, at) ^ read32(bytes, at + 4) ^ read32(bytes, at + 8)
