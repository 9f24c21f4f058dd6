import type { Clock } from '#mesh/base/clock.ts'
import type { NodeId } from '#mesh/base/ids.ts'
import type { Random } from '#mesh/base/random.ts'
import type { CatalogDelta } from '#mesh/catalog/types.ts'
import { project } from '#model/kinds.ts'
import type { CommittedLog } from './committed-log.ts'
import type { Connectivity } from './connectivity.ts'

/** The parts of the simulation that the feeds use. */
export interface CatalogFeedsDeps {
  readonly clock: Clock
  readonly random: Random
  readonly connectivity: Connectivity
  readonly log: CommittedLog
  readonly managers: readonly NodeId[]
}

interface Replica {
  /** The index that this node has applied. It survives a restart. */
  index: number
  isDue: boolean
  readonly listeners: Set<(delta: CatalogDelta) => void>
  waiting: { readonly index: number; readonly resolve: () => void }[]
}

/** The maximum replication delay without faults. */
const delayMs = 150

/** Replicates the catalog: entry by entry to managers, and as a projection to workers. */
export class CatalogFeeds {
  readonly #deps: CatalogFeedsDeps
  readonly #replicas = new Map<NodeId, Replica>()

  constructor(deps: CatalogFeedsDeps) {
    this.#deps = deps
    const { connectivity, log } = deps
    for (const node of connectivity.nodes) {
      this.#replicas.set(node, { index: 0, isDue: false, listeners: new Set(), waiting: [] })
    }
    log.onCommit(() => this.#feedAll())
    connectivity.onChange(() => this.#feedAll())
  }

  watch(node: NodeId, listener: (delta: CatalogDelta) => void): () => void {
    const replica = this.#replicaOf(node)
    replica.listeners.add(listener)
    listener(this.#snapshotFor(node, replica.index))
    return () => void replica.listeners.delete(listener)
  }

  /** Drops the subscriptions of a node whose daemon has stopped. */
  onCrash(node: NodeId): void {
    const replica = this.#replicaOf(node)
    replica.listeners.clear()
    replica.waiting = []
  }

  /** Resolves when the node has applied `index`. It never resolves if the daemon stops first. */
  applied(node: NodeId, index: number): Promise<void> {
    const replica = this.#replicaOf(node)
    if (replica.index >= index) return Promise.resolve()
    this.#feedSoon(node)
    return new Promise((resolve) => replica.waiting.push({ index, resolve }))
  }

  #replicaOf(node: NodeId): Replica {
    const replica = this.#replicas.get(node)
    if (replica === undefined) throw new Error(`no node ${node}`)
    return replica
  }

  #feedAll(): void {
    for (const node of this.#replicas.keys()) this.#feedSoon(node)
  }

  #feedSoon(node: NodeId): void {
    const replica = this.#replicaOf(node)
    if (replica.isDue) return
    replica.isDue = true
    this.#deps.clock.after(1 + this.#deps.random.below(delayMs), () => {
      replica.isDue = false
      if (this.#deps.connectivity.isUp(node)) this.#feed(node, replica)
    })
  }

  #feed(node: NodeId, replica: Replica): void {
    const { managers, log, connectivity } = this.#deps
    const isManager = managers.includes(node)
    const reachable = managers.filter((one) => one !== node && connectivity.reaches(node, one))
    // A manager in the majority gets every commit. Other nodes get what a reachable manager has.
    const sources = reachable.map((one) => this.#replicaOf(one).index)
    const isCurrent = isManager && (reachable.length + 1) * 2 > managers.length
    const upTo = isCurrent ? log.index : Math.max(replica.index, ...sources)
    if (!isManager && upTo > replica.index) {
      replica.index = upTo
      for (const listener of replica.listeners) listener(this.#snapshotFor(node, upTo))
    }
    while (isManager && replica.index < upTo) {
      const delta = log.delta(++replica.index)
      if (delta !== undefined) for (const listener of replica.listeners) listener(delta)
    }
    const done = replica.waiting.filter(({ index }) => index <= replica.index)
    replica.waiting = replica.waiting.filter(({ index }) => index > replica.index)
    for (const { resolve } of done) resolve()
    // The manager that served this node may itself be behind.
    if (replica.index < log.index && reachable.length > 0) this.#feedSoon(node)
  }

  #snapshotFor(node: NodeId, index: number): CatalogDelta {
    const catalog = this.#deps.log.at(index)
    const isManager = this.#deps.managers.includes(node)
    const upserts = isManager ? catalog.all() : project(catalog, node)
    return { index, reset: true, upserts, removals: [] }
  }
}
