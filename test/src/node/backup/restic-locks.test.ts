import assert from 'node:assert/strict'
import { hostname } from 'node:os'
import { test } from 'node:test'
import type { NodeId } from '#mesh/base/ids.ts'
import { silentLog as log } from '#mesh/base/log.ts'
import type { Repository } from '#node/backup/repository.ts'
import { RepositoryLocks } from '#node/backup/restic-locks.ts'
import { BackupCluster } from '#test/support/backup/backup-cluster.ts'
import { FakeClock, settleMicrotasks } from '#test/support/fakes/fake-clock.ts'

test('a lock goes at once if its node is idle, after the fencing if that was removed, and stays if it is foreign', async () => {
  const cluster = new BackupCluster(['n1', 'n2'])
  const clock = new FakeClock(settleMicrotasks)
  const removed: string[] = []
  const locksOf = (self: NodeId, clusterId = 'ours') =>
    new RepositoryLocks({
      node: { self, clusterId, barrier: async () => {} },
      streams: {
        serve: () => new DisposableStack(),
        open: async () => ({ destroy: () => true }) as never,
      },
      catalog: () => cluster.catalog,
      removeLocks: async (_, names) => void removed.push(...names),
      clock,
      log,
    })
  const hosts = {
    idle: locksOf(cluster.node(1)).hostname,
    removed: locksOf('removed' as NodeId).hostname,
    otherCluster: locksOf(cluster.node(1), 'theirs').hostname,
    operator: `not-${hostname()}`,
  }
  const timeMs = clock.nowMs()
  const list = async () =>
    Object.entries(hosts)
      .filter(([name]) => !removed.includes(name))
      .map(([name, host]) => ({ name, hostname: host, timeMs, isExclusive: true }))
  const locks = locksOf(cluster.node(0))
  const clearAfter = async (ms: number): Promise<string[]> => {
    await clock.run(ms)
    await locks.clear({ name: 'data' } as Repository, { list, unlock: () => assert.fail() })
    return removed
  }
  assert.deepEqual(await clearAfter(0), ['idle'])
  assert.deepEqual(await clearAfter(34_000), ['idle'])
  assert.deepEqual(await clearAfter(1000), ['idle', 'removed'])
  assert.deepEqual(await clearAfter(600_000), ['idle', 'removed'])
})
