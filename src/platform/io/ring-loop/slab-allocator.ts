import { headroom, slabBytes, slabSlot, type Arena } from '../../kernel/arena.ts'
import { copyBytes } from '../byte-buffer.ts'
import type { Slab, SlabOwner } from '../loop.ts'
import { notInArena, SlabTable, type SlabEntry } from '../slab-table.ts'

interface Slice {
  readonly slab: Slab
  readonly offset: number
  readonly length: number
}

/**
 * The slabs of a `RingLoop`, whether their bytes are in the arena or on the heap. The arena is
 * meant for data in transit. When it runs low, slabs that have been waiting are copied to the heap
 * and keep their ids, so no number of stalled connections can starve the others.
 */
export class SlabAllocator {
  readonly arena: Arena
  readonly #table = new SlabTable()
  readonly #slabByArenaSlot: Int32Array
  #iteration = 0

  constructor(arena: Arena) {
    this.arena = arena
    this.#slabByArenaSlot = new Int32Array(arena.count).fill(notInArena)
  }

  /** Returns the arena's id of the slab's memory, or a negative number if that is on the heap. */
  arenaSlabOf(slab: Slab): number {
    return this.#table.get(slab).arenaSlab
  }

  bytesOf(slab: Slab): Uint8Array {
    return this.#table.get(slab).memory
  }

  /** Whether the slab's owner is blocked until it is released. */
  hasWaitingOwner(slab: Slab): boolean {
    return this.#table.get(slab).owner?.isWaiting === true
  }

  release(slab: Slab): void {
    const entry = this.#table.get(slab)
    if (entry.arenaSlab !== notInArena) this.#releaseArenaSlab(entry)
    this.#table.release(entry)
  }

  wrap(bytes: Uint8Array, owner?: SlabOwner): Slab {
    return this.#table.add(bytes, owner, bytes.length).slab
  }

  /**
   * Allocates a slab for `length` bytes: in the arena, or on the heap if it is too large or the
   * arena is running low.
   */
  allocate(length: number, owner?: SlabOwner): Slab {
    const fits = headroom + length <= slabBytes && !this.#isScarce()
    const arenaSlab = fits ? this.arena.acquire() : null
    if (arenaSlab !== null) return this.#addArenaSlab(arenaSlab, length, owner)
    return this.#table.add(new Uint8Array(headroom + length), owner, length).slab
  }

  /** Creates a slab for the bytes that the kernel received into an arena slab. */
  adoptReceived(arenaSlab: number, length: number): Slab {
    return this.#addArenaSlab(arenaSlab, length, undefined)
  }

  /**
   * Copies a slice to offset `end` of `target` and releases its slab. False if that is not
   * possible.
   */
  append(target: Slab, end: number, { slab, offset, length }: Slice): boolean {
    const to = this.#table.get(target)
    const from = this.#table.get(slab)
    // An owner must not be notified before its bytes are sent.
    if (to.arenaSlab === notInArena || from.owner !== undefined) return false
    if (end + length > to.memory.length) return false
    copyBytes(from.memory, offset, offset + length, to.memory, end)
    to.usedBytes = end + length
    this.release(slab)
    return true
  }

  /**
   * Moves slabs from earlier iterations to the heap if the arena is running low. Call it once per
   * iteration, while no send is in flight. Large slabs stay: they are optional, and their number
   * bounds what can wait in them.
   */
  evictIfScarce(): void {
    const lastIteration = this.#iteration
    this.#iteration = (lastIteration + 1) | 0
    if (!this.#isScarce()) return
    for (let slot = 0; !this.arena.isLarge(slot); slot++) {
      const slab = (this.#slabByArenaSlot[slot] ?? notInArena) as Slab
      const entry = slab === notInArena ? null : this.#table.get(slab)
      if (entry === null || entry.createdInIteration === lastIteration) continue
      entry.memory = entry.memory.slice(0, entry.usedBytes)
      this.#releaseArenaSlab(entry)
    }
  }

  #isScarce(): boolean {
    return 4 * this.arena.freeCount < this.arena.count
  }

  #releaseArenaSlab(entry: SlabEntry): void {
    this.#slabByArenaSlot[slabSlot(entry.arenaSlab)] = notInArena
    this.arena.release(entry.arenaSlab)
    entry.arenaSlab = notInArena
  }

  #addArenaSlab(arenaSlab: number, length: number, owner: SlabOwner | undefined): Slab {
    const entry = this.#table.add(this.arena.view(arenaSlab), owner, length)
    entry.arenaSlab = arenaSlab
    entry.usedBytes = headroom + length
    entry.createdInIteration = this.#iteration
    this.#slabByArenaSlot[slabSlot(arenaSlab)] = entry.slab
    return entry.slab
  }
}
