import type { Transform } from 'node:stream'
import type { Clock } from '#mesh/base/clock.ts'
import type { Loop, Slab } from '#platform/io/loop.ts'
import { ObjectPool } from '#platform/io/object-pool.ts'
import { getCodecs, maxCodecInputBytes } from '#platform/kernel/codecs.ts'
import type { Compression } from '../http/message/edge-response.ts'
import {
  asChunk,
  lastChunkBefore,
  type BodyData,
  type BodyFormat,
} from '../http/message/message.ts'
import type { DownstreamStream } from '../http/message/streams.ts'
import { CodecScheduler } from './codec-scheduler.ts'
import { OutputCache, type CacheEntry } from './output-cache.ts'
import { streamEncoders } from './stream-encoders.ts'

/** Longest time for which the start of a body is held back. Short, because it may be a stream. */
const maxHoldMs = 10
/** Longest time for which a static file is held back while it equals its cache entry. */
const maxCompareMs = 250
/** The task is paused while more than this waits to be compressed. */
const maxBacklogBytes = 64 * 1024
/**
 * The most responses that one thread compresses at a time. An encoder holds up to 1 MiB. Further
 * responses of the thread are sent uncompressed. Cached output that waits for a client does not count.
 */
const maxCompressors = 256
let activeCompressors = 0

const cache = new OutputCache(16 * 1024 * 1024)
const holdBuffers = new ObjectPool<Buffer>(() => Buffer.allocUnsafeSlow(maxCodecInputBytes), 16)
const schedulers = new WeakMap<Loop, CodecScheduler>()
const noBytes = new Uint8Array(0)

/** Where a `BodyCompressor` sends its output. */
export interface CompressorDeps {
  readonly loop: Loop
  readonly clock: Clock
  readonly downstream: DownstreamStream
  /** The backlog is gone, and the client is not behind. */
  onDrained(): void
}

type State =
  /** The body so far is in `buffer`. */
  | { readonly kind: 'holding'; readonly buffer: Buffer }
  /** The body so far equals the start of the entry's input. */
  | { readonly kind: 'comparing'; readonly entry: CacheEntry }
  /** The whole body was equal, and the entry's output is sent from the part `next` on. */
  | { readonly kind: 'replaying'; readonly entry: CacheEntry; next: number }
  | { readonly kind: 'streaming'; readonly encoder: Transform }
  | { readonly kind: 'closed' }

/** Compresses one response body, in one of the three ways that the folder's README describes. */
export class BodyCompressor {
  readonly #encoding: Compression['encoding']
  readonly #isChunked: boolean
  readonly #deps: CompressorDeps
  /** The cache entry that this response reads if it is complete, and otherwise fills. */
  readonly #entry: CacheEntry | null
  #state: State
  #cancelTimer: (() => void) | null = null
  #receivedBytes = 0
  #sentBytes = 0
  #trailer: Uint8Array | null = null

  /** @param format - The form in which the client's codec needs a body of unknown length. */
  constructor({ encoding, file }: Compression, format: BodyFormat, deps: CompressorDeps) {
    this.#encoding = encoding
    this.#isChunked = format.keepsChunks
    this.#deps = deps
    activeCompressors += 1

    const entry = file && cache.acquire(`${encoding} ${file.name}`, file.length)
    this.#entry = entry
    this.#state = entry?.isComplete
      ? { kind: 'comparing', entry }
      : { kind: 'holding', buffer: holdBuffers.acquire() }
  }

  /** Whether this thread may start another compressor. */
  static get hasCapacity(): boolean {
    return activeCompressors < maxCompressors
  }

  get isBacklogged(): boolean {
    return this.#state.kind === 'streaming' && this.#state.encoder.writableLength > maxBacklogBytes
  }

