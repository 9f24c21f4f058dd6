import { Fifo } from '#mesh/base/fifo.ts'
import type { ByteStream } from '#platform/io/byte-stream.ts'
import type { Slab } from '#platform/io/loop.ts'
import { ObjectPool } from '#platform/io/object-pool.ts'
import type { HttpContext } from '../../proxy/http-context.ts'
import type { ConnectionOwner, SharedConnection, UpstreamStream } from '../message/streams.ts'
import { clientPreface, errorCodes, settingIds } from './frame.ts'
import { defaultHttp2Limits, type Http2Limits } from './limits.ts'
import { Http2Session } from './session.ts'
import { Http2UpstreamStream, type UpstreamSession } from './upstream-stream.ts'

/**
 * How long a connection without streams stays open. It is longer than for HTTP/1.1, because a task
 * that closes first says which requests it did not take.
 */
const maxIdleMs = 15_000
/** How long a graceful close may take before the connection is reset. */
const closeTimeoutMs = 2000
const limits: Http2Limits = {
  ...defaultHttp2Limits,
  // Far beyond the windows of all streams, so that a slow client never stalls another one's stream.
  connectionWindowBytes: 2 ** 30,
  // All input is read at once, so that no response is still waiting when the task closes.
  maxHeaderBlocksPerIteration: Number.POSITIVE_INFINITY,
}
/** The stream id beyond which a connection is replaced, long before its ids run out. */
const maxStreamId = 2 ** 30
/**
 * A connection is also replaced after this many cancelled streams. The task's own limit on resets
 * would otherwise let one client end the requests of all others.
 */
const maxCancelledStreams = 100
const maxFreeStreams = 64

/** The HTTP/2 client codec for one connection to a task. The requests of all clients share it. */
export class Http2UpstreamConnection
  extends Http2Session<Http2UpstreamStream>
  implements UpstreamSession, SharedConnection
{
  readonly #pool: ConnectionOwner
  readonly #freeStreams: ObjectPool<Http2UpstreamStream> = new ObjectPool(
    () => new Http2UpstreamStream(this, this.#pool),
    maxFreeStreams,
  )
  /**
   * The streams that become free at the next read. A stream ends within one of its own calls, and the
   * client's next request may begin before that call returns.
   */
  readonly #endedStreams = new Fifo<Http2UpstreamStream>()
  /** It takes no new stream, and closes after the last one. */
  #isDraining = false
  #cancelledStreams = 0
  /** When the last stream ended, or when the close began. */
  #idleSinceMs: number

  /** Sends the connection preface, and joins `pool`. */
  constructor(transport: ByteStream, context: HttpContext, pool: ConnectionOwner) {
    super(transport, context, limits)
    this.#pool = pool
    this.#idleSinceMs = context.nowMs()
    this.writer.raw(clientPreface)
    this.sendSettings([settingIds.enablePush, 0])
    pool.addShared(this)
    // Later, because a tunnel stream may deliver events at once, before the first request is sent.
    this.loop.defer(() => {
      if (!this.isClosed) transport.resume()
    })
  }

  // Called by the pool.

  get hasCapacity(): boolean {
    if (this.transport.isRetiring === true) return false
    const maxStreams = Math.min(this.peerMaxStreams, this.limits.maxConcurrentStreams)
    return !this.#isDraining && !this.writer.isBlocked && this.streams.size < maxStreams
  }

  openStream(): UpstreamStream {
    return this.#freeStreams.acquire().begin(this.lastStreamId > 0)
  }

  drain(): void {
    this.#isDraining = true
    if (this.streams.size === 0 && !this.isClosed) this.onLastStreamClosed()
  }

  sweep(nowMs: number): void {
    if (this.transport.isRetiring === true) this.drain()
    if (this.streams.size > 0) return
    if (nowMs - this.#idleSinceMs < (this.isClosed ? closeTimeoutMs : maxIdleMs)) return
    if (this.isClosed) this.reset()
    else this.drain()
  }

  reset(): void {
    this.transport.reset()
    this.#finish('')
  }

  // Called by the task's byte stream.

  override onReceive(stream: ByteStream, slab: Slab, offset: number, length: number): void {
    while (this.#endedStreams.length > 0) this.#freeStreams.release(this.#endedStreams.shift())
    super.onReceive(stream, slab, offset, length)
  }

  onEnd(): void {
    if (!this.isClosed) this.#shutdown()
  }

  onClosed(): void {
    this.#finish('')
  }

  // Called by the streams.

  nextStreamId(): number {
    this.lastStreamId += this.lastStreamId === 0 ? 1 : 2
    this.#isDraining ||= this.lastStreamId > maxStreamId
    return this.lastStreamId
  }

  recycle(stream: Http2UpstreamStream): void {
    if (this.#endedStreams.length < maxFreeStreams) this.#endedStreams.push(stream)
  }

  override sendReset(streamId: number, errorCode: number): void {
    super.sendReset(streamId, errorCode)
    this.#isDraining ||= ++this.#cancelledStreams >= maxCancelledStreams
  }

  // Called by the base class.

  protected maxHeadBytes(streamId: number): number {
    return this.streams.get(streamId)?.maxHeadBytes ?? 0
  }

  /**
   * Ends the connection if the task has opened a stream. Headers of a closed stream are ignored, as
   * they were in transit when it was cancelled.
   */
  protected onUnknownHeaders(id: number): void {
    if (id % 2 === 1 && id <= this.lastStreamId) return
    this.fail(errorCodes.protocolError, 'the task has opened a stream')
  }

  protected onDataAfterClose(): void {}

  /**
   * Drains the connection, and fails the streams above `lastStreamId` as refused, because the task
   * has not processed them (RFC 9113 §6.8).
   */
  protected onGoAway(lastStreamId: number): void {
    this.drain()
    for (const stream of this.streams.values()) {
      if (stream.id > lastStreamId) stream.onReset(errorCodes.refusedStream)
    }
  }

  protected onPingAck(): void {}

  protected onLastStreamClosed(): void {
    this.#idleSinceMs = this.context.nowMs()
    if (!this.#isDraining) return
    this.writer.goAway(0, errorCodes.noError)
    this.writer.flush()
    this.#shutdown()
  }

  protected fail(errorCode: number, error: string): void {
    if (this.isClosed) return
    this.writer.goAway(0, errorCode, error)
    this.writer.flush()
    this.transport.resetAfterFlush()
    this.#finish(error)
  }

  #shutdown(): void {
    this.#isDraining = true
    this.#idleSinceMs = this.context.nowMs()
    this.transport.shutdown()
    this.closeSession('')
  }

  #finish(error: string): void {
    this.#pool.removeShared(this)
    this.closeSession(error)
  }
}
