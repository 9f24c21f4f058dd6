import assert from 'node:assert/strict'
import { test } from 'node:test'
import { DataPathMonitor } from '../../../src/ingress-control/ingress-status.ts'
import { FakeCluster } from '../orchestrator/fake-cluster.ts'

test('reports a live peer after three failed checks in a row, and no dead one', () => {
  const twin = new FakeCluster()
  const [live, dead] = [twin.addNode('live'), twin.addNode('dead')]
  twin.setMember('dead', 'dead')
  twin.dataPath.set(dead, false)
  const monitor = new DataPathMonitor(() => twin.view.observed)
  const reports = [false, false, true, false, false, false, true].map((isReachable) => {
    twin.dataPath.set(live, isReachable)
    monitor.check()
    return monitor.unreachablePeers
  })
  assert.deepEqual(reports, [[], [], [], [], [], [live], []])
})
