// The confirmations that a node's rules are ready for the start or the stop of a task.
import type { NodeId } from '#mesh/base/ids.ts'
import type { Json } from '#mesh/base/json.ts'
import type { RecordKey } from '#mesh/discovery/types.ts'
import { isGrantedTo, type CallGrant } from '#model/calls/call-grant.ts'
import type { NetworkEndpoint, NetworkTable, OverlayNetwork } from '#wire/tables/network-table.ts'
import { confirmedTasksRecord, maxConfirmedTasks } from '#wire/records.ts'

/** Publishes this node's gossiped records, and watches those of all nodes. */
export interface Gossip {
  readonly self: NodeId
  publish(key: RecordKey, value: Json): unknown
  watchRecords(
    listener: (records: readonly { node: NodeId; key: string; value: Json }[]) => void,
  ): () => void
}

const shortId = (taskId: string): string => taskId.slice(0, 12)

/** What the nodes confirm about tasks. */
export interface AckKind {
  /** The key of the gossiped record that lists the short ids of the confirmed tasks. */
  readonly key: RecordKey
  /** Lists the tasks that a node confirms once the rules of this network are in force. */
  tasksOf(network: OverlayNetwork, self: NodeId): readonly NetworkEndpoint[]
  /** Lists the endpoints whose nodes must confirm a task. */
  peersOf(network: OverlayNetwork, taskId: string): readonly NetworkEndpoint[]
}

/** A draining task has left the node's VIPs. Every node with a possible client must confirm that. */
export const drained: AckKind = {
  key: 'network/drained',
  tasksOf: ({ endpoints }) => endpoints.filter(({ state }) => state === 'draining'),
  peersOf: ({ endpoints }, taskId) => endpoints.filter(({ id }) => id !== taskId),
}

/** The node's guarded tasks accept a starting task of another node, as far as it may call them. */
export const admitted: AckKind = {
  key: 'network/admitted',
  tasksOf(network, self) {
    if (network.guards === undefined) return []
    const local = network.endpoints.filter(({ node }) => node === self)
    return network.endpoints.filter((caller) => calleesOf(caller, local, network).length > 0)
  },
  peersOf(network, taskId) {
    const caller = network.endpoints.find(({ id }) => id === taskId)
    return caller === undefined ? [] : calleesOf(caller, network.endpoints, network)
  },
}

/** Picks the guarded tasks of other nodes whose rules need the address of a starting task. */
function calleesOf(
  caller: NetworkEndpoint,
  candidates: readonly NetworkEndpoint[],
  { guards }: OverlayNetwork,
): NetworkEndpoint[] {
  if (caller.state !== 'starting') return []
  const needsAddress = (grant: CallGrant): boolean =>
    isGrantedTo(grant, caller) && !isGrantedTo(grant, {})
  return candidates.filter(
    ({ node, serviceId = '' }) => node !== caller.node && guards?.[serviceId]?.some(needsAddress),
  )
}

/** Exchanges one kind of confirmation with the other nodes. */
export class RuleAcks implements Disposable {
  readonly #gossip: Gossip
  readonly #kind: AckKind
  readonly #byNode = new Map<NodeId, ReadonlySet<string>>()
  readonly #unsubscribe: () => void

  constructor(gossip: Gossip, kind: AckKind) {
    this.#kind = kind
    this.#gossip = gossip
    this.#unsubscribe = gossip.watchRecords((records) => {
      for (const { node, key, value } of records) {
        if (key !== kind.key || node === gossip.self) continue
        const tasks = confirmedTasksRecord.safeParse(value).data
        if (tasks === undefined) this.#byNode.delete(node)
        else this.#byNode.set(node, new Set(tasks))
      }
    })
  }

  /** Confirms the tasks of a table whose rules are in force on this node. */
  confirm({ networks }: NetworkTable): void {
    const confirmed = networks.flatMap((network) => this.#kind.tasksOf(network, this.#gossip.self))
    const tasks = new Set(confirmed.slice(0, maxConfirmedTasks).map(({ id }) => shortId(id)))
    const before = this.#byNode.get(this.#gossip.self) ?? new Set()
    // A task that no longer waits may stay in the record, which saves a broadcast.
    if (tasks.size === 0 ? before.size === 0 : tasks.isSubsetOf(before)) return
    this.#byNode.set(this.#gossip.self, tasks)
    this.#gossip.publish(this.#kind.key, tasks.size === 0 ? null : [...tasks])
  }

  /** Lists the nodes that have yet to confirm a task on `networks`. Silent and lost nodes do not count. */
  pendingNodes(taskId: string, networks: readonly OverlayNetwork[]): NodeId[] {
    const nodes = networks
      .flatMap((network) => this.#kind.peersOf(network, taskId))
      .flatMap(({ node, state }) => (state === 'silent' || state === 'down' ? [] : node))
    return [...new Set(nodes)].filter(
      (node) => this.#byNode.get(node)?.has(shortId(taskId)) !== true,
    )
  }

  [Symbol.dispose](): void {
    this.#unsubscribe()
  }
}
