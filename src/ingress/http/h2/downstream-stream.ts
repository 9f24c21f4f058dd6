import { assert } from '#mesh/base/assert.ts'
import type { ClientStream } from '#platform/io/byte-stream.ts'
import type { Address, Slab } from '#platform/io/loop.ts'
import { Permit } from '../../limits/permit.ts'
import type { WaitingDownload } from '../../limits/stalled-downloads.ts'
import type { Listener } from '../../upstream/route-index.ts'
import { Exchange } from '../../proxy/exchange.ts'
import { RequestParser } from '../h1/request-parser.ts'
import { encodeLocalReply } from '../h1/response-encoder.ts'
import { ResponseParser } from '../h1/response-parser.ts'
import type { DecodedFields } from '../hpack/decoded-fields.ts'
import type { DownstreamPeer } from '../message/forwarding.ts'
import {
  connectFailureReplies,
  invalidHeadReplies,
  type DirectResponse,
  type LocalReply,
} from '../message/local-reply.ts'
import type { BodyData, BodyFormat, ResponseHead } from '../message/message.ts'
import type { DownstreamStream } from '../message/streams.ts'
import type { FrameReader } from './frame-reader.ts'
import { errorCodes, frameFlags } from './frame.ts'
import { isGrpcResponse, unavailableTrailer } from './grpc.ts'
import { decodeRequestHead } from './head-decoder.ts'
import { encodeResponseBlock } from './head-encoder.ts'
import { isBodyMissing } from './incoming-body.ts'
import type { Http2Session } from './session.ts'
import { Http2Stream } from './stream.ts'
import { WindowMeter } from './window-growth.ts'

/** The connection of a `Http2DownstreamStream`. */
export interface DownstreamSession extends Http2Session {
  readonly client: ClientStream
  readonly peer: DownstreamPeer
  readonly listener: Listener
  /** Whether more of its streams wait for the client than `Http2Limits.blockedStreams` allows. */
  readonly hasTooManyBlockedStreams: boolean
  /** Makes sure that the streams' `checkDeadline` is called at this monotonic time. */
  wakeAt(deadlineMs: number): void
  /** Counts a stream that the client has cancelled or made invalid. It may end the connection. */
  countReset(): void
  /** Makes the client use a new connection for further requests. */
  announceShutdown(): void
  /** Whether a stream may enlarge its receive window by `bytes`. It must call `returnWindow` at its end. */
  lendWindow(bytes: number): boolean
  returnWindow(bytes: number): void
  /**
   * Moves received bytes that have to wait from the connection's window to the node's budget, so that
   * they hold up no other stream. Returns false if the budget has no more for this client.
   */
  parkBytes(bytes: number): boolean
  unparkBytes(bytes: number): void
  /** Whether bytes that wait take more than half of the connection's window. */
  readonly isWindowCrowded: boolean
  /** Takes back a stream that has ended normally, so that it can carry another request. */
  recycle(stream: Http2DownstreamStream): void
}

/**
 * The form in which a request body is forwarded. As with HTTP/1.1, the trailers of a request are
 * validated and dropped.
 */
const requestFormat: BodyFormat = { keepsChunks: true, keepsTrailers: false }
const responseFormat: BodyFormat = { keepsChunks: false, keepsTrailers: true }

/**
 * How long the reset waits after a response that ended before its request. curl 7.88 loses a
 * response that arrives together with the reset, such as the 401 or 413 of an upload.
 */
const lingerMs = 1000

/**
 * The parsers for requests and for local replies. A head is parsed and used in one step, so one
 * parser of each kind serves the thread.
 */
const requestParser = new RequestParser()
const replyParser = new ResponseParser()

