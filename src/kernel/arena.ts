import { assert } from '../../mesh/base/assert.ts'
import type { Calls } from './syscalls.ts'
import { mapAnonymous, type Mapping } from './mapping.ts'
import { slotOf, successorOf } from './slab-id.ts'

/** What a slab holds lies behind this: whoever passes it on may put something ahead of it. */
export const headroom = 512
export const slabBytes = headroom + 64 * 1024
/** For streams: what is done once for each slab is done less often. */
export const largeSlabBytes = headroom + 256 * 1024
const dontNeed = 4
const nobody = -1

export interface SlabCounts {
  readonly small: number
  readonly large: number
}

/**
 * All memory that the kernel reads and writes for one ring: slabs of two sizes, mapped once. The
 * rest of the house sees numbers and views, never an address. Pages that nobody used cost nothing,
 * so the slabs used last are the first to be used again.
 */
export class Arena {
  readonly count: number
  readonly #calls: Calls
  readonly #mapping: Mapping
  readonly #base: number
  /** The large ones come behind them. */
  readonly #small: number
  readonly #views: Uint8Array[] = []
  /** By slot: the slab that somebody holds there. */
  readonly #held: Int32Array
  /** What the next ones are called. */
  readonly #free: number[] = []
  readonly #freeLarge: number[] = []

  constructor(calls: Calls, { small, large }: SlabCounts) {
    this.count = small + large
    this.#small = small
    this.#calls = calls
    this.#mapping = mapAnonymous(calls, this.#offset(this.count))
    this.#base = Number(this.#mapping.address)
    this.#held = new Int32Array(this.count).fill(nobody)
    for (let slot = 0; slot < this.count; slot++) {
      const offset = this.#offset(slot)
      const length = this.#offset(slot + 1) - offset
      this.#views.push(new Uint8Array(this.#mapping.buffer, offset, length))
    }
    for (let slot = this.count - 1; slot >= 0; slot--) this.#freeLike(slot).push(slot)
  }

  /** Of the small ones. */
  get free(): number {
    return this.#free.length
  }

  /** Of both sizes. */
  get taken(): number {
    return this.count - this.#free.length - this.#freeLarge.length
  }

  isLarge(slab: number): boolean {
    return slotOf(slab) >= this.#small
  }

  /** The one that is held in this slot. */
  heldIn(slot: number): number {
    return this.#held[slot] ?? nobody
  }

  take(): number | null {
    return this.#takeFrom(this.#free)
  }

  takeLarge(): number | null {
    return this.#takeFrom(this.#freeLarge)
  }

  give(slab: number): void {
    const slot = slotOf(slab)
    assert(this.#held[slot] === slab, 'a slab is given back once')
    this.#held[slot] = nobody
    this.#freeLike(slab).push(successorOf(slab))
  }

  view(slab: number): Uint8Array {
    const slot = slotOf(slab)
    const view = this.#views[slot]
    assert(view !== undefined && this.#held[slot] === slab, 'a slab is used while it is held')
    return view
  }

  /** The address of a part of a slab that somebody holds. */
  address(slab: number, offset: number, length: number): number {
    const { length: most } = this.view(slab)
    assert(offset >= 0 && length >= 0 && offset + length <= most, 'a part lies in its slab')
    return this.#base + this.#offset(slotOf(slab)) + offset
  }

  /** The pages go back to the machine; the addresses stay, for whoever still looks at them. */
  empty(): void {
    this.#calls.madvise(this.#mapping.address, BigInt(this.#offset(this.count)), dontNeed)
  }

  #takeFrom(free: number[]): number | null {
    const slab = free.pop()
    if (slab === undefined) return null
    this.#held[slotOf(slab)] = slab
    return slab
  }

  #freeLike(slab: number): number[] {
    return this.isLarge(slab) ? this.#freeLarge : this.#free
  }

  #offset(slot: number): number {
    const large = Math.max(0, slot - this.#small)
    return (slot - large) * slabBytes + large * largeSlabBytes
  }
}
