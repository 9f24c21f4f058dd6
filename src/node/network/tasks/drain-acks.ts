import * as z from 'zod'
import type { NodeId } from '#mesh/base/ids.ts'
import type { Json } from '#mesh/base/json.ts'
import type { RecordKey } from '#mesh/discovery/types.ts'
import type { NetworkTable, OverlayNetwork } from '#wire/tables/network-table.ts'

/** Publishes this node's gossiped records, and watches those of all nodes. */
export interface Gossip {
  readonly self: NodeId
  publish(key: RecordKey, value: Json): unknown
  watchRecords(
    listener: (records: readonly { node: NodeId; key: string; value: Json }[]) => void,
  ): () => void
}

/**
 * The key of the gossiped record that lists the short ids of the draining tasks to which the node
 * sends no new connections.
 */
const recordKey = 'network/drained'
/**
 * The most draining tasks that a node confirms, so that the record stays within the 16 KiB of a
 * value. Further tasks wait for their timeout.
 */
const maxTasks = 1000
const recordSchema = z.array(z.string()).max(maxTasks)
const shortId = (taskId: string): string => taskId.slice(0, 12)

/** Exchanges the confirmations that a draining task has left each node's VIPs. */
export class DrainAcks implements Disposable {
  readonly #gossip: Gossip
  readonly #byNode = new Map<NodeId, ReadonlySet<string>>()
  readonly #unsubscribe: () => void

  constructor(gossip: Gossip) {
    this.#gossip = gossip
    this.#unsubscribe = gossip.watchRecords((records) => {
      for (const { node, key, value } of records) {
        if (key !== recordKey || node === gossip.self) continue
        const tasks = recordSchema.safeParse(value).data
        if (tasks === undefined) this.#byNode.delete(node)
        else this.#byNode.set(node, new Set(tasks))
      }
    })
  }

  /** Confirms the draining tasks of a table whose rules are in force on this node. */
  confirm({ networks }: NetworkTable): void {
    const draining = networks
      .flatMap(({ endpoints }) => endpoints)
      .flatMap(({ id, state }) => (state === 'draining' ? shortId(id) : []))
    const tasks = new Set(draining.slice(0, maxTasks))
    const before = this.#byNode.get(this.#gossip.self) ?? new Set()
    // A task that has stopped may stay in the record, which saves a broadcast.
    if (tasks.size === 0 ? before.size === 0 : tasks.isSubsetOf(before)) return
    this.#byNode.set(this.#gossip.self, tasks)
    this.#gossip.publish(recordKey, tasks.size === 0 ? null : [...tasks])
  }

  /** Whether every node that has a possible client on `networks` has confirmed the task. */
  isConfirmed(taskId: string, networks: readonly OverlayNetwork[]): boolean {
    return networks
      .flatMap(({ endpoints }) => endpoints)
      .filter(({ id, state }) => id !== taskId && state !== 'silent' && state !== 'down')
      .every(({ node }) => this.#byNode.get(node)?.has(shortId(taskId)) === true)
  }

  [Symbol.dispose](): void {
    this.#unsubscribe()
  }
}
