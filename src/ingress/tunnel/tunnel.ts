import { unreachable } from '../../../mesh/base/assert.ts'
import type { Clock } from '../../../mesh/base/clock.ts'
import { isFault } from '../../../mesh/base/mesh-error.ts'
import {
  decodeCount,
  decodeOpen,
  decodeTask,
  encodeCount,
  encodeOpen,
  encodeTask,
  encodeTunnelFrame,
  FrameDecoder,
  frameType,
  payloadOf,
  type Frame,
} from '../../wire/tunnel-frame.ts'
import type { CancelDial, DialRequest } from '../upstream/local-dialer.ts'
import type { DialHandler } from '../../io/byte-stream.ts'
import type { Loop } from '../../io/loop.ts'
import type { MuxStream, StreamHost } from './mux-stream.ts'
import { LastHeard } from './liveness.ts'
import type { SecureChannel } from '../tls/secure-channel.ts'
import type { PeerStats } from '../stats/traffic-stats.ts'
import { TunnelStream } from './tunnel-stream.ts'
import { TunnelWriter, type WriterLimits } from './tunnel-writer.ts'
import type { WindowPool } from './window-pool.ts'
import type { FlowDialHandler } from '../udp/datagram-stream.ts'
import { TunnelFlow } from '../udp/tunnel-flow.ts'

export interface TunnelLimits extends WriterLimits {
  readonly streams: number
  /** Of datagrams: a sender may invent as many as it likes, and streams must not suffer. */
  readonly flows: number
  /** So many OPENs for nothing, and none in between that was accepted, are no accident. */
  readonly refusals: number
}

export const tunnelLimits: TunnelLimits = {
  streams: 4096,
  flows: 4096,
  refusals: 16_384,
  turnBytes: 480 * 1024,
  controlBytes: 256 * 1024,
  controlBytesLimit: 2 * 1024 * 1024,
}

export interface TunnelListener {
  /** The peer wants a task of this node; answered through the stream. Never called on a dialler. */
  onOffer(request: DialRequest, stream: TunnelStream): void
  onOfferFlow(request: DialRequest, flow: TunnelFlow): void
  onPong(count: number): void
  /** The peer will take no more connections for a task of its own. Only called on a dialler. */
  onDrain(task: string): void
  /** The peer will send a task of this node no more connections. Never called on a dialler. */
  onDropped(task: string): void
  /** The tunnel is over, because the channel is or, which is a violation, the peer broke the rules. */
  onGone(because: string, isViolation: boolean): void
}

/** Many connections in one secure channel. One side dials streams, the other one is offered them. */
export class Tunnel implements StreamHost {
  readonly loop: Loop
  readonly clock: Clock
  readonly lastHeard: LastHeard
  readonly #channel: SecureChannel
  readonly #listener: TunnelListener
  readonly #limits: TunnelLimits
  readonly #isDialler: boolean
  readonly #traffic: PeerStats
  readonly #windows: WindowPool
  readonly #decoder = new FrameDecoder((frame) => this.#receiveFrame(frame))
  readonly #writer: TunnelWriter
  readonly #carried = new Map<number, MuxStream>()
  #flows = 0
  #refusals = 0
  #lastStream = 0
  #isGone = false

  constructor(
    given: {
      readonly loop: Loop
      readonly clock: Clock
      readonly channel: SecureChannel
      readonly isDialler: boolean
      readonly traffic: PeerStats
      /** Of all tunnels of this worker. */
      readonly windows: WindowPool
      readonly limits?: TunnelLimits
    },
    listener: TunnelListener,
  ) {
    this.loop = given.loop
    this.clock = given.clock
    this.#channel = given.channel
    this.#isDialler = given.isDialler
    this.#traffic = given.traffic
    this.#windows = given.windows.ofTunnel()
    this.#limits = given.limits ?? tunnelLimits
    this.#writer = new TunnelWriter(this.#limits, given)
    this.#listener = listener
    this.lastHeard = new LastHeard(given.clock)
  }

  get windowBytes(): number {
    return this.#windows.windowBytes
  }

  get openStreams(): number {
    return this.#carried.size - this.#flows
  }

  get openFlows(): number {
    return this.#flows
  }

  get hasRoom(): boolean {
    return !this.#isGone && this.openStreams < this.#limits.streams
  }

  get hasRoomForFlow(): boolean {
    return !this.#isGone && this.#flows < this.#limits.flows
  }

  /** What waits here to be written: how busy this connection is. */
  get queuedBytes(): number {
    return this.#writer.queuedBytes
  }

