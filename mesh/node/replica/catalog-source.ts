import type { NodeId } from '../../base/ids.ts'
import type { ApplyResult, CatalogDelta, CatalogReader, Transaction } from '../../catalog/types.ts'
import type { LeaderView } from '../mesh-node.ts'

/**
 * Where a node's catalog comes from: Raft on a manager, or a manager's feed on a worker. The
 * methods are described on `MeshNode`.
 */
export interface CatalogSource {
  catalog(): CatalogReader
  /** Emits a reset with all objects, and then deltas. */
  watchCatalog(listener: (delta: CatalogDelta) => void): () => void
  propose(transaction: Transaction, isEssential?: boolean): Promise<ApplyResult>
  barrier(): Promise<void>
  leader(): LeaderView
  watchLeader(listener: (view: LeaderView) => void): () => void
  transferLeadership(among?: readonly NodeId[]): Promise<void>
  stop(): Promise<void>
}

interface Subscription {
  readonly subscribe: (source: CatalogSource) => () => void
  unsubscribe: () => void
}

/** Holds the current source, and moves subscriptions over when it changes, as with the role. */
export class ActiveSource {
  readonly #subscriptions = new Set<Subscription>()
  #source: CatalogSource

  constructor(source: CatalogSource) {
    this.#source = source
  }

  /**
   * Makes `source` the current source, and resubscribes all watchers. Each receives a reset from
   * the new source.
   */
  switchTo(source: CatalogSource): void {
    this.#source = source
    for (const subscription of this.#subscriptions) {
      subscription.unsubscribe()
      subscription.unsubscribe = subscription.subscribe(source)
    }
  }

  /** The source in use now. Do not keep it, because it is replaced when the role changes. */
  get current(): CatalogSource {
    return this.#source
  }

  catalog(): CatalogReader {
    return this.#source.catalog()
  }

  watchCatalog(listener: (delta: CatalogDelta) => void): () => void {
    return this.#subscribe((source) => source.watchCatalog(listener))
  }

  leader(): LeaderView {
    return this.#source.leader()
  }

  watchLeader(listener: (view: LeaderView) => void): () => void {
    return this.#subscribe((source) => source.watchLeader(listener))
  }

  #subscribe(subscribe: Subscription['subscribe']): () => void {
    const subscription = { subscribe, unsubscribe: subscribe(this.#source) }
    this.#subscriptions.add(subscription)
    return () => {
      this.#subscriptions.delete(subscription)
      subscription.unsubscribe()
    }
  }
}
