/** The sizes of the bodies that are cached. A smaller body is cheap to compress again. */
export const minCachedBytes: number = 16 * 1024
export const maxCachedBytes: number = 4 * 1024 * 1024
const minInputBytesPerPart = 2048

/** A static file, and its compressed form. */
export class CacheEntry {
  readonly key: string
  readonly input: Buffer
  /** The parts of the compressed form. They never change once the entry is complete. */
  readonly output: Uint8Array[] = []
  /** False while the first response fills the entry. */
  isComplete = false
  /** The number of responses that fill or read the entry. */
  users = 0

  constructor(key: string, length: number) {
    this.key = key
    this.input = Buffer.allocUnsafeSlow(length)
  }

  /** Appends a copy of `part` to the output. A view would keep the encoder's whole buffer. */
  addOutput(part: Uint8Array): void {
    if (!this.#isFragmented) this.output.push(new Uint8Array(part))
  }

  /** Declares that the whole input and output are there. */
  complete(): void {
    this.isComplete = !this.#isFragmented
  }

  /** Whether the file came in such small parts that their flushes have spoilt the output. */
  get #isFragmented(): boolean {
    return this.output.length > this.input.length / minInputBytesPerPart
  }
}

/**
 * One thread's compressed static files, of which the least recently used go first. A key only finds
 * a candidate: the caller must compare the task's bytes with the entry's input.
 */
export class OutputCache {
  readonly #maxInputBytes: number
  /** In the order of their last use. */
  readonly #entries = new Map<string, CacheEntry>()
  /** Includes removed entries that are still in use, so that slow clients cannot pass the bound. */
  #inputBytes = 0

  /** @param maxInputBytes - The bound on all inputs. An output is at most about as large. */
  constructor(maxInputBytes: number) {
    this.#maxInputBytes = maxInputBytes
  }

  /**
   * Returns a complete entry to compare with, or a new entry to fill. Null if another response fills
   * the entry, or if there is no room. The caller must `release` the entry.
   */
  acquire(name: string, length: number): CacheEntry | null {
    const key = `${length} ${name}`
    const known = this.#entries.get(key)
    if (known?.isComplete === false) return null

    const entry = known ?? this.#allocate(key, length)
    if (entry === null) return null
    entry.users += 1
    this.#entries.delete(key)
    this.#entries.set(key, entry)
    return entry
  }

  /** Removes an acquired entry whose file has changed. */
  invalidate(entry: CacheEntry): void {
    if (this.#has(entry)) this.#entries.delete(entry.key)
  }

  /** Ends a use of an entry. An entry that is still incomplete is removed. */
  release(entry: CacheEntry): void {
    if (!entry.isComplete) this.invalidate(entry)
    entry.users -= 1
    if (entry.users === 0 && !this.#has(entry)) this.#inputBytes -= entry.input.length
  }

  #has(entry: CacheEntry): boolean {
    return this.#entries.get(entry.key) === entry
  }

  #allocate(key: string, length: number): CacheEntry | null {
    const hasRoom = (): boolean => this.#inputBytes + length <= this.#maxInputBytes
    for (const entry of this.#entries.values()) {
      if (hasRoom()) break
      if (entry.users > 0) continue
      this.#entries.delete(entry.key)
      this.#inputBytes -= entry.input.length
    }

    if (!hasRoom()) return null
    this.#inputBytes += length
    return new CacheEntry(key, length)
  }
}
