import type { Clock } from '#mesh/base/clock.ts'
import { bulkBacklogBytes, reviewBulkUsage, type BulkUsage } from '../balancing/bulk-traffic.ts'
import type { BulkConnection, BulkOwner } from './bulk-connection.ts'
import type { WindowPool } from './flow-control.ts'
import type { FrameSink, MuxStream } from './mux-stream.ts'
import { encodeCount, encodeTunnelFrame, frameType, type Frame } from './tunnel-frame.ts'
import { TunnelStream } from './tunnel-stream.ts'
import type { TunnelWriter } from './tunnel-writer.ts'

/** What `BulkStreams` needs from its tunnel. */
export interface BulkStreamsDeps {
  readonly clock: Clock
  readonly mainWriter: TunnelWriter
  /** The receive windows of bulk streams. */
  readonly windows: WindowPool
  /** Queues a frame on the main connection. */
  sendControl(frame: Uint8Array): void
  /** A stream should move, but there is no bulk connection. It is called at most once a second. */
  onNeeded(): void
  /** A frame other than PING has arrived on the bulk connection. */
  onFrame(frame: Frame): void
}

/** A stream that has left the main connection. While it joins or leaves, it waits for FLUSHED. */
interface MovedStream extends BulkUsage {
  readonly stream: TunnelStream
  phase: 'joining' | 'sending' | 'leaving'
  isSparse: boolean
  /** The stream's `ackedBytes` at the last review. */
  reviewedBytes: number
}

const requestIntervalMs = 1000
/** After this many round trips on the main connection, both sides know of every move. */
const settledPings = 4
const ping = encodeTunnelFrame(0, frameType.ping, encodeCount(0))

/**
 * Moves the streams that build a queue to the tunnel's bulk connection, so that the others wait
 * neither behind their data nor for their retransmissions. Each side decides for what it sends.
 *
 * To change connections, a stream ends its data with FLUSH, and goes on when FLUSHED arrives. So its
 * bytes cannot overtake each other. Only DATA and FLUSH use the bulk connection: a stream returns
 * before its FIN, and the loss of that connection therefore never looks like a clean end.
 */
export class BulkStreams implements BulkOwner {
  readonly #deps: BulkStreamsDeps
  readonly #outbound = new Map<MuxStream, MovedStream>()
  /** The streams that the peer has moved. */
  readonly #inbound = new Set<MuxStream>()
  #connection: BulkConnection | null = null
  #requestAtMs = 0
  #pingsSinceBulkFrame = 0

  constructor(deps: BulkStreamsDeps) {
    this.#deps = deps
  }

  /**
   * Whether a stream is on the bulk connection, or may be moving there. While the main connection
   * is silent too, a FLUSH or FLUSHED may be waiting in it.
   */
  get mayBeInUse(): boolean {
    return this.#hasStreams || this.#pingsSinceBulkFrame < settledPings
  }

