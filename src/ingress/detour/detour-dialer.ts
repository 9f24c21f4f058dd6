import type { NodeId } from '#mesh/base/ids.ts'
import { TokenBucket } from '#mesh/base/rate-limit.ts'
import { encodePreface } from '#wire/detour-preface.ts'
import type {
  ChannelHandler,
  ChannelProtocol,
  ChannelTarget,
  PeerAddress,
  SecureChannel,
  SecureChannels,
} from '../tls/secure-channel.ts'
import type { DetourContext, DetourReply } from './detour-requests.ts'
import type { DetourGrant } from './broker-message.ts'
import { decodeSignal, encodeSignal } from './signal.ts'
import type { DetourRequest, SignalSink, Way } from './signal.ts'

/** A direct outbound tunnel whose peer has sent the greeting of a relay. */
export interface RelayTunnel {
  readonly node: NodeId
  address(): PeerAddress
  readonly tunnel: SignalSink
  isResponsive(): boolean
}

/** Where a channel leads. */
export interface ChannelRoute {
  readonly node: NodeId
  /** The address of the node's data path. */
  readonly address: PeerAddress
  readonly way: Way
  /** Selects the callee's thread on a detour. See `DetourRequest`. */
  readonly affinity: number
}

export interface DetourDialerDeps extends DetourContext {
  readonly channels: Pick<SecureChannels, 'connect'>
  /** Returns this node's id, or null before the first route table. */
  self(): NodeId | null
  isDraining(peer: NodeId): boolean
  onRelayClosing(relay: NodeId): void
}

const signalBurst = 4096
const signalsPerSecond = 1000

/**
 * Opens one worker's channels to peers, directly or on a detour through a relay. It also tells the
 * relays whether this node answers calls.
 */
export class DetourDialer {
  readonly #deps: DetourDialerDeps
  /**
   * The tunnels to relays, oldest first. Each has a rate limit on its signals, which bounds the
   * main thread's queue.
   */
  readonly #relays = new Map<RelayTunnel, TokenBucket>()
  readonly #closing = new WeakSet<RelayTunnel>()
  #isCallable = false

  constructor(deps: DetourDialerDeps) {
    this.#deps = deps
  }

  /**
   * The way on which the peer is asked to dial this node: this node's own id. Null before the first
   * route table.
   */
  get callBack(): NodeId | null {
    return this.#deps.self()
  }

  /** Returns the nodes that can be asked for a detour to `callee`. */
  relaysTo(callee: NodeId): NodeId[] {
    const usable = [...this.#relays.keys()].filter(
      (one) => one.node !== callee && one.isResponsive(),
    )
    return [...new Set(usable.map(({ node }) => node))]
  }

  /** Whether `way` passes through another node that is drained, and so may be stopped soon. */
  isDraining(way: Way): boolean {
    return way !== 'direct' && this.#deps.isDraining(way)
  }

