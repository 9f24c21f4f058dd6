import type { NodeId } from '../../../mesh/base/ids.ts'
import { Revision } from '../../../mesh/base/revision.ts'
import { applyTransaction } from '../../../mesh/catalog/apply-transaction.ts'
import { CatalogView } from '../../../mesh/catalog/catalog-view.ts'
import type { ApplyResult, Change } from '../../../mesh/catalog/types.ts'
import { formatRfc3339 } from '../../../src/formats/rfc3339.ts'
import type { ClusterView, ObservedKey, TaskRecord } from '../../../src/model/observed.ts'
import type { TaskView } from '../../../src/model/task.ts'
import { FakeCluster, idOf } from '../../support/fakes/fake-cluster.ts'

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
  readonly #records = new Map<NodeId, Map<string, TaskRecord>>()
  readonly #observed = this.#cluster.view.observed
  #revision = new Revision<ObservedKey>()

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
    const observed = { ...this.#observed, tasks: this.#records, revision: this.#revision }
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

  killNode(name: string): void {
    this.#cluster.setMember(name, 'dead')
    this.#revision = this.#revision.after([{ map: 'members', node: idOf(name) }])
  }

  reportRunning({ id, node, serviceId: service, generation }: TaskView, atMs: number): void {
    if (node === null) throw new Error('an unassigned task cannot run')
    this.#records
      .getOrInsertComputed(node, () => new Map())
      .set(id, {
        service,
        generation,
        state: 'running',
        at: formatRfc3339(atMs),
        message: 'started',
        err: '',
        containerId: id,
        exitCode: null,
        pid: 42,
        serving: true,
        draining: false,
        targets: {},
      })
    this.#revision = this.#revision.after([{ map: 'tasks', node, id }])
  }
}

/** The CPU time of this thread in milliseconds. Other processes do not affect it. */
export function threadCpuMs(): number {
  const { user, system } = process.threadCpuUsage()
  return (user + system) / 1000
}
