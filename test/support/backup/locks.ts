import type { Clock } from '#mesh/base/clock.ts'
import { silentLog as log } from '#mesh/base/log.ts'
import { RepositoryLocks } from '#node/backup/restic-locks.ts'
import { removeLocks } from '#node/backup/target-session.ts'
import type { NodeStreams } from '#node/streams/node-streams.ts'
import { systemClock } from '#platform/runtime/system-clock.ts'
import type { BackupCluster } from './backup-cluster.ts'

/** Starts the locks of the node with the index `at`, which is never cut off. */
export function locksOf(
  cluster: BackupCluster,
  at: number,
  streams: NodeStreams,
  clock: Clock = systemClock,
): RepositoryLocks {
  const node = { self: cluster.node(at), clusterId: 'ours', barrier: async () => {} }
  const catalog = () => cluster.catalog
  return new RepositoryLocks({ node, streams, catalog, clock, log, removeLocks })
}
