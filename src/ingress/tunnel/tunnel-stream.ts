import { copyBytes } from '#platform/io/byte-buffer.ts'
import type { ByteStream, DialHandler, StreamHandler } from '#platform/io/byte-stream.ts'
import { abortIfStalled } from '#platform/io/connection-close.ts'
import type { CloseCause, Slab, SlabOwner } from '#platform/io/loop.ts'
import { headroom } from '#platform/kernel/arena.ts'
import {
  decodeCount,
  encodeCount,
  encodeTunnelFrame,
  frameType,
  payloadOf,
  type Frame,
} from './tunnel-frame.ts'
import { maxWindowBytes, ReceiveWindow, type WindowPool } from './flow-control.ts'
import { StreamOpenState, type FrameSink, type MuxStream, type StreamHost } from './mux-stream.ts'
import { ReceiveBuffer } from './receive-buffer.ts'
import { SendBuffer } from './send-buffer.ts'

/**
 * The credit that a stream waits for before it sends a part of its data. It is below any window, so
 * the peer always grants it eventually.
 */
const minCreditBytes = 128
/** The source is paused when this much is queued, however large the window is. */
const maxReadAheadBytes = 256 * 1024
const maxQueuedBytes = 1024 * 1024
/**
 * While the handler holds this many slabs, further data waits here, where small frames are merged.
 */
const maxOutstandingSlabs = 16

const noop = (): void => {}

/**
 * One client connection, multiplexed over a tunnel. Credit-based flow control bounds what either
 * node buffers for it.
 */
export class TunnelStream implements ByteStream, MuxStream, SlabOwner {
  readonly id: number
  isReady = false
  /** Its data may be in flight on the bulk connection, so FIN and RESET must wait. */
  isBulk = false
  /** The bytes passed to `send` since the tunnel last kept up with the source. */
  burstBytes = 0
  readonly #host: StreamHost
  readonly #state: StreamOpenState<TunnelStream>
  #handler: StreamHandler | null = null
  readonly #sendBuffer: SendBuffer
  /**
   * Bytes sent to the other node. It grants credit only as it passes data on, so this tracks the
   * reader.
   */
  ackedBytes = 0
  #sendCredit = 0
  #isDrainAwaited = false
  #isFinRequested = false
  #isFinSent = false
  #isResetRequested = false
  #isResetSent = false
  /** Limits how long the data before a requested RESET may make no progress. */
  #cancelResetTimeout = noop
  readonly #receiveBuffer = new ReceiveBuffer(this)
  readonly #window = new ReceiveWindow()
  #bulkWindows: WindowPool | null = null
  #outstandingSlabs = 0
  #isDelivering = false
  #isDeliveryScheduled = false
  #isPaused = true
  #isFinReceived = false
  #isEofDelivered = false
  #isAbandoned = false

  /**
   * Creates a stream that is not open yet. `dial` gets the result of its OPEN, and is null if the
   * peer has opened it.
   *
   * @param dial - Null for a stream that the peer has opened.
   */
  constructor(id: number, host: StreamHost, dial: DialHandler | null) {
    this.id = id
    this.#host = host
    this.#sendBuffer = new SendBuffer(host.loop)
    this.#state = new StreamOpenState({ id, kind: 'stream', host, dial })
  }

  get queuedBytes(): number {
    return this.#sendBuffer.bytes
  }

  /** All data is sent, and a FIN or RESET is next. */
  get isEnding(): boolean {
    const hasEnd = this.#isFinRequested !== this.#isFinSent || this.#isResetRequested
    return hasEnd && this.#sendBuffer.bytes === 0
  }

