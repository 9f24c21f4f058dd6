import { copyBytes, type ByteBuffer } from './byte-buffer.ts'
import { ObjectPool } from './object-pool.ts'

/** The size of a pooled buffer. Most request heads and most messages of a gRPC call fit. */
const pooledBytes = 1024
const buffers = new ObjectPool<Uint8Array>(() => new Uint8Array(pooledBytes), 1024)
const noBytes = new Uint8Array(0)

/**
 * A copy of bytes that a request keeps for a while. A small copy allocates nothing, and an empty one
 * holds no buffer.
 */
export class SavedBytes implements ByteBuffer {
  /** Beyond `length`, it may have bytes of other requests. */
  bytes: Uint8Array = noBytes
  length = 0

  append(source: Uint8Array, from: number, to: number): void {
    const length = this.length + to - from
    if (length > this.bytes.length) this.#grow(length)
    copyBytes(source, from, to, this.bytes, this.length)
    this.length = length
  }

  /** Empties it. No view of `bytes` may be used afterwards. */
  discard(): void {
    if (this.bytes.length === pooledBytes) buffers.release(this.bytes)
    this.bytes = noBytes
    this.length = 0
  }

  #grow(neededBytes: number): void {
    const { length } = this
    const bytes =
      neededBytes <= pooledBytes
        ? buffers.acquire()
        : new Uint8Array(Math.max(neededBytes, 2 * length))
    copyBytes(this.bytes, 0, length, bytes, 0)
    this.discard()
    this.bytes = bytes
    this.length = length
  }
}
