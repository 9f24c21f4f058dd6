import { Revision } from '#mesh/base/revision.ts'
import { applyTransaction } from '#mesh/catalog/apply-transaction.ts'
import { CatalogView } from '#mesh/catalog/catalog-view.ts'
import type { ApplyResult, Change } from '#mesh/catalog/types.ts'
import type { ClusterView, ObservedKey } from '#model/observed.ts'
import { FakeCluster } from '#test/support/fakes/fake-cluster.ts'

/** The shape of a `LargeCluster`. Each service has `replicas` replicas. */
export interface ClusterSize {
  readonly nodes: number
  readonly services: number
  readonly replicas: number
}

/** Names of equal length, because `idOf` pads them with zeros. */
export const nodeName = (at: number): string => `n${String(at).padStart(5, '0')}`

/** A manager's state with live nodes and services without tasks. Changes cost what they do in a daemon. */
export class LargeCluster {
  readonly #cluster = new FakeCluster()
  readonly #replica = new CatalogView()
  readonly #observed = this.#cluster.view.observed
  readonly #revision = new Revision<ObservedKey>()

  constructor({ nodes, services, replicas }: ClusterSize) {
    const cluster = this.#cluster
    for (let at = 0; at < nodes; at++) cluster.addNode(nodeName(at))
    for (let at = 0; at < services; at++) {
      cluster.addService(`s${at}x`, { Mode: { Replicated: { Replicas: replicas } } })
    }
    const { catalog } = cluster
    this.#replica.apply({ index: catalog.index, reset: true, upserts: catalog.all(), removals: [] })
  }

  get view(): ClusterView {
    const observed = { ...this.#observed, revision: this.#revision }
    return { catalog: this.#replica, observed }
  }

  commit(changes: readonly Change[], atMs: number): ApplyResult {
    const index = this.#cluster.catalog.index + 1
    const transaction = { request: `commit ${index}`, atMs, changes }
    const { catalog, delta, result } = applyTransaction(this.#cluster.catalog, transaction, index)
    this.#cluster.catalog = catalog
    this.#replica.apply(delta)
    return result
  }
}

/** The CPU time of this thread in milliseconds. Other processes do not affect it. */
export function threadCpuMs(): number {
  const { user, system } = process.threadCpuUsage()
  return (user + system) / 1000
}
