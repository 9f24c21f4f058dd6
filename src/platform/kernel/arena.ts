import { assert } from '#mesh/base/assert.ts'
import type { Syscalls } from './syscalls.ts'
import { mapAnonymous, type Mapping } from './mapping.ts'

/** Bytes reserved before a slab's payload, so that a header can be prepended without a copy. */
export const headroom = 512
/** Size of a small slab, including the headroom. */
export const slabBytes = headroom + 64 * 1024
/** Size of a large slab. Bulk transfers use these to spread the per-slab cost over more bytes. */
export const largeSlabBytes = headroom + 256 * 1024
const MADV_DONTNEED = 4
const noSlab = -1

/**
 * The number of slots that slab ids can address. A slab id holds the slot in its low 20 bits and
 * the slot's generation above them, so a late or double release cannot hit the next user of the
 * slot. It fits 31 bits and needs no heap number.
 */
export const maxSlabSlots = 2 ** 20

/** Returns the slot of a slab id. */
export const slabSlot = (slab: number): number => slab & (maxSlabSlots - 1)

/** Returns the id for the next use of the same slot. */
export const nextSlabId = (slab: number): number => (slab + maxSlabSlots) & 0x7fff_ffff

/** The number of slabs of each size in an arena. */
export interface SlabCounts {
  readonly small: number
  readonly large: number
}

/**
 * The buffer memory that the kernel reads and writes for one engine: slabs of two sizes in a single
 * mapping. Code outside `src/platform/kernel` sees only slab ids and views, never addresses. The free lists
 * are LIFO, because pages that were never touched cost no memory.
 */
export class Arena {
  readonly count: number
  readonly #calls: Syscalls
  readonly #mapping: Mapping
  readonly #base: number
  /** The number of small slabs. The large slabs follow them. */
  readonly #smallCount: number
  readonly #views: Uint8Array[] = []
  /** The id of the slab in use in each slot, or `noSlab`. */
  readonly #slabBySlot: Int32Array
  /** The ids that the next acquired slabs get. */
  readonly #free: number[] = []
  readonly #freeLarge: number[] = []

  constructor(calls: Syscalls, { small, large }: SlabCounts) {
    this.count = small + large
    this.#smallCount = small
    this.#calls = calls
    this.#mapping = mapAnonymous(calls, this.#offset(this.count))
    this.#base = Number(this.#mapping.address)
    this.#slabBySlot = new Int32Array(this.count).fill(noSlab)
    for (let slot = 0; slot < this.count; slot++) {
      const offset = this.#offset(slot)
      const length = this.#offset(slot + 1) - offset
      this.#views.push(new Uint8Array(this.#mapping.buffer, offset, length))
    }
    for (let slot = this.count - 1; slot >= 0; slot--) this.#freeListOf(slot).push(slot)
  }

  /** The number of free small slabs. */
  get freeCount(): number {
    return this.#free.length
  }

  /** The number of slabs in use, of both sizes. */
  get usedCount(): number {
    return this.count - this.#free.length - this.#freeLarge.length
  }

  isLarge(slab: number): boolean {
    return slabSlot(slab) >= this.#smallCount
  }

  /** Returns the id of the slab in use in `slot`, or -1. */
  slabInSlot(slot: number): number {
    return this.#slabBySlot[slot] ?? noSlab
  }

  acquire(): number | null {
    return this.#acquireFrom(this.#free)
  }

  acquireLarge(): number | null {
    return this.#acquireFrom(this.#freeLarge)
  }

  release(slab: number): void {
    const slot = slabSlot(slab)
    assert(this.#slabBySlot[slot] === slab, 'a slab is released only once')
    this.#slabBySlot[slot] = noSlab
    this.#freeListOf(slab).push(nextSlabId(slab))
  }

  view(slab: number): Uint8Array {
    const slot = slabSlot(slab)
    const view = this.#views[slot]
    assert(view !== undefined && this.#slabBySlot[slot] === slab, 'the slab is in use')
    return view
  }

  /** Returns the address of a slice of an acquired slab, after checking its bounds. */
  address(slab: number, offset: number, length: number): number {
    const { length: capacity } = this.view(slab)
    assert(
      offset >= 0 && length >= 0 && offset + length <= capacity,
      'the slice is within its slab',
    )
    return this.#base + this.#offset(slabSlot(slab)) + offset
  }

  /** Returns the pages to the OS. The range stays mapped, so remaining views are safe to read. */
  discardPages(): void {
    this.#calls.madvise(this.#mapping.address, BigInt(this.#offset(this.count)), MADV_DONTNEED)
  }

  #acquireFrom(free: number[]): number | null {
    const slab = free.pop()
    if (slab === undefined) return null
    this.#slabBySlot[slabSlot(slab)] = slab
    return slab
  }

  #freeListOf(slab: number): number[] {
    return this.isLarge(slab) ? this.#freeLarge : this.#free
  }

  #offset(slot: number): number {
    const large = Math.max(0, slot - this.#smallCount)
    return (slot - large) * slabBytes + large * largeSlabBytes
  }
}
