import type { NodeId } from '#mesh/base/ids.ts'
import { MeshError, type FaultCode } from '#mesh/base/mesh-error.ts'
import type {
  ConnectionEvent,
  DialTarget,
  FrameStream,
  RequestHandler,
  ClusterTransport,
} from '#mesh/transport/transport.ts'
import { FakeClock } from './fake-clock.ts'

/** Hooks through which a simulation injects faults. Without them, streams are reliable. */
export interface NetworkFaults {
  /**
   * Returns the delay of each copy of a frame. No copy is a loss, and two are a duplicate. `frame`
   * is null for requests and responses.
   */
  travel(from: NodeId, to: NodeId, frame: SentFrame | null): readonly number[]
  /** Returns false while this direction silently drops everything. */
  passes(from: NodeId, to: NodeId): boolean
  /** Runs a delivery at the receiver. It may defer it during a pause, and catch what it throws. */
  deliver(to: NodeId, action: () => void): void
}

/** A frame passed to `Transport.send`. */
export interface SentFrame {
  readonly protocol: string
  readonly frame: Uint8Array
}

/** A connection between two transports. Frames in flight are lost when it breaks. */
export interface MemoryLink {
  isOpen: boolean
  readonly onBreak: Set<() => void>
}

/** The part of `MemoryNetwork` that its transports use. */
export interface MemorySwitch {
  readonly clock: FakeClock
  readonly delayMs: number
  readonly redialMs: number
  readonly faults: NetworkFaults | null
  transport(node: NodeId): MemoryTransport | undefined
  transports(): readonly MemoryTransport[]
  dial(from: MemoryTransport, to: NodeId): 'connected' | 'refused' | 'silent'
  reaches(from: NodeId, to: NodeId): boolean
  shouldDrop(): boolean
}

/** An in-memory fake of the libp2p transport. `MemoryNetwork.attach` creates it. */
export class MemoryTransport implements ClusterTransport {
  readonly node: NodeId
  readonly #switch: MemorySwitch
  readonly #links = new Map<NodeId, MemoryLink>()
  readonly #frameListeners = new Map<string, (from: NodeId, frame: Uint8Array) => void>()
  readonly #handlers = new Map<string, RequestHandler>()
  readonly #streamListeners = new Map<string, (stream: FrameStream) => void>()
  readonly #topicListeners = new Map<string, (data: Uint8Array) => void>()
  readonly #connectionListeners: ((node: NodeId, event: ConnectionEvent) => void)[] = []
  readonly #stopRedials: () => void
  #targets: readonly DialTarget[] = []
  #state: 'running' | 'refusing' | 'silent' = 'running'

  constructor(node: NodeId, network: MemorySwitch) {
    this.node = node
    this.#switch = network
    this.#stopRedials = network.clock.every(network.redialMs, () => this.#dialAll())
  }

  get isCrashed(): boolean {
    return this.#state !== 'running'
  }

  get isSilent(): boolean {
    return this.#state === 'silent'
  }

  send(to: NodeId, protocol: string, frame: Uint8Array): boolean {
    const { faults } = this.#switch
    const link = this.#links.get(to)
    if (link === undefined || this.isCrashed) return false
    const copy = Buffer.from(frame)
    const arrive = (peer: MemoryTransport): void =>
      peer.#frameListeners.get(protocol)?.(this.node, copy)
    if (faults === null) {
      this.#afterDelay(to, link, arrive)
      return true
    }
    const delaysMs = faults.travel(this.node, to, { protocol, frame })
    for (const delayMs of delaysMs) this.#afterDelay(to, link, arrive, delayMs)
    return true
  }

  onFrame(protocol: string, listener: (from: NodeId, frame: Uint8Array) => void): void {
    this.#frameListeners.set(protocol, listener)
  }

