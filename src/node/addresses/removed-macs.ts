import type { NodeId } from '#mesh/base/ids.ts'
import type { Election } from '#model/addresses/election.ts'

/**
 * Remembers the MAC addresses of the nodes that were removed from the cluster. Such a node learns of its
 * removal late or never, and may respond for the address meanwhile. It must not count as another machine.
 */
export class RemovedMacs {
  readonly #keepMs: number
  /** The MAC addresses of the current nodes. A node's record may be dropped before the node is. */
  readonly #known = new Map<NodeId, readonly string[]>()
  /** By MAC address: the monotonic time of the removal, or of the last response since. */
  readonly #seenAtMs = new Map<string, number>()

  /** @param keepMs - A MAC address is forgotten once it has not responded for this long. */
  constructor(keepMs: number) {
    this.#keepMs = keepMs
  }

  get isEmpty(): boolean {
    return this.#seenAtMs.size === 0
  }

  has(mac: string): boolean {
    return this.#seenAtMs.has(mac)
  }

  /**
   * Notes the MAC addresses of the nodes that have left the election. A node that does not meet the
   * constraints is not trusted.
   */
  follow({ nodes }: Election, nowMs: number): void {
    for (const [mac, atMs] of this.#seenAtMs) {
      if (nowMs - atMs >= this.#keepMs) this.#seenAtMs.delete(mac)
    }
    const current = new Set(nodes.map(({ id }) => id))
    for (const [id, macs] of this.#known) {
      if (current.has(id)) continue
      this.#known.delete(id)
      for (const mac of macs) this.#seenAtMs.set(mac, nowMs)
    }
    for (const { id, record, exclusion } of nodes) {
      if (exclusion === 'constraint') this.#known.delete(id)
      else if (record !== undefined) this.#known.set(id, record.macs)
    }
  }

  /** Notes the machines that have responded to a probe. */
  noteResponders(macs: Iterable<string>, nowMs: number): void {
    for (const mac of macs) if (this.has(mac)) this.#seenAtMs.set(mac, nowMs)
  }
}
