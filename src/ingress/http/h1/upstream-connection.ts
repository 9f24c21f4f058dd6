import type { ByteStream, StreamHandler } from '#platform/io/byte-stream.ts'
import type { CloseCause, Loop, Slab } from '#platform/io/loop.ts'
import { ObjectPool } from '#platform/io/object-pool.ts'
import type { BodyData, BufferSlice } from '../message/message.ts'
import type {
  EncodedHead,
  IdleStreamHandler,
  ResponseHandler,
  StreamResetReason,
  UpstreamCodec,
  UpstreamStream,
} from '../message/streams.ts'
import { BodyReader } from './body-reader.ts'
import { HeadBuffer } from './head-buffer.ts'
import { MessageWriter } from './message-writer.ts'
import { encodeRequest, saveHead } from './request-encoder.ts'
import { ResponseParser } from './response-parser.ts'
import { isAgreedUpgrade } from './upgrade.ts'

/** The codec for HTTP/1.1 connections to tasks. */
export const h1UpstreamCodec: Omit<UpstreamCodec, 'createSharedStream'> = {
  encodeHead: (head, forwarding) => saveHead(encodeRequest(head, forwarding), head),
  createStream: (connection, loop, idleHandler) =>
    new UpstreamConnection(connection, loop, idleHandler),
}

/**
 * The thread's pool of response parsers. A connection holds a parser only while it reads a head, so
 * a few serve all connections.
 */
const parsers = new ObjectPool(() => new ResponseParser(), 64)

/** The HTTP/1.1 client codec for one connection to a task. It carries one request at a time. */
class UpstreamConnection implements UpstreamStream, StreamHandler {
  readonly isMultiplexed = false
  isReused = false
  isReusable = false
  hasResponseBegun = false
  protocolError = ''
  keepAliveSeconds: number | null = null
  idleSinceMs = 0
  readonly #connection: ByteStream
  readonly #loop: Loop
  readonly #idleHandler: IdleStreamHandler
  readonly #output: MessageWriter
  readonly #headBuffer = new HeadBuffer()
  readonly #body = new BodyReader('tolerant')
  #parser: ResponseParser | null = null
  /** The receiver of the current response. Null while the connection has no request. */
  #handler: ResponseHandler | null = null
  #isHeadRequest = false
  #offeredUpgrade = ''
  #maxHeadBytes = 0
  #isInBody = false
  #isClosed = false

  constructor(connection: ByteStream, loop: Loop, idleHandler: IdleStreamHandler) {
    this.#connection = connection
    this.#loop = loop
    this.#idleHandler = idleHandler
    this.#output = new MessageWriter(connection, loop)
    connection.setHandler(this)
  }

  get ackedBytes(): number {
    return this.#connection.ackedBytes
  }

  sendHead(head: EncodedHead, maxResponseHeadBytes: number, handler: ResponseHandler): void {
    this.#handler = handler
    this.#isHeadRequest = head.isHead
    this.#offeredUpgrade = head.upgrade
    this.#maxHeadBytes = maxResponseHeadBytes
    this.#isInBody = false
    this.hasResponseBegun = false
    this.isReusable = false
    this.#output.queueHead(head)
  }

  setHandler(handler: ResponseHandler): void {
    this.#handler = handler
  }

  sendData(slab: Slab, body: BodyData): boolean {
    return this.#output.sendData(slab, body)
  }

  sendSaved(bytes: Uint8Array): void {
    this.#output.sendBytes(bytes)
  }

  flush(): boolean {
    return this.#output.flush()
  }

  pause(): void {
    this.#connection.pause()
  }

  resume(): void {
    this.#connection.resume()
  }

  setIdle(nowMs: number): void {
    this.#handler = null
    this.isReused = true
    this.idleSinceMs = nowMs
    this.#connection.resume()
  }

  close(): void {
    this.#handler = null
    this.#connection.shutdown()
    this.#connection.resume()
  }

  reset(): void {
    this.#detach()
    this.#connection.reset()
  }