  request(to: NodeId, protocol: string, frame: Uint8Array, timeoutMs: number): Promise<Uint8Array> {
    const { promise, resolve, reject } = Promise.withResolvers<Uint8Array>()
    const fail = (code: FaultCode): void => reject(new MeshError({ code, node: to, protocol }))
    const isSent = this.#transfer(to, frame, (peer, copy) => {
      const handler = peer.#handlers.get(protocol)
      if (handler === undefined) return fail('transport/unreachable')
      handler(this.node, copy).then(
        (reply) => void peer.#transfer(this.node, reply, (_, replyCopy) => resolve(replyCopy)),
        () => fail('transport/failed'),
      )
    })
    if (!isSent) fail('transport/unreachable')
    const cancel = this.#switch.clock.after(timeoutMs, () => fail('transport/timeout'))
    return promise.finally(cancel)
  }

  onRequest(protocol: string, handler: RequestHandler): void {
    this.#handlers.set(protocol, handler)
  }

  openStream(to: NodeId, protocol: string): Promise<FrameStream> {
    const link = this.#links.get(to)
    const peer = this.#switch.transport(to)
    if (link === undefined || peer === undefined || this.isCrashed) {
      return Promise.reject(new MeshError({ code: 'transport/unreachable', node: to, protocol }))
    }
    const near = new MemoryStream(to, link, (action) => this.#afterDelay(to, link, action))
    const far = new MemoryStream(this.node, link, (action) =>
      peer.#afterDelay(this.node, link, action),
    )
    near.pair(far)
    far.pair(near)
    this.#afterDelay(to, link, () => {
      const listener = peer.#streamListeners.get(protocol)
      if (listener === undefined) far.close()
      else listener(far)
    })
    return Promise.resolve(near)
  }

  onStream(protocol: string, listener: (stream: FrameStream) => void): void {
    this.#streamListeners.set(protocol, listener)
  }

  publish(topic: string, data: Uint8Array): void {
    if (this.isCrashed) return
    for (const peer of this.#switch.transports()) {
      if (peer === this || this.#switch.shouldDrop()) continue
      const copy = new Uint8Array(data)
      this.#switch.clock.after(this.#switch.delayMs, () => {
        if (peer.isCrashed || !this.#switch.reaches(this.node, peer.node)) return
        peer.#topicListeners.get(topic)?.(copy)
      })
    }
  }

  onPublished(topic: string, listener: (data: Uint8Array) => void): void {
    this.#topicListeners.set(topic, listener)
  }

  setTargets(targets: readonly DialTarget[]): void {
    this.#targets = targets.filter((target) => target.node !== this.node)
    this.#switch.clock.after(0, () => this.#dialAll())
  }

  connected(): readonly NodeId[] {
    return [...this.#links.keys()]
  }

  /** Whether a peer presents a manager certificate. The fake does not model demotion. */
  isManager: (node: NodeId) => boolean = () => true

  managers(): readonly NodeId[] {
    return this.connected().filter((node) => this.isManager(node))
  }

  onConnection(listener: (node: NodeId, event: ConnectionEvent) => void): void {
    this.#connectionListeners.push(listener)
  }

  /** The fake accepts every attached node. */
  recheckPeers(): void {}

  stop(): Promise<void> {
    this.crash('refused')
    this.breakLinks()
    return Promise.resolve()
  }

  /** Simulates the end of the process. */
  crash(mode: 'refused' | 'silent'): void {
    this.#state = mode === 'silent' ? 'silent' : 'refusing'
    this.#stopRedials()
  }

  addLink(peer: NodeId, link: MemoryLink): void {
    this.#links.set(peer, link)
    this.#switch.clock.after(this.#switch.delayMs, () => {
      if (link.isOpen) this.#emit(peer, 'up')
    })
  }

  breakLinks(isBroken: (peer: NodeId) => boolean = () => true): void {
    for (const [node, link] of this.#links) {
      if (!isBroken(node)) continue
      link.isOpen = false
      this.unlink(node, link)
      this.#switch.transport(node)?.unlink(this.node, link)
      for (const action of link.onBreak) action()
      link.onBreak.clear()
    }
  }

  unlink(peer: NodeId, link: MemoryLink): void {
    if (this.#links.get(peer) !== link) return
    this.#links.delete(peer)
    this.#switch.clock.after(this.#switch.delayMs, () => this.#emit(peer, 'down'))
  }

  #dialAll(): void {
    if (this.isCrashed) return
    for (const { node } of this.#targets) {
      if (this.#links.has(node)) continue
      if (this.#switch.dial(this, node) === 'refused') this.#emit(node, 'refused')
    }
  }

  #emit(peer: NodeId, event: ConnectionEvent): void {
    if (this.isCrashed) return
    this.#deliver(this, () => {
      for (const listener of this.#connectionListeners) listener(peer, event)
    })
  }

  #deliver(receiver: MemoryTransport, action: () => void): void {
    const { faults } = this.#switch
    if (faults === null) return action()
    faults.deliver(receiver.node, () => {
      // The receiver may have crashed while the delivery was deferred.
      if (!receiver.isCrashed) action()
    })
  }

  #transfer(
    to: NodeId,
    frame: Uint8Array,
    arrive: (peer: MemoryTransport, copy: Uint8Array) => void,
  ): boolean {
    const link = this.#links.get(to)
    if (link === undefined || this.isCrashed) return false
    const copy = new Uint8Array(frame)
    // Requests are never duplicated, so only the first copy counts.
    const delayMs = this.#switch.faults?.travel(this.node, to, null)[0]
    const isLost = this.#switch.faults !== null && delayMs === undefined
    if (!isLost) this.#afterDelay(to, link, (peer) => arrive(peer, copy), delayMs)
    return true
  }

  /** Runs `action` after the network delay, unless the link or the receiver has failed by then. */
  #afterDelay(
    to: NodeId,
    link: MemoryLink,
    action: (peer: MemoryTransport) => void,
    delayMs = this.#switch.delayMs,
  ): void {
    if (this.isCrashed) return
    this.#switch.clock.after(delayMs, () => {
      const peer = this.#switch.transport(to)
      if (peer === undefined || peer.isCrashed || !link.isOpen) return
      if (this.#switch.reaches(this.node, to)) this.#deliver(peer, () => action(peer))
    })
  }
}

