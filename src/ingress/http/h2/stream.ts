import { copyBytes, type ByteBuffer } from '#platform/io/byte-buffer.ts'
import type { Slab } from '#platform/io/loop.ts'
import type { Strictness } from '../h1/head-parser.ts'
import type { DecodedFields } from '../hpack/decoded-fields.ts'
import { ChunkQueue } from './chunk-queue.ts'
import { errorCodes, frameFlags, frameTypes, maxInt31, maxPayloadBytes } from './frame.ts'
import type { FrameReader } from './frame-reader.ts'
import { decodeTrailers } from './head-decoder.ts'
import { encodeTrailerBlock } from './head-encoder.ts'
import { IncomingBody } from './incoming-body.ts'
import { Http2ReceiveWindow } from './receive-window.ts'
import type { Http2Session, SessionStream } from './session.ts'

/**
 * What the streams of both sides share: the states of RFC 9113 §5.1, flow control, and the body in
 * each direction. A subclass connects it to the exchange.
 */
export abstract class Http2Stream implements SessionStream {
  id = 0
  /** The stream is in its session's table. Received data may still be waiting after that. */
  isOpen = false
  isDeliveryDue = false
  /** END_STREAM was received, or was sent. */
  protected isRemoteEnded = false
  protected isLocalEnded = false
  /**
   * The DATA bytes that this stream has sent. Unlike `ackedBytes`, it does not grow while the peer
   * takes the data of other streams.
   */
  protected sentBytes = 0
  protected readonly session: Http2Session
  protected readonly body = new IncomingBody()
  protected readonly receiveWindow: Http2ReceiveWindow
  /** Data that waits for a window or for the transport. */
  readonly #sendBuffer = new ChunkQueue()
  /**
   * The stream's send window. It is negative if SETTINGS has reduced it below what was already
   * sent.
   */
  #sendWindowBytes = 0
  /** END_STREAM follows the send buffer, with these trailers if there are any. */
  #isEnding = false
  #trailer: Uint8Array | null = null
  #isPaused = false
  #isDelivering = false

  constructor(session: Http2Session) {
    this.session = session
    this.receiveWindow = new Http2ReceiveWindow(session.initialReceiveWindowBytes)
  }

  /** A HEADERS frame has arrived on the open stream. */
  abstract onHeaders(fields: DecodedFields, endsStream: boolean): void
  /** The peer has reset the stream with `errorCode`. */
  abstract onReset(errorCode: number): void
  /** The connection has ended. `error` says what the peer did wrong, or is empty. */
  abstract onSessionClosed(error: string): void
  /** The peer has broken a rule on this stream, which must now be reset with `errorCode`. */
  protected abstract onStreamError(errorCode: number, error: string): void
  /** Whether `onBodyData` may be called, provided that the stream is not paused. */
  protected abstract get isReceiverReady(): boolean
  /** Receives the next part of the body. The subclass now owns the slab, which `body` describes. */
  protected abstract onBodyData(slab: Slab): void
  /** The send buffer is empty again, and the message is not complete yet. */
  protected abstract onSendDrained(): void
  /** END_STREAM has been written. */
  protected abstract onSendEnded(): void

  /**
   * A measure of progress, which grows while the peer takes this stream's data. Other frames do not
   * count, or a peer could keep a stream with a closed window alive by sending PING.
   */
  get ackedBytes(): number {
    const waitsForTransport = this.hasQueuedData && this.#hasWindow
    return this.sentBytes + (waitsForTransport ? this.session.transport.ackedBytes : 0)
  }

  pause(): void {
    this.#isPaused = true
  }

  resume(): void {
    this.#isPaused = false
    this.deliver()
  }

  onData(frame: FrameReader): void {
    const { bytes, from, to, length } = frame
    const isInWindow = this.receiveWindow.tryConsume(length)
    if (this.isRemoteEnded || !isInWindow || !this.body.push(bytes, from, to)) {
      this.session.releaseWindow(length)
      if (this.isRemoteEnded) this.onStreamError(errorCodes.streamClosed, 'DATA after END_STREAM')
      else if (isInWindow) this.onStreamError(errorCodes.protocolError, 'unexpected DATA')
      else this.onStreamError(errorCodes.flowControlError, 'DATA exceeds the window')
      return
    }
    const paddingBytes = length - (to - from)
    this.session.releaseWindow(paddingBytes)
    if (paddingBytes > 0) this.#releaseStreamWindow(paddingBytes)
    if (frame.has(frameFlags.endStream)) this.#onRemoteEnd(null)
    else this.session.deliverLater(this)
  }

  onWindowUpdate(increment: number): void {
    if (increment === 0) this.onStreamError(errorCodes.protocolError, 'an empty WINDOW_UPDATE')
    else if (!this.growSendWindow(increment)) {
      this.onStreamError(errorCodes.flowControlError, 'the window is too large')
    }
  }

