import type { ByteStream } from '#platform/io/byte-stream.ts'
import type { Slab } from '#platform/io/loop.ts'
import { EdgeResponse } from '../message/edge-response.ts'
import { FieldName } from '../message/editable-fields.ts'
import { localReplies } from '../message/local-reply.ts'
import {
  asChunk,
  lastChunkBefore,
  plainBody,
  type BodyData,
  type BodyFormat,
  type BufferSlice,
  type ResponseHead,
} from '../message/message.ts'
import type { ResponseHandler, StreamResetReason, UpstreamStream } from '../message/streams.ts'
import type { BufferingDeps } from './buffered-request.ts'
import { SpooledBody } from './spooled-body.ts'

const contentTypeName = new FieldName('Content-Type')
const trailerName = new FieldName('Trailer')
/**
 * Matches the content types that are not buffered, because such a response may never end. Behind
 * Traefik's `buffering`, its client gets nothing.
 */
const streamType = /^(?:text\/event-stream|application\/grpc|multipart\/x-mixed-replace)/i
const noBytes = new Uint8Array(0)
const spooledFormat: BodyFormat = { ...plainBody, keepsTrailers: true, capitalisesNames: true }

/** Receives the response from a `BufferedResponse`. */
export interface BufferedResponseHandler extends ResponseHandler {
  /**
   * Called when the task has sent the whole response, so that its stream is free. The client may
   * still lack any part.
   */
  onResponseBuffered(): void
}

/**
 * Takes a response as fast as the task sends it, and passes it on as fast as the client reads. The
 * head of a response without a length is held until the body has ended or has found no more room, or
 * the client has sent FIN.
 */
export class BufferedResponse implements ResponseHandler {
  readonly #deps: BufferingDeps
  readonly #handler: BufferedResponseHandler
  /** The stream from the task. Null once the response is complete. */
  #stream: UpstreamStream | null
  /** What the client has not been sent. Null while nothing is buffered for this response. */
  #body: SpooledBody | null = null
  #heldHead: EdgeResponse | null = null
  #isChunked = false
  /** Trailers that the task has not announced, and whether the client can get any. */
  #trailer: Uint8Array | null = null
  #keepsTrailers = false
  #sentBytes = 0
  #isPaused = false
  #isSending = false

  constructor(stream: UpstreamStream, deps: BufferingDeps, handler: BufferedResponseHandler) {
    this.#stream = stream
    this.#deps = deps
    this.#handler = handler
  }

  // Called by the exchange.

