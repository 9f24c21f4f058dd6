import { hash, randomFillSync } from 'node:crypto'

/**
 * The number of cells in a set of the table. A source's bucket may be in any cell of the set that
 * it hashes to.
 */
const cellsPerSet = 4
const defaultSets = 32_768
const secretBytes = 16
/**
 * The bits of a cell that hold its time. A cell holds a 16-bit tag of its source, above a time in
 * microseconds.
 */
const timeBits = 48n
const timeMask = (1n << timeBits) - 1n
/** Bounds a bucket's time to fill, so that times fit their bits. It is about a year. */
const maxRefillMicros = 2 ** 45
const maxEarlyMicros = 500_000
/**
 * How often a thread tries to compare-and-swap a bucket. A thread that loses this often against
 * others treats the bucket as empty.
 */
const maxUpdateAttempts = 16

/** The size and the refill rate of a token bucket. */
export interface RateLimit {
  readonly requestsPerSecond: number
  readonly burst: number
}

/**
 * The token buckets of a node, which all worker threads share without a lock.
 *
 * A bucket is one number: the time at which it is full again (the generic cell rate algorithm, ITU-T
 * I.371). The table has a fixed size. A new source takes the cell of its set that is closest to full,
 * so the sources that are being limited are forgotten last.
 */
export class BucketTable {
  readonly #cells: BigUint64Array
  /** The salt of the hash, which keeps clients from choosing their set. */
  readonly #secret: string

  constructor(memory: SharedArrayBuffer) {
    this.#cells = new BigUint64Array(memory, secretBytes)
    this.#secret = Buffer.from(memory, 0, secretBytes).toString('hex')
  }

  /** Allocates a table. The default takes 1 MiB, and has room for 131,072 sources. */
  static allocateMemory(sets = defaultSets): SharedArrayBuffer {
    const memory = new SharedArrayBuffer(secretBytes + 8 * cellsPerSet * sets)
    randomFillSync(new Uint8Array(memory, 0, secretBytes))
    return memory
  }

  /**
   * Takes a token from the bucket of `key`. One that is due within half an interval is taken early, as
   * Traefik waits for it, so that a client at the allowed rate passes although its requests vary in time.
   *
   * @param nowMs - A monotonic time with the same origin in all threads.
   * @returns 0, or the milliseconds until the bucket has a token.
   */
  take(key: string, { requestsPerSecond, burst }: RateLimit, nowMs: number): number {
    const digest = hash('sha256', this.#secret + key, 'buffer')
    const first = (digest.readUInt32LE(0) % (this.#cells.length / cellsPerSet)) * cellsPerSet
    const tag = BigInt(digest.readUInt16LE(4))
    const now = Math.floor(nowMs * 1000)
    const interval = Math.ceil(Math.min(1e6 / requestsPerSecond, maxRefillMicros))
    const refill = Math.min(interval * Math.max(1, burst), maxRefillMicros)
    for (let attempt = 0; attempt < maxUpdateAttempts; attempt++) {
      const at = this.#find(first, tag)
      const cell = Atomics.load(this.#cells, at)
      const storedFullAt = cell >> timeBits === tag ? Number(cell & timeMask) : 0
      const fullAt = Math.max(now, storedFullAt) + interval
      if (fullAt - now > refill + Math.min(interval / 2, maxEarlyMicros)) {
        return (fullAt - now - refill) / 1000
      }
      const next = (tag << timeBits) | (BigInt(fullAt) & timeMask)
      if (Atomics.compareExchange(this.#cells, at, cell, next) === cell) return 0
    }
    return interval / 1000
  }

  #find(first: number, tag: bigint): number {
    let fullest = first
    let earliest = timeMask
    for (let at = first; at < first + cellsPerSet; at++) {
      const cell = Atomics.load(this.#cells, at)
      if (cell >> timeBits === tag) return at
      if ((cell & timeMask) >= earliest) continue
      fullest = at
      earliest = cell & timeMask
    }
    return fullest
  }
}
