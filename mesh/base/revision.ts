/** A log keeps between this many and twice this many of its latest keys. */
const retainedKeys = 16_384

interface KeyLog<Key> {
  /** The position of `keys[0]`. */
  first: number
  keys: Key[]
}

/**
 * One version of a changing collection. A reader keeps the revision that it has processed, and asks
 * a later one which keys changed, at a cost that depends only on their number. A revision is
 * immutable; successive ones share a bounded log.
 */
export class Revision<Key> {
  #log: KeyLog<Key> = { first: 0, keys: [] }
  #position = 0

  /** Returns the revision that follows this one after a change of `keys`. */
  after(keys: readonly Key[]): Revision<Key> {
    if (keys.length === 0) return this
    const next = new Revision<Key>()
    const log = this.#log
    // A second successor of the same revision starts a history of its own.
    if (this.#position !== log.first + log.keys.length) return next
    for (const key of keys) log.keys.push(key)
    if (log.keys.length > 2 * retainedKeys) {
      log.first += log.keys.length - retainedKeys
      log.keys = log.keys.slice(-retainedKeys)
    }
    next.#log = log
    next.#position = this.#position + keys.length
    return next
  }

  /**
   * Returns the keys that changed since `earlier`, oldest first and with repetitions.
   *
   * @returns Null if that is unknown, because `earlier` is absent, too old or of another history.
   *   The reader must then treat every key as changed.
   */
  since(earlier: Revision<Key> | undefined): readonly Key[] | null {
    if (earlier === this) return []
    if (earlier === undefined || earlier.#log !== this.#log) return null
    const { first, keys } = this.#log
    if (earlier.#position < first || earlier.#position > this.#position) return null
    return keys.slice(earlier.#position - first, this.#position - first)
  }
}
