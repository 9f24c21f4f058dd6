import type { Clock } from '#mesh/base/clock.ts'
import { Fifo } from '#mesh/base/fifo.ts'
import type { Sockets } from '../../kernel/sockets.ts'
import type { IoEngine } from '../../kernel/io-engine.ts'
import type { ConnectionTable } from '../connection-table.ts'
import type { RingConnection } from './ring-connection.ts'
import type { RingScheduler } from './ring-scheduler.ts'
import type { SlabAllocator } from './slab-allocator.ts'

/** The state that all parts of one `RingLoop` share. */
export interface RingContext {
  readonly clock: Clock
  readonly engine: IoEngine
  readonly sockets: Sockets
  readonly slabs: SlabAllocator
  readonly connections: ConnectionTable<RingConnection>
  readonly scheduler: RingScheduler
  readonly bufferWaiters: BufferWaitQueue
}

/** The connections that wait for a slab to receive into or to send from. Each is queued once. */
export class BufferWaitQueue {
  readonly #waiting = new Fifo<RingConnection>()

  get isEmpty(): boolean {
    return this.#waiting.length === 0
  }

  add(connection: RingConnection): void {
    if (connection.isAwaitingBuffer) return
    connection.isAwaitingBuffer = true
    this.#waiting.push(connection)
  }

  /**
   * Dequeues one connection per free slab. Under high load, retrying all would leave no time for
   * I/O.
   */
  take(slabs: number): readonly RingConnection[] {
    const taken: RingConnection[] = []
    while (taken.length < slabs && !this.isEmpty) taken.push(this.#waiting.shift())
    for (const connection of taken) connection.isAwaitingBuffer = false
    return taken
  }
}
