import { headroom, slabBytes, slabSlot, type Arena } from '../../kernel/arena.ts'
import { copyBytes } from '../../wire/copy-bytes.ts'
import type { Slab, SlabOwner } from '../loop.ts'
import { nowhere, SlabTable, type SlabEntry } from './slab-table.ts'

interface Piece {
  readonly slab: Slab
  readonly offset: number
  readonly length: number
}

/**
 * Slabs that lie in the arena and slabs made of other bytes, under one row of numbers. The arena is
 * for what is on its way. Whatever waits may lie in it while there is room; when that becomes scarce
 * it moves out, keeping its number: so nobody who waits, however many do, can leave others without.
 */
export class SlabAllocator {
  readonly arena: Arena
  readonly #table = new SlabTable()
  /** By slot of the arena: the slab that lies there. */
  readonly #slabs: Int32Array
  #turn = 0

  constructor(arena: Arena) {
    this.arena = arena
    this.#slabs = new Int32Array(arena.count).fill(nowhere)
  }

  /** Where in the arena it lies; negative when it does not. */
  placeOf(slab: Slab): number {
    return this.#table.of(slab).place
  }

  bytesOf(slab: Slab): Uint8Array {
    return this.#table.of(slab).memory
  }

  /** Its owner goes on only once it is given back. */
  isAwaited(slab: Slab): boolean {
    return this.#table.of(slab).owner?.isWaiting === true
  }

  release(slab: Slab): void {
    const entry = this.#table.of(slab)
    if (entry.place !== nowhere) this.#leave(entry)
    this.#table.release(entry)
  }

  wrap(bytes: Uint8Array, owner?: SlabOwner): Slab {
    return this.#table.add(bytes, owner, bytes.length).slab
  }

  /** In the arena, while that has room to spare. */
  allocate(length: number, owner?: SlabOwner): Slab {
    const fits = headroom + length <= slabBytes && !this.#isScarce()
    const place = fits ? this.arena.acquire() : null
    if (place !== null) return this.#hold(place, length, owner)
    return this.#table.add(new Uint8Array(headroom + length), owner, length).slab
  }

  /** What the kernel has put into this place. */
  received(place: number, length: number): Slab {
    return this.#hold(place, length, undefined)
  }

  /** Puts a short piece behind what another slab holds up to `end`; false where there is no room. */
  join(target: Slab, end: number, { slab, offset, length }: Piece): boolean {
    const to = this.#table.of(target)
    const from = this.#table.of(slab)
    // Who owns it wants to hear when it has left.
    if (to.place === nowhere || from.owner !== undefined) return false
    if (end + length > to.memory.length) return false
    copyBytes(from.memory, offset, offset + length, to.memory, end)
    to.filled = end + length
    this.release(slab)
    return true
  }

  /**
   * Once a turn, while the kernel sends nothing: what has been here for longer may have to go. Large
   * slabs stay where they are: nobody needs one, and so all that waits in them has a bound.
   */
  makeRoom(): void {
    const lastTurn = this.#turn
    this.#turn = (lastTurn + 1) | 0
    if (!this.#isScarce()) return
    for (let slot = 0; !this.arena.isLarge(slot); slot++) {
      const slab = (this.#slabs[slot] ?? nowhere) as Slab
      const entry = slab === nowhere ? null : this.#table.of(slab)
      if (entry === null || entry.cameIn === lastTurn) continue
      entry.memory = entry.memory.slice(0, entry.filled)
      this.#leave(entry)
    }
  }

  #isScarce(): boolean {
    return 4 * this.arena.freeCount < this.arena.count
  }

  #leave(entry: SlabEntry): void {
    this.#slabs[slabSlot(entry.place)] = nowhere
    this.arena.release(entry.place)
    entry.place = nowhere
  }

  #hold(place: number, length: number, owner: SlabOwner | undefined): Slab {
    const entry = this.#table.add(this.arena.view(place), owner, length)
    entry.place = place
    entry.filled = headroom + length
    entry.cameIn = this.#turn
    this.#slabs[slabSlot(place)] = entry.slab
    return entry.slab
  }
}
