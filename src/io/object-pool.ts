/** Objects that are in use for a moment only, and used again: a few are enough for everybody. */
export class ObjectPool<Item> {
  readonly #make: () => Item
  readonly #most: number
  readonly #items: Item[] = []

  constructor(make: () => Item, most: number) {
    this.#make = make
    this.#most = most
  }

  acquire(): Item {
    return this.#items.pop() ?? this.#make()
  }

  release(item: Item): void {
    if (this.#items.length < this.#most) this.#items.push(item)
  }
}