/** One request of an HTTP/2 client. A busy connection reuses it, together with its `Exchange`. */
export class Http2DownstreamStream extends Http2Stream implements DownstreamStream {
  readonly connection = this
  readonly peer: DownstreamPeer
  readonly requestBody: BodyData = this.body
  /** END_STREAM is not a FIN: a client that leaves sends RST_STREAM. */
  readonly isHalfClosed = false
  readonly #server: DownstreamSession
  readonly #exchange: Exchange
  readonly #windowMeter = new WindowMeter()
  /**
   * The state of the stream.
   *
   * - `flushing`: the exchange has ended, and the rest of the response waits for the client.
   * - `lingering`: the response is complete, and the rest of the request is dropped.
   */
  #state: 'exchange' | 'flushing' | 'lingering' | 'aborting' | 'closed' = 'closed'
  #deadlineMs = Number.POSITIVE_INFINITY
  #ackedAtLastCheck = 0
  /** The queued bytes of the body for which the connection has its credit back. */
  #parkedBytes = 0
  #isHeadRequest = false
  #isMalformed = false
  /** The last response head was that of a gRPC call between services. */
  #isInternalGrpc = false
  /**
   * Whether the reset after an early response may wait for `lingerMs`. A gRPC call often ends
   * before its request, and its client expects the reset at once.
   */
  #mayLinger = false
  #responseTrailer: Uint8Array | null = null
  /**
   * Counts the stream against the node's load while it outlasts its exchange, because its client
   * does not read.
   */
  #flushPermit: Permit | null = null

  constructor(server: DownstreamSession) {
    super(server)
    this.#server = server
    this.peer = server.peer
    this.#exchange = new Exchange(this, server.listener, server.context)
  }

  get remoteAddress(): Address {
    return this.#server.client.remoteAddress
  }

  get localAddress(): Address {
    return this.#server.client.localAddress
  }

  get isSendBlocked(): boolean {
    return this.hasQueuedData
  }

  // Called by the connection.

  /** Validates a request head as HTTP/1.1 does, and passes it to the exchange. */
  start(id: number, fields: DecodedFields, endsStream: boolean): void {
    const { listener } = this.#server
    this.open(id)
    this.isRemoteEnded = endsStream
    this.#state = 'exchange'
    this.#responseTrailer = null
    const rejection = this.#parseHead(fields, endsStream)
    this.#isHeadRequest = requestParser.isHead
    this.#mayLinger = rejection === null && !requestParser.acceptsTrailers
    this.body.begin(
      rejection === null ? requestParser.framing : 'chunked',
      requestFormat,
      endsStream,
    )
    if (rejection === null) this.#exchange.onRequestHead(requestParser, listener)
    else {
      this.#exchange.onInvalidRequest(rejection, listener)
      this.#server.countReset()
    }
    this.restartTimeout()
  }

