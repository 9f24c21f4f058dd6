/**
 * Lower and upper bound on the keys that a change log keeps when it is cut. Within these bounds, a
 * log keeps as many of its latest keys as its collection has entries, and is cut when it has twice
 * as many. A reader that is further behind reads the collection faster than the log.
 */
const minRetainedKeys = 1024
const maxRetainedKeys = 16_384

interface KeyLog<Key> {
  /** The position of `keys[0]`. */
  first: number
  keys: Key[]
  /** The length of `keys` above which the log may have to be cut. */
  maxLength: number
}

/**
 * One version of a changing collection. A reader keeps the revision that it has processed, and asks
 * a later one which keys changed, at a cost that depends only on their number. A revision is
 * immutable; successive ones share a bounded log.
 */
export class Revision<Key> {
  #log: KeyLog<Key> = { first: 0, keys: [], maxLength: 2 * minRetainedKeys }
  #position = 0

  /**
   * Returns the revision that follows this one after a change of `keys`.
   *
   * @param countEntries - Returns the size of the collection. It is called rarely.
   */
  after(keys: readonly Key[], countEntries = (): number => Infinity): Revision<Key> {
    if (keys.length === 0) return this
    const next = new Revision<Key>()
    const log = this.#log
    // A second successor of the same revision starts a history of its own.
    if (this.#position !== log.first + log.keys.length) return next
    for (const key of keys) log.keys.push(key)
    if (log.keys.length > log.maxLength) cut(log, countEntries())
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

function cut<Key>(log: KeyLog<Key>, entries: number): void {
  const retained = Math.min(Math.max(entries, minRetainedKeys), maxRetainedKeys)
  log.maxLength = 2 * retained
  if (log.keys.length <= log.maxLength) return
  log.first += log.keys.length - retained
  log.keys = log.keys.slice(-retained)
}
