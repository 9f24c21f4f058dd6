// During an update, a page of one version may ask a task of the other version for its script. The 404 is
// then held back while the request is repeated on the page's version, as with nginx's
// `proxy_next_upstream http_404`.
import type { ByteStream } from '#platform/io/byte-stream.ts'
import type { Slab } from '#platform/io/loop.ts'
import type { BufferedResponseHandler } from '../http/buffering/buffered-response.ts'
import { latin1 } from '../http/message/char-classes.ts'
import { EdgeResponse, setCookieName } from '../http/message/edge-response.ts'
import {
  asChunk,
  lastChunkBefore,
  plainBody,
  type BodyData,
  type BodyFormat,
  type BufferSlice,
  type RequestHead,
  type ResponseHead,
} from '../http/message/message.ts'
import type { ResponseHandler, StreamResetReason, UpstreamStream } from '../http/message/streams.ts'
import { showsClient, type Connector } from '../upstream/connector.ts'
import type { DialRequest } from '../upstream/local-dialer.ts'
import type { HttpContext } from './http-context.ts'
import type { OutgoingRequest } from './outgoing-request.ts'
import { UpstreamRequest } from './upstream-request.ts'

/** Longest wait for the head of a repeat's response. The client gets its 404 after that. */
export const repeatTimeoutMs = 5000

/**
 * The request fields that would turn a 200 into a 206 or a 304. A browser sends them when it reloads a
 * page, and needs its script then too.
 */
const conditionalNames = ['if-none-match', 'if-modified-since', 'if-range', 'range']
/** Matches a target whose path ends with the extension of a script, a style sheet or a font. */
const assetTarget = /^[^?]*\.(?:[cm]?js|css|woff2?|[ot]tf|eot)(?:\?|$)/i
const noBytes = new Uint8Array(0)

/** Whether a 404 may be repeated. That of a subrequest is not: a 200 would let a client pass a login. */
export const mayRepeat = (request: OutgoingRequest, head: RequestHead): boolean =>
  request.route.upstream.hasVersions &&
  !request.isSubrequest &&
  !request.isBound &&
  isAssetRequest(head)

/** Whether a request is a plain GET or HEAD of an asset: a script, a style sheet or a font. */
function isAssetRequest(head: RequestHead): boolean {
  const { fields, framing } = head
  const hasBody = framing !== 'none' && framing !== 0
  if (hasBody || head.upgrade !== '' || head.expectsContinue) return false
  if (!head.isHead && latin1(fields.bytes, head.methodFrom, head.methodTo) !== 'GET') return false
  return assetTarget.test(latin1(fields.bytes, head.targetFrom, head.targetTo))
}

/** The exchange, as an `AssetRepeat` sees it. */
export interface AssetRepeatHandler extends BufferedResponseHandler {
  /** Replaces the first attempt by one that has got a 200, and returns the receiver of that response. */
  adoptRepeat(repeat: UpstreamRequest): ResponseHandler
  pauseResponse(): void
  /** Reads the first response again, unless the client is behind. */
  resumeResponse(): void
  /** Frees the stream of the first response, which is complete and held. */
  releaseResponse(): void
}

/**
 * Receives the first response to the request for an asset. It passes on any status but 404. It holds a 404
 * until the repeat has ended, and passes it on unless the repeat got a 200.
 */
export class AssetRepeat implements BufferedResponseHandler {
  readonly #handler: AssetRepeatHandler
  readonly #request: OutgoingRequest
  readonly #connector: Connector<UpstreamStream>
  readonly #context: HttpContext
  #state: 'passing' | 'holding' | 'released' | 'closed' = 'passing'
  /** The second attempt, until the exchange adopts it. */
  #attempt: UpstreamRequest | null = null
  /** The events that followed the held head. They are few, because the response is paused. */
  readonly #heldEvents: (() => void)[] = []
  /** The client needs the chunk framing that was removed from the held body. */
  #needsChunks = false
  #sentBytes = 0

  constructor(
    handler: AssetRepeatHandler,
    request: OutgoingRequest,
    connector: Connector<UpstreamStream>,
    context: HttpContext,
  ) {
    this.#request = request
    this.#connector = connector
    this.#handler = handler
    this.#context = context
  }

  /** Whether a 404 waits for the repeat, which has a timeout of its own. */
  get isHolding(): boolean {
    return this.#state === 'holding'
  }

  /** Cancels a repeat in progress, and drops the held response. */
  close(): void {
    this.#state = 'closed'
    this.#attempt?.cancel()
  }

  onInterim(head: ResponseHead): void {
    this.#handler.onInterim(head)
  }

