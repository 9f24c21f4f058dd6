import { assert } from '#mesh/base/assert.ts'
import { copyBytes } from './byte-buffer.ts'
import type { Loop, Slab } from './loop.ts'

/** How many numbers a slice takes in the array: slab, offset and length. */
const fields = 3
/** The array is compacted once this many numbers at its start are consumed. */
const maxConsumedNumbers = 256 * fields
/** The empty array that all queues share until their first use. */
const noNumbers: number[] = []

/** A FIFO of slab slices that allocates no object per slice. Index 0 is the oldest slice. */
export class SliceQueue {
  count = 0
  bytes = 0
  #numbers = noNumbers
  /** The position of the first slice. Advancing it is cheaper than shortening the array. */
  #head = 0

  get isEmpty(): boolean {
    return this.count === 0
  }

  slab(index: number): Slab {
    return this.#numbers[this.#head + index * fields] as Slab
  }

  offset(index: number): number {
    return this.#numbers[this.#head + index * fields + 1] ?? 0
  }

  length(index: number): number {
    return this.#numbers[this.#head + index * fields + 2] ?? 0
  }

  push(slab: Slab, offset: number, length: number): void {
    if (this.#numbers === noNumbers) this.#numbers = [slab, offset, length]
    if (this.count === 0) this.#head = 0
    else if (this.#head >= maxConsumedNumbers) {
      this.#numbers.splice(0, this.#head)
      this.#head = 0
    }
    this.#put(this.count, slab, offset, length)
  }

  /** Puts a slice back at the front. Valid only directly after `shift`. */
  putBack(slab: Slab, offset: number, length: number): void {
    assert(this.#head >= fields, 'a slice was shifted before')
    this.#head -= fields
    this.#put(0, slab, offset, length)
  }

  /** Removes the first slice and returns its slab, which the caller now owns. */
  shift(): Slab {
    assert(this.count > 0, 'the queue is not empty')
    const slab = this.slab(0)
    this.bytes -= this.length(0)
    this.count -= 1
    this.#head += fields
    return slab
  }

  /** Removes `bytes` from the start of the first slice, which must be longer than that. */
  skip(bytes: number): void {
    this.#numbers[this.#head + 1] = this.offset(0) + bytes
    this.#numbers[this.#head + 2] = this.length(0) - bytes
    this.bytes -= bytes
  }

  /** Lengthens the last slice by `bytes`. */
  extend(bytes: number): void {
    this.#numbers[this.#head + this.count * fields - 1] = this.length(this.count - 1) + bytes
    this.bytes += bytes
  }

  /** Copies as many bytes as fit into `target` and returns the count. The queue is unchanged. */
  copyInto(target: Uint8Array, from: Pick<Loop, 'bytesOf'>): number {
    let total = 0
    for (let at = 0; at < this.count && total < target.length; at++) {
      const offset = this.offset(at)
      const length = Math.min(this.length(at), target.length - total)
      copyBytes(from.bytesOf(this.slab(at)), offset, offset + length, target, total)
      total += length
    }
    return total
  }

  releaseAll(to: Pick<Loop, 'release'>): void {
    while (this.count > 0) to.release(this.shift())
  }

  #put(index: number, slab: Slab, offset: number, length: number): void {
    const at = this.#head + index * fields
    // Grow the array separately, because V8 compiles stores that may grow it to slower code.
    if (at === this.#numbers.length) this.#numbers.push(0, 0, 0)
    this.#numbers[at] = slab
    this.#numbers[at + 1] = offset
    this.#numbers[at + 2] = length
    this.count += 1
    this.bytes += length
  }
}
