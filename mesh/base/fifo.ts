import { assert } from './assert.ts'

/** Of those that have left, before the list is shortened. */
const forgottenMost = 1024

/** A queue that is filled and emptied in every turn: an array would give its memory up each time. */
export class Fifo<Item> {
  length = 0
  readonly #items: (Item | undefined)[] = []
  #first = 0

  push(item: Item): void {
    this.#items[this.#first + this.length] = item
    this.length += 1
  }

  shift(): Item {
    const item = this.#items[this.#first]
    assert(item !== undefined, 'something waits')
    this.#items[this.#first] = undefined
    this.length -= 1
    this.#first = this.length === 0 ? 0 : this.#first + 1
    if (this.#first === forgottenMost) {
      this.#items.splice(0, this.#first)
      this.#first = 0
    }
    return item
  }

  *[Symbol.iterator](): Generator<Item> {
    for (let at = 0; at < this.length; at++) yield this.#items[this.#first + at] as Item
  }
}
