import { sourceKeyOf } from '../../../mesh/base/ip-address.ts'
import type { BindAddress } from './bind-address.ts'

/** How many clients of a port may be in at once, on this node; null: as many as come. */
export interface ConnectionLimits {
  readonly maxConnections: number | null
  readonly maxConnectionsPerSource: number | null
}

/** Whom to count. */
export interface ClientKey extends Pick<BindAddress, 'protocol' | 'port'> {
  /** The client's address. All addresses of an IPv6 /64 count as one source. */
  readonly source: string
}

const portCells = 2 * 65_536
/** Each source has one cell in each row; two sources seldom share all three. */
const rows = 3
const rowCells = 16_384

/**
 * Counts clients per published port and per source over all threads of a node. Each thread writes
 * into a memory of its own and reads those of all, so that no lock is needed, and what a thread
 * counted goes with it. Sources are hashed into a table of fixed size: when it errs, which takes
 * three collisions at once, then by counting too many.
 */
export class ConnectionLimiter {
  readonly #cells: readonly Int32Array[]
  readonly #own: Int32Array
  readonly #seed: number

  constructor(memories: readonly SharedArrayBuffer[], own: number, seed: number) {
    this.#cells = memories.map((memory) => new Int32Array(memory))
    this.#own = this.#cells[own] ?? new Int32Array(ConnectionLimiter.memory())
    this.#seed = seed
  }

  /** For one thread: empty, and in use once it counts. */
  static memory(): SharedArrayBuffer {
    return new SharedArrayBuffer(4 * (portCells + rows * rowCells))
  }

  /** False when it is one too many. Whoever comes in must leave. */
  enter(visitor: ClientKey, limits: ConnectionLimits): boolean {
    // Counted before it is judged: of two that come at once, in two threads, none slips in unseen.
    const hash = this.#hashOf(visitor)
    this.#count(visitor, hash, 1)
    const { maxConnections, maxConnectionsPerSource } = limits
    const isFull = maxConnections !== null && this.#ofPort(visitor) > maxConnections
    const isGreedy =
      maxConnectionsPerSource !== null && this.#ofSource(hash) > maxConnectionsPerSource
    if (!isFull && !isGreedy) return true
    this.#count(visitor, hash, -1)
    return false
  }

  leave(visitor: ClientKey): void {
    this.#count(visitor, this.#hashOf(visitor), -1)
  }

  #count(visitor: ClientKey, hash: number, change: 1 | -1): void {
    Atomics.add(this.#own, portCell(visitor), change)
    for (let row = 0; row < rows; row++) Atomics.add(this.#own, cellOf(hash, row), change)
  }

  #ofPort(visitor: ClientKey): number {
    return this.#sum(portCell(visitor))
  }

  #ofSource(hash: number): number {
    let least = Number.POSITIVE_INFINITY
    for (let row = 0; row < rows; row++) least = Math.min(least, this.#sum(cellOf(hash, row)))
    return least
  }

  #sum(cell: number): number {
    return this.#cells.reduce((sum, cells) => sum + Atomics.load(cells, cell), 0)
  }

  #hashOf({ protocol, port, source }: ClientKey): number {
    return hashOf(sourceKeyOf(source), this.#seed ^ port ^ (protocol === 'udp' ? 0x10000 : 0))
  }
}

const portCell = ({ protocol, port }: ClientKey): number => port + (protocol === 'udp' ? 65_536 : 0)

/** Where in a row somebody is counted: two who meet in one row seldom do in the next. */
const cellOf = (hash: number, row: number): number =>
  portCells + row * rowCells + (stirred(hash + row * 0x9e3779b9) % rowCells)

/** FNV-1a, with a seed that nobody outside knows. */
function hashOf(text: string, seed: number): number {
  let hash = (0x811c9dc5 ^ seed) >>> 0
  for (let at = 0; at < text.length; at++) hash = Math.imul(hash ^ text.charCodeAt(at), 0x01000193)
  return hash
}

/** As murmur3 ends. */
function stirred(word: number): number {
  let hash = Math.imul(word ^ (word >>> 16), 0x85ebca6b)
  hash = Math.imul(hash ^ (hash >>> 13), 0xc2b2ae35)
  return (hash ^ (hash >>> 16)) >>> 0
}
