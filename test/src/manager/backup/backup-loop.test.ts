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

function lead({ mesh }: BackupCluster, clock: FakeClock, derivePassword = () => 'p'): Disposable {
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
  return manageBackups({ node, view: mesh.view, clock, random, log, derivePassword })
}

test('an idle leader plans rarely, and still starts a backup on time', async () => {
  const cluster = new BackupCluster()
  cluster.addVolume('data', 1)
  cluster.putService('db', ['data'], { 'mesh.backup': '37 * * * *' })
  cluster.addTarget()
  cluster.settle()
  for (const elapsedMs of [minuteMs, 3 * minuteMs]) {
    cluster.settle(elapsedMs)
    cluster.reportRun('data')
    while (cluster.repository('cluster').Run) cluster.reportRun('cluster')
  }

  const clock = new FakeClock()
  clock.nowMs = () => cluster.nowMs + clock.monotonicMs()
  let plans = 0
  const derivePassword = (): string => {
    plans++
    return 'p'
  }
  using scope = new DisposableStack()
  scope.use(lead(cluster, clock, derivePassword))
  await clock.run(33 * minuteMs - 1000)
  assert.deepEqual([cluster.running, plans < 10], [[], true])
  await clock.run(4000)
  assert.deepEqual(cluster.running, ['backup data'])
})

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
