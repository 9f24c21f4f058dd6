import { assert } from '../../../mesh/base/assert.ts'
import { copyBytes } from '../../wire/copy-bytes.ts'
import type { Loop, Slab } from '../loop.ts'

/** Slab, offset and length of a piece. */
const fields = 3
/** Of pieces that have left, before the list is shortened. */
const forgottenNumbers = 256 * fields
/** Of all who have never held anything. */
const none: number[] = []

/** Parts of slabs that wait, in order, counted from the first. No object is made for any of them. */
export class SliceQueue {
  count = 0
  bytes = 0
  #numbers = none
  /** Where the first one lies in there: to shorten an array costs more than to reuse it. */
  #first = 0

  get isEmpty(): boolean {
    return this.count === 0
  }

  slab(index: number): Slab {
    return this.#numbers[this.#first + index * fields] as Slab
  }

  offset(index: number): number {
    return this.#numbers[this.#first + index * fields + 1] ?? 0
  }

  length(index: number): number {
    return this.#numbers[this.#first + index * fields + 2] ?? 0
  }

  push(slab: Slab, offset: number, length: number): void {
    if (this.#numbers === none) this.#numbers = [slab, offset, length]
    if (this.count === 0) this.#first = 0
    else if (this.#first >= forgottenNumbers) {
      this.#numbers.splice(0, this.#first)
      this.#first = 0
    }
    this.#put(this.count, slab, offset, length)
  }

  /** In the place of the one that has just been shifted. */
  putBack(slab: Slab, offset: number, length: number): void {
    assert(this.#first >= fields, 'a piece was taken')
    this.#first -= fields
    this.#put(0, slab, offset, length)
  }

  /** The first one leaves; its slab is the caller's. */
  shift(): Slab {
    assert(this.count > 0, 'something waits')
    const slab = this.slab(0)
    this.bytes -= this.length(0)
    this.count -= 1
    this.#first += fields
    return slab
  }

  /** The first one loses so many bytes, and not all. */
  skip(bytes: number): void {
    this.#numbers[this.#first + 1] = this.offset(0) + bytes
    this.#numbers[this.#first + 2] = this.length(0) - bytes
    this.bytes -= bytes
  }

  /** So many bytes were put behind the last one. */
  extend(bytes: number): void {
    this.#numbers[this.#first + this.count * fields - 1] = this.length(this.count - 1) + bytes
    this.bytes += bytes
  }

  /** As much as fits, side by side; how much. All go on waiting. */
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
    const at = this.#first + index * fields
    // A store that may also have to lengthen its array is a slow one.
    if (at === this.#numbers.length) this.#numbers.push(0, 0, 0)
    this.#numbers[at] = slab
    this.#numbers[at + 1] = offset
    this.#numbers[at + 2] = length
    this.count += 1
    this.bytes += length
  }
}