  /** Handles the timeout if it is due. Returns the monotonic time of the next one. */
  checkDeadline(nowMs: number): number {
    if (nowMs < this.#deadlineMs) return this.#deadlineMs
    if (this.#state === 'exchange') {
      if (!this.#exchange.checkTimeout()) this.#deadlineMs += this.#exchange.timeoutTickMs
    } else if (this.#state === 'lingering') this.#finish()
    else if (this.ackedBytes === this.#ackedAtLastCheck) this.#abort(errorCodes.cancel)
    else this.#awaitFlush()
    return this.#deadlineMs
  }

  leaveSilentNodes(nodes: ReadonlySet<string>): void {
    this.#exchange.leaveSilentNodes(nodes)
  }

  checkDrain(): void {
    this.#exchange.checkDrain()
  }

  /**
   * Describes the response if it waits for the client and still holds a stream to the task.
   * Otherwise returns null.
   */
  asWaiting(): WaitingDownload | null {
    if (this.#state !== 'exchange' || !this.isSendBlocked) return null
    return this.#exchange.asWaiting(this.sentBytes, () => this.#abort(errorCodes.enhanceYourCalm))
  }

  onHeaders(fields: DecodedFields, endsStream: boolean): void {
    if (this.#state === 'lingering') this.#finish()
    else this.receiveTrailers(fields, endsStream, 'strict')
  }

  override onData(frame: FrameReader): void {
    if (this.#state !== 'lingering') return super.onData(frame)
    this.session.releaseWindow(frame.length)
    // The reset is still sent, because curl 7.88 sees the end of a stream only after more input.
    if (frame.has(frameFlags.endStream)) this.#finish()
  }

  override deliver(): void {
    super.deliver()
    if (this.#state === 'exchange' && this.body.queuedBytes > 0) this.#park()
  }

  onReset(): void {
    if (this.#state === 'lingering') {
      this.isRemoteEnded = true
      return this.#finish()
    }
    this.#exchange.abort('client-gone')
    this.#abort(null)
    this.#server.countReset()
  }

  onSessionClosed(): void {
    this.#exchange.abort('client-gone')
    this.#abort(null)
  }

  // Called by the exchange.

  sendInterim(head: ResponseHead, isOptional: boolean): void {
    if (isOptional && this.session.writer.isBlocked) return
    this.writeHeaders(encodeResponseBlock(head))
  }

  sendHead(head: ResponseHead): BodyFormat {
    this.#isInternalGrpc = this.peer.call !== null && isGrpcResponse(head)
    this.writeHeaders(encodeResponseBlock(head))
    return responseFormat
  }

  sendData(slab: Slab, { ranges, trailer }: BodyData): boolean {
    const { loop } = this.session
    const bytes = loop.bytesOf(slab)
    for (let at = 0; at < ranges.length; at += 2) {
      this.writeData(bytes, ranges[at] ?? 0, ranges[at + 1] ?? 0)
    }
    loop.release(slab)
    this.#responseTrailer = trailer
    if (!this.hasQueuedData) return true
    if (this.#server.hasTooManyBlockedStreams) {
      this.#exchange.abort('client-timeout')
      this.#abort(errorCodes.enhanceYourCalm)
    }
    return false
  }

  end(): void {
    if (this.#state !== 'exchange') return
    this.#state = 'flushing'
    this.discardBody()
    this.writeEnd(this.#responseTrailer)
    if (!this.isOpen || this.isLocalEnded) return
    this.#beginFlushPermit().addUnit()
    this.#awaitFlush()
  }

  sendLocalReply(reply: DirectResponse, requestId: string): void {
    if (this.#isMalformed) return this.#abort(errorCodes.protocolError)
    if (reply.endsConnection === true) this.#server.announceShutdown()
    const bytes = encodeLocalReply(reply, { requestId, isHead: this.#isHeadRequest }, null)
    replyParser.begin(bytes.length, this.#isHeadRequest)
    if (replyParser.parse(bytes, 0, bytes.length) !== 'complete') return this.reset()
    this.sendHead(replyParser)
    this.writeData(bytes, replyParser.fields.length, bytes.length)
    // Otherwise the refusals that a heavy client does not read would fill the node instead.
    if (this.hasQueuedData && this.#beginFlushPermit().takeRequest() !== null) {
      this.#abort(errorCodes.enhanceYourCalm)
    } else this.end()
  }

  upgrade(): void {
    assert(false, 'an HTTP/2 request cannot ask for an upgrade')
  }

  omitChunks(): void {
    this.body.omitChunks()
  }

  override resume(): void {
    if (this.#state !== 'exchange') return
    super.resume()
    this.restartTimeout()
  }

  restartTimeout(): void {
    if (this.#state !== 'exchange') return
    this.#exchange.markActive()
    this.#setTimeout(this.#exchange.timeoutTickMs)
  }

  reset(): void {
    this.#exchange.abort('client-gone')
    this.#abort(errorCodes.internalError)
  }

  resetAfterFlush(): void {
    if (this.#isInternalGrpc) {
      this.#exchange.onDownstreamClosed(false)
      this.#responseTrailer = unavailableTrailer
      return this.end()
    }

    if (!this.hasQueuedData) return this.reset()
    this.#state = 'aborting'
    this.discardBody()
    this.#awaitFlush()
  }

  // Called by the base class.

  protected get isReceiverReady(): boolean {
    return this.#state === 'exchange' && this.#exchange.isConnected
  }

  protected onStreamError(errorCode: number): void {
    this.#exchange.abort('bad-request')
    this.#abort(errorCode)
    this.#server.countReset()
  }

  protected onBodyData(slab: Slab): void {
    if (!this.isRemoteEnded) this.#growWindow()
    this.#exchange.onRequestData(slab, this.body)
    this.restartTimeout()
  }

  protected override releaseQueued(bytes: number): void {
    const parkedBytes = Math.min(bytes, this.#parkedBytes)
    this.#parkedBytes -= parkedBytes
    if (parkedBytes > 0) this.#server.unparkBytes(parkedBytes)
    super.releaseQueued(bytes - parkedBytes)
  }

  protected onSendDrained(): void {
    if (this.#state === 'aborting') return this.reset()
    this.#exchange.onDownstreamDrained()
    this.restartTimeout()
  }

  protected onSendEnded(): void {
    this.discardBody()
    if (this.isRemoteEnded || !this.#mayLinger) return this.#finish()
    this.#state = 'lingering'
    this.#setTimeout(lingerMs)
  }

  /**
   * Parks the part of the body that no task takes yet. Without memory for that, a pending request is
   * refused before it would stall its connection. A window that has grown was added to the connection's.
   */
  #park(): void {
    const { limits, context, peer } = this.#server
    const bytes = Math.min(this.body.queuedBytes, limits.streamWindowBytes) - this.#parkedBytes
    if (bytes <= 0) return

    if (this.#server.parkBytes(bytes)) this.#parkedBytes += bytes
    else if (this.#server.isWindowCrowded && this.#exchange.isPending) {
      context.deps.load.recordRefusal('pending-requests', peer.address)
      this.#exchange.fail(connectFailureReplies.overloaded)
    }
  }

  /**
   * Opens the receive window once a task takes the body. It then doubles the window if that limits the
   * upload, and the node has the memory.
   */
  #growWindow(): void {
    const { context, limits, rttMs, writer } = this.#server
    const { sizeBytes } = this.receiveWindow
    const missingBytes = limits.streamWindowBytes - sizeBytes
    if (missingBytes > 0) return this.receiveWindow.grow(missingBytes, writer, this.id)
    if (2 * sizeBytes > limits.maxStreamWindowBytes) return

    const { dataBytes } = this.body
    if (!this.#windowMeter.isLimiting(dataBytes, sizeBytes, context.nowMs(), rttMs)) return
    if (this.#server.lendWindow(sizeBytes)) this.receiveWindow.grow(sizeBytes, writer, this.id)
  }

  #returnWindow(): void {
    const grownBytes = this.receiveWindow.sizeBytes - this.#server.limits.streamWindowBytes
    this.receiveWindow.reset()
    this.#windowMeter.reset()
    if (grownBytes > 0) this.#server.returnWindow(grownBytes)
  }

  #finish(): void {
    this.#state = 'closed'
    this.#flushPermit?.release()
    this.#deadlineMs = Number.POSITIVE_INFINITY
    // NO_ERROR asks the client to stop sending its body, and to keep the response (RFC 9113 §8.1).
    this.leave(this.isRemoteEnded ? null : errorCodes.noError)
    this.#returnWindow()
    this.#server.recycle(this)
  }

  /** Fills `requestParser`. Returns the reply if the head is invalid. */
  #parseHead(fields: DecodedFields, endsStream: boolean): LocalReply | null {
    this.#isMalformed = false
    requestParser.isHead = false
    if (fields.isTooLarge) return invalidHeadReplies[431]
    const head = decodeRequestHead(fields, endsStream)
    if (head !== null) {
      requestParser.begin(head.length, this.#server.client.scheme)
      if (requestParser.parse(head.bytes, 0, head.length) !== 'complete') {
        return invalidHeadReplies[requestParser.errorStatus || 400]
      }
      if (!isBodyMissing(requestParser.framing, endsStream)) return null
    }
    this.#isMalformed = true
    return invalidHeadReplies[400]
  }

  #beginFlushPermit(): Permit {
    this.#flushPermit ??= new Permit(this.session.context.deps.load)
    return this.#flushPermit.begin(this.peer.address, this.peer.isTrusted)
  }

  #awaitFlush(): void {
    this.#ackedAtLastCheck = this.ackedBytes
    this.#setTimeout(this.#server.listener.options.bodyTimeoutMs)
  }

  #setTimeout(delayMs: number): void {
    this.#deadlineMs = this.session.context.nowMs() + delayMs
    this.#server.wakeAt(this.#deadlineMs)
  }

  #abort(errorCode: number | null): void {
    if (this.#state === 'closed') return
    this.#state = 'closed'
    this.#deadlineMs = Number.POSITIVE_INFINITY
    this.#flushPermit?.release()
    this.#exchange.onDownstreamClosed(false)
    this.discardBody()
    this.leave(errorCode)
    this.#returnWindow()
  }
}
