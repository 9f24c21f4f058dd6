import { Fifo } from '#mesh/base/fifo.ts'
import type { Loop } from '#platform/io/loop.ts'
import type { PeerStats } from '../stats/traffic-stats.ts'
import type { SecureChannel } from '../tls/secure-channel.ts'
import { FrameBatch } from './frame-batch.ts'
import type { FrameSink, MuxStream } from './mux-stream.ts'

/** The limits on what a tunnel writes and queues. */
export interface TunnelWriterLimits {
  /** The data in one write on a fast path. On a slow one, the channel's budget is smaller. */
  readonly maxWriteBytes: number
  /**
   * Reading stops at this many queued control bytes, because most of them answer the peer's frames.
   */
  readonly pauseAtControlBytes: number
  /**
   * The queued control bytes above which the peer is taken not to read, and the tunnel is closed.
   */
  readonly maxControlBytes: number
}

/** Where a `TunnelWriter` writes and counts. */
export interface TunnelWriterDeps {
  readonly loop: Loop
  readonly channel: SecureChannel
  readonly traffic: PeerStats
}

/**
 * Is called at the start of a stream's turn. Returns true if the stream leaves this writer, after
 * adding its last frame to `sink`.
 */
export type Divert = (stream: MuxStream, sink: FrameSink, budgetBytes: number) => boolean

/** A write is split into at most this many shares, because small frames cost more CPU. */
const maxShares = 7

/**
 * The send side of a tunnel. It batches the frames of one loop iteration into one write, control
 * frames first. While that write is in flight, the next batch accumulates.
 */
export class TunnelWriter {
  readonly #limits: TunnelWriterLimits
  readonly #deps: TunnelWriterDeps
  readonly #divert: Divert
  readonly #batch: FrameBatch
  #control: Uint8Array[] = []
  #controlBytes = 0
  /** The streams with frames to send. Entries whose `isReady` was cleared are skipped. */
  readonly #ready = new Fifo<MuxStream>()
  /** The streams in the batch that is being built. */
  readonly #collected = new Fifo<MuxStream>()
  #isWriting = false
  #isFlushScheduled = false
  #isReadPaused = false
  #isStopped = false
  readonly #runScheduledFlush = (): void => {
    this.#isFlushScheduled = false
    this.#flush()
  }

  constructor(limits: TunnelWriterLimits, deps: TunnelWriterDeps, divert: Divert) {
    this.#divert = divert
    this.#limits = limits
    this.#deps = deps
    this.#batch = new FrameBatch(deps.loop)
  }

  /** Whether frames are queued for the next write. */
  get isWaiting(): boolean {
    return this.#controlBytes > 0 || this.#ready.length > 0
  }

  get queuedBytes(): number {
    let bytes = this.#controlBytes
    for (const stream of this.#ready) if (stream.isReady) bytes += stream.queuedBytes
    return bytes
  }

  /** Queues a control frame. Returns false if `maxControlBytes` is exceeded. */
  queueControl(frame: Uint8Array): boolean {
    this.#control.push(frame)
    this.#controlBytes += frame.length
    if (this.#controlBytes > this.#limits.maxControlBytes) return false
    if (this.#controlBytes > this.#limits.pauseAtControlBytes && !this.#isReadPaused) {
      this.#isReadPaused = true
      this.#deps.channel.pause()
    }
    this.#scheduleFlush()
    return true
  }

  markReady(stream: MuxStream): void {
    if (!stream.isReady) this.#ready.push(stream)
    stream.isReady = true
    this.#scheduleFlush()
  }

  /** The channel has completed the write. */
  onWritten(): void {
    this.#batch.reset()
    this.#isWriting = false
    this.#flush()
  }

  stop(): void {
    this.#isStopped = true
    this.#batch.abandon()
  }

  #scheduleFlush(): void {
    if (this.#isFlushScheduled || this.#isWriting) return
    this.#isFlushScheduled = true
    this.#deps.loop.defer(this.#runScheduledFlush)
  }

  #flush(): void {
    if (this.#isWriting || this.#isStopped) return
    if (this.#controlBytes > 0) this.#collectControl()
    this.#collectStreams()
    if (this.#batch.bytes > 0) this.#write()
    while (this.#collected.length > 0) this.#collected.shift().afterCollect()
  }

  #write(): void {
    const { channel, traffic } = this.#deps
    const { buffer, bytes } = this.#batch
    this.#isWriting = true
    traffic.bytesOut += bytes
    this.#batch.releaseSlabs()
    channel.write(buffer, bytes)
    if (this.#isReadPaused) channel.resume()
    this.#isReadPaused = false
  }

  #collectControl(): void {
    for (const frame of this.#control) this.#batch.add(frame, 0, frame.length)
    this.#control = []
    this.#controlBytes = 0
  }

  /** Serves the streams round-robin: one with more to send goes to the back of the queue. */
  #collectStreams(): void {
    const { length } = this.#ready
    if (length === 0) return
    const batch = this.#batch
    const budget = Math.min(this.#limits.maxWriteBytes, this.#deps.channel.writeBudgetBytes)
    // No stream may fill a write alone while others wait.
    const share = Math.floor(budget / Math.min(length, maxShares))
    for (let left = length; left > 0 && batch.bytes < budget; left--) {
      const stream = this.#ready.shift()
      if (!stream.isReady) continue
      stream.isReady = !this.#divert(stream, batch, budget) && stream.collect(batch, share)
      if (stream.isReady) this.#ready.push(stream)
      this.#collected.push(stream)
    }
  }
}