  onReceive(_stream: ByteStream, slab: Slab, offset: number, length: number): void {
    if (this.#handler === null) {
      this.#loop.release(slab)
      this.#onUnsolicitedData()
      return
    }
    // The parser is acquired at the first byte, because thousands of requests may be waiting.
    if (!this.hasResponseBegun) this.#beginHead()
    this.hasResponseBegun = true
    const to = offset + length
    let from: number | null = offset
    while (from !== null && !this.#isInBody) from = this.#readHead(slab, from, to)
    if (from !== null) this.#readBody(slab, from, to)
  }

  onEnd(): void {
    if (this.#handler === null) {
      this.#connection.shutdown()
      this.#idleHandler.onIdleClosed(this)
    } else if (this.#isInBody && this.#body.isCloseDelimited) this.#handler.onResponseEnd()
    else this.#fail('closed')
  }

  onDrained(): void {
    this.#handler?.onUpstreamDrained()
  }

  onClosed(_stream: ByteStream, cause: CloseCause): void {
    const handler = this.#handler
    this.#detach()
    if (handler === null) this.#idleHandler.onIdleClosed(this)
    else handler.onUpstreamReset(cause === 'ended' ? 'closed' : 'reset')
  }

  #beginHead(): void {
    this.#parser ??= parsers.acquire()
    this.#parser.begin(this.#maxHeadBytes, this.#isHeadRequest)
    this.#headBuffer.begin(this.#parser, this.#maxHeadBytes)
  }

  /**
   * Parses a response head and passes it to the handler. Returns the position after the head, or
   * null if the slab has been released or passed on.
   */
  #readHead(slab: Slab, from: number, to: number): number | null {
    const head = this.#parser
    if (head === null) return null
    const progress = this.#headBuffer.feed(this.#loop.bytesOf(slab), from, to)
    if (progress === 'incomplete') {
      this.#loop.release(slab)
      return null
    }
    if (progress !== 'complete') return this.#failMalformed(slab, head.error)
    const { endsAt } = this.#headBuffer
    if (head.status === 101) {
      return this.#upgrade(head, { slab, offset: endsAt, length: to - endsAt })
    }
    if (head.isInterim) {
      this.#handler?.onInterim(head)
      this.#beginHead()
    } else this.#beginBody(head)
    // The handler may have reset the stream.
    if (this.#handler !== null) return endsAt
    this.#loop.release(slab)
    return null
  }

  #beginBody(head: ResponseParser): void {
    this.isReusable = head.isKeepAlive && this.#connection.isRetiring !== true
    this.keepAliveSeconds = head.keepAliveSeconds ?? this.keepAliveSeconds
    this.#isInBody = true
    const format = this.#handler?.onResponseHead(head)
    this.#body.begin(head.framing, format)
    this.#releaseParser()
  }

  #readBody(slab: Slab, from: number, to: number): void {
    const end = this.#body.read(this.#loop.bytesOf(slab), from, to)
    if (end === null) {
      this.#failMalformed(slab, 'invalid chunked encoding')
      return
    }
    // Bytes after the response belong to no request, so the connection is out of step.
    if (end < to || this.#body.isDoubtful) this.isReusable = false
    const { isDone } = this.#body
    if (this.#handler === null) this.#loop.release(slab)
    else this.#handler.onResponseData(slab, this.#body)
    if (isDone) this.#handler?.onResponseEnd()
  }

  #upgrade(head: ResponseParser, rest: BufferSlice): null {
    if (!isAgreedUpgrade(this.#offeredUpgrade, head.upgrade)) {
      return this.#failMalformed(rest.slab, 'status 101 without an agreed upgrade')
    }
    const handler = this.#handler
    this.#handler = null
    handler?.onUpgrade(head, this.#connection, rest.length === 0 ? null : rest)
    if (rest.length === 0) this.#loop.release(rest.slab)
    this.#detach()
    return null
  }

  #failMalformed(slab: Slab, error: string): null {
    this.protocolError = error
    this.#loop.release(slab)
    this.#fail('malformed')
    return null
  }

  #fail(reason: StreamResetReason): void {
    const handler = this.#handler
    this.reset()
    handler?.onUpstreamReset(reason)
  }

  #onUnsolicitedData(): void {
    if (this.#isClosed) return
    this.reset()
    this.#idleHandler.onIdleClosed(this)
  }

  #detach(): void {
    this.#handler = null
    this.#isClosed = true
    this.#releaseParser()
  }

  #releaseParser(): void {
    if (this.#parser !== null) parsers.release(this.#parser)
    this.#parser = null
    this.#headBuffer.clear()
  }
}
