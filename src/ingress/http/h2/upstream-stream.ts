import { assert } from '#mesh/base/assert.ts'
import type { Slab } from '#platform/io/loop.ts'
import { BodyReader } from '../h1/body-reader.ts'
import { ResponseParser } from '../h1/response-parser.ts'
import type { DecodedFields } from '../hpack/decoded-fields.ts'
import { plainBody, type BodyData } from '../message/message.ts'
import type {
  EncodedHead,
  IdleStreamHandler,
  ResponseHandler,
  StreamResetReason,
  UpstreamStream,
} from '../message/streams.ts'
import type { FrameReader } from './frame-reader.ts'
import { errorCodes } from './frame.ts'
import { decodeResponseHead } from './head-decoder.ts'
import { encodeRequestBlock } from './head-encoder.ts'
import { isBodyMissing } from './incoming-body.ts'
import type { Http2Session } from './session.ts'
import { Http2Stream } from './stream.ts'

/** The connection of a `Http2UpstreamStream`. */
export interface UpstreamSession extends Http2Session {
  /** Returns the id for a stream whose HEADERS frame is written next. */
  nextStreamId(): number
  /** Takes back a stream that has ended normally, so that it can carry another request. */
  recycle(stream: Http2UpstreamStream): void
}

/**
 * The parser for response heads. A head is parsed and used in one step, so one parser serves the
 * thread.
 */
const parser = new ResponseParser()

/**
 * One request to a task over HTTP/2. Like an HTTP/1.1 connection it takes the request in HTTP/1.1
 * form, so that the exchange encodes and retries requests in one way. Its connection reuses it.
 */
export class Http2UpstreamStream extends Http2Stream implements UpstreamStream {
  readonly isMultiplexed = true
  isReused = false
  /** Always false: the pool keeps the connection, and not its streams. */
  readonly isReusable = false
  readonly keepAliveSeconds = null
  readonly idleSinceMs = 0
  hasResponseBegun = false
  protocolError = ''
  maxHeadBytes = 0
  readonly #client: UpstreamSession
  readonly #idleHandler: IdleStreamHandler
  readonly #requestBody = new BodyReader()
  /** The receiver of the response. Null before the request, and after its last event. */
  #handler: ResponseHandler | null = null
  #isHeadRequest = false
  #isInBody = false

  constructor(client: UpstreamSession, idleHandler: IdleStreamHandler) {
    super(client)
    this.#client = client
    this.#idleHandler = idleHandler
  }

  /** Prepares it for a request. `isReused` says whether its connection has carried one before. */
  begin(isReused: boolean): this {
    this.isReused = isReused
    this.hasResponseBegun = false
    this.protocolError = ''
    this.#isInBody = false
    return this
  }

  // Called by the exchange.

