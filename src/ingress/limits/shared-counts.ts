import { fmix32, fnv1a, fnvBasis } from '#mesh/base/hash.ts'

/**
 * The indexes of the tables in `SharedCounts`. Each table is a sketch of its own, so that large
 * counts in one do not distort another.
 */
export const countTables = {
  /** What `inflightreq`, `inflightconn` and `max-requests-per-source` count. */
  fixed: 0,
  /** The units of each source. */
  units: 1,
  /** The KiB that the request heads of each source take. */
  heads: 2,
  /** The requests and connections of each upstream, and the streams to each peer. */
  targets: 3,
  /** The connections of each source at each port. */
  connections: 4,
  /** The stalled downloads of each source, while TCP memory is short. */
  stalls: 5,
  /** Not zero for a source that is throttled. */
  throttled: 6,
  /** The MiB that the buffered bodies of each source take on the disk. */
  spooled: 7,
  /** The bytes by which the HTTP/2 windows of each source have grown. */
  windows: 8,
  /** The pending requests of each service. */
  pending: 9,
  /** The requests of each service, and of each task, that count against `mesh.max-requests`. */
  active: 10,
  /** For each service, how urgently a thread waits for that limit; see `RequestLimiter`. */
  precedence: 11,
} as const

/** One of `countTables`. */
export type CountTable = (typeof countTables)[keyof typeof countTables]

/** The cells that hold exact totals. The cells of `portCell` follow them. */
export const totalCells = {
  units: 0,
  headKib: 1,
  stalls: 2,
  heaviestStalls: 3,
  throttled: 4,
  bufferedKib: 5,
  spooledMib: 6,
  windowBytes: 7,
  internalUnits: 8,
} as const

const firstPortCell = 16
const firstSketchCell = firstPortCell + 2 * 65_536
const rowBits = 15
const rowCells = 2 ** rowBits
const tableCells = 3 * rowCells

/** Returns the cell that holds the exact number of connections of a port. */
export const portCell = (protocol: 'tcp' | 'udp', port: number): number =>
  firstPortCell + port + (protocol === 'udp' ? 65_536 : 0)

/**
 * Returns the index of a key's cell in one row of a table. A key has one cell in each of three
 * rows. Two keys rarely share all three.
 */
const cellOf = (table: CountTable, row: number, key: number): number =>
  firstSketchCell +
  table * tableCells +
  row * rowCells +
  (Math.imul(key, row === 0 ? 1 : row === 1 ? 0x85ebca6b : 0x9e3779b1) >>> (32 - rowBits))

/**
 * Counts across all worker threads, without locks.
 *
 * Each thread writes to its own shared buffer and reads those of all threads, so the counts of a
 * dead thread can be cleared with its buffer. Keys are counted in a count-min sketch (Cormode and
 * Muthukrishnan 2005), which has a fixed size and can only overestimate.
 */
export class SharedCounts {
  readonly #all: readonly Int32Array[]
  readonly #own: Int32Array
  readonly #basis: number

  /**
   * Opens the buffers of all threads, and writes to the buffer at `threadIndex`.
   *
   * @param seed - The hash seed. It is the same in all threads, and secret so that clients cannot
   *   provoke collisions.
   */
  constructor(memories: readonly SharedArrayBuffer[], threadIndex: number, seed: number) {
    this.#all = memories.map((memory) => new Int32Array(memory))
    this.#own = this.#all[threadIndex] ?? new Int32Array(SharedCounts.allocateMemory())
    this.#basis = fnvBasis ^ seed
  }

  /** Allocates the zeroed buffer of one thread. Pages that are never touched cost nothing. */
  static allocateMemory(): SharedArrayBuffer {
    const tables = Object.keys(countTables).length
    return new SharedArrayBuffer(4 * (firstSketchCell + tables * tableCells))
  }

  get threads(): number {
    return this.#all.length
  }

  /** Returns the key of `text`. Another `scope`, which may itself be a key, gives another key. */
  keyOf(text: string, scope = 0): number {
    return fmix32(fnv1a(text, this.#basis ^ scope)) | 0
  }

  /**
   * Adds `delta` to a key's count. There is no memory barrier, so other threads may see it a moment
   * later.
   */
  add(table: CountTable, key: number, delta: number): void {
    const own = this.#own
    // Each request runs this four times, so the rows are written out.
    const first = cellOf(table, 0, key)
    const second = cellOf(table, 1, key)
    const third = cellOf(table, 2, key)
    own[first] = (own[first] ?? 0) + delta
    own[second] = (own[second] ?? 0) + delta
    own[third] = (own[third] ?? 0) + delta
  }

  /** Adds one unless the count would exceed `max`. Two threads cannot both take the last unit. */
  tryIncrement(table: CountTable, key: number, max: number): boolean {
    for (let row = 0; row < 3; row++) Atomics.add(this.#own, cellOf(table, row, key), 1)
    if (this.count(table, key) <= max) return true
    this.add(table, key, -1)
    return false
  }

  count(table: CountTable, key: number): number {
    let min = this.total(cellOf(table, 0, key))
    for (let row = 1; row < 3; row++) min = Math.min(min, this.total(cellOf(table, row, key)))
    return min
  }

  /** Returns the largest part that a thread has of a key's count. */
  largestPart(table: CountTable, key: number): number {
    let min = this.max(cellOf(table, 0, key))
    for (let row = 1; row < 3; row++) min = Math.min(min, this.max(cellOf(table, row, key)))
    return min
  }

  /** Adds to an exact total, with a memory barrier. */
  addToTotal(cell: number, delta: number): void {
    Atomics.add(this.#own, cell, delta)
  }

  /** Replaces this thread's part of an exact total. */
  setOwnTotal(cell: number, value: number): void {
    this.#own[cell] = value
  }

  /** Returns the largest part that a thread has of a total. */
  max(cell: number): number {
    let max = 0
    for (const cells of this.#all) max = Math.max(max, Atomics.load(cells, cell))
    return max
  }

  total(cell: number): number {
    let sum = 0
    for (const cells of this.#all) sum += Atomics.load(cells, cell)
    return sum
  }
}
