import { crowd, crowdReadBytes } from '../limits.ts'

const landingBytes = 64 * 1024
const roomBytes = 256 * 1024
/** Of one thread; who finds none free goes on in the landing. */
const roomsMax = 64

/**
 * Where sockets read into. What comes now and then lands in one memory for all of them; a socket in
 * full flow reads into rooms, which are passed on as they are and come back.
 */
export class ReadBufferPool {
  readonly landing: Uint8Array = new Uint8Array(landingBytes)
  readonly #corner = this.landing.subarray(0, crowdReadBytes)
  readonly #free: Uint8Array[] = []
  #made = 0
  #connections = 0

  /** For the first read of a connection. */
  enter(): Uint8Array {
    this.#connections += 1
    return this.landing
  }

  leave(room: Uint8Array): void {
    this.#connections -= 1
    this.giveBack(room)
  }

  /** As much of it as the next read may fill. */
  partOf(room: Uint8Array): Uint8Array {
    return room === this.landing ? this.#open() : room
  }

  /** For the read after one of this length: one that fills all there is will be followed by others. */
  next(length: number): Uint8Array {
    if (length < this.#open().length) return this.landing
    const free = this.#free.pop()
    if (free !== undefined) return free
    if (this.#made === roomsMax) return this.landing
    this.#made += 1
    return new Uint8Array(roomBytes)
  }

  giveBack(room: Uint8Array): void {
    if (room !== this.landing) this.#free.push(room)
  }

  #open(): Uint8Array {
    return this.#connections > crowd ? this.#corner : this.landing
  }
}
