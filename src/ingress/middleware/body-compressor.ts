import type { Transform } from 'node:stream'
import { constants, createBrotliCompress, createGzip, createZstdCompress } from 'node:zlib'
import type { Loop, Slab } from '#platform/io/loop.ts'
import {
  asChunk,
  lastChunkBefore,
  type BodyData,
  type BodyFormat,
} from '../http/message/message.ts'
import type { DownstreamStream } from '../http/message/streams.ts'

/**
 * Creates a compression stream for each content coding. Each write is flushed, so that a streamed
 * response is not held back. Windows are kept small.
 */
const encoders = {
  gzip: () => createGzip({ flush: constants.Z_SYNC_FLUSH }),
  br: () =>
    createBrotliCompress({
      flush: constants.BROTLI_OPERATION_FLUSH,
      params: { [constants.BROTLI_PARAM_QUALITY]: 4, [constants.BROTLI_PARAM_LGWIN]: 18 },
    }),
  zstd: () =>
    createZstdCompress({
      flush: constants.ZSTD_e_flush,
      params: { [constants.ZSTD_c_windowLog]: 18 },
    }),
}

/** The task is paused while more than this waits to be compressed. */
const maxBacklogBytes = 64 * 1024
/**
 * The most responses that one thread compresses at a time. An encoder holds up to 1 MiB. Further
 * responses of the thread are sent uncompressed.
 */
const maxEncoders = 256
let activeEncoders = 0

/** Where a `BodyCompressor` sends its output. */
export interface CompressorDeps {
  readonly loop: Loop
  readonly downstream: DownstreamStream
  /** The backlog is gone, and the client is not behind. */
  onDrained(): void
}

/** Compresses one response body as it streams. The work is done in libuv's thread pool. */
export class BodyCompressor {
  readonly #encoder: Transform
  readonly #isChunked: boolean
  readonly #deps: CompressorDeps
  #sentBytes = 0
  #trailer: Uint8Array | null = null

  /**
   * Starts an encoder for one body.
   *
   * @param format - The form in which the client's codec needs a body of unknown length.
   */
  constructor(encoding: keyof typeof encoders, format: BodyFormat, deps: CompressorDeps) {
    this.#isChunked = format.keepsChunks
    this.#deps = deps
    this.#encoder = encoders[encoding]()
    activeEncoders += 1
    this.#encoder.once('close', () => (activeEncoders -= 1))
    this.#encoder.on('data', (bytes: Buffer) => this.#sendChunk(bytes))
    this.#encoder.on('error', () => deps.downstream.reset())
    this.#encoder.on('end', () => {
      if (this.#encoder.destroyed) return
      this.#send(this.#isChunked ? lastChunkBefore(this.#trailer) : new Uint8Array(0), true)
      if (!this.#encoder.destroyed) deps.downstream.end()
    })
  }

  /** Whether this thread may start another compressor. */
  static get hasCapacity(): boolean {
    return activeEncoders < maxEncoders
  }

  get isBacklogged(): boolean {
    return this.#encoder.writableLength > maxBacklogBytes
  }

  /**
   * Compresses a part of the body, and takes ownership of the slab. If it returns false, pause the
   * source until it is told to resume.
   */
  sendData(slab: Slab, { ranges, trailer }: BodyData): boolean {
    this.#trailer ??= trailer
    const { loop, downstream } = this.#deps
    const bytes = loop.bytesOf(slab)
    const parts: Uint8Array[] = []
    for (let at = 0; at < ranges.length; at += 2) {
      parts.push(bytes.subarray(ranges[at], ranges[at + 1]))
    }
    const data = Buffer.concat(parts)
    loop.release(slab)
    if (data.length > 0) this.#encoder.write(data, () => this.#onWritten())
    // Empty data makes the codec send the head, which is valid only until the next one is encoded.
    if (this.#sentBytes === 0) this.#send(new Uint8Array(0), false)
    return !this.isBacklogged && !downstream.isSendBlocked
  }

  /** Ends the downstream response once the rest has been compressed. */
  end(): void {
    this.#encoder.end()
  }

  destroy(): void {
    this.#encoder.destroy()
  }

  #onWritten(): void {
    if (this.#encoder.destroyed || this.isBacklogged) return
    if (!this.#deps.downstream.isSendBlocked) this.#deps.onDrained()
  }

  #sendChunk(bytes: Buffer): void {
    if (this.#encoder.destroyed || bytes.length === 0) return
    this.#sentBytes += bytes.length
    this.#send(this.#isChunked ? asChunk(bytes) : bytes, false)
    this.#deps.downstream.restartTimeout()
  }

  #send(bytes: Uint8Array, isDone: boolean): void {
    const { loop, downstream } = this.#deps
    const ranges = bytes.length === 0 ? [] : [0, bytes.length]
    const body = {
      ranges,
      trailer: isDone ? this.#trailer : null,
      dataBytes: this.#sentBytes,
      isDone,
    }
    downstream.sendData(loop.wrap(bytes), body)
  }
}
