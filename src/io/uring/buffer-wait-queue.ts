import type { RingConnection } from './ring-connection.ts'

/** Who found no slab to receive into, or to send from; each stands here once. */
export class BufferWaitQueue {
  readonly #waiting: RingConnection[] = []

  get isEmpty(): boolean {
    return this.#waiting.length === 0
  }

  add(connection: RingConnection): void {
    if (connection.isStarved) return
    connection.isStarved = true
    this.#waiting.push(connection)
  }

  /** As many of the first as there are slabs: were all to try again, a crowd would do little else. */
  take(slabs: number): readonly RingConnection[] {
    const taken = this.#waiting.splice(0, slabs)
    for (const each of taken) each.isStarved = false
    return taken
  }
}
