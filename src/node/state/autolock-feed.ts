import type { Log } from '#mesh/base/log.ts'
import { parseUnlockKey } from '#mesh/identity/keys.ts'
import type { MeshNode } from '#mesh/node/mesh-node.ts'
import type { AutolockDisk } from '#mesh/storage/autolock-disk.ts'
import { unlockKeyOf } from '#model/cluster/cluster.ts'
import type { ClusterStore } from './cluster-store.ts'

export interface AutolockFeedDeps {
  readonly node: Pick<MeshNode, 'role'>
  readonly store: Pick<ClusterStore, 'view' | 'onChange'>
  readonly disk: AutolockDisk
  readonly log: Log
}

/**
 * Keeps the keys in this node's data directory locked or unlocked, according to the cluster's
 * autolock setting. A worker's keys are never locked.
 *
 * @returns A handle whose disposal stops the feed and waits for a write in progress.
 */
export function feedAutolock({ node, store, disk, log }: AutolockFeedDeps): AsyncDisposable {
  let appliedCluster: object | undefined
  let appliedRole = ''
  let pending: Promise<void> = Promise.resolve()

  const check = (): void => {
    const cluster = store.view.catalog.list('cluster')[0]
    if (cluster === undefined || (cluster === appliedCluster && node.role === appliedRole)) return
    appliedCluster = cluster
    appliedRole = node.role
    pending = applyLockState().catch((error: unknown) => {
      // Retry at the next change of the store.
      appliedCluster = undefined
      log.error({ err: error }, "cannot apply the autolock setting to this node's keys")
    })
  }

  const applyLockState = async (): Promise<void> => {
    const lockState = node.role === 'manager' ? unlockKeyOf(store.view.catalog) : null
    if (lockState === null && node.role !== 'worker') return
    const unlockKey = lockState?.key == null ? null : parseUnlockKey(lockState.key)
    const result =
      lockState === null
        ? await disk.disableLock()
        : await disk.apply({ serial: lockState.serial, unlockKey })
    if (result === 'unchanged') return
    log.info({}, `this node's keys are now ${unlockKey === null ? 'unlocked' : 'locked'}`)
  }

  check()
  const unsubscribe = store.onChange(check)
  return {
    [Symbol.asyncDispose]: () => {
      unsubscribe()
      return pending
    },
  }
}
