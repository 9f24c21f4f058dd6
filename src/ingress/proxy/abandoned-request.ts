import type { ByteStream } from '#platform/io/byte-stream.ts'
import type { Slab } from '#platform/io/loop.ts'
import type { LimitPermit } from '../limits/request-limiter.ts'
import {
  plainBody,
  type BodyFormat,
  type BufferSlice,
  type ResponseHead,
} from '../http/message/message.ts'
import type { ResponseHandler, UpstreamStream } from '../http/message/streams.ts'
import type { HttpDeps } from './http-context.ts'
import { halfClosedHeadMs } from './timeouts.ts'

/**
 * A request that counts against `mesh.max-requests`, and whose client has reset its connection or its
 * stream. Most applications go on working on such a request, so it stays active until the task answers.
 * Otherwise impatient clients would pile up work in the task whatever the limit.
 */
export class AbandonedRequest implements ResponseHandler {
  readonly #stream: UpstreamStream
  readonly #permit: LimitPermit
  readonly #deps: Pick<HttpDeps, 'clock' | 'loop'>
  readonly #cancelTimeout: () => void

  /** @param responseTimeoutMs - The route's `response-timeout`, or null if it has none. */
  constructor(
    stream: UpstreamStream,
    permit: LimitPermit,
    responseTimeoutMs: number | null,
    deps: Pick<HttpDeps, 'clock' | 'loop'>,
  ) {
    this.#stream = stream
    this.#permit = permit
    this.#deps = deps
    const timeoutMs = Math.min(responseTimeoutMs ?? halfClosedHeadMs, halfClosedHeadMs)
    this.#cancelTimeout = deps.clock.after(timeoutMs, () => this.#end())
  }

  onResponseHead(): BodyFormat {
    this.#end()
    return plainBody
  }

  onUpstreamReset(): void {
    this.#end()
  }

  onUpgrade(_head: ResponseHead, connection: ByteStream, rest: BufferSlice | null): void {
    if (rest !== null) this.#deps.loop.release(rest.slab)
    connection.reset()
    this.#end()
  }

  // The stream is reset at the head of its response.

  onResponseData(slab: Slab): void {
    this.#deps.loop.release(slab)
  }

  onResponseEnd(): void {}

  onInterim(): void {}

  onUpstreamDrained(): void {}

  #end(): void {
    this.#cancelTimeout()
    this.#stream.reset()
    this.#permit.release()
  }
}
