import { headroom, type Arena } from './arena.ts'
import type { Calls } from './calls.ts'
import { mapAnonymous, writePointer } from './mapping.ts'
import { slotOf } from './slab-number.ts'

/** Slabs that the kernel holds to receive into, at most. */
export const heldSmall = 256
export const heldLarge = 8
/** What operations know them by. */
export const smallGroup = 0
export const largeGroup = 1

const heldLeast = 8
/** After so many were filled it is asked again how many are needed. */
const period = 1024

/**
 * The slabs of one size that the kernel may receive into, in a ring that both sides see. It fills
 * them in turn, so each one more pushes something out of the processor's cache: it holds twice as
 * many as a turn has needed lately, and all as soon as it runs out.
 */
export class Offers {
  readonly address: bigint
  /** How many the kernel holds at most. */
  readonly count: number
  readonly #arena: Arena
  readonly #isLarge: boolean
  readonly #entries: Int32Array
  readonly #words: Uint16Array
  #tail = 0
  #held = 0
  #wanted: number
  /** Since the last refill, the most of that in this period, and all in this period. */
  #takenInTurn = 0
  #takenMost = 0
  #takenInPeriod = 0

  /** The count is a power of two. */
  constructor(
    calls: Calls,
    arena: Arena,
    of: { readonly count: number; readonly isLarge: boolean },
  ) {
    const { address, buffer } = mapAnonymous(calls, of.count * 16)
    this.address = address
    this.count = of.count
    this.#wanted = of.count
    this.#arena = arena
    this.#isLarge = of.isLarge
    this.#entries = new Int32Array(buffer)
    this.#words = new Uint16Array(buffer)
  }

  get held(): number {
    return this.#held
  }

  /** The kernel has filled one, which is its receiver's now. */
  taken(): void {
    this.#held -= 1
    this.#takenInTurn += 1
  }

  /** As far as there are any. */
  refill(): void {
    if (this.#takenInTurn > 0) this.#adapt()
    while (this.#held < this.#wanted) {
      const slab = this.#isLarge ? this.#arena.takeLarge() : this.#arena.take()
      if (slab === null) break
      const length = this.#arena.view(slab).length - headroom
      const address = this.#arena.address(slab, headroom, length)
      const at = (this.#tail & (this.count - 1)) * 4
      writePointer(this.#entries, at, address)
      this.#entries[at + 2] = length
      this.#words[at * 2 + 6] = slotOf(slab)
      this.#tail = (this.#tail + 1) & 0xffff
      this.#words[7] = this.#tail
      this.#held += 1
    }
  }

  #adapt(): void {
    // Nobody knows how many more it would have taken.
    this.#takenMost = Math.max(this.#takenMost, this.#held === 0 ? this.count : this.#takenInTurn)
    this.#takenInPeriod += this.#takenInTurn
    this.#takenInTurn = 0
    const needed = Math.min(this.count, Math.max(heldLeast, 2 * this.#takenMost))
    this.#wanted = Math.max(this.#wanted, needed)
    if (this.#takenInPeriod < period) return
    this.#wanted = needed
    this.#takenMost = 0
    this.#takenInPeriod = 0
  }
}
