import { sourceKeyOf } from '#mesh/base/ip-address.ts'
import { countTables, portCell, type SharedCounts } from '../limits/shared-counts.ts'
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

/** Enforces the fixed connection limits of a published port, across all worker threads. */
export class ConnectionLimiter {
  readonly #counts: SharedCounts
  readonly #onRefused: (reason: FixedLimit, source: string) => void

  constructor(counts: SharedCounts, onRefused: (reason: FixedLimit, source: string) => void) {
    this.#counts = counts
    this.#onRefused = onRefused
  }

  /** Counts a connection, or returns false if it exceeds a limit. Pair a success with `release`. */
  tryAcquire(client: ClientKey, limits: ConnectionLimits): boolean {
    const counts = this.#counts
    const { maxConnections, maxConnectionsPerSource: max } = limits
    const cell = portCell(client.protocol, client.port)
    const key = this.#keyOf(client)
    if (max === null) counts.add(countTables.connections, key, 1)
    else if (!counts.tryIncrement(countTables.connections, key, max)) {
      this.#onRefused('max-connections-per-source', client.source)
      return false
    }
    // Count first, then check, so that two threads cannot both take the last slot.
    counts.addToTotal(cell, 1)
    if (maxConnections === null || counts.total(cell) <= maxConnections) return true
    this.release(client)
    this.#onRefused('max-connections', client.source)
    return false
  }

  release(client: ClientKey): void {
    this.#counts.addToTotal(portCell(client.protocol, client.port), -1)
    this.#counts.add(countTables.connections, this.#keyOf(client), -1)
  }

  #keyOf({ protocol, port, source }: ClientKey): number {
    return this.#counts.keyOf(sourceKeyOf(source), portCell(protocol, port))
  }
}

type FixedLimit = 'max-connections' | 'max-connections-per-source'
