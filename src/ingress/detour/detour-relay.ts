import { RateLimiter } from '#mesh/base/admission-limits.ts'
import { assert } from '#mesh/base/assert.ts'
import type { Clock } from '#mesh/base/clock.ts'
import type { NodeId } from '#mesh/base/ids.ts'
import { BidirectionalCopy } from '#platform/io/bidirectional-copy.ts'
import type { ByteStream } from '#platform/io/byte-stream.ts'
import type { SocketCounters } from '#platform/io/socket-stream.ts'
import { decodePreface } from '#wire/detour-preface.ts'
import type { DetourContext } from './detour-requests.ts'
import type { DetourEnd, DetourParties, FromBroker } from './broker-message.ts'
import { decodeSignal, encodeSignal, type DetourRequest, type SignalSink } from './signal.ts'
import { WatchedSocket } from './watched-socket.ts'

/** Receives the events of an inbound tunnel. */
interface RelayedTunnel {
  onSignal(payload: Uint8Array): void
  onClosed(): void
}

/** The dialling side of an inbound tunnel. */
interface RelayClient {
  readonly node: NodeId
  /** When its certificate expires. */
  readonly notAfterMs: number
  readonly tunnel: SignalSink
  /** Its requests that the broker has not replied to yet. */
  requests: number
  offers: number
}

/**
 * What may wait unsent in a socket that carries a detour onwards. The sender's `WriteBudget` sees only
 * the first hop, so a queue must soon show there.
 */
const maxRelayedUnsentBytes = 64 * 1024
/** The time in which a relay still delivers what one side has sent before it closed. */
const closeTimeoutMs = 15_000
/**
 * Limits on a tunnel's unanswered requests and on its offers, which bound the main thread's queue.
 * A node offers again only after it has bound its port again.
 */
const maxRequestsPerTunnel = 256
const maxOffersPerTunnel = 16
/**
 * Rate limits for connections that start with a detour's preface. They are not authenticated until
 * the broker has seen their token.
 */
const prefaceRates = {
  burst: { total: 8192, perAddress: 2048 },
  perSecond: { total: 2000, perAddress: 400 },
}

/** Returns counters for sockets whose traffic is not reported. */
export const unreportedCounters = (): SocketCounters => ({
  opened: 0,
  open: 0,
  failed: 0,
  bytesIn: 0,
  bytesOut: 0,
})

/** One worker's part of a relay: the signals of inbound tunnels, and the copying of joined connections. */
export class DetourRelay {
  readonly #context: DetourContext
  readonly #prefaces: RateLimiter
  /** The tunnels whose peer has sent a signal, and so understands signals. */
  readonly #clients = new Set<RelayClient>()
  /** The tunnels on which each node answers calls, oldest first. */
  readonly #offers = new Map<NodeId, RelayClient[]>()
  readonly #joined = new Map<BidirectionalCopy, DetourParties>()
  readonly #traffic = unreportedCounters()

  constructor(context: DetourContext) {
    this.#context = context
    this.#prefaces = new RateLimiter(prefaceRates, context.clock)
  }

