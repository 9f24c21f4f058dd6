import { fmix32, fnv1a, fnvBasis } from '#mesh/base/hash.ts'
import { sourceKeyOf } from '#mesh/base/ip-address.ts'
import type { BindAddress } from './bind-address.ts'

/** Limits on the concurrent connections of one port on this node. Null means no limit. */
export interface ConnectionLimits {
  readonly maxConnections: number | null
  readonly maxConnectionsPerSource: number | null
}

/** Identifies the port and the source that a connection counts against. */
export interface ClientKey extends Pick<BindAddress, 'protocol' | 'port'> {
  /** The client's address. All addresses of an IPv6 /64 count as one source. */
  readonly source: string
}

const portCells = 2 * 65_536
/** A source has one cell in each row. Two sources rarely share all three. */
const rows = 3
const rowCells = 16_384

/**
 * Enforces connection limits per published port and per source, across all worker threads.
 *
 * Each thread writes to its own shared buffer and reads those of all threads. No lock is needed,
 * and the counts of a dead thread can be cleared with its buffer. Sources are counted in a
 * count-min sketch (Cormode and Muthukrishnan 2005), which has a fixed size and can only
 * overestimate.
 */
export class ConnectionLimiter {
  readonly #cells: readonly Int32Array[]
  readonly #localCells: Int32Array
  readonly #seed: number

  /**
   * @param seed - The hash seed. It is the same in all threads, and secret so that clients cannot
   *   provoke collisions.
   */
  constructor(memories: readonly SharedArrayBuffer[], threadIndex: number, seed: number) {
    this.#cells = memories.map((memory) => new Int32Array(memory))
    this.#localCells =
      this.#cells[threadIndex] ?? new Int32Array(ConnectionLimiter.allocateMemory())
    this.#seed = seed
  }

  /** Allocates the zeroed buffer of one thread. */
  static allocateMemory(): SharedArrayBuffer {
    return new SharedArrayBuffer(4 * (portCells + rows * rowCells))
  }

  /** Counts a connection, or returns false if it exceeds a limit. Pair a success with `release`. */
  tryAcquire(client: ClientKey, limits: ConnectionLimits): boolean {
    // Count first, then check, so that two threads cannot both take the last slot.
    const hash = this.#hashOf(client)
    this.#add(client, hash, 1)
    const { maxConnections, maxConnectionsPerSource } = limits
    const isFull = maxConnections !== null && this.#portCount(client) > maxConnections
    const isSourceFull =
      maxConnectionsPerSource !== null && this.#sourceCount(hash) > maxConnectionsPerSource
    if (!isFull && !isSourceFull) return true
    this.#add(client, hash, -1)
    return false
  }

  release(client: ClientKey): void {
    this.#add(client, this.#hashOf(client), -1)
  }

  #add(client: ClientKey, hash: number, delta: 1 | -1): void {
    Atomics.add(this.#localCells, portCell(client), delta)
    for (let row = 0; row < rows; row++) Atomics.add(this.#localCells, sourceCell(hash, row), delta)
  }

  #portCount(client: ClientKey): number {
    return this.#sum(portCell(client))
  }

  #sourceCount(hash: number): number {
    let min = Number.POSITIVE_INFINITY
    for (let row = 0; row < rows; row++) min = Math.min(min, this.#sum(sourceCell(hash, row)))
    return min
  }

  #sum(cell: number): number {
    return this.#cells.reduce((sum, cells) => sum + Atomics.load(cells, cell), 0)
  }

  #hashOf({ protocol, port, source }: ClientKey): number {
    const seed = this.#seed ^ port ^ (protocol === 'udp' ? 0x10000 : 0)
    return fnv1a(sourceKeyOf(source), fnvBasis ^ seed)
  }
}

const portCell = ({ protocol, port }: ClientKey): number => port + (protocol === 'udp' ? 65_536 : 0)

/**
 * Mixes the row into the hash, so that a collision in one row is unlikely to repeat in the next.
 */
const sourceCell = (hash: number, row: number): number =>
  portCells + row * rowCells + (fmix32(hash + row * 0x9e3779b9) % rowCells)
