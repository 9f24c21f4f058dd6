import type { SlabOwner } from '#platform/io/loop.ts'
import { BufferPool } from '#platform/io/object-pool.ts'

/**
 * The shortest payload that gets a pooled buffer. A shorter payload gets a buffer of its exact
 * length.
 */
const minPooledBytes = 4 * 1024
/**
 * The most chunks in a stream's buffer. More are concatenated, because tiny chunks cost far more
 * memory than they hold.
 */
export const maxChunks = 64
/** The thread's pool of buffers for chunks, 4 MiB at most. */
const buffers = new BufferPool(64 * 1024, 64)

/** A copy of received bytes. As a slab's owner, it returns its buffer when the slab is released. */
class Chunk implements SlabOwner {
  readonly #buffer: Uint8Array
  readonly #owner: SlabOwner
  #length: number

  constructor(buffer: Uint8Array, length: number, owner: SlabOwner) {
    this.#buffer = buffer
    this.#length = length
    this.#owner = owner
  }

  get bytes(): Uint8Array {
    return this.#length === this.#buffer.length
      ? this.#buffer
      : this.#buffer.subarray(0, this.#length)
  }

  /** Copies a payload to the end of the chunk. Returns false if it does not fit. */
  append(payload: Uint8Array): boolean {
    if (this.#length + payload.length > this.#buffer.length) return false
    this.#buffer.set(payload, this.#length)
    this.#length += payload.length
    return true
  }

  release(): void {
    buffers.release(this.#buffer)
  }

  get isWaiting(): boolean {
    return this.#owner.isWaiting === true
  }

  onFreed(bytes: number): void {
    this.release()
    this.#owner.onFreed(bytes)
  }
}

/** The data of a tunnel stream that was received but cannot be delivered yet. */
export class ReceiveBuffer {
  readonly #owner: SlabOwner
  #chunks: Chunk[] = []

  /**
   * Creates an empty buffer.
   *
   * @param owner - Notified when a chunk that was delivered as a slab is released.
   */
  constructor(owner: SlabOwner) {
    this.#owner = owner
  }

  get isEmpty(): boolean {
    return this.#chunks.length === 0
  }

  /** Appends a copy of the payload. */
  push(payload: Uint8Array): void {
    if (this.#chunks.at(-1)?.append(payload) === true) return
    this.#chunks.push(this.#copyToChunk(payload))
    if (this.#chunks.length <= maxChunks) return
    const joined = Buffer.concat(this.#chunks.map(({ bytes }) => bytes))
    this.clear()
    this.#chunks.push(new Chunk(joined, joined.length, this.#owner))
  }

  shift(): Chunk | undefined {
    return this.#chunks.shift()
  }

  clear(): void {
    for (const chunk of this.#chunks.splice(0)) chunk.release()
  }

  #copyToChunk(payload: Uint8Array): Chunk {
    const { length } = payload
    if (length < minPooledBytes) return new Chunk(new Uint8Array(payload), length, this.#owner)
    const buffer = buffers.acquire(length)
    buffer.set(payload)
    return new Chunk(buffer, length, this.#owner)
  }
}