  /**
   * Raises the receive window to a share of `pool`. That lasts until the stream closes, because
   * credit cannot be revoked.
   */
  widenWindow(pool: WindowPool): void {
    if (this.#bulkWindows !== null) return
    this.#bulkWindows = pool
    pool.addStream()
    this.grantCredit()
  }

  /** Answers the peer's OPEN with READY, once the task has accepted the connection. */
  accept(): void {
    this.grantCredit()
    this.#state.accept()
  }

  /**
   * Sends CREDIT for the free part of the window. The dialling side first calls it right after
   * OPEN.
   */
  grantCredit(): void {
    if (this.#state.isClosed || this.#isFinReceived) return
    const bytes = this.#window.grant(this.#receiveWindowBytes())
    if (bytes === 0) return
    this.#host.sendControl(encodeTunnelFrame(this.id, frameType.credit, encodeCount(bytes)))
  }

  /** Answers the peer's OPEN with GONE: the task is not here. */
  refuse(): void {
    if (this.#state.refuse()) this.#teardown()
  }

  get isRetiring(): boolean {
    return this.#host.isRetiring
  }

  setHandler(handler: StreamHandler): void {
    this.#handler = handler
  }

  send(slab: Slab, offset: number, length: number): boolean {
    if (!this.#state.isOpen || this.#isFinRequested) {
      this.#host.loop.release(slab)
      return true
    }
    this.#sendBuffer.push(slab, offset, length)
    this.burstBytes += length
    if (this.#sendBuffer.bytes > maxQueuedBytes) {
      this.#state.sendFrame(frameType.reset)
      this.#close('overflow')
      return true
    }
    if (this.#canSend()) this.#host.markReady(this)
    this.#isDrainAwaited ||= this.#sendBuffer.bytes > this.#readAheadBytes()
    return !this.#isDrainAwaited
  }

  pause(): void {
    this.#isPaused = !this.#isAbandoned
  }

  resume(): void {
    this.#isPaused = false
    this.#deliver()
  }

  shutdown(): void {
    if (!this.#state.isOpen || this.#isFinRequested) return
    this.#isFinRequested = true
    this.#host.markReady(this)
  }

  reset(): void {
    if (this.#state.isClosed) return
    this.#state.sendFrame(frameType.reset)
    this.#teardown()
  }

  resetAfterFlush(): void {
    const isAllSent = this.#sendBuffer.bytes === 0 && this.#isFinRequested === this.#isFinSent
    if ((isAllSent && !this.isBulk) || !this.#state.isOpen) return this.reset()
    this.#isResetRequested = true
    this.#handler = null
    if (this.isEnding) this.#host.markReady(this)
    this.#cancelResetTimeout = abortIfStalled(this.#host.clock, {
      progressBytes: () => this.ackedBytes,
      abort: () => this.reset(),
    })
  }

  /** Cancels a pending dial. Does nothing afterwards. */
  cancel(): void {
    if (this.#state.isDialling) this.reset()
  }

  /** Its OPEN is unanswered. */
  get isDialling(): boolean {
    return this.#state.isDialling
  }

  receive(frame: Frame): string | null {
    switch (frame.type) {
      case frameType.data:
        return this.#receiveData(frame)
      case frameType.fin:
        return this.#receiveFin()
      case frameType.credit:
        return this.#receiveCredit(decodeCount(payloadOf(frame)))
      case frameType.ready:
        return this.#state.receiveReady(this)
      case frameType.gone:
        if (!this.#state.isDialling) return 'GONE for a stream that is open'
        this.#teardown()?.onFailed({ kind: 'gone' })
        return null
      case frameType.reset:
        this.abandon('reset')
        return null

      // All other frames violate the protocol.
      case frameType.open:
        return 'OPEN for an existing stream'
      case frameType.ping:
      case frameType.pong:
      case frameType.drain:
      case frameType.dropped:
      case frameType.needBulk:
      case frameType.attach:
      case frameType.signal:
        return 'connection-level frame on a stream'
      case frameType.flush:
      case frameType.flushed:
        return 'FLUSH or FLUSHED for a stream that does not move'
      case frameType.datagram:
        return 'DATAGRAM on a stream'
      default:
        return 'unknown frame'
    }
  }

  abandon(cause: CloseCause): void {
    if (this.#state.isDialling) return this.#teardown()?.onFailed({ kind: 'failed', cause })
    this.#deliverRemaining()
    this.#close(cause)
  }

  collect(sink: FrameSink, maxBytes: number): boolean {
    const length = this.#sendBuffer.collect(sink, this.id, Math.min(maxBytes, this.#sendCredit))
    this.#sendCredit -= length
    this.ackedBytes += length
    if (this.isBulk) return this.#canSend() || this.isEnding
    if (this.#sendBuffer.bytes === 0) this.#collectEnd(sink)
    return this.#canSend()
  }

  afterCollect(): void {
    if (this.#isResetSent) return void this.#teardown()
    if (this.#sendBuffer.bytes === 0 && !this.#isDrainAwaited) this.burstBytes = 0
    const isBelowLowWater = this.#sendBuffer.bytes <= this.#readAheadBytes() / 2
    if (this.#isDrainAwaited && isBelowLowWater && this.#state.isOpen) {
      this.#isDrainAwaited = false
      this.#handler?.onDrained(this)
    }
    this.#closeIfEnded()
  }

  #collectEnd(sink: FrameSink): void {
    if (this.#isFinRequested && !this.#isFinSent) {
      this.#isFinSent = true
      sink.addHeader(this.id, frameType.fin, 0)
    }
    if (!this.#isResetRequested) return
    this.#isResetSent = true
    sink.addHeader(this.id, frameType.reset, 0)
  }

  #receiveWindowBytes(): number {
    return Math.max(this.#host.windowBytes, this.#bulkWindows?.windowBytes ?? 0)
  }

  #readAheadBytes(): number {
    return Math.min(this.#host.windowBytes, maxReadAheadBytes)
  }

  /**
   * Whether the stream has data, and enough credit to send it. A tiny credit is not used up,
   * because more will follow.
   */
  #canSend(): boolean {
    const { bytes } = this.#sendBuffer
    return bytes > 0 && this.#sendCredit >= Math.min(bytes, minCreditBytes)
  }

  /** READY has not been exchanged yet, so DATA and FIN are violations. */
  #isOpening(): boolean {
    return !this.#state.isOpen && !this.#state.isClosed
  }

  #receiveData(frame: Frame): string | null {
    if (this.#isOpening()) return 'DATA before READY'
    if (this.#isFinReceived) return 'DATA after FIN'
    if (!this.#window.receive(frame.length)) return 'DATA exceeds the credit'
    const handler = this.#receiveBuffer.isEmpty ? this.#readyHandler() : null
    if (handler === null) this.#receiveBuffer.push(payloadOf(frame))
    else this.#deliverDirectly(frame, handler)
    return null
  }

  /**
   * Hands a frame's payload to the handler without buffering. It is copied once, into a slab that
   * the loop can send without a further copy.
   */
  #deliverDirectly({ bytes, offset, length }: Frame, handler: StreamHandler): void {
    const { loop } = this.#host
    const slab = loop.allocate(length, this)
    copyBytes(bytes, offset, offset + length, loop.bytesOf(slab), headroom)
    this.#outstandingSlabs += 1
    handler.onReceive(this, slab, headroom, length)
  }

  /** Returns the handler if it can take more data now, or else null. */
  #readyHandler(): StreamHandler | null {
    const mayDeliver = this.#outstandingSlabs < maxOutstandingSlabs || this.#isAbandoned
    return mayDeliver && !this.#isPaused && this.#state.isOpen ? this.#handler : null
  }

  #receiveFin(): string | null {
    if (this.#isOpening()) return 'FIN before READY'
    if (this.#isFinReceived) return 'FIN twice'
    this.#isFinReceived = true
    this.#deliver()
    return null
  }

  #receiveCredit(bytes: number): string | null {
    if (this.#sendCredit + bytes > maxWindowBytes) return 'CREDIT exceeds the maximum window'
    this.#sendCredit += bytes
    if (this.#canSend()) this.#host.markReady(this)
    return null
  }

  /** Whether a CREDIT frame or further delivery depends on the delivered slabs being released. */
  get isWaiting(): boolean {
    const isLow = !this.#isFinReceived && this.#window.isLow(this.#receiveWindowBytes())
    return isLow || (this.#outstandingSlabs >= maxOutstandingSlabs && !this.#receiveBuffer.isEmpty)
  }

  /** Gives the peer new credit, after a delivered slab was sent on or discarded. */
  onFreed(bytes: number): void {
    const wasAtLimit = this.#outstandingSlabs === maxOutstandingSlabs && !this.#isDelivering
    this.#outstandingSlabs -= 1
    this.#window.free(bytes)
    this.grantCredit()
    if (wasAtLimit) this.#deliverLater()
  }

  #deliverLater(): void {
    if (this.#isDeliveryScheduled) return
    this.#isDeliveryScheduled = true
    this.#host.loop.defer(() => {
      this.#isDeliveryScheduled = false
      this.#deliver()
    })
  }

  #deliver(): void {
    if (this.#isDelivering) return
    this.#isDelivering = true
    for (let handler = this.#readyHandler(); handler !== null; handler = this.#readyHandler()) {
      const chunk = this.#receiveBuffer.shift()
      if (chunk === undefined) break
      this.#outstandingSlabs += 1
      const { bytes } = chunk
      handler.onReceive(this, this.#host.loop.wrap(bytes, chunk), 0, bytes.length)
    }
    this.#isDelivering = false
    this.#deliverEnd()
  }

  /** Delivers the buffered data even to a paused handler, because the stream is about to close. */
  #deliverRemaining(): void {
    if (this.#isDelivering) return
    this.#isAbandoned = true
    this.#isPaused = false
    this.#deliver()
  }

  #deliverEnd(): void {
    const isAtEnd = this.#isFinReceived && this.#receiveBuffer.isEmpty
    if (!isAtEnd || this.#isPaused || this.#isEofDelivered || !this.#state.isOpen) return
    this.#isEofDelivered = true
    this.#handler?.onEnd(this)
    this.#closeIfEnded()
  }

  #closeIfEnded(): void {
    if (this.#isEofDelivered && this.#isFinSent) this.#close('ended')
  }

  #close(cause: CloseCause): void {
    if (this.#state.isClosed) return
    this.#teardown()
    this.#handler?.onClosed(this, cause)
  }

  /** Releases everything. Returns the handler of a pending dial, which the caller may notify. */
  #teardown(): Pick<DialHandler, 'onFailed'> | null {
    const dial = this.#state.close()
    this.#cancelResetTimeout()
    this.#sendBuffer.clear()
    this.#receiveBuffer.clear()
    this.#bulkWindows?.removeStream()
    this.#bulkWindows = null
    this.#host.removeStream(this)
    return dial
  }
}