  pause(): void {
    this.#isPaused = true
    if (this.#body === null) this.#stream?.pause()
  }

  resume(): void {
    this.#isPaused = false
    if (this.#body === null) this.#stream?.resume()
    else this.#advance()
  }

  /**
   * Stops holding the head after the client's FIN. Only sending to such a client shows whether it
   * has left.
   */
  onHalfClosed(): void {
    this.#advance()
  }

  /** The task has sent a valid head, which the client has not got. */
  get isHolding(): boolean {
    return this.#heldHead !== null
  }

  close(): void {
    this.#body?.close()
    this.#body = null
    this.#stream = null
  }

  // Called by the upstream codec.

  onInterim(head: ResponseHead): void {
    this.#handler.onInterim(head)
  }

  onResponseHead(head: ResponseHead): BodyFormat {
    const { framing } = head
    if (framing === 'none' || framing === 0) return this.#handler.onResponseHead(head)
    if (typeof framing === 'number' && this.#failIfTooLarge(framing)) return plainBody
    const copy = new EdgeResponse()
    copy.load(head)
    // A response with a length has no place for trailers.
    if (streamType.test(copy.fields.get(contentTypeName)) || copy.fields.has(trailerName)) {
      return this.#handler.onResponseHead(head)
    }
    this.#heldHead = copy
    this.#body = this.#createBody()
    return spooledFormat
  }

  onResponseData(slab: Slab, data: BodyData): void {
    const { loop, downstream } = this.#deps
    if (this.#failIfTooLarge(data.dataBytes)) return loop.release(slab)
    if (this.#body === null) return this.#handler.onResponseData(slab, data)
    this.#body.append(loop.bytesOf(slab), data.ranges)
    // A section of two bytes is only the empty line.
    if (data.trailer !== null && data.trailer.length > 2) this.#trailer = data.trailer
    loop.release(slab)
    // The task's progress says nothing about a client that has stalled.
    if (this.#heldHead !== null) downstream.restartTimeout()
    if (!data.isDone) this.#advance()
  }

  onResponseEnd(): void {
    if (this.#body === null) return this.#handler.onResponseEnd()
    this.#stream = null
    this.#handler.onResponseBuffered()
    this.#advance()
  }

  onUpgrade(head: ResponseHead, connection: ByteStream, rest: BufferSlice | null): void {
    this.close()
    this.#handler.onUpgrade(head, connection, rest)
  }

  onUpstreamDrained(): void {
    this.#handler.onUpstreamDrained()
  }

  onUpstreamReset(reason: StreamResetReason): void {
    this.#handler.onUpstreamReset(reason)
  }

  #failIfTooLarge(bytes: number): boolean {
    const { maxResponseBytes } = this.#deps.policy
    if (maxResponseBytes === 0 || bytes <= maxResponseBytes) return false
    const detail = `buffering.maxResponseBodyBytes is ${maxResponseBytes}`
    this.#deps.onFailed(localReplies.responseTooLarge, detail)
    return true
  }

  #createBody(): SpooledBody {
    const memoryBytes = this.#deps.policy.responseMemoryBytes
    const onChanged = (): void => this.#advance()
    return new SpooledBody({ ...this.#deps, memoryBytes, isStreamable: true, onChanged })
  }

  /** Sends what the client takes, and lets the task continue if there is room. */
  #advance(): void {
    if (this.#body === null || this.#isSending) return
    const { lostReason } = this.#body
    if (lostReason !== null) return this.#deps.onFailed(localReplies.noBufferSpace, lostReason)
    this.#isSending = true
    if (this.#heldHead !== null) this.#offerHead(this.#heldHead, this.#body)
    if (this.#heldHead === null) this.#sendBody()
    this.#isSending = false
    const body: SpooledBody | null = this.#body
    if (body === null || this.#stream === null) return
    body.spill()
    if (body.isWriting || body.fullReason !== null) this.#stream.pause()
    else this.#stream.resume()
  }

  #offerHead(head: EdgeResponse, body: SpooledBody): void {
    if (this.#stream === null) {
      if (this.#trailer === null) head.framing = body.length
    } else if (typeof head.framing !== 'number' && !this.#deps.downstream.isHalfClosed) {
      body.spill()
      if (body.fullReason === null) return
    }
    this.#heldHead = null
    const { keepsChunks, keepsTrailers } = this.#handler.onResponseHead(head)
    this.#isChunked = keepsChunks && head.framing === 'chunked'
    this.#keepsTrailers = keepsTrailers && (this.#isChunked || !keepsChunks)
    // A codec sends the head with the first part, and that must follow before another head is encoded.
    if (this.#body !== null) this.#sendPart(body.next() ?? noBytes)
  }

  #sendBody(): void {
    while (this.#body !== null && !this.#isPaused) {
      const part = this.#body.next()
      if (part === null) break
      this.#sendPart(part)
    }
    if (this.#body?.isConsumed !== true) return
    if (this.#stream === null) {
      const trailer = this.#keepsTrailers ? this.#trailer : null
      if (this.#isChunked) this.#send(lastChunkBefore(trailer), trailer)
      else if (trailer !== null) this.#send(noBytes, trailer)
      if (this.#body !== null) this.#handler.onResponseEnd()
    } else if (this.#body.length > 0) {
      // The client has caught up, so the memory and the file are free again.
      this.#body.close()
      this.#body = this.#createBody()
    }
  }

  #sendPart(bytes: Uint8Array): void {
    this.#sentBytes += bytes.length
    this.#send(this.#isChunked && bytes.length > 0 ? asChunk(bytes) : bytes)
  }

  #send(bytes: Uint8Array, trailer: Uint8Array | null = null): void {
    const ranges = bytes.length === 0 ? [] : [0, bytes.length]
    const data = { ranges, trailer, dataBytes: this.#sentBytes, isDone: false }
    this.#handler.onResponseData(this.#deps.loop.wrap(bytes), data)
  }
}
