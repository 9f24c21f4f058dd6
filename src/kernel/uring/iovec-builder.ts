import { assert } from '../../../mesh/base/assert.ts'
import type { Arena } from '../arena.ts'
import type { Calls } from '../syscalls.ts'
import { mapAnonymous, writePointer } from '../mapping.ts'

const roomBytes = 64 * 1024
/** `struct msghdr` and `struct iovec`, in words. */
const header = { words: 14, parts: 4, count: 6 } as const
const part = { words: 4, length: 2 } as const
const partsMost = 32

/**
 * The parts of slabs that leave with the next send, as they lie. Where they are several, the kernel
 * reads a list of them, which stays here until it has.
 */
export class IovecBuilder {
  count = 0
  bytes = 0
  readonly #arena: Arena
  readonly #base: number
  readonly #words: Int32Array
  /** Where the list of the next send begins. */
  #at = 0
  /** A part that leaves alone needs no list. */
  #firstAddress = 0

  constructor(calls: Calls, arena: Arena) {
    const { address, buffer } = mapAnonymous(calls, roomBytes)
    this.#arena = arena
    this.#base = Number(address)
    this.#words = new Int32Array(buffer)
  }

  /** There always is for the first one. */
  get hasRoom(): boolean {
    if (this.count === 0) return true
    return this.count < partsMost && this.#partAt(this.count + 1) <= this.#words.length
  }

  add(slab: number, offset: number, length: number): void {
    assert(this.hasRoom, 'a list of parts ends within its memory')
    const address = this.#arena.address(slab, offset, length)
    if (this.count === 0) this.#firstAddress = address
    else {
      if (this.count === 1) this.#list(0, this.#firstAddress, this.bytes)
      this.#list(this.count, address, length)
    }
    this.count += 1
    this.bytes += length
  }

  /** Writes where the only part lies, or the list of them all, and begins anew. */
  finish(into: Int32Array, at: number): void {
    writePointer(into, at, this.count === 1 ? this.#firstAddress : this.#closeList())
    this.clear()
  }

  clear(): void {
    this.count = 0
    this.bytes = 0
  }

  /** The kernel has read all lists that were finished. */
  rewind(): void {
    if (this.count === 0) this.#at = 0
  }

  #closeList(): number {
    const at = this.#at
    this.#words.fill(0, at, at + header.words)
    writePointer(this.#words, at + header.parts, this.#base + 4 * this.#partAt(0))
    this.#words[at + header.count] = this.count
    this.#at = this.#partAt(this.count)
    return this.#base + 4 * at
  }

  #list(index: number, address: number, length: number): void {
    const at = this.#partAt(index)
    writePointer(this.#words, at, address)
    this.#words[at + part.length] = length
    this.#words[at + part.length + 1] = 0
  }

  #partAt(index: number): number {
    return this.#at + header.words + index * part.words
  }
}
