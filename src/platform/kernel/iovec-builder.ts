import { assert } from '#mesh/base/assert.ts'
import type { Arena } from './arena.ts'
import type { Syscalls } from './syscalls.ts'
import { mapAnonymous, writePointer } from './mapping.ts'

const scratchBytes = 64 * 1024
/** Sizes of and field offsets in `struct msghdr` and `struct iovec`, in 32-bit words. */
const msghdr = { words: 14, iov: 4, iovlen: 6 } as const
const iovec = { words: 4, length: 2 } as const
const maxIovecs = 32

/**
 * Collects the slab slices of the next send without copying them. Several slices need a `msghdr`
 * and an iovec array, which stay in this object's memory until the kernel has read them.
 */
export class IovecBuilder {
  count = 0
  bytes = 0
  readonly #arena: Arena
  readonly #address: bigint
  readonly #base: number
  readonly #words: Int32Array
  /** The word offset of the next `msghdr`. */
  #at = 0
  /** The address of the first slice. A single slice is sent by its address and needs no iovec. */
  #firstAddress = 0

  constructor(calls: Syscalls, arena: Arena) {
    const { address, buffer } = mapAnonymous(calls, scratchBytes)
    this.#arena = arena
    this.#address = address
    this.#base = Number(address)
    this.#words = new Int32Array(buffer)
  }

  /** Whether another slice can be added. Always true for the first. */
  get hasCapacity(): boolean {
    if (this.count === 0) return true
    return this.count < maxIovecs && this.#iovecAt(this.count + 1) <= this.#words.length
  }

  add(slab: number, offset: number, length: number): void {
    assert(this.hasCapacity, 'the iovec array fits its memory')
    const address = this.#arena.address(slab, offset, length)
    if (this.count === 0) this.#firstAddress = address
    else {
      if (this.count === 1) this.#writeIovec(0, this.#firstAddress, this.bytes)
      this.#writeIovec(this.count, address, length)
    }
    this.count += 1
    this.bytes += length
  }

  /**
   * Writes the address of the single slice, or of the `msghdr`, to `into`, and starts a new send.
   */
  finish(into: Int32Array, at: number): void {
    writePointer(into, at, this.count === 1 ? this.#firstAddress : this.#writeMsghdr())
    this.clear()
  }

  /**
   * Returns the address of a `msghdr` for the slices, for a system call that follows at once. The
   * address is always the same, which saves allocating a BigInt for each call.
   */
  takeMsghdr(): bigint {
    assert(this.#at === 0, 'no earlier msghdr waits for the kernel')
    if (this.count === 1) this.#writeIovec(0, this.#firstAddress, this.bytes)
    this.#writeMsghdr()
    this.clear()
    this.rewind()
    return this.#address
  }

  clear(): void {
    this.count = 0
    this.bytes = 0
  }

  /** Reuses the memory. Call it when the kernel has consumed all finished sends. */
  rewind(): void {
    if (this.count === 0) this.#at = 0
  }

  #writeMsghdr(): number {
    const at = this.#at
    this.#words.fill(0, at, at + msghdr.words)
    writePointer(this.#words, at + msghdr.iov, this.#base + 4 * this.#iovecAt(0))
    this.#words[at + msghdr.iovlen] = this.count
    this.#at = this.#iovecAt(this.count)
    return this.#base + 4 * at
  }

  #writeIovec(index: number, address: number, length: number): void {
    const at = this.#iovecAt(index)
    writePointer(this.#words, at, address)
    this.#words[at + iovec.length] = length
    this.#words[at + iovec.length + 1] = 0
  }

  #iovecAt(index: number): number {
    return this.#at + msghdr.words + index * iovec.words
  }
}
