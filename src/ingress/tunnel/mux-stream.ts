import type { Clock } from '#mesh/base/clock.ts'
import type { DialHandler } from '#platform/io/byte-stream.ts'
import type { CloseCause, Loop, Slab } from '#platform/io/loop.ts'
import { encodeTunnelFrame, frameType, type Frame, type FrameType } from './tunnel-frame.ts'

// What tunnel streams and datagram flows have in common: their interfaces towards the tunnel, and
// the opening handshake.

/** What a stream needs from the tunnel that carries it. */
export interface StreamHost {
  readonly loop: Loop
  readonly clock: Clock
  /** The current flow-control window: how much a stream may have in flight in each direction. */
  readonly windowBytes: number
  /** The tunnel takes no new streams, and closes after its last one. */
  readonly isRetiring: boolean
  /** Queues a control frame, which is sent before all data. */
  sendControl(frame: Uint8Array): void
  /** An OPEN from the peer was answered with READY (accepted) or GONE. */
  countOpenResponse(isAccepted: boolean): void
  /** The stream has frames to send, so `collect` will be called. */
  markReady(stream: MuxStream): void
  removeStream(stream: MuxStream): void
}

/** What a tunnel multiplexes under one stream id: a byte stream or a datagram flow. */
export interface MuxStream {
  readonly id: number
  /** Whether the stream is in the writer's ready queue. Only the tunnel may set it. */
  isReady: boolean
  readonly queuedBytes: number
  /** Handles a frame. Returns null, or a description of the peer's protocol violation. */
  receive(frame: Frame): string | null
  /** Closes the stream without sending a frame, because the peer reset it or the tunnel is gone. */
  abandon(cause: CloseCause): void
  /** Adds about `maxBytes` to the write. Returns true if more is ready for the next write. */
  collect(sink: FrameSink, maxBytes: number): boolean
  /** Called once the write has been passed to the channel. Only now may handlers send again. */
  afterCollect(): void
}

/** Collects the frames of one write. */
export interface FrameSink {
  /** Starts a frame. Its `length` payload bytes must be added next. */
  addHeader(stream: number, type: FrameType, length: number): void
  /** Copies payload bytes. */
  add(bytes: Uint8Array, offset: number, length: number): void
  /** Releases a fully copied slab when the batch is complete, as its owner may react by sending. */
  releaseLater(slab: Slab): void
}

/** Identifies the stream of a `StreamOpenState`. */
export interface StreamOpenOptions<Stream> {
  readonly id: number
  /** Used in the descriptions of protocol violations. */
  readonly kind: 'stream' | 'flow'
  readonly host: StreamHost
  /** Receives the result of the OPEN. Null for a stream that the peer opened. */
  readonly dial: DialHandler<Stream> | null
}

/**
 * The opening handshake of a stream or flow: one side sends OPEN, the other answers READY or GONE.
 */
export class StreamOpenState<Stream> {
  readonly #options: StreamOpenOptions<Stream>
  #phase: 'dialling' | 'accepting' | 'open' | 'closed'
  #dial: DialHandler<Stream> | null

  constructor(options: StreamOpenOptions<Stream>) {
    this.#options = options
    this.#dial = options.dial
    this.#phase = options.dial === null ? 'accepting' : 'dialling'
  }

  get isDialling(): boolean {
    return this.#phase === 'dialling'
  }

  get isOpen(): boolean {
    return this.#phase === 'open'
  }

  get isClosed(): boolean {
    return this.#phase === 'closed'
  }

  /** Answers the peer's OPEN with READY, once the task has accepted the connection. */
  accept(): void {
    if (this.#phase !== 'accepting') return
    this.#phase = 'open'
    this.sendFrame(frameType.ready)
    this.#options.host.countOpenResponse(true)
  }

  /** Answers the peer's OPEN with GONE: the task is not here. False if it was already answered. */
  refuse(): boolean {
    if (this.#phase !== 'accepting') return false
    this.sendFrame(frameType.gone)
    this.#options.host.countOpenResponse(false)
    return true
  }

  /** Handles READY. Returns null, or a description of the protocol violation. */
  receiveReady(stream: Stream): string | null {
    const dial = this.#dial
    if (dial === null || !this.isDialling) return `READY for a ${this.#options.kind} that is open`
    this.#phase = 'open'
    this.#dial = null
    dial.onOpen(stream)
    return null
  }

  /**
   * Marks the stream as closed. Returns the handler of a pending dial, which the caller notifies
   * after its own clean-up.
   */
  close(): DialHandler<Stream> | null {
    const dial = this.#dial
    this.#phase = 'closed'
    this.#dial = null
    return dial
  }

  /** Sends a control frame without payload. */
  sendFrame(type: FrameType): void {
    this.#options.host.sendControl(encodeTunnelFrame(this.#options.id, type))
  }
}
