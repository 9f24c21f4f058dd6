import { headroom, type Arena } from '../arena.ts'
import type { Calls } from '../syscalls.ts'
import { mapAnonymous, writePointer } from '../mapping.ts'
import { slotOf } from '../slab-id.ts'

/** Slabs that the kernel holds to receive into, at most. */
export const heldSmall = 256
export const heldLarge = 8
/** What operations know them by. */
export const smallGroup = 0
export const largeGroup = 1

/** The slabs of one size that the kernel may receive into, in a ring that both sides see. */
export class ProvidedBufferRing {
  readonly address: bigint
  /** How many the kernel holds at most. */
  readonly count: number
  readonly #arena: Arena
  readonly #isLarge: boolean
  readonly #entries: Int32Array
  readonly #words: Uint16Array
  #tail = 0
  #held = 0

  /** The count is a power of two. */
  constructor(
    calls: Calls,
    arena: Arena,
    of: { readonly count: number; readonly isLarge: boolean },
  ) {
    const { address, buffer } = mapAnonymous(calls, of.count * 16)
    this.address = address
    this.count = of.count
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
  }

  /** As far as there are any. */
  refill(): void {
    while (this.#held < this.count) {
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
}
