import assert from 'node:assert/strict'
import { test } from 'node:test'
import { DataPathMonitor, watchIngressStatus } from '#node/ingress-control/ingress-status.ts'
import type { IngressSupervisor } from '#node/ingress-control/ingress-supervisor.ts'
import { FakeClock } from '#test/support/fakes/fake-clock.ts'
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

test('a link that flaps changes the record rarely, and its last state is reported', () => {
  const cluster = new FakeCluster()
  const peer = cluster.addNode('peer')
  const clock = new FakeClock()
  const ingress = { portConflicts: [], bindStates: [], relayTo() {}, onStatusChange() {} }
  const reports: string[] = []
  watchIngressStatus(ingress as unknown as IngressSupervisor, {
    secondaryHost: () => null,
    clock,
    publishAddr: '0.0.0.0',
    observed: () => cluster.view.observed,
    slowdown: () => 1,
    onStatus: ({ unreachablePeers = [] }) => {
      if (unreachablePeers.join() !== reports.at(-1)) reports.push(unreachablePeers.join())
    },
  })
  for (let second = 0; second < 200; second++) {
    cluster.dataPath.set(peer, second % 4 === 0)
    clock.advance(1000)
  }
  assert.ok(reports.length > 6 && reports.length <= 27, `${reports.length} of 100 changes`)
  clock.advance(11_000)
  assert.equal(reports.at(-1), peer)
})

test('a peer whose ingress has not started is not reported, because all nodes would do so at each join', () => {
  const cluster = new FakeCluster()
  const peer = cluster.addNode('peer')
  cluster.dataPath.set(peer, false)
  const monitor = new DataPathMonitor(() => ({ ...cluster.view.observed, nodes: new Map() }))
  for (let second = 0; second < 10; second++) monitor.check()
  assert.deepEqual(monitor.unreachablePeers, [])
})
