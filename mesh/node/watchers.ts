/**
 * A set of listeners for batches of changes, safe against re-entrancy. If a listener causes another
 * batch, all listeners receive the current batch first.
 */
export class Watchers<T> {
  readonly #listeners = new Set<(batch: readonly T[]) => void>()
  readonly #queue: (() => void)[] = []
  #isDispatching = false

  /**
   * Subscribes `listener`, and returns a function that unsubscribes it.
   *
   * @param initial - Returns the first batch. It is called in order with other batches, so that
   *   no change is missed or repeated.
   */
  add(listener: (batch: readonly T[]) => void, initial: () => readonly T[]): () => void {
    this.#enqueue(() => {
      this.#listeners.add(listener)
      listener(initial())
    })
    return () => {
      this.#listeners.delete(listener)
    }
  }

  emit(batch: readonly T[]): void {
    if (batch.length === 0) return
    this.#enqueue(() => {
      for (const listener of this.#listeners) listener(batch)
    })
  }

  #enqueue(task: () => void): void {
    this.#queue.push(task)
    if (this.#isDispatching) return
    this.#isDispatching = true
    try {
      for (let next = this.#queue.shift(); next !== undefined; next = this.#queue.shift()) next()
    } finally {
      this.#isDispatching = false
    }
  }
}