  /** Only while `hasRoom`. */
  dial(request: DialRequest, handler: DialHandler): CancelDial {
    this.#lastStream += 1
    const stream = TunnelStream.dialled(this.#lastStream, this, handler)
    this.#add(stream)
    this.control(encodeTunnelFrame(stream.id, frameType.open, encodeOpen(request)))
    stream.giveCredit()
    return () => stream.cancel()
  }

  /** Only while `hasRoomForFlow`. */
  dialFlow(request: DialRequest, handler: FlowDialHandler): CancelDial {
    this.#lastStream += 1
    const flow = TunnelFlow.outbound(this.#lastStream, this, handler)
    this.#add(flow)
    this.control(encodeTunnelFrame(flow.id, frameType.open, encodeOpen(request)))
    return () => flow.cancel()
  }

  ping(count: number): void {
    this.control(encodeTunnelFrame(0, frameType.ping, encodeCount(count)))
  }

  /** Asks the peer to send a task of this node no more connections. */
  drain(task: string): void {
    this.control(encodeTunnelFrame(0, frameType.drain, encodeTask(task)))
  }

  /** So many bytes of the channel. */
  receive(bytes: Uint8Array, length = bytes.length): void {
    if (this.#isGone) return
    this.lastHeard.hasSpoken = true
    this.#traffic.bytesIn += length
    try {
      this.#decoder.push(bytes, length)
    } catch (error) {
      if (!isFault(error, 'tunnel/malformed')) throw error
      this.#breakOff(error.message)
    }
  }

  /** There is more to write. */
  get isWaiting(): boolean {
    return this.#writer.isWaiting
  }

  /** The channel has written what it was given. */
  written(): void {
    this.#writer.written()
  }

  /** The channel is gone. */
  lost(because: string): void {
    this.#end(because, false)
  }

  /** Ends the channel and every stream in it. */
  destroy(because: string): void {
    this.#channel.destroy()
    this.#end(because, false)
  }

  control(frame: Uint8Array): void {
    if (this.#isGone) return
    if (!this.#writer.control(frame)) this.#breakOff('the peer sends, but does not read')
  }

  /**
   * The peer may count a stream as ended a moment before we do, and hear late that a task is gone:
   * only a flood is a violation.
   */
  answered(isAccepted: boolean): void {
    this.#refusals = isAccepted ? 0 : this.#refusals + 1
    if (this.#refusals > this.#limits.refusals) this.#breakOff('a flood of OPEN')
  }

  markReady(stream: MuxStream): void {
    this.#writer.markReady(stream)
  }

  forget(stream: MuxStream): void {
    stream.isReady = false
    if (!this.#carried.delete(stream.id)) return
    this.#traffic.open -= 1
    if (stream instanceof TunnelFlow) this.#flows -= 1
    else this.#windows.leave()
  }

  #add(stream: MuxStream): void {
    this.#carried.set(stream.id, stream)
    this.#traffic.opened += 1
    this.#traffic.open += 1
    if (stream instanceof TunnelFlow) this.#flows += 1
    else this.#windows.enter()
  }

  #receiveFrame(frame: Frame): void {
    if (this.#isGone) return
    switch (frame.type) {
      case frameType.ping:
        return this.control(encodeTunnelFrame(0, frameType.pong, payloadOf(frame)))
      case frameType.pong:
        return this.#listener.onPong(decodeCount(payloadOf(frame)))
      case frameType.drain:
        return this.#receiveDrain(frame)
      case frameType.dropped:
        if (this.#isDialler) return this.#breakOff('DROPPED from the side that drains')
        return this.#listener.onDropped(decodeTask(payloadOf(frame)))
      case frameType.open:
        return this.#receiveOpen(frame)
      case frameType.data:
      case frameType.fin:
      case frameType.reset:
      case frameType.credit:
      case frameType.ready:
      case frameType.gone:
      case frameType.datagram:
        return this.#receiveForStream(frame)
      default:
        return unreachable(frame.type)
    }
  }

  /** Whatever was dialled before has left before this answer: the peer knows that it is the last. */
  #receiveDrain(frame: Frame): void {
    if (!this.#isDialler) {
      this.#breakOff('DRAIN from the side that dials')
      return
    }
    this.#listener.onDrain(decodeTask(payloadOf(frame)))
    this.control(encodeTunnelFrame(0, frameType.dropped, payloadOf(frame)))
  }

  #receiveOpen(frame: Frame): void {
    if (this.#isDialler || frame.stream <= this.#lastStream) {
      this.#breakOff('OPEN out of order')
      return
    }
    this.#lastStream = frame.stream
    const request = decodeOpen(payloadOf(frame))
    const isFlow = request.protocol === 'udp'
    if (isFlow ? !this.hasRoomForFlow : !this.hasRoom) {
      this.control(encodeTunnelFrame(frame.stream, frameType.reset))
      return this.answered(false)
    }
    if (isFlow) {
      const flow = TunnelFlow.inbound(frame.stream, this)
      this.#add(flow)
      this.#listener.onOfferFlow(request, flow)
      return
    }
    const stream = TunnelStream.offered(frame.stream, this)
    this.#add(stream)
    this.#listener.onOffer(request, stream)
  }

  #receiveForStream(frame: Frame): void {
    const stream = this.#carried.get(frame.stream)
    if (stream === undefined) {
      // Frames may still be under way for a stream that has been reset here.
      if (frame.stream > this.#lastStream) this.#breakOff('frame for a stream never opened')
      return
    }
    if (frame.type === frameType.gone) this.#traffic.gone += 1
    const broken = stream.receive(frame)
    if (broken !== null) this.#breakOff(broken)
  }

  #breakOff(because: string): void {
    this.#channel.destroy()
    this.#end(because, true)
  }

  #end(because: string, isViolation: boolean): void {
    if (this.#isGone) return
    this.#isGone = true
    this.#writer.stop()
    for (const stream of this.#carried.values()) stream.abandon('reset')
    this.#listener.onGone(because, isViolation)
  }
}
