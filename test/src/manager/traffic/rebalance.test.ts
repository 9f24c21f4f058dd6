import assert from 'node:assert/strict'
import { test } from 'node:test'
import { findUnevenServices } from '#manager/health/traffic-control-rules.ts'
import { storeTrafficState } from '#model/traffic/state.ts'
import { TrafficCluster } from './traffic-cluster.ts'

/** All tasks are on two nodes, and the third has just returned. */
function uneven(replicas: number, labels: Record<string, string> = {}): TrafficCluster {
  const cluster = new TrafficCluster(labels, 0)
  cluster.setAvailability('n3', 'drain')
  cluster.scale('web', replicas)
  cluster.converge()
  cluster.setAvailability('n3', 'active')
  return cluster
}

const spreadOf = ({ running }: TrafficCluster): number[] =>
  [...Map.groupBy(running, ({ node }) => node).values()]
    .map(({ length }) => length)
    .sort((a, b) => a - b)

function request(cluster: TrafficCluster): void {
  const state = { ...cluster.state, Rebalance: { IsRequested: true } as const }
  cluster.apply([storeTrafficState(cluster.catalog, cluster.service('web').id, state)])
}

const automatic = { 'mesh.rebalance': 'true' }

test('60 tasks are even within 15 minutes, none is ever missing, and nothing moves afterwards', () => {
  const cluster = uneven(60, automatic)
  cluster.run(298)
  assert.deepEqual(spreadOf(cluster), [30, 30])
  cluster.run(602, () => {
    assert.ok(cluster.running.length <= 61)
    assert.ok((cluster.listener?.endpoints.length ?? 0) >= 60)
  })
  assert.deepEqual(spreadOf(cluster), [20, 20, 20])
  cluster.run(60)
  assert.deepEqual(cluster.state.Counts, { move: 20 })
})

test('without the label nothing moves, until an operator asks for it', () => {
  const cluster = uneven(6)
  cluster.run(320)
  assert.deepEqual(findUnevenServices(cluster.view, [cluster.service('web')]), ['web'])
  request(cluster)
  cluster.run(30)
  assert.deepEqual(spreadOf(cluster), [2, 2, 2])
  assert.match(
    cluster.decisions[0] ?? '',
    /^moved web\.\d from n[12] \(3 tasks\) to n3 \(0 tasks\)$/,
  )
  assert.match(cluster.decisions[2] ?? '', /^rebalanced: 2 on n\d, 2 on n\d, 2 on n\d$/)
  assert.deepEqual(findUnevenServices(cluster.view, [cluster.service('web')]), [])
})

test('a successor that fails leaves the old task, and the service rests', () => {
  const cluster = uneven(6, automatic)
  const old = cluster.running.map(({ id }) => id)
  cluster.failingImages.add('v1')
  cluster.run(600)
  assert.deepEqual(
    cluster.runnable.map(({ id }) => id),
    old,
  )
  assert.deepEqual(cluster.state.Counts, { 'move-failed': 1 })
})

for (const [client, load] of [
  ['a connection', { ingressConnections: 1 }],
  ['a connection from an overlay', { overlayConnections: 1 }],
  ['an exec', { sessions: 1 }],
] as const) {
  test(`an automatic move gives way to ${client} that outlasts the drain`, () => {
    const cluster = uneven(6, automatic)
    const old = cluster.running.map(({ id }) => id)
    cluster.taskLoad = { ...cluster.taskLoad, ...load }
    cluster.run(400)
    assert.deepEqual(
      cluster.runnable.map(({ id }) => id),
      old,
    )
    assert.equal(cluster.listener?.endpoints.length, 6)
    assert.match(cluster.decisions.join(), /^did not move .* outlasted the drain of 10s$/)
  })
}

test('an automatic move skips sticky sessions', () => {
  const cluster = uneven(6, { ...automatic, 'mesh.ingress.8080.balance': 'source-hash' })
  cluster.run(400)
  assert.deepEqual(spreadOf(cluster), [3, 3])
})

test('no move makes a spread preference worse', () => {
  const Placement = { Preferences: [{ Spread: { SpreadDescriptor: 'node.labels.zone' } }] }
  const cluster = new TrafficCluster({}, 0, {
    TaskTemplate: { ContainerSpec: { Image: 'v1' }, Placement },
  })
  cluster.setLabels('n1', { zone: 'a' })
  cluster.scale('web', 8)
  cluster.converge()
  request(cluster)
  cluster.run(20)
  assert.deepEqual([spreadOf(cluster), cluster.state.Counts], [[2, 2, 4], { rebalanced: 1 }])
})