  /** The detours that a stopping process waits for. A daemon replaces its gossip connection by itself. */
  get openDetours(): number {
    return [...this.#joined.values()].filter(({ port }) => port !== 'gossip').length
  }

  /** Adds a tunnel that a member has dialled. The caller sends the greeting. */
  addTunnel(peer: Pick<RelayClient, 'node' | 'notAfterMs' | 'tunnel'>): RelayedTunnel {
    const client = { ...peer, requests: 0, offers: 0 }
    return {
      onSignal: (payload) => {
        const signal = decodeSignal(payload)
        this.#clients.add(client)
        if (signal?.kind === 'detour') this.#onRequest(client, signal.id, signal)
        else if (signal?.kind === 'offer') this.#setOffer(client, true)
        else if (signal?.kind === 'withdraw') this.#setOffer(client, false)
      },
      onClosed: () => {
        this.#clients.delete(client)
        this.#setOffer(client, false)
      },
    }
  }

  /**
   * Hands a connection that starts with a detour's token to the broker. See
   * `ChannelAcceptor.onPreface`.
   */
  onPreface(remote: string, bytes: Uint8Array, detach: () => number | null): void {
    const preface = decodePreface(bytes)
    const fd = preface !== null && this.#prefaces.take(remote) ? detach() : null
    if (preface === null || fd === null) return
    this.#context.send({ kind: 'arrived', token: preface.token, end: { fd, rest: preface.rest } })
  }

  /**
   * Sends CALL to the callee on its newest tunnel, which still works after the callee's router has
   * forgotten the older tunnels.
   */
  call({ caller, callee, ...call }: Extract<FromBroker, { kind: 'call' }>): void {
    const client = this.#offers.get(callee)?.at(-1)
    client?.tunnel.sendSignal(encodeSignal({ ...call, node: caller }))
  }

  join({ id, ends, ...parties }: Extract<FromBroker, { kind: 'join' }>): void {
    const streams = { left: this.#attach(ends[0]), right: this.#attach(ends[1]) }
    const onFinished = (): void => {
      for (const socket of Object.values(streams)) socket.unwatch()
      this.#joined.delete(copy)
      this.#context.send({ kind: 'closed', id })
    }
    // Only a stream between daemons goes on after a half-close.
    const copy: BidirectionalCopy =
      parties.port === 'control'
        ? new BidirectionalCopy(streams, { onFinished })
        : new ClosingCopy(streams, onFinished, this.#context.clock)
    // The other ports have PINGs, by which their ends notice a dead peer.
    if (parties.port === 'control') {
      for (const socket of Object.values(streams)) {
        socket.watch(this.#context.clock, () => copy.reset('timed-out'))
      }
    }
    this.#joined.set(copy, parties)
    copy.start()
  }

  /** Resets the detours of which one end is not a member any more. */
  keepOnly(isMember: (node: NodeId) => boolean): void {
    for (const [copy, { caller, callee }] of this.#joined) {
      if (!isMember(caller) || !isMember(callee)) copy.reset('reset')
    }
  }

  /** Asks the callers to move their detours to another relay, or to this node's next process. */
  announceClosing(): void {
    for (const { tunnel } of this.#clients) tunnel.sendSignal(encodeSignal({ kind: 'closing' }))
  }

  #attach({ fd, rest }: DetourEnd): WatchedSocket {
    const { loop } = this.#context
    let socket: WatchedSocket | undefined
    const conn = loop.attach(fd, (id) => (socket = new WatchedSocket(loop, id, this.#traffic)))
    assert(socket !== undefined, 'the loop creates the handler at once')
    loop.limitUnsent(conn, maxRelayedUnsentBytes)
    if (rest.length > 0) socket.unshift(rest)
    return socket
  }

  #onRequest(client: RelayClient, id: number, { node, port, affinity }: DetourRequest): void {
    const { clock, requests } = this.#context
    const deny = (): void => client.tunnel.sendSignal(encodeSignal({ kind: 'deny', id }))
    if (client.requests >= maxRequestsPerTunnel || clock.nowMs() > client.notAfterMs) return deny()
    client.requests += 1
    const ownId = requests.add(null, (reply) => {
      client.requests -= 1
      if (reply === null || !('token' in reply)) return deny()
      client.tunnel.sendSignal(encodeSignal({ kind: 'grant', id, token: reply.token }))
    })
    const parties = { caller: client.node, callee: node, port }
    this.#context.send({ kind: 'request', id: ownId, ...parties, affinity, wantsSocket: false })
  }

  #setOffer(client: RelayClient, isOffered: boolean): void {
    const { node } = client
    const before = this.#offers.get(node) ?? []
    if (before.includes(client) === isOffered) return
    if (isOffered && ++client.offers > maxOffersPerTunnel) return
    const after = isOffered ? [...before, client] : before.filter((other) => other !== client)
    if (after.length === 0) this.#offers.delete(node)
    else this.#offers.set(node, after)
    if (isOffered || after.length === 0) {
      this.#context.send({ kind: 'callable', node, isCallable: isOffered })
    }
  }
}

/**
 * A copy that ends soon after either side has. If the other side has got a new address, it never
 * acknowledges the FIN, and TCP would keep its socket for a quarter of an hour.
 */
class ClosingCopy extends BidirectionalCopy {
  readonly #clock: Clock
  readonly #timeout: { cancel?: () => void }

  constructor(streams: Record<'left' | 'right', ByteStream>, onFinished: () => void, clock: Clock) {
    const timeout: { cancel?: () => void } = {}
    super(streams, {
      onFinished: () => {
        timeout.cancel?.()
        onFinished()
      },
    })
    this.#clock = clock
    this.#timeout = timeout
  }

  override onEnd(stream: ByteStream): void {
    super.onEnd(stream)
    this.#timeout.cancel ??= this.#clock.after(closeTimeoutMs, () => this.reset('timed-out'))
  }
}
