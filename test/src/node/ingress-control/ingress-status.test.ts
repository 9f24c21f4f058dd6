import assert from 'node:assert/strict'
import { test } from 'node:test'
import { DataPathMonitor } from '#node/ingress-control/ingress-status.ts'
import { FakeCluster } from '#test/support/fakes/fake-cluster.ts'

test('reports a live peer after three failed checks in a row, and no dead one', () => {
  const cluster = new FakeCluster()
  const live = cluster.addNode('live')
  const dead = cluster.addNode('dead')
  cluster.setMember('dead', 'dead')
  cluster.dataPath.set(dead, false)
  const monitor = new DataPathMonitor(() => cluster.view.observed)
  const reports = [false, false, true, false, false, false, true].map((isReachable) => {
    cluster.dataPath.set(live, isReachable)
    monitor.check()
    return monitor.unreachablePeers
  })
  assert.deepEqual(reports, [[], [], [], [], [], [live], []])
})
