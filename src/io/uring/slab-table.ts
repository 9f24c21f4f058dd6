import { assert } from '../../../mesh/base/assert.ts'
import { maxSlabSlots, slabSlot, nextSlabId } from '../../kernel/arena.ts'
import type { Slab, SlabOwner } from '../loop.ts'

export const nowhere = -1
const nothing: Uint8Array = new Uint8Array(0)

/** All that is known of a slab, side by side; it serves the next one of its slot, too. */
export class SlabEntry {
  slab: Slab
  isHeld = false
  memory = nothing
  /** Wants to hear when it is given back, and of so many bytes. */
  owner: SlabOwner | undefined = undefined
  ownedBytes = 0
  /** Of a ring: the arena's number for where it lies, how far it is filled, and in which turn. */
  place = nowhere
  filled = 0
  cameIn = 0

  constructor(slot: number) {
    this.slab = slot as Slab
  }
}

/** The slabs of a loop by number, wherever their bytes lie. */
export class SlabTable {
  /** By slot. */
  readonly #entries: SlabEntry[] = []
  readonly #free: SlabEntry[] = []

  get held(): number {
    return this.#entries.length - this.#free.length
  }

  add(memory: Uint8Array, owner: SlabOwner | undefined, ownedBytes: number): SlabEntry {
    const entry = this.#free.pop() ?? this.#newEntry()
    entry.isHeld = true
    entry.memory = memory
    entry.owner = owner
    entry.ownedBytes = ownedBytes
    return entry
  }

  of(slab: Slab): SlabEntry {
    const entry = this.#entries[slabSlot(slab)]
    assert(entry?.slab === slab && entry.isHeld, 'a slab is not used after it was given back')
    return entry
  }

  release(entry: SlabEntry): void {
    const { owner } = entry
    entry.slab = nextSlabId(entry.slab) as Slab
    entry.isHeld = false
    entry.memory = nothing
    entry.owner = undefined
    this.#free.push(entry)
    owner?.onFreed(entry.ownedBytes)
  }

  #newEntry(): SlabEntry {
    assert(this.#entries.length < maxSlabSlots, 'no loop has as many slabs at once')
    const entry = new SlabEntry(this.#entries.length)
    this.#entries.push(entry)
    return entry
  }
}
