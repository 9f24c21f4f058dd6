/** What the table knows of a flow. */
export interface TabledFlow {
  /** The client's address and port, and the destination host. */
  readonly key: string
  /** The `Permit.sourceKey` of the client. */
  readonly source: number
}

/** A source with more than this part of a table loses its flows before any other source does. */
const heavyShare = 1 / 16

/** Flows in the order of their last use, which knows the flow to give up first. */
export class FlowTable<Entry extends TabledFlow> {
  /** The most recently used flow is last. */
  readonly #flows = new Map<string, Entry>()
  readonly #flowsBySource = new Map<number, number>()
  /** The source that had the most flows when it last opened one. */
  #heaviestSource = 0

  get size(): number {
    return this.#flows.size
  }

  /** The source that has more than its share, if there is one. */
  get heavySource(): number | null {
    const heaviest = this.#heaviestSource
    return this.#flowsOf(heaviest) > Math.max(1, heavyShare * this.size) ? heaviest : null
  }

  values(): Iterable<Entry> {
    return this.#flows.values()
  }

  get(key: string): Entry | undefined {
    return this.#flows.get(key)
  }

  /** Adds a flow, or marks it as the most recently used. */
  use(entry: Entry): void {
    if (!this.#flows.delete(entry.key)) this.#count(entry.source, 1)
    this.#flows.set(entry.key, entry)
  }

  delete(entry: Entry): void {
    if (this.#flows.delete(entry.key)) this.#count(entry.source, -1)
  }

  /** Returns the least recently used flow of a source, or of all sources. */
  oldestOf(source: number | null): Entry | undefined {
    if (source !== null && this.#flowsOf(source) === 0) return undefined
    for (const entry of this.#flows.values()) {
      if (source === null || entry.source === source) return entry
    }
    return undefined
  }

  #flowsOf(source: number): number {
    return this.#flowsBySource.get(source) ?? 0
  }

  #count(source: number, delta: 1 | -1): void {
    const flows = this.#flowsOf(source) + delta
    if (flows === 0) this.#flowsBySource.delete(source)
    else this.#flowsBySource.set(source, flows)
    if (flows > this.#flowsOf(this.#heaviestSource)) this.#heaviestSource = source
  }
}
