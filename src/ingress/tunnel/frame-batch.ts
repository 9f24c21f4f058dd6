import { copyBytes } from '../../io/byte-buffer.ts'
import { frameHeaderBytes, writeHeader, type FrameType } from '../../wire/tunnel-frame.ts'
import type { Loop, Slab } from '../../io/loop.ts'
import { SliceQueue } from '../../io/slice-queue.ts'
import { BufferPool } from '../../io/object-pool.ts'
import type { FrameSink } from './mux-stream.ts'

/** Enough for a usual turn. */
const smallBytes = 16 * 1024
/** Enough for a turn of data, and for the frames ahead of it. */
const largeBytes = 640 * 1024
const smallRooms = new BufferPool(smallBytes, 64)
const largeRooms = new BufferPool(largeBytes, 8)
const nothing: Uint8Array = new Uint8Array(0)

/** The frames of one write, each copied to where it leaves from; then those of the next one. */
export class FrameBatch implements FrameSink {
  bytes = 0
  readonly #loop: Loop
  readonly #slabs = new SliceQueue()
  #room: Uint8Array = nothing

  constructor(loop: Loop) {
    this.#loop = loop
  }

  /** Where they lie, from its beginning. */
  get memory(): Uint8Array {
    return this.#room
  }

  header(stream: number, type: FrameType, length: number): void {
    this.#makeRoom(frameHeaderBytes + length)
    writeHeader(this.#room, this.bytes, { stream, type, length })
    this.bytes += frameHeaderBytes
  }

  add(bytes: Uint8Array, offset: number, length: number): void {
    this.#makeRoom(length)
    copyBytes(bytes, offset, offset + length, this.#room, this.bytes)
    this.bytes += length
  }

  releaseLater(slab: Slab): void {
    this.#slabs.push(slab, 0, 0)
  }

  /** The slabs go back. */
  finish(): void {
    this.#slabs.releaseAll(this.#loop)
  }

  /** It was written: nobody looks at the bytes any more. */
  free(): void {
    giveBack(this.#room)
    this.bytes = 0
    this.#room = nothing
  }

  /** Its tunnel has ended, and the channel may still be sending it. */
  abandon(): void {
    smallRooms.abandon(this.#room)
    largeRooms.abandon(this.#room)
    this.#room = nothing
  }

  #makeRoom(bytes: number): void {
    const needed = this.bytes + bytes
    const room = this.#room
    if (needed <= room.length) return
    const rooms = needed <= smallBytes ? smallRooms : largeRooms
    this.#room = rooms.acquire(Math.max(needed, 2 * room.length))
    if (this.bytes === 0) return
    copyBytes(room, 0, this.bytes, this.#room, 0)
    giveBack(room)
  }
}

function giveBack(room: Uint8Array): void {
  smallRooms.release(room)
  largeRooms.release(room)
}
