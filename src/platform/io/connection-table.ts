import type { ConnectionBalancer } from './connection-balancer.ts'
import { highLoadConnections, loopLimits, type Conn } from './loop.ts'

/** What the table needs to know about a connection. */
interface TableEntry {
  readonly conn: Conn
  /** The port of the listener that accepted it. 0 for an outbound connection. */
  listenPort: number
  /** No more events are delivered for it, and its id is no longer valid for callers. */
  readonly isDetached: boolean
}

/** The connections of one loop, by slot. It assigns their ids and keeps the balancer's counts. */
export class ConnectionTable<Connection extends TableEntry> {
  readonly #slots: (Connection | null)[] = []
  readonly #freeIds: Conn[] = []
  /** By slot: whether the socket is open. A closed connection may keep its slot a little longer. */
  readonly #isOpen: boolean[] = []
  #openSockets = 0
  readonly #balancer: ConnectionBalancer | null

  constructor(balancer: ConnectionBalancer | null) {
    this.#balancer = balancer
  }

  get isFull(): boolean {
    return this.#size() >= loopLimits.maxConnections
  }

  get openSockets(): number {
    return this.#openSockets
  }

  get isHighLoad(): boolean {
    return this.#size() > highLoadConnections
  }

  /** Returns an unused id. The connection must be passed to `add` before the next call. */
  allocateId(): Conn {
    return this.#freeIds.pop() ?? firstConnId(this.#slots.length)
  }

  add(connection: Connection): Connection {
    this.#slots[slotOf(connection.conn)] = connection
    this.#isOpen[slotOf(connection.conn)] = true
    this.#openSockets += 1
    return connection
  }

  /** Stops counting the connection in `openSockets`. It may be called again. */
  markClosed(connection: Connection): void {
    const slot = slotOf(connection.conn)
    if (this.#slots[slot] !== connection || this.#isOpen[slot] !== true) return
    this.#isOpen[slot] = false
    this.#openSockets -= 1
  }

  /** Counts the connection as a client of `port` until it is removed. */
  markAccepted(connection: Connection, port: number): void {
    connection.listenPort = port
    this.#balancer?.countOpened(port)
  }

  /**
   * Returns the connection with this id, or null if the id is stale or the connection is detached.
   */
  find(conn: Conn): Connection | null {
    const connection = this.#slots[slotOf(conn)] ?? null
    return connection?.conn === conn && !connection.isDetached ? connection : null
  }

  /** Returns the connection in a slot, even if it is detached. */
  at(slot: number): Connection | null {
    return this.#slots[slot] ?? null
  }

  all(): Connection[] {
    return this.#slots.filter((connection) => connection !== null)
  }

  /** Frees the slot. Returns false if the connection was already removed. */
  remove(connection: Connection): boolean {
    const slot = slotOf(connection.conn)
    if (this.#slots[slot] !== connection) return false
    this.markClosed(connection)
    this.#slots[slot] = null
    this.#freeIds.push(nextConnId(connection.conn))
    if (connection.listenPort !== 0) this.#balancer?.countClosed(connection.listenPort)
    return true
  }

  #size(): number {
    return this.#slots.length - this.#freeIds.length
  }
}

/**
 * The number of slots that connection ids can address. A connection id holds the slot in its low 20
 * bits and the slot's generation above them. The slot is extracted with a mask, because `%` on
 * numbers this large is many times slower.
 */
const slotSpan = 2 ** 20
/**
 * The generation at which a slot's count wraps, because a generation returns from the kernel in a
 * signed 32-bit word. A busy slot wraps after days.
 */
const maxGenerations = 2 ** 31

/** Returns the table slot of a connection. */
export const slotOf = (conn: Conn): number => conn & (slotSpan - 1)

/** Returns how many connections have used the slot, including this one. */
export const generationOf = (conn: Conn): number => Math.floor(conn / slotSpan)

/** Returns the id of the first connection in a slot. */
export const firstConnId = (slot: number): Conn => (slotSpan + slot) as Conn

/** Returns the id of the next connection in the same slot. */
export function nextConnId(conn: Conn): Conn {
  const next = conn + slotSpan
  return next < maxGenerations * slotSpan ? (next as Conn) : firstConnId(slotOf(conn))
}
