import { assert } from '../../mesh/base/assert.ts'
import { unheard } from './close-cause.ts'
import { firstOf, generationOf, slotOf, successorOf } from './connection-id.ts'
import { crowd, loopLimits } from './limits.ts'
import type { Conn, ConnectionHandler } from './loop.ts'
import { RingConnection } from './uring/ring-connection.ts'
import type { ConnectionBalancer } from './connection-balancer.ts'

/** The connections of a ring by slot; a slot's next owner has another number. */
export class ConnectionTable {
  readonly #connections: (RingConnection | null)[] = []
  /** What the next ones are called. */
  readonly #free: Conn[] = []
  readonly #shares: ConnectionBalancer | null

  constructor(shares: ConnectionBalancer | null) {
    this.#shares = shares
  }

  get isFull(): boolean {
    return this.#count() >= loopLimits.connections
  }

  get isCrowded(): boolean {
    return this.#count() > crowd
  }

  #count(): number {
    return this.#connections.length - this.#free.length
  }

  add(fd: number, handler: ConnectionHandler): RingConnection {
    const conn = this.#free.pop() ?? firstOf(this.#connections.length)
    const slot = slotOf(conn)
    const connection = new RingConnection(conn, handler, {
      fd,
      slot,
      generation: generationOf(conn),
    })
    this.#connections[slot] = connection
    return connection
  }

  addClient(fd: number, port: number): RingConnection {
    const connection = this.add(fd, unheard)
    connection.entryPort = port
    connection.isConnected = true
    // It may have sent much while nobody listened.
    connection.isEmpty = false
    this.#shares?.came(port)
    return connection
  }

  /** Null once nobody listens to it any more. */
  find(conn: Conn): RingConnection | null {
    const connection = this.#connections[slotOf(conn)] ?? null
    return connection !== null && connection.conn === conn && !connection.isSilent
      ? connection
      : null
  }

  /** Of an operation of the kernel's. */
  at(slot: number, generation: number): RingConnection {
    const connection = this.#connections[slot]
    assert(connection?.generation === generation, 'a slot waits for the last word of the kernel')
    return connection
  }

  all(): RingConnection[] {
    return this.#connections.filter((each) => each !== null)
  }

  /** False when it was gone before. */
  remove(connection: RingConnection): boolean {
    if (this.#connections[connection.slot] !== connection) return false
    this.#connections[connection.slot] = null
    this.#free.push(successorOf(connection.conn))
    if (connection.entryPort !== 0) this.#shares?.left(connection.entryPort)
    return true
  }
}