  /**
   * Takes a part of the body, and ownership of the slab. If it returns false, pause the source until
   * it is told to resume.
   */
  sendData(slab: Slab, { ranges, trailer, isDone }: BodyData): boolean {
    const { loop, downstream } = this.#deps
    const isFirst = this.#receivedBytes === 0
    this.#trailer ??= trailer

    const data = joinRanges(loop.bytesOf(slab), ranges)
    if (data.length > 0) this.#receive(data)
    loop.release(slab)
    if (!isDone && this.#receivedBytes > 0) this.#limitHold()

    // Empty data makes the codec send the head, which is valid only until the next head is encoded.
    if (isFirst) this.#send(noBytes, false)
    return !this.isBacklogged && !downstream.isSendBlocked
  }

  /** Ends the downstream response once the rest has been compressed, which may be at once. */
  end(): void {
    const state = this.#state
    this.#cancelTimer?.()

    if (state.kind === 'holding') {
      schedulerOf(this.#deps.loop).run(() => this.#compressHeld())
    } else if (state.kind === 'comparing' && this.#receivedBytes === state.entry.input.length) {
      this.#state = { kind: 'replaying', entry: state.entry, next: 0 }
      activeCompressors -= 1
      this.resumeOutput()
    } else this.#stream()?.end()
  }

  /** Sends further output, as far as the client takes it. */
  resumeOutput(): void {
    const state = this.#state
    if (state.kind === 'streaming' && state.encoder.isPaused()) state.encoder.resume()
    if (state.kind !== 'replaying') return

    while (this.#state === state && !this.#deps.downstream.isSendBlocked) {
      const { output } = state.entry
      this.#sendOutput(output[state.next++] ?? noBytes)
      if (state.next >= output.length) this.#finish()
    }
  }

  /** Frees all that the compressor holds. It may be called again. */
  destroy(): void {
    const state = this.#state
    if (state.kind === 'closed') return
    this.#state = { kind: 'closed' }
    if (state.kind !== 'replaying') activeCompressors -= 1

    this.#cancelTimer?.()
    if (state.kind === 'holding') holdBuffers.release(state.buffer)
    if (state.kind === 'streaming') state.encoder.destroy()
    if (this.#entry !== null) cache.release(this.#entry)
  }

  /** Takes the next bytes of the body, which are valid only during the call. */
  #receive(data: Uint8Array): void {
    const state = this.#state
    const from = this.#receivedBytes
    const to = from + data.length
    const entry = this.#entry
    if (entry?.isComplete === false && to <= entry.input.length) entry.input.set(data, from)

    if (state.kind === 'holding' && to <= state.buffer.length) {
      state.buffer.set(data, from)
    } else if (state.kind !== 'comparing') {
      this.#writeToStream(Buffer.from(data))
    } else if (!state.entry.input.subarray(from, to).equals(data)) {
      cache.invalidate(state.entry)
      this.#writeToStream(Buffer.from(data))
    }
    this.#receivedBytes = to
  }

  /** Starts the timer after which the bytes that are held back go out as a stream. */
  #limitHold(): void {
    const { kind } = this.#state
    if (kind !== 'holding' && kind !== 'comparing') return
    const delayMs = kind === 'holding' ? maxHoldMs : maxCompareMs
    this.#cancelTimer ??= this.#deps.clock.after(delayMs, () => this.#stream())
  }

  /** Compresses the complete body in one call, and returns its size. */
  #compressHeld(): number {
    if (this.#state.kind !== 'holding') return 0
    const body = this.#state.buffer.subarray(0, this.#receivedBytes)
    const output = getCodecs()?.[this.#encoding](body)

    if (output) {
      this.#sendOutput(Buffer.from(output))
      this.#finish()
    } else this.#stream()?.end()
    return body.length
  }

  /** Returns the stream encoder, which starts with what was held back. Null if the body has ended. */
  #stream(): Transform | null {
    const state = this.#state
    if (state.kind === 'streaming') return state.encoder
    if (state.kind === 'replaying' || state.kind === 'closed') return null

    const { downstream } = this.#deps
    const encoder = streamEncoders[this.#encoding]()
    this.#state = { kind: 'streaming', encoder }
    encoder.on('error', () => downstream.reset())
    encoder.on('end', () => this.#finish())
    encoder.on('data', (bytes: Buffer) => {
      this.#sendOutput(bytes)
      if (downstream.isSendBlocked) encoder.pause()
    })

    if (state.kind === 'comparing') {
      this.#writeToStream(state.entry.input.subarray(0, this.#receivedBytes))
    } else {
      this.#writeToStream(Buffer.from(state.buffer.subarray(0, this.#receivedBytes)))
      holdBuffers.release(state.buffer)
    }
    return encoder
  }

  /** @param data - It must not change afterwards. */
  #writeToStream(data: Buffer): void {
    if (data.length === 0) return
    this.#stream()?.write(data, () => {
      const isBehind = this.isBacklogged || this.#deps.downstream.isSendBlocked
      if (this.#state.kind === 'streaming' && !isBehind) this.#deps.onDrained()
    })
  }

  #sendOutput(bytes: Uint8Array): void {
    if (this.#isClosed || bytes.length === 0) return
    if (this.#entry?.isComplete === false) this.#entry.addOutput(bytes)
    this.#sentBytes += bytes.length
    this.#send(this.#isChunked ? asChunk(bytes) : bytes, false)
    this.#deps.downstream.restartTimeout()
  }

  #finish(): void {
    if (this.#isClosed) return
    const entry = this.#entry
    if (entry?.input.length === this.#receivedBytes) entry.complete()

    this.#send(this.#isChunked ? lastChunkBefore(this.#trailer) : noBytes, true)
    // Sending can reset the client, which destroys the compressor.
    if (this.#isClosed) return
    this.destroy()
    this.#deps.downstream.end()
  }

  get #isClosed(): boolean {
    return this.#state.kind === 'closed'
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

/** Returns the bytes that pairs of start and end positions select. A single range is not copied. */
function joinRanges(bytes: Uint8Array, ranges: readonly number[]): Uint8Array {
  if (ranges.length === 2) return bytes.subarray(ranges[0], ranges[1])
  const parts: Uint8Array[] = []
  for (let at = 0; at < ranges.length; at += 2) {
    parts.push(bytes.subarray(ranges[at], ranges[at + 1]))
  }
  return Buffer.concat(parts)
}

function schedulerOf(loop: Loop): CodecScheduler {
  const scheduler = schedulers.get(loop) ?? new CodecScheduler(loop)
  schedulers.set(loop, scheduler)
  return scheduler
}
