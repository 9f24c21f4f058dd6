import assert from 'node:assert/strict'
import { test } from 'node:test'
import { manageBackups, type BackupLoopDeps } from '#manager/backup/backup-loop.ts'
import { silentLog as log } from '#mesh/base/log.ts'
import { SeededRandom } from '#mesh/base/random.ts'
import { BackupCluster } from '#test/support/backup/backup-cluster.ts'
import { FakeClock } from '#test/support/fakes/fake-clock.ts'

const minuteMs = 60_000

function restoringOnDownNode(): BackupCluster {
  const cluster = new BackupCluster()
  cluster.putService('db', ['/srv'], { 'mesh.backup.include': 'all' })
  cluster.putTask('db', 1)
  cluster.addTarget()
  cluster.settle()
  cluster.settle(minuteMs)
  cluster.reportRun('/srv@n2')

  const body = cluster.repository('/srv@n2')
  const run = { ID: 'r', Node: cluster.node(2), StartedAtMs: cluster.nowMs, Into: '/srv' }
  const Restore = { ...run, Action: 'restore', Folder: body.Name, Snapshot: 's' }
  cluster.put('backup-repository', `offsite/${body.Name}`, { ...body, Restore })
  cluster.setNodeState(2, 'down')
  return cluster
}

function lead({ mesh }: BackupCluster, clock: FakeClock): Disposable {
  const node: BackupLoopDeps['node'] = {
    self: mesh.self,
    barrier: async () => {},
    propose: async (changes) => mesh.apply(changes),
    watchCatalog: () => () => {},
    watchRecords: () => () => {},
    watchLeader: (listener) => {
      listener(mesh.leader())
      return () => {}
    },
  }
  const random = new SeededRandom(1)
  return manageBackups({ node, view: mesh.view, clock, random, log, derivePassword: () => 'p' })
}

for (const stepMinutes of [120, -120]) {
  test(`a restore waits for its node again after a clock step of ${stepMinutes} minutes`, async () => {
    const cluster = restoringOnDownNode()
    const clock = new FakeClock()
    clock.nowMs = () => cluster.nowMs + clock.monotonicMs()
    using scope = new DisposableStack()
    scope.use(lead(cluster, clock))
    await clock.run(minuteMs)

    cluster.nowMs += stepMinutes * minuteMs
    await clock.run(9 * minuteMs)
    assert.equal(cluster.repository('/srv@n2').Restore?.ID, 'r')
    await clock.run(2 * minuteMs)
    assert.equal(cluster.repository('/srv@n2').Outcomes.restore?.Result, 'failed')
  })
}
