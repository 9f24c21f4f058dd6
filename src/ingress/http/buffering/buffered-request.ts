import type { BufferingPolicy } from '#model/edge/middleware.ts'
import type { Loop, Slab } from '#platform/io/loop.ts'
import type { EdgeRequest } from '../message/edge-request.ts'
import { EdgeResponse } from '../message/edge-response.ts'
import { FieldName } from '../message/editable-fields.ts'
import { localReplies, type LocalReply } from '../message/local-reply.ts'
import type { BodyData } from '../message/message.ts'
import type { DownstreamStream, UpstreamStream } from '../message/streams.ts'
import type { Spool } from './spool.ts'
import { SpooledBody, type SpoolFault } from './spooled-body.ts'

/** What both directions of a buffered exchange need. */
export interface BufferingDeps {
  readonly policy: BufferingPolicy
  readonly loop: Loop
  readonly spool: Spool
  readonly downstream: DownstreamStream
  /** Identifies the client; see `Permit`. */
  readonly sourceKey: number
  /**
   * Called when buffering fails. It must end the request, and close its buffers. `detail` is for
   * the log.
   */
  onFailed(reply: LocalReply, detail: string): void
  readonly onFault: (fault: SpoolFault) => void
}

const contentTypeName = new FieldName('Content-Type')
const continueHead = new EdgeResponse()
continueHead.loadDirect({ status: 100, reason: '' })

/**
 * Whether a request has a body to buffer. A gRPC call has none, because its body may last until its
 * response has ended.
 */
export const hasBufferedBody = ({ framing, fields }: EdgeRequest): boolean =>
  framing !== 'none' &&
  framing !== 0 &&
  !/^application\/grpc(?!-web)/i.test(fields.get(contentTypeName))

/** Reads a request body before a task gets the request, and then sends it to each task that is tried. */
export class BufferedRequest {
  /**
   * Whether the client's data still goes into the buffer. Afterwards, the rest of a body that found
   * no room is streamed.
   */
  isCollecting = true
  readonly #request: EdgeRequest
  readonly #deps: BufferingDeps
  readonly #onCollected: () => void
  readonly #body: SpooledBody
  #stream: UpstreamStream | null = null
  #isBlocked = false

  /**
   * Creates an empty buffer for the body of `request`.
   *
   * @param onCollected - Called when the request has its final framing, and may be forwarded.
   */
  constructor(request: EdgeRequest, deps: BufferingDeps, onCollected: () => void) {
    this.#request = request
    this.#deps = deps
    this.#onCollected = onCollected
    const memoryBytes = deps.policy.requestMemoryBytes
    const isStreamable = request.framing !== 'chunked'
    const onChanged = (): void => this.#advance()
    this.#body = new SpooledBody({ ...deps, memoryBytes, isStreamable, onChanged })
  }

  /** The task has been sent all that was collected. */
  get isSent(): boolean {
    return !this.isCollecting && this.#body.isConsumed
  }

  /** Asks the client for its body. Data may be delivered before this returns. */
  start(): void {
    const { downstream } = this.#deps
    downstream.omitChunks()
    if (this.#request.expectsContinue) downstream.sendInterim(continueHead, false)
    this.#request.expectsContinue = false
    downstream.resume()
  }

  /** Adds a part of the body, and takes ownership of the slab. Requires `isCollecting`. */
  append(slab: Slab, { ranges, isDone }: BodyData): void {
    const { loop } = this.#deps
    this.#body.append(loop.bytesOf(slab), ranges)
    loop.release(slab)
    if (!isDone) this.#body.spill()
    this.#advance()
  }

  /** Sends the body from its start to a stream that has the head. Null stops sending. */
  sendTo(stream: UpstreamStream | null): void {
    this.#stream = stream
    if (stream === null) return
    this.#body.rewind()
    this.onUpstreamDrained()
  }

  onUpstreamDrained(): void {
    this.#isBlocked = false
    this.#advance()
  }

  close(): void {
    this.#stream = null
    this.#body.close()
  }

  #advance(): void {
    const { downstream } = this.#deps
    const { lostReason, fullReason, isWriting, length } = this.#body
    if (lostReason !== null) return this.#deps.onFailed(localReplies.noBufferSpace, lostReason)
    if (!this.isCollecting) return this.#send()
    if (downstream.requestBody.isDone) this.#request.framing = length
    else if (fullReason === null) return isWriting ? downstream.pause() : downstream.resume()
    else if (this.#request.framing === 'chunked') {
      return this.#deps.onFailed(localReplies.noBufferSpace, fullReason)
    }
    this.isCollecting = false
    this.#onCollected()
  }

  #send(): void {
    const { loop, downstream } = this.#deps
    while (this.#stream !== null && !this.#isBlocked) {
      const part = this.#body.next()
      if (part === null) {
        if (this.isSent && !downstream.requestBody.isDone) downstream.resume()
        return
      }
      // A stream knows the end from the length in the head.
      const data = { ranges: [0, part.length], trailer: null, dataBytes: 0, isDone: false }
      this.#isBlocked = !this.#stream.sendData(loop.wrap(part), data)
      downstream.restartTimeout()
    }
  }
}
