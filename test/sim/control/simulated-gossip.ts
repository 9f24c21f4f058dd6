import type { Clock } from '#mesh/base/clock.ts'
import type { NodeId } from '#mesh/base/ids.ts'
import type { Json } from '#mesh/base/json.ts'
import type { Random } from '#mesh/base/random.ts'
import type { DiscoveryRecord } from '#mesh/discovery/types.ts'
import type { Connectivity } from './connectivity.ts'

/** The parts of the simulation that the gossip model uses. */
export interface SimulatedGossipDeps {
  readonly clock: Clock
  readonly random: Random
  readonly connectivity: Connectivity
}

/** All records of one node at one version. Each daemon incarnation has a higher epoch. */
interface NodeRecords {
  readonly epoch: number
  readonly version: number
  readonly values: ReadonlyMap<string, Json>
}

interface Receiver {
  readonly known: Map<NodeId, NodeRecords>
  isDue: boolean
  readonly listeners: Set<(records: readonly DiscoveryRecord[]) => void>
}

const spreadMs = 120
const noRecords: NodeRecords = { epoch: 0, version: 0, values: new Map() }

/** Models the gossip of records: each node pulls newer versions from every peer that it reaches. */
export class SimulatedGossip {
  readonly #deps: SimulatedGossipDeps
  readonly #receivers = new Map<NodeId, Receiver>()

  constructor(deps: SimulatedGossipDeps) {
    this.#deps = deps
    for (const node of deps.connectivity.nodes) {
      this.#receivers.set(node, { known: new Map(), isDue: false, listeners: new Set() })
    }
    deps.connectivity.onChange(() => this.#scheduleAll())
  }

  /** Starts a daemon incarnation, which has no records and knows none of its peers'. */
  onStart(node: NodeId): void {
    const receiver = this.#receiverOf(node)
    receiver.known.clear()
    receiver.known.set(node, { ...noRecords, epoch: this.#deps.clock.nowMs() })
    this.#scheduleAll()
  }

  onCrash(node: NodeId): void {
    this.#receiverOf(node).listeners.clear()
  }

  publish(node: NodeId, key: string, value: Json | null): void {
    const before = this.recordsOf(node, node)
    const values = new Map(before.values)
    if (value === null) values.delete(key)
    else values.set(key, value)
    this.#apply(this.#receiverOf(node), node, { ...before, version: before.version + 1, values })
    this.#scheduleAll()
  }

  watch(node: NodeId, listener: (records: readonly DiscoveryRecord[]) => void): () => void {
    const receiver = this.#receiverOf(node)
    receiver.listeners.add(listener)
    for (const [writer, records] of receiver.known) {
      listener(changesBetween(writer, noRecords, records))
    }
    return () => void receiver.listeners.delete(listener)
  }

  /** The records of `writer` as the node `by` knows them. */
  recordsOf(by: NodeId, writer: NodeId): NodeRecords {
    return this.#receiverOf(by).known.get(writer) ?? noRecords
  }

  #receiverOf(node: NodeId): Receiver {
    const receiver = this.#receivers.get(node)
    if (receiver === undefined) throw new Error(`no node ${node}`)
    return receiver
  }

  #scheduleAll(): void {
    for (const node of this.#receivers.keys()) this.#schedulePull(node)
  }

  #schedulePull(node: NodeId): void {
    const receiver = this.#receiverOf(node)
    if (receiver.isDue) return
    receiver.isDue = true
    this.#deps.clock.after(20 + this.#deps.random.below(spreadMs), () => {
      receiver.isDue = false
      if (this.#deps.connectivity.isUp(node)) this.#pull(node, receiver)
    })
  }

  #pull(node: NodeId, receiver: Receiver): void {
    const { connectivity } = this.#deps
    const reachable = connectivity.nodes.filter(
      (other) => other !== node && connectivity.reaches(node, other),
    )
    for (const writer of connectivity.nodes.filter((other) => other !== node)) {
      for (const peer of reachable) {
        const updated = this.recordsOf(peer, writer)
        if (!isNewer(updated, this.recordsOf(node, writer))) continue
        this.#apply(receiver, writer, updated)
        // The records need a second hop around a link that is cut.
        if (connectivity.hasCut) this.#scheduleAll()
      }
    }
  }

  #apply(receiver: Receiver, writer: NodeId, now: NodeRecords): void {
    const changes = changesBetween(writer, receiver.known.get(writer) ?? noRecords, now)
    receiver.known.set(writer, now)
    if (changes.length > 0) for (const listener of receiver.listeners) listener(changes)
  }
}

const isNewer = (one: NodeRecords, other: NodeRecords): boolean =>
  one.epoch === other.epoch ? one.version > other.version : one.epoch > other.epoch

function changesBetween(node: NodeId, before: NodeRecords, now: NodeRecords): DiscoveryRecord[] {
  const { epoch, version } = now
  const updated = [...now.values].filter(([key, value]) => before.values.get(key) !== value)
  const removed = [...before.values.keys()].filter((key) => !now.values.has(key))
  return [
    ...updated.map(([key, value]) => ({ node, epoch, version, key, value })),
    ...removed.map((key) => ({ node, epoch, version, key, value: null })),
  ]
}
