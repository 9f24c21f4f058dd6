/**
 * Memory of one size for whatever passes through this thread. Made anew for every write or piece it
 * would cost the collector's work, and a page fault for each 4 kB.
 */
export class BufferPool {
  readonly #bytes: number
  readonly #most: number
  readonly #spare: Uint8Array[] = []
  #made = 0

  constructor(bytes: number, most: number) {
    this.#bytes = bytes
    this.#most = most
  }

  /** When none is free, or large enough, memory of just that length. */
  take(length: number): Uint8Array {
    if (length > this.#bytes) return new Uint8Array(length)
    const spare = this.#spare.pop()
    if (spare !== undefined) return spare
    if (this.#made === this.#most) return new Uint8Array(length)
    this.#made += 1
    return new Uint8Array(this.#bytes)
  }

  /** Of one that somebody may still be reading: it is not used again, and another one may be made. */
  giveUp(room: Uint8Array): void {
    if (room.length === this.#bytes) this.#made -= 1
  }

  /** Whatever was taken. */
  giveBack(room: Uint8Array): void {
    if (room.length === this.#bytes && this.#spare.length < this.#most) this.#spare.push(room)
  }
}