  onResponseHead(head: ResponseHead): BodyFormat {
    const endpoint = head.status === 404 ? this.#connector.pickOtherVersion() : null
    if (endpoint === null) return this.#handler.onResponseHead(head)

    const held = new EdgeResponse()
    held.load(head)
    this.#state = 'holding'
    this.#handler.pauseResponse()

    const { upstream } = this.#request.route
    const dialRequest = this.#connector.buildDialRequest(endpoint, upstream)
    const attempt = new UpstreamRequest(this.#request, this.#context)
    attempt.begin(endpoint, showsClient(upstream, endpoint))
    this.#attempt = attempt
    this.#context.deps.loop.defer(() => this.#repeat(attempt, dialRequest, held))
    return plainBody
  }

  onResponseData(slab: Slab, body: BodyData): void {
    if (this.#state === 'passing') return this.#handler.onResponseData(slab, body)

    const { loop } = this.#context.deps
    const parts: Uint8Array[] = []
    for (let at = 0; at < body.ranges.length; at += 2) {
      parts.push(loop.bytesOf(slab).subarray(body.ranges[at], body.ranges[at + 1]))
    }
    const data = Buffer.concat(parts)
    loop.release(slab)

    // The client's progress with an earlier response may have resumed the stream.
    if (this.isHolding) this.#handler.pauseResponse()
    if (data.length === 0) return
    this.#deliver(() => {
      this.#sentBytes += data.length
      this.#send(this.#needsChunks ? asChunk(data) : data)
    })
  }

  onResponseBuffered(): void {
    this.#handler.onResponseBuffered()
  }

  onResponseEnd(): void {
    if (this.#state === 'passing') return this.#handler.onResponseEnd()
    if (this.isHolding) this.#handler.releaseResponse()
    this.#deliver(() => {
      if (this.#needsChunks) this.#send(lastChunkBefore(null))
    })
    this.#deliver(() => this.#handler.onResponseEnd())
  }

  onUpgrade(head: ResponseHead, connection: ByteStream, rest: BufferSlice | null): void {
    this.#handler.onUpgrade(head, connection, rest)
  }

  onUpstreamDrained(): void {
    this.#handler.onUpstreamDrained()
  }

  onUpstreamReset(reason: StreamResetReason): void {
    this.#deliver(() => this.#handler.onUpstreamReset(reason))
  }

  /** Sends the request again. This and a miss are deferred, because a codec is on the stack at both times. */
  #repeat(attempt: UpstreamRequest, dialRequest: DialRequest, held: EdgeResponse): void {
    if (!this.isHolding) return
    this.#request.requireHead().removeFields(conditionalNames)
    attempt.sendAlone(dialRequest, {
      timeoutMs: repeatTimeoutMs,
      onHead: (head) => (head.status === 200 ? this.#replace(attempt, head) : null),
      onMissed: () => this.#context.deps.loop.defer(() => this.#release(held)),
    })
  }

  /** Passes on the 200 of the repeat instead of the held 404. */
  #replace(attempt: UpstreamRequest, head: ResponseHead): BodyFormat {
    this.#state = 'closed'
    this.#attempt = null
    const receiver = this.#handler.adoptRepeat(attempt)
    attempt.stream?.setHandler(receiver)

    // A cookie of the other version could replace the visitor's session.
    const withoutCookies = new EdgeResponse()
    withoutCookies.load(head)
    withoutCookies.fields.remove(setCookieName)
    return receiver.onResponseHead(withoutCookies)
  }

  /** Passes an event on, or keeps it while the 404 is held. */
  #deliver(event: () => void): void {
    if (this.#state === 'holding') this.#heldEvents.push(event)
    else if (this.#state !== 'closed') event()
  }

  /** Passes on the held 404. Each step may end the request, for example with an error page. */
  #release(head: EdgeResponse): void {
    if (!this.isHolding) return
    this.#state = 'released'
    const { keepsChunks } = this.#handler.onResponseHead(head)
    this.#needsChunks = keepsChunks && head.framing === 'chunked'

    // A codec sends the head with the first part, and that must follow before another head is encoded.
    this.#deliver(() => this.#send(noBytes))
    for (const event of this.#heldEvents.splice(0)) this.#deliver(event)
    this.#deliver(() => this.#handler.resumeResponse())
  }

  #send(bytes: Uint8Array): void {
    const ranges = bytes.length === 0 ? [] : [0, bytes.length]
    const body = { ranges, trailer: null, dataBytes: this.#sentBytes, isDone: false }
    this.#handler.onResponseData(this.#context.deps.loop.wrap(bytes), body)
  }
}