  sendHead(head: EncodedHead, maxResponseHeadBytes: number, handler: ResponseHandler): void {
    this.#handler = handler
    this.#isHeadRequest = head.isHead
    this.maxHeadBytes = maxResponseHeadBytes
    this.open(this.#client.nextStreamId())
    const { block, framing } = encodeRequestBlock(
      head,
      this.session.transport.alpnProtocol === 'h2',
    )
    this.writeHeaders(block)
    this.#requestBody.begin(framing, plainBody)
    if (this.#requestBody.isDone) this.writeEnd(null)
  }

  setHandler(handler: ResponseHandler): void {
    this.#handler = handler
  }

  sendData(slab: Slab, { ranges, trailer }: BodyData): boolean {
    const { loop } = this.session
    const bytes = loop.bytesOf(slab)
    for (let at = 0; at < ranges.length; at += 2) {
      this.#sendBody(bytes, ranges[at] ?? 0, ranges[at + 1] ?? 0)
    }
    loop.release(slab)
    if (trailer !== null) this.sendSaved(trailer)
    return this.flush()
  }

  sendSaved(bytes: Uint8Array): void {
    this.#sendBody(bytes, 0, bytes.length)
  }

  flush(): boolean {
    return !this.hasQueuedData
  }

  setIdle(): void {
    assert(false, 'a stream that is not reusable is not pooled')
  }

  close(): void {
    const isComplete = this.#handler !== null && this.isLocalEnded && this.isRemoteEnded
    this.reset()
    this.#idleHandler.onIdleClosed(this)
    if (isComplete) this.#client.recycle(this)
  }

  reset(): void {
    this.#detach(this.isLocalEnded && this.isRemoteEnded ? null : errorCodes.cancel)
  }

  // Called by the connection.

  onHeaders(fields: DecodedFields, endsStream: boolean): void {
    if (this.#isInBody) return this.receiveTrailers(fields, endsStream, 'tolerant')
    this.hasResponseBegun = true
    const error = this.#parseHead(fields, endsStream)
    if (error !== '') return this.onStreamError(errorCodes.protocolError, error)
    if (parser.isInterim) return this.#handler?.onInterim(parser)
    this.#isInBody = true
    this.isRemoteEnded = endsStream
    const { framing } = parser
    const format = this.#handler?.onResponseHead(parser) ?? plainBody
    this.body.begin(framing, format, endsStream)
    // Even without data, because the downstream codec sends the head with the first part.
    if (this.#handler !== null) this.onBodyData(this.body.read(this.session.loop))
  }

  override onData(frame: FrameReader): void {
    if (this.#isInBody) return super.onData(frame)
    this.session.releaseWindow(frame.length)
    this.onStreamError(errorCodes.protocolError, 'DATA before the response head')
  }

  onReset(errorCode: number): void {
    const isRefused = errorCode === errorCodes.refusedStream && !this.hasResponseBegun
    this.#onInterrupted(isRefused ? 'refused' : 'reset')
  }

  onSessionClosed(error: string): void {
    this.protocolError = `HTTP/2: ${error}`
    this.#onInterrupted(error === '' ? 'closed' : 'malformed')
  }

  // Called by the base class.

  protected get isReceiverReady(): boolean {
    return this.#handler !== null
  }

  protected onStreamError(errorCode: number, error: string): void {
    this.protocolError = `HTTP/2: ${error}`
    this.#detach(errorCode)?.onUpstreamReset('malformed')
  }

  protected onBodyData(slab: Slab): void {
    this.#handler?.onResponseData(slab, this.body)
    if (this.body.isDone) this.#handler?.onResponseEnd()
  }

  protected onSendDrained(): void {
    this.#handler?.onUpstreamDrained()
  }

  protected onSendEnded(): void {
    this.#handler?.onUpstreamDrained()
  }

  /** Fills `parser`. Returns why the head is invalid, or the empty string. */
  #parseHead(fields: DecodedFields, endsStream: boolean): string {
    if (fields.isTooLarge) return 'the response head exceeds max-header-size'
    const head = decodeResponseHead(fields, endsStream)
    if (head === null) return 'the response head is malformed'
    parser.begin(head.length, this.#isHeadRequest)
    if (parser.parse(head.bytes, 0, head.length) !== 'complete') return parser.error
    if (parser.status === 101) return 'status 101 is not allowed'
    if (parser.isInterim) return endsStream ? 'a 1xx response ends the stream' : ''
    if (parser.framing === 'until-close') parser.framing = 0
    return isBodyMissing(parser.framing, endsStream) ? 'the body is missing' : ''
  }

  /** Sends a part of the body without its chunk framing. */
  #sendBody(bytes: Uint8Array, from: number, to: number): void {
    const body = this.#requestBody
    assert(body.read(bytes, from, to) !== null, 'the downstream codec has validated the body')
    for (let at = 0; at < body.ranges.length; at += 2) {
      this.writeData(bytes, body.ranges[at] ?? 0, body.ranges[at + 1] ?? 0)
    }
    if (body.isDone) this.writeEnd(null)
  }

  /**
   * Ends the stream after the task's reset, or the end of the connection. A complete response is
   * still delivered, even if the task did not want the whole request.
   */
  #onInterrupted(reason: StreamResetReason): void {
    this.deliver()
    if (!this.isRemoteEnded) return this.#detach(null)?.onUpstreamReset(reason)
    this.leave(null)
    this.#handler?.onUpstreamDrained()
  }

  /**
   * Closes the stream, with RST_STREAM unless `errorCode` is null. Returns the handler, which gets
   * no further event from the stream itself.
   */
  #detach(errorCode: number | null): ResponseHandler | null {
    const handler = this.#handler
    this.#handler = null
    this.discardBody()
    this.leave(errorCode)
    return handler
  }
}
