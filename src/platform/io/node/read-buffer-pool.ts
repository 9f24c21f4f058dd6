import { BufferPool } from '../object-pool.ts'
import { highLoadConnections, highLoadReadBytes } from '../loop.ts'

const sharedBufferBytes = 64 * 1024
const bulkBufferBytes = 256 * 1024
const maxBulkBuffers = 64

/**
 * Chooses the buffer for each read of a `NodeLoop`. Occasional reads all go to one shared buffer. A
 * bulk transfer reads into pooled buffers, which are passed on without a copy. If none of those is
 * free, it continues in the shared buffer.
 */
export class ReadBufferPool {
  readonly shared: Uint8Array = new Uint8Array(sharedBufferBytes)
  readonly #highLoadView = this.shared.subarray(0, highLoadReadBytes)
  readonly #bulk = new BufferPool(bulkBufferBytes, maxBulkBuffers)
  #connections = 0

  /** Returns the buffer for the connection's first read. */
  addConnection(): Uint8Array {
    this.#connections += 1
    return this.shared
  }

  removeConnection(buffer: Uint8Array): void {
    this.#connections -= 1
    this.release(buffer)
  }

  /** Returns the part of `buffer` that the next read may fill. */
  viewOf(buffer: Uint8Array): Uint8Array {
    return buffer === this.shared ? this.#sharedView() : buffer
  }

  /**
   * Returns the buffer that follows a read of `length` bytes. A full read indicates a bulk
   * transfer.
   */
  bufferAfter(length: number): Uint8Array {
    return (length < this.#sharedView().length ? null : this.#bulk.tryAcquire()) ?? this.shared
  }

  release(buffer: Uint8Array): void {
    if (buffer !== this.shared) this.#bulk.release(buffer)
  }

  #sharedView(): Uint8Array {
    return this.#connections > highLoadConnections ? this.#highLoadView : this.shared
  }
}
