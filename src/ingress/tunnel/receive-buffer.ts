import type { SlabOwner } from '../../io/loop.ts'
import { BufferPool } from '../../io/object-pool.ts'

/** Shorter payloads get memory of their own length. */
const crumbBytes = 4 * 1024
/** Pieces that wait are joined beyond so many: of one byte each they would cost far more than that. */
export const piecesMax = 64
/** Of this thread: 4 MB at most. */
const rooms = new BufferPool(64 * 1024, 64)

/** Bytes of a stream in memory of their own, until whoever they were for needs them no more. */
class Piece implements SlabOwner {
  readonly #room: Uint8Array
  readonly #owner: SlabOwner
  #length: number

  constructor(room: Uint8Array, length: number, owner: SlabOwner) {
    this.#room = room
    this.#length = length
    this.#owner = owner
  }

  get bytes(): Uint8Array {
    return this.#length === this.#room.length ? this.#room : this.#room.subarray(0, this.#length)
  }

  /** False when there is no room for it. */
  append(payload: Uint8Array): boolean {
    if (this.#length + payload.length > this.#room.length) return false
    this.#room.set(payload, this.#length)
    this.#length += payload.length
    return true
  }

  giveBack(): void {
    rooms.release(this.#room)
  }

  get isWaiting(): boolean {
    return this.#owner.isWaiting === true
  }

  onFreed(bytes: number): void {
    this.giveBack()
    this.#owner.onFreed(bytes)
  }
}

/** What came of a stream, and waits to be delivered. */
export class ReceiveBuffer {
  readonly #owner: SlabOwner
  #pieces: Piece[] = []

  /** The owner hears of all that was taken out, once it is needed no more. */
  constructor(owner: SlabOwner) {
    this.#owner = owner
  }

  get isEmpty(): boolean {
    return this.#pieces.length === 0
  }

  /** The payload is copied. */
  push(payload: Uint8Array): void {
    if (this.#pieces.at(-1)?.append(payload) === true) return
    this.#pieces.push(this.#pieceOf(payload))
    if (this.#pieces.length <= piecesMax) return
    const joined = Buffer.concat(this.#pieces.map(({ bytes }) => bytes))
    this.clear()
    this.#pieces.push(new Piece(joined, joined.length, this.#owner))
  }

  take(): Piece | undefined {
    return this.#pieces.shift()
  }

  clear(): void {
    for (const piece of this.#pieces.splice(0)) piece.giveBack()
  }

  #pieceOf(payload: Uint8Array): Piece {
    const { length } = payload
    if (length < crumbBytes) return new Piece(new Uint8Array(payload), length, this.#owner)
    const room = rooms.acquire(length)
    room.set(payload)
    return new Piece(room, length, this.#owner)
  }
}
