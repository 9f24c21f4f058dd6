import { assert } from './assert.ts'

/** The array is compacted when this many slots at its start are empty. */
const maxEmptySlots = 1024

/**
 * A first-in, first-out queue that keeps its storage when it becomes empty. A plain array would
 * free and allocate memory each time, which matters for queues that drain in every loop iteration.
 */
export class Fifo<Item> {
  length = 0
  readonly #items: (Item | undefined)[] = []
  #head = 0

  push(item: Item): void {
    this.#items[this.#head + this.length] = item
    this.length += 1
  }

  /**
   * Removes and returns the oldest item.
   *
   * @throws InvariantError if the queue is empty.
   */
  shift(): Item {
    const item = this.#items[this.#head]
    assert(item !== undefined, 'the queue is empty')
    this.#items[this.#head] = undefined
    this.length -= 1
    this.#head = this.length === 0 ? 0 : this.#head + 1
    if (this.#head === maxEmptySlots) {
      this.#items.splice(0, this.#head)
      this.#head = 0
    }
    return item
  }

  *[Symbol.iterator](): Generator<Item> {
    for (let at = 0; at < this.length; at++) yield this.#items[this.#head + at] as Item
  }
}

/** Runs asynchronous operations one at a time, in the order of the calls. */
export class SerialQueue {
  #last: Promise<unknown> = Promise.resolve()

  /**
   * Runs `operation` after all earlier operations have settled, and returns its result. A failure
   * does not affect later operations.
   */
  run<T>(operation: () => Promise<T>): Promise<T> {
    const result = this.#last.then(operation)
    this.#last = result.catch(() => {})
    return result
  }
}
