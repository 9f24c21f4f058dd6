// A restarted agent reports a task only after it has inspected the container. Until then, the routes
// of this node and of the others rest on what the previous daemon reported.

import type { Clock } from '#mesh/base/clock.ts'
import type { NodeId } from '#mesh/base/ids.ts'
import { restoringKey } from '#mesh/discovery/limits.ts'
import type { MeshNode } from '#mesh/node/mesh-node.ts'
import { providerOf } from '#model/cluster/edge-containers.ts'
import type { ClusterView } from '#model/observed.ts'
import { tasksOfNode } from '#model/task.ts'
import type { ClusterStore } from './cluster-store.ts'

/** How long after the agent's start routes are kept while records of running tasks are missing. */
export const recordsTimeoutMs = 20_000

export interface RestoringDeps {
  readonly node: Pick<MeshNode, 'self' | 'publish'>
  readonly store: Pick<ClusterStore, 'view' | 'onChange'>
  readonly clock: Clock
  /** Resolves when the stand-alone containers on overlay networks, which the catalog lacks, have their records. */
  readonly containersReported: Promise<void>
}

/** Whether the catalog has a running task on `node` for which there is no record, or its containers are not listed yet. */
export function hasUnreportedTasks({ catalog, observed }: ClusterView, node: NodeId): boolean {
  if (providerOf(catalog, node) && observed.listings?.get(node)?.omitted === undefined) return true
  const records = observed.tasks.get(node)
  return tasksOfNode(catalog, node).some(
    ({ id, isRunnable, body }) =>
      isRunnable && body.Status.State === 'running' && records?.has(id) !== true,
  )
}

/**
 * Deletes this node's `restoringKey` once its tasks and stand-alone containers are reported. Call it
 * when all ports are open, because the doctor takes that record as the reason for a closed port.
 */
export function finishRestoring(deps: RestoringDeps): Disposable {
  const { node, store, clock, containersReported } = deps
  const scope = new DisposableStack()
  const finish = (): void => {
    scope.dispose()
    node.publish(restoringKey, null)
  }
  const check = (): void => {
    if (store.view.catalog.index > 0 && !hasUnreportedTasks(store.view, node.self)) finish()
  }

  scope.defer(clock.after(recordsTimeoutMs, finish))
  void containersReported.then(() => {
    if (scope.disposed) return
    scope.defer(store.onChange(check))
    check()
  })
  return scope
}
