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

test('reports a detour that lasts, also across a late PONG, until the way is direct or none', () => {
  const cluster = new FakeCluster()
  const peer = cluster.addNode('peer')
  const relay = cluster.addNode('relay')
  let way = ''
  const monitor = new DataPathMonitor(
    () => cluster.view.observed,
    () => (way === 'r' ? relay : undefined),
  )
  // r: through the relay; d: direct; -: no response.
  const reported = 'rdrrr-r---rrrd'.split('').map((step) => {
    way = step
    cluster.dataPath.set(peer, step !== '-')
    monitor.check()
    return monitor.detours[peer] === relay ? 'r' : '.'
  })
  assert.equal(reported.join(''), '....rrrrr...r.')
})
