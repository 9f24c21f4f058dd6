import { writeSync } from 'node:fs'
import type { Loop, Slab } from '../loop.ts'
import { writeHandle, type RequestCallback, type TcpHandle } from './tcp-handle.ts'

/**
 * Most chunks in a pending write. Beyond that they are concatenated, because tiny chunks cost far
 * more memory than they hold.
 */
const maxChunks = 1024

/** The data of one `writev`. */
class WriteBatch {
  bytes = 0
  chunks: Uint8Array[] = []
  /** Slabs with an owner. They are released when the write completes. */
  readonly slabs: Slab[] = []
}

/**
 * The send queue of a `NodeConnection`. One write is in flight while the next batch accumulates.
 */
export class NodeSender {
  readonly #handle: TcpHandle
  readonly #slabs: Pick<Loop, 'release'>
  #pending: WriteBatch | null = null
  #inFlight: WriteBatch | null = null
  #submittedBytes = 0

  constructor(handle: TcpHandle, slabs: Pick<Loop, 'release'>) {
    this.#handle = handle
    this.#slabs = slabs
  }

  get queuedBytes(): number {
    return (this.#pending?.bytes ?? 0) + (this.#inFlight?.bytes ?? 0)
  }

  /** The number of bytes that the kernel has accepted. */
  get writtenBytes(): number {
    return this.#submittedBytes - this.#handle.writeQueueSize
  }

  /**
   * Writes directly to the descriptor, which avoids a libuv request. The queue must be empty.
   *
   * @returns The number of bytes written, or the errno name of a permanent failure.
   */
  sendNow(fd: number, bytes: Uint8Array, offset: number, length: number): number | string {
    try {
      const written = writeSync(fd, bytes, offset, length)
      this.#submittedBytes += written
      return written
    } catch (error) {
      const { code } = error as NodeJS.ErrnoException
      if (code === undefined || code.startsWith('ERR_')) throw error
      return code === 'EAGAIN' ? 0 : code
    }
  }

  /** Queues a chunk. `slab`, if any, is released once the chunk is written. */
  queue(chunk: Uint8Array, slab: Slab | null): void {
    const pending = (this.#pending ??= new WriteBatch())
    pending.bytes += chunk.length
    if (pending.chunks.push(chunk) > maxChunks) pending.chunks = [Buffer.concat(pending.chunks)]
    if (slab !== null) pending.slabs.push(slab)
  }

  /** Writes the pending batch, unless a write is in flight. */
  flush(done: RequestCallback): void {
    const batch = this.#pending
    if (batch === null || this.#inFlight !== null) return
    this.#pending = null
    this.#inFlight = batch
    this.#submittedBytes += batch.bytes
    writeHandle(this.#handle, batch.chunks, (code) => {
      if (this.#inFlight !== batch) return
      this.#inFlight = null
      this.#release(batch)
      done(code)
    })
  }

  /** Discards the queue. Call it only after the handle is closed or a write has failed. */
  drop(): void {
    const inFlight = this.#inFlight
    const pending = this.#pending
    this.#inFlight = null
    this.#pending = null
    if (inFlight !== null) this.#release(inFlight)
    if (pending !== null) this.#release(pending)
  }

  #release({ slabs }: WriteBatch): void {
    for (const slab of slabs) this.#slabs.release(slab)
  }
}
