import type { ByteStream, ClientStream, StreamHandler } from '../../../io/byte-stream.ts'
import type { Loop, Slab } from '../../../io/loop.ts'
import type { HttpContext } from '../http-context.ts'
import type { AcceptedHttpConnection, DownstreamCodec } from '../streams.ts'
import { clientPreface } from './frame.ts'

/** `PRI `. The method is reserved for the preface (RFC 9113 §3.4), so this much decides. */
const decidingBytes = 4
/** How long a silent client may stay while the worker shuts down. */
const drainIdleMs = 1000

/** Receives the result of a `PrefaceDetector`. Exactly one method is called. */
export interface DetectionHandler {
  /** Returns the started codec of that version, which then gets the bytes that were read. */
  onDetected(isHttp2: boolean): StreamHandler
  onClosed(): void
}

/** Tells HTTP/2 with prior knowledge (RFC 9113 §3.3) from HTTP/1.x by a connection's first bytes. */
export class PrefaceDetector implements DownstreamCodec {
  setIndex = 0
  deadlineMs: number
  readonly #client: ClientStream
  readonly #context: HttpContext
  readonly #loop: Loop
  readonly #handler: DetectionHandler
  /** The bytes of earlier reads. They all matched the preface, so they need not be kept. */
  #matchedBytes = 0

  constructor(client: AcceptedHttpConnection, context: HttpContext, handler: DetectionHandler) {
    this.#client = client.stream
    this.#context = context
    this.#loop = context.deps.loop
    this.#handler = handler
    this.deadlineMs = context.nowMs() + client.listener.options.headTimeoutMs
    client.stream.setHandler(this)
  }

  start(): void {
    this.restartTimeout()
    this.#client.resume()
  }

  restartTimeout(): void {
    if (!this.#context.isDraining) return
    this.deadlineMs = Math.min(this.deadlineMs, this.#context.nowMs() + drainIdleMs)
  }

  onDeadline(): void {
    this.onEnd()
  }

  reset(): void {
    this.#client.reset()
    this.#handler.onClosed()
  }

  onReceive(stream: ByteStream, slab: Slab, offset: number, length: number): void {
    const bytes = this.#loop.bytesOf(slab)
    const earlier = this.#matchedBytes
    const available = Math.min(decidingBytes, earlier + length)
    let matched = earlier
    while (matched < available && bytes[offset + matched - earlier] === clientPreface[matched]) {
      matched++
    }
    this.#matchedBytes = matched
    if (matched === available && matched < decidingBytes) return this.#loop.release(slab)
    const codec = this.#handler.onDetected(matched === decidingBytes)
    if (earlier > 0)
      codec.onReceive(stream, this.#loop.wrap(clientPreface.slice(0, earlier)), 0, earlier)
    codec.onReceive(stream, slab, offset, length)
  }

  onEnd(): void {
    this.#client.close()
    this.#handler.onClosed()
  }

  onDrained(): void {}

  onClosed(): void {
    this.#handler.onClosed()
  }
}
