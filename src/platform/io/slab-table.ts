import { assert } from '#mesh/base/assert.ts'
import { maxSlabSlots, nextSlabId, slabSlot } from '../kernel/arena.ts'
import type { Slab, SlabOwner } from './loop.ts'

/** The value of `SlabEntry.arenaSlab` for memory on the heap. */
export const notInArena = -1
const emptyBuffer: Uint8Array = new Uint8Array(0)

/** The record of one slab. It is reused for the next slab in the same slot. */
export class SlabEntry {
  slab: Slab
  isInUse = false
  memory = emptyBuffer
  /** Notified of `ownedBytes` when the slab is released. */
  owner: SlabOwner | undefined = undefined
  ownedBytes = 0
  /** The number of the arena slab that holds the memory, or `notInArena`. */
  arenaSlab = notInArena
  usedBytes = 0
  createdInIteration = 0

  constructor(slot: number) {
    this.slab = slot as Slab
  }
}

/** The slabs of a loop, by id. Using a slab after its release fails an assertion. */
export class SlabTable {
  /** The record of each slab, indexed by slot. */
  readonly #entries: SlabEntry[] = []
  readonly #free: SlabEntry[] = []

  get size(): number {
    return this.#entries.length - this.#free.length
  }

  add(memory: Uint8Array, owner: SlabOwner | undefined, ownedBytes: number): SlabEntry {
    const entry = this.#free.pop() ?? this.#newEntry()
    entry.isInUse = true
    entry.memory = memory
    entry.owner = owner
    entry.ownedBytes = ownedBytes
    return entry
  }

  get(slab: Slab): SlabEntry {
    const entry = this.#entries[slabSlot(slab)]
    assert(entry?.slab === slab && entry.isInUse, 'the slab is not used after its release')
    return entry
  }

  release(entry: SlabEntry): void {
    const { owner } = entry
    entry.slab = nextSlabId(entry.slab) as Slab
    entry.isInUse = false
    entry.memory = emptyBuffer
    entry.owner = undefined
    this.#free.push(entry)
    owner?.onFreed(entry.ownedBytes)
  }

  #newEntry(): SlabEntry {
    assert(this.#entries.length < maxSlabSlots, 'the slab table has a free slot')
    const entry = new SlabEntry(this.#entries.length)
    this.#entries.push(entry)
    return entry
  }
}