  growSendWindow(bytes: number): boolean {
    this.#sendWindowBytes += bytes
    if (this.hasQueuedData && this.#sendWindowBytes > 0) this.session.schedule(this)
    return this.#sendWindowBytes <= maxInt31
  }

  deliver(): void {
    if (this.#isDelivering) return
    this.#isDelivering = true
    while (this.body.isReadable && !this.#isPaused && this.isReceiverReady) {
      const { dataBytes } = this.body
      const slab = this.body.read(this.session.loop)
      this.releaseQueued(this.body.dataBytes - dataBytes)
      this.#releaseStreamWindow(this.body.dataBytes - dataBytes)
      this.onBodyData(slab)
    }
    this.#isDelivering = false
  }

  sendQueuedFrame(): void {
    const length = this.#sendableBytes(this.#sendBuffer.length)
    if (length <= 0) return
    const at = this.#beginData(length)
    this.#sendBuffer.moveTo(this.session.writer.bytes, at, length)
    if (this.hasQueuedData) this.session.schedule(this)
    else if (this.#isEnding) this.#writeEnd()
    else this.onSendDrained()
  }

  protected get hasQueuedData(): boolean {
    return this.#sendBuffer.length > 0
  }

  /** Opens the stream under `id`: resets its state, and adds it to the session's table. */
  protected open(id: number): void {
    this.id = id
    this.isOpen = true
    this.isRemoteEnded = false
    this.isLocalEnded = false
    this.#isEnding = false
    this.#isPaused = false
    this.#sendWindowBytes = this.session.initialSendWindowBytes
    this.receiveWindow.reset()
    this.session.addStream(this)
  }

  /** Leaves the session's table, after sending RST_STREAM unless `errorCode` is null. */
  protected leave(errorCode: number | null): void {
    if (!this.isOpen) return
    this.isOpen = false
    this.#sendBuffer.clear()
    if (errorCode !== null) this.session.sendReset(this.id, errorCode)
    this.session.removeStream(this)
  }

  /** Drops received data that was not delivered, and delivers nothing more. */
  protected discardBody(): void {
    this.#isPaused = true
    this.releaseQueued(this.body.queuedBytes)
    this.body.clear()
  }

  /** Returns the connection's credit for bytes that leave the queue of the body. */
  protected releaseQueued(bytes: number): void {
    this.session.releaseWindow(bytes)
  }

  protected receiveTrailers(
    fields: DecodedFields,
    endsStream: boolean,
    strictness: Strictness,
  ): void {
    if (this.isRemoteEnded) {
      return this.onStreamError(errorCodes.streamClosed, 'HEADERS after END_STREAM')
    }
    const section = endsStream ? decodeTrailers(fields, strictness) : null
    if (section === null) this.onStreamError(errorCodes.protocolError, 'invalid trailers')
    else this.#onRemoteEnd(section)
  }

  protected writeHeaders(block: ByteBuffer): void {
    if (!this.isOpen) return
    this.session.writer.headers(this.id, block, false)
    this.session.countMessageFrame()
  }

  /** Copies data into frames as far as the windows allow, and the rest into the send buffer. */
  protected writeData(bytes: Uint8Array, from: number, to: number): void {
    if (!this.isOpen) return
    let next = from
    while (!this.hasQueuedData && next < to) {
      const length = this.#sendableBytes(to - next)
      if (length <= 0) break
      const at = this.#beginData(length)
      copyBytes(bytes, next, next + length, this.session.writer.bytes, at)
      next += length
    }
    if (next === to) return
    this.#sendBuffer.push(bytes, next, to)
    this.session.schedule(this)
  }

  /** Ends the message after the data that was written. Later calls do nothing. */
  protected writeEnd(trailerSection: Uint8Array | null): void {
    if (!this.isOpen || this.#isEnding) return
    this.#isEnding = true
    this.#trailer = trailerSection
    if (!this.hasQueuedData) this.#writeEnd()
  }

  get #hasWindow(): boolean {
    return this.#sendWindowBytes > 0 && this.session.sendWindowBytes > 0
  }

  #sendableBytes(wanted: number): number {
    if (this.session.writer.isBlocked) return 0
    return Math.min(wanted, maxPayloadBytes, this.#sendWindowBytes, this.session.sendWindowBytes)
  }

  #beginData(length: number): number {
    this.#sendWindowBytes -= length
    this.sentBytes += length
    this.session.sendWindowBytes -= length
    this.session.countMessageFrame()
    return this.session.writer.begin(frameTypes.data, 0, this.id, length)
  }

  #writeEnd(): void {
    const { writer } = this.session
    const trailer = this.#trailer
    this.#trailer = null
    this.isLocalEnded = true
    // A section of two bytes is only the empty line.
    if (trailer === null || trailer.length <= 2) writer.endStream(this.id)
    else writer.headers(this.id, encodeTrailerBlock(trailer), true)
    this.onSendEnded()
  }

  #onRemoteEnd(trailerSection: Uint8Array | null): void {
    if (!this.body.end(trailerSection)) {
      return this.onStreamError(errorCodes.protocolError, 'the body is shorter than content-length')
    }
    this.isRemoteEnded = true
    if (this.isLocalEnded) this.leave(null)
    this.deliver()
  }

  #releaseStreamWindow(bytes: number): void {
    if (!this.isOpen || this.isRemoteEnded) return
    this.receiveWindow.release(bytes, this.session.writer, this.id)
  }
}
