/** What an operation was, in the bits of its tag above the slot. */
export const kind = {
  receive: 0,
  send: 1,
  writable: 2,
  accept: 3,
  ready: 4,
  guest: 5,
  stranded: 6,
  node: 7,
  tick: 8,
  ignored: 9,
} as const

/** A queue full each: more than a process can have descriptors. */
const roundsMost = 64

/** Where in a ring's memory it lies, counted in words. */
export interface CqOffsets {
  readonly doneHeadAt: number
  readonly doneTailAt: number
  readonly doneMask: number
  readonly doneAt: number
}

/** What the kernel says that it has done: it adds at one end, we take from the other. */
export class CompletionQueue {
  readonly #words: Int32Array
  readonly #places: CqOffsets
  /** How many were taken. Others may see it: who dies of what it was told has heard it. */
  readonly #taken: Int32Array

  constructor(words: Int32Array, places: CqOffsets, taken: Int32Array) {
    this.#words = words
    this.#places = places
    this.#taken = taken
  }

  /** Of those that are there now. */
  get end(): number {
    return Atomics.load(this.#words, this.#places.doneTailAt)
  }

  get taken(): number {
    return this.#taken[0] ?? 0
  }

  /** Of whom the next one tells, and nobody else hears; negative: of none. */
  get client(): number {
    return this.#clientAt(this.#nextAt())
  }

  /** Where among the words the next one lies: its tag, then its generation, value and flags. */
  take(): number {
    const next = this.#nextAt()
    this.#taken[0] = this.taken + 1
    return next
  }

  /** The kernel may write over what was taken. */
  free(): void {
    Atomics.store(this.#words, this.#places.doneHeadAt, this.taken)
  }

  /** All that are left. For whom there was no room here, the kernel is asked to `collect`. */
  *clients(collect: () => void): Generator<number> {
    for (let round = 0; round < roundsMost && this.taken !== this.end; round++) {
      const { end } = this
      while (this.taken !== end) {
        const { client } = this
        this.take()
        if (client >= 0) yield client
      }
      this.free()
      collect()
    }
  }

  #nextAt(): number {
    const { doneAt, doneMask } = this.#places
    return doneAt + ((this.taken & doneMask) << 2)
  }

  /** Whom the kernel accepted, or another ring gave or did not take. */
  #clientAt(at: number): number {
    const what = (this.#words[at] ?? 0) >>> 20
    if (what === kind.stranded) return this.#words[at + 1] ?? -1
    return what === kind.accept || what === kind.guest ? (this.#words[at + 2] ?? -1) : -1
  }
}