class MemoryStream implements FrameStream {
  readonly peer: NodeId
  readonly #afterDelay: (action: () => void) => void
  readonly #unread: Uint8Array[] = []
  #far: MemoryStream | null = null
  #isClosed = false
  #frameListener: ((frame: Uint8Array) => void) | null = null
  #closeListener: () => void = () => {}

  constructor(peer: NodeId, link: MemoryLink, later: (action: () => void) => void) {
    this.peer = peer
    this.#afterDelay = later
    link.onBreak.add(() => this.end())
  }

  pair(far: MemoryStream): void {
    this.#far = far
  }

  send(frame: Uint8Array): boolean {
    if (this.#isClosed) return false
    const copy = new Uint8Array(frame)
    this.#afterDelay(() => this.#far?.receive(copy))
    return true
  }

  onFrame(listener: (frame: Uint8Array) => void): void {
    this.#frameListener = listener
    for (const frame of this.#unread.splice(0)) listener(frame)
  }

  onClose(listener: () => void): void {
    this.#closeListener = listener
    if (this.#isClosed) listener()
  }

  close(): void {
    if (this.#isClosed) return
    this.#afterDelay(() => this.#far?.end())
    this.end()
  }

  receive(frame: Uint8Array): void {
    if (this.#isClosed) return
    if (this.#frameListener === null) this.#unread.push(frame)
    else this.#frameListener(frame)
  }

  end(): void {
    if (this.#isClosed) return
    this.#isClosed = true
    this.#closeListener()
  }
}
