import { Fifo } from '../../../mesh/base/fifo.ts'
import type { Loop } from '../../io/loop.ts'
import type { PeerStats } from '../stats/traffic-stats.ts'
import type { SecureChannel } from '../tls/secure-channel.ts'
import { FrameBatch } from './frame-batch.ts'
import type { MuxStream } from './mux-stream.ts'

export interface WriterLimits {
  /** Of data in one write: small enough that a PING does not wait long behind it. */
  readonly turnBytes: number
  /** Waiting control frames at which reading stops, and at which the peer is given up. */
  readonly controlBytes: number
  readonly controlBytesLimit: number
}

export interface WriterDeps {
  readonly loop: Loop
  readonly channel: SecureChannel
  readonly traffic: PeerStats
}

/** Of a write, for each stream in it. */
const leastShareBytes = 64 * 1024

/**
 * The sending half of a tunnel. Frames of one loop turn leave in one write; while a write is on its
 * way the next one collects.
 */
export class TunnelWriter {
  readonly #limits: WriterLimits
  readonly #deps: WriterDeps
  readonly #batch: FrameBatch
  #control: Uint8Array[] = []
  #controlBytes = 0
  /** Whoever has something to send, and some who had. */
  readonly #ready = new Fifo<MuxStream>()
  /** Who is in the write that is being made. */
  readonly #collected = new Fifo<MuxStream>()
  #isWriting = false
  #isFlushPlanned = false
  #isReadingHeld = false
  #isStopped = false
  readonly #flushAsPlanned = (): void => {
    this.#isFlushPlanned = false
    this.#flush()
  }

  constructor(limits: WriterLimits, { loop, channel, traffic }: WriterDeps) {
    this.#limits = limits
    this.#deps = { loop, channel, traffic }
    this.#batch = new FrameBatch(loop)
  }

  /** There is more to write. */
  get isWaiting(): boolean {
    return this.#controlBytes > 0 || this.#ready.length > 0
  }

  get queuedBytes(): number {
    let bytes = this.#controlBytes
    for (const stream of this.#ready) if (stream.isReady) bytes += stream.queuedBytes
    return bytes
  }

  /** Ahead of all data. False: too many wait. */
  control(frame: Uint8Array): boolean {
    this.#control.push(frame)
    this.#controlBytes += frame.length
    if (this.#controlBytes > this.#limits.controlBytesLimit) return false
    if (this.#controlBytes > this.#limits.controlBytes && !this.#isReadingHeld) {
      this.#isReadingHeld = true
      this.#deps.channel.pause()
    }
    this.#planFlush()
    return true
  }

  markReady(stream: MuxStream): void {
    if (!stream.isReady) this.#ready.push(stream)
    stream.isReady = true
    this.#planFlush()
  }

  /** The channel has written what it was given. */
  written(): void {
    this.#batch.free()
    this.#isWriting = false
    this.#flush()
  }

  stop(): void {
    this.#isStopped = true
    this.#batch.abandon()
  }

  #planFlush(): void {
    if (this.#isFlushPlanned || this.#isWriting) return
    this.#isFlushPlanned = true
    this.#deps.loop.defer(this.#flushAsPlanned)
  }

  #flush(): void {
    if (this.#isWriting || this.#isStopped) return
    if (this.#controlBytes > 0) this.#collectControl()
    this.#collectStreams()
    if (this.#batch.bytes > 0) this.#write()
    while (this.#collected.length > 0) this.#collected.shift().collected()
  }

  #write(): void {
    const { channel, traffic } = this.#deps
    const { memory, bytes } = this.#batch
    this.#isWriting = true
    traffic.bytesOut += bytes
    this.#batch.finish()
    channel.write(memory, bytes)
    if (this.#isReadingHeld) channel.resume()
    this.#isReadingHeld = false
  }

  #collectControl(): void {
    for (const frame of this.#control) this.#batch.add(frame, 0, frame.length)
    this.#control = []
    this.#controlBytes = 0
  }

  /** Streams take turns: whoever has more to send goes to the end of the line. */
  #collectStreams(): void {
    const { turnBytes } = this.#limits
    const { length } = this.#ready
    if (length === 0) return
    // No stream fills a write alone that others wait for.
    const share = Math.max(leastShareBytes, Math.floor(turnBytes / length))
    for (let left = length; left > 0 && this.#batch.bytes < turnBytes; left--) {
      const stream = this.#ready.shift()
      if (!stream.isReady) continue
      stream.isReady = stream.collect(this.#batch, share)
      if (stream.isReady) this.#ready.push(stream)
      this.#collected.push(stream)
    }
  }
}