  /** Returns the data path address of a relay, or undefined if there is no direct tunnel to it. */
  addressOf(relay: NodeId): PeerAddress | undefined {
    return [...this.#relays.keys()].findLast(({ node }) => node === relay)?.address()
  }

  addRelay(relay: RelayTunnel): void {
    this.#relays.set(relay, new TokenBucket(signalBurst, signalsPerSecond))
    if (this.#isCallable) relay.tunnel.sendSignal(encodeSignal({ kind: 'offer' }))
  }

  removeRelay(relay: RelayTunnel): void {
    this.#relays.delete(relay)
  }

  setCallable(isCallable: boolean): void {
    if (isCallable === this.#isCallable) return
    this.#isCallable = isCallable
    const signal = encodeSignal({ kind: isCallable ? 'offer' : 'withdraw' })
    for (const { tunnel } of this.#relays.keys()) tunnel.sendSignal(signal)
  }

  /**
   * Handles a signal from a relay, or drops it if the relay exceeds its rate.
   *
   * @throws MeshError `tunnel/malformed`
   */
  onSignal(from: RelayTunnel, payload: Uint8Array): void {
    const { requests, clock } = this.#deps
    const signal = decodeSignal(payload)
    if (this.#relays.get(from)?.take(clock.monotonicMs()) !== true) return
    const relay = from.node
    if (signal?.kind === 'grant') requests.reply(relay, signal.id, { token: signal.token })
    else if (signal?.kind === 'deny') requests.reply(relay, signal.id, null)
    else if (signal?.kind === 'closing') this.#onClosing(from)
    else if (signal?.kind === 'call') {
      this.#deps.send({ kind: 'called', call: { ...signal, relay } })
    }
  }

  /**
   * Opens a secure channel to a peer, like `SecureChannels.connect`, but on the way that `route`
   * names.
   */
  connect(route: ChannelRoute, handler: ChannelHandler, protocol: ChannelProtocol): SecureChannel {
    const { channels, requests } = this.#deps
    const { node, address, way, affinity } = route
    if (way === 'direct') return channels.connect(address, node, handler, protocol)
    const id = this.#request(way, { node, port: 'data-path', affinity }, true, (reply) => {
      const target = this.#targetOf(way, reply)
      if (target === null) handler.onClosed('no relay reaches it')
      else channel.inner = channels.connect(target, node, handler, protocol)
    })
    const channel = new DetourChannel(() => requests.cancel(id))
    return channel
  }

  /** Asks the relays in turn for a token, with which the daemon connects by itself. */
  find(
    relays: readonly NodeId[],
    request: DetourRequest,
    onDone: (grant: DetourGrant | null) => void,
  ): void {
    const [relay, ...others] = relays
    if (relay === undefined) return onDone(null)
    this.#request(relay, request, false, (reply) => {
      if (reply !== null && 'token' in reply) onDone({ relay, token: reply.token })
      else this.find(others, request, onDone)
    })
  }

  /**
   * Handles a relay's notice that its process will end. Only a tunnel's first notice counts, so
   * that a relay cannot make this node dial without end.
   */
  #onClosing(relay: RelayTunnel): void {
    if (this.#closing.has(relay)) return
    this.#closing.add(relay)
    this.#deps.onRelayClosing(relay.node)
  }

  #targetOf(relay: NodeId, reply: DetourReply): ChannelTarget | null {
    if (reply === null || 'fd' in reply) return reply
    const address = this.addressOf(relay)
    return address === undefined ? null : { ...address, preface: encodePreface(reply.token) }
  }

  /**
   * Asks `relay` for a detour, and returns the id of the request. `onReply` is never called before
   * this returns.
   */
  #request(
    relay: NodeId,
    request: DetourRequest,
    wantsSocket: boolean,
    onReply: (reply: DetourReply) => void,
  ): number {
    const { requests, loop } = this.#deps
    if (relay === this.callBack) {
      const id = requests.add(null, onReply)
      const { node: callee, port, affinity } = request
      this.#deps.send({ kind: 'request', id, caller: relay, callee, port, affinity, wantsSocket })
      return id
    }
    const id = requests.add(relay, onReply)
    const via = [...this.#relays.keys()].findLast((one) => one.node === relay && one.isResponsive())
    if (via === undefined) loop.defer(() => requests.reply(relay, id, null))
    else via.tunnel.sendSignal(encodeSignal({ kind: 'detour', id, ...request }))
    return id
  }
}

/** A channel whose connection starts once the relay has replied. */
class DetourChannel implements SecureChannel {
  inner: SecureChannel | null = null
  readonly #cancelRequest: () => void

  constructor(cancelRequest: () => void) {
    this.#cancelRequest = cancelRequest
  }

  get writeBudgetBytes(): number {
    return this.inner?.writeBudgetBytes ?? 0
  }

  write(bytes: Uint8Array, length: number): void {
    this.inner?.write(bytes, length)
  }

  countLosses(): number {
    return this.inner?.countLosses?.() ?? 0
  }

  pause(): void {
    this.inner?.pause()
  }

  resume(): void {
    this.inner?.resume()
  }

  destroy(): void {
    if (this.inner === null) this.#cancelRequest()
    else this.inner.destroy()
  }
}