  get #hasStreams(): boolean {
    return this.#outbound.size + this.#inbound.size > 0
  }

  /** Counts a PING or PONG that has arrived on the main connection. */
  countMainPing(): void {
    this.#pingsSinceBulkFrame += 1
  }

  /** Makes `connection` the tunnel's bulk connection. Returns false if it already has one. */
  attach(connection: BulkConnection): boolean {
    if (this.#connection !== null) return false
    this.#connection = connection
    connection.owner = this
    connection.sendControl(ping)
    return true
  }

  /**
   * Starts to move a stream that has built a queue to the bulk connection, and returns whether it
   * did. It is the `Divert` of the main connection.
   */
  divertFromMain(stream: MuxStream, sink: FrameSink, budgetBytes: number): boolean {
    const isBulk =
      stream instanceof TunnelStream && stream.burstBytes >= bulkBacklogBytes(budgetBytes)
    if (!isBulk || stream.queuedBytes === 0) return false
    if (this.#connection === null) this.#requestConnection()
    if (this.#connection?.isResponsive !== true) return false
    sink.addHeader(stream.id, frameType.flush, 0)
    stream.isBulk = true
    this.#outbound.set(stream, {
      stream,
      phase: 'joining',
      isSparse: false,
      isNew: true,
      sentBytes: 0,
      reviewedBytes: stream.ackedBytes,
    })
    return true
  }

  divertFromBulk(stream: MuxStream, sink: FrameSink): boolean {
    const moved = this.#outbound.get(stream)
    if (moved === undefined || !(moved.isSparse || moved.stream.isEnding)) return false
    sink.addHeader(stream.id, frameType.flush, 0)
    moved.phase = 'leaving'
    return true
  }

  /**
   * Schedules a moved stream on the bulk connection's writer. Returns false if the stream is on the
   * main connection.
   */
  markReady(stream: MuxStream): boolean {
    const moved = this.#outbound.size === 0 ? undefined : this.#outbound.get(stream)
    if (moved?.phase === 'sending') this.#connection?.writer.markReady(stream)
    return moved !== undefined
  }

  /** Handles FLUSH or FLUSHED. Returns false if the frame does not fit the stream's state. */
  receiveOnMain({ type }: Frame, stream: MuxStream | undefined): boolean {
    if (!(stream instanceof TunnelStream)) return false
    if (type === frameType.flushed) return this.#resume(stream)
    this.#inbound.add(stream)
    stream.widenWindow(this.#deps.windows)
    this.#deps.sendControl(encodeTunnelFrame(stream.id, frameType.flushed))
    return true
  }

  receiveFlushOnBulk(stream: MuxStream): void {
    this.#inbound.delete(stream)
    this.#deps.sendControl(encodeTunnelFrame(stream.id, frameType.flushed))
  }

  /** Forgets a stream that has closed. */
  remove(stream: MuxStream): void {
    if (!this.#hasStreams) return
    this.#outbound.delete(stream)
    this.#inbound.delete(stream)
  }

  /** Closes the bulk connection with its tunnel. */
  stop(): void {
    this.#outbound.clear()
    this.#connection?.close()
  }

  // The events of the bulk connection.

  onFrame(_connection: BulkConnection, frame: Frame): void {
    this.#pingsSinceBulkFrame = 0
    if (frame.type !== frameType.ping) this.#deps.onFrame(frame)
  }

  /**
   * Sends the streams that have become sparse back to the main connection, and sends a PING. The
   * PING also keeps TCP's keep-alive from ending the connection in a short outage.
   */
  onTick(connection: BulkConnection): void {
    const sending = [...this.#outbound.values()].filter(({ phase }) => phase === 'sending')
    for (const moved of sending) {
      moved.sentBytes = moved.stream.ackedBytes - moved.reviewedBytes
      moved.reviewedBytes = moved.stream.ackedBytes
    }
    for (const moved of reviewBulkUsage(sending)) {
      moved.isSparse = true
      connection.writer.markReady(moved.stream)
    }
    connection.sendControl(ping)
  }

  /** Resets the streams that may have lost data. Those that were still joining go on. */
  onClosed(): void {
    this.#connection = null
    this.#inbound.clear()
    for (const moved of this.#outbound.values()) {
      if (moved.phase === 'joining') moved.phase = 'leaving'
      else this.#abort(moved.stream)
    }
  }

  #resume(stream: TunnelStream): boolean {
    const moved = this.#outbound.get(stream)
    if (moved === undefined || moved.phase === 'sending') return false
    if (moved.phase === 'joining') {
      moved.phase = 'sending'
      return this.markReady(stream)
    }
    this.#outbound.delete(stream)
    stream.isBulk = false
    stream.burstBytes = 0
    this.#deps.mainWriter.markReady(stream)
    return true
  }

  #abort(stream: TunnelStream): void {
    this.#deps.sendControl(encodeTunnelFrame(stream.id, frameType.reset))
    stream.abandon('reset')
  }

  #requestConnection(): void {
    const nowMs = this.#deps.clock.monotonicMs()
    if (nowMs < this.#requestAtMs) return
    this.#requestAtMs = nowMs + requestIntervalMs
    this.#deps.onNeeded()
  }
}
