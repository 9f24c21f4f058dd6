import assert from 'node:assert/strict'
import { test } from 'node:test'
import { nodeById, nodesOf } from '../../../src/model/node.ts'
import { nodeStoppingMessage, type NodeRecord } from '../../../src/model/observed.ts'
import { initialLeaderState } from '../../../src/orchestrator/lost-nodes.ts'
import { dataPathWarning } from '../../../src/orchestrator/node-health.ts'
import { FakeCluster, idOf } from './fake-cluster.ts'

/** One task of `web` on each node. */
function cluster(nodes: number): FakeCluster {
  const twin = new FakeCluster()
  for (let at = 1; at <= nodes; at++) twin.addNode(`n${at}`)
  twin.addService('web', { Mode: { Replicated: { Replicas: nodes } } })
  twin.settle()
  return twin
}

function report(twin: FakeCluster, name: string, fields: Partial<NodeRecord>): void {
  const record = twin.nodeRecords.get(idOf(name))
  assert.ok(record !== undefined)
  twin.nodeRecords.set(idOf(name), { ...record, ...fields })
}

/** By node, the peers that it cannot reach. */
function block(twin: FakeCluster, links: Readonly<Record<string, readonly string[]>>): void {
  for (const [name, peers] of Object.entries(links)) {
    report(twin, name, { unreachablePeers: peers.map(idOf) })
  }
}

function run(twin: FakeCluster, ms: number): void {
  twin.settle()
  twin.wait(ms)
  twin.settle()
}

const engineDown = { engineReady: false, message: 'the container engine does not answer: ENOENT' }
const engineUp = { engineReady: true, message: '' }

const down = (twin: FakeCluster): string[] =>
  nodesOf(twin.catalog).flatMap(({ state, name }) => (state === 'down' ? [name] : []))
const tasksOn = (twin: FakeCluster, name: string): number =>
  twin.wanted.filter(({ node }) => node === idOf(name)).length

const faults: readonly [string, (twin: FakeCluster) => void, RegExp][] = [
  ['engine does not answer', (twin) => report(twin, 'n2', engineDown), /engine .* ENOENT/],
  ['ingress does not run', (twin) => report(twin, 'n2', { ingressReady: false }), /ingress/],
  [
    'data path is unreachable',
    (twin) => block(twin, { n1: ['n2'], n3: ['n2'] }),
    /cannot reach its data path 10.0.0.2:4789\/tcp: check firewall/,
  ],
  [
    'data path port is taken',
    (twin) => {
      block(twin, { n1: ['n2'], n3: ['n2'] })
      report(twin, 'n2', { portConflicts: { 4789: 'another program listens there' } })
    },
    /4789\/tcp: another program listens there/,
  ],
]
for (const [name, inject, reason] of faults) {
  test(`a node whose ${name} is Down after 30 s, and its tasks are replaced`, () => {
    const twin = cluster(3)
    const healthy = new Map(twin.nodeRecords)
    inject(twin)
    assert.equal(twin.pass().wakeAtMs, twin.nowMs + 30_000)
    run(twin, 29_999)
    assert.deepEqual([down(twin), tasksOn(twin, 'n2')], [[], 1])
    run(twin, 1)
    assert.deepEqual([down(twin), tasksOn(twin, 'n2'), twin.running.length], [['n2'], 0, 3])
    assert.match(nodeById(twin.catalog, idOf('n2'))?.message ?? '', reason)
    twin.scale('web', 6)
    twin.settle()
    assert.equal(tasksOn(twin, 'n2'), 0)

    for (const [node, record] of healthy) twin.nodeRecords.set(node, record)
    twin.scale('web', 7)
    twin.settle()
    assert.deepEqual([down(twin), tasksOn(twin, 'n2')], [[], 1])
  })
}

test('short engine restarts do not add up', () => {
  const twin = cluster(2)
  for (let round = 0; round < 3; round++) {
    report(twin, 'n2', engineDown)
    run(twin, 20_000)
    report(twin, 'n2', engineUp)
    twin.settle()
  }
  assert.deepEqual([down(twin), tasksOn(twin, 'n2')], [[], 1])
})

test('a restart of the daemon does not reset the timer of a dead engine', () => {
  const twin = cluster(2)
  report(twin, 'n2', engineDown)
  run(twin, 20_000)
  twin.setMember('n2', 'left')
  run(twin, 10_000)
  twin.setMember('n2', 'alive')
  twin.settle()
  assert.deepEqual([down(twin), tasksOn(twin, 'n2')], [['n2'], 0])
})

test('a node that drains for long before it stops is not unhealthy', () => {
  const twin = cluster(2)
  report(twin, 'n2', { engineReady: false, message: nodeStoppingMessage })
  run(twin, 60_000)
  assert.deepEqual([down(twin), tasksOn(twin, 'n2')], [[], 1])
})

test('a new leader keeps an unhealthy node Down', () => {
  const twin = cluster(2)
  report(twin, 'n2', engineDown)
  run(twin, 30_000)
  twin.leaderState = initialLeaderState
  assert.deepEqual(twin.pass().changes, [])
  assert.deepEqual(down(twin), ['n2'])
})

test('unhealthy nodes share the rate limit of dead ones', () => {
  const twin = cluster(4)
  report(twin, 'n2', engineDown)
  report(twin, 'n3', engineDown)
  run(twin, 30_000)
  assert.deepEqual([down(twin), tasksOn(twin, 'n2') + tasksOn(twin, 'n3')], [['n2', 'n3'], 1])
  run(twin, 60_000)
  assert.equal(tasksOn(twin, 'n2') + tasksOn(twin, 'n3'), 0)
})

test('the only node is Down and keeps its task until another node can take it', () => {
  const twin = cluster(1)
  report(twin, 'n1', engineDown)
  run(twin, 30_000)
  assert.deepEqual([down(twin), tasksOn(twin, 'n1')], [['n1'], 1])
  twin.addNode('n2')
  twin.settle()
  assert.deepEqual([tasksOn(twin, 'n1'), tasksOn(twin, 'n2')], [0, 1])
})

test('global and pinned tasks stay on an unhealthy node', () => {
  const twin = cluster(2)
  const Placement = { Constraints: ['node.hostname==n2'] }
  twin.addService('db', { TaskTemplate: { ContainerSpec: { Image: 'db' }, Placement } })
  twin.addService('agent', { Mode: { Global: {} } })
  twin.settle()
  report(twin, 'n2', engineDown)
  run(twin, 30_000)
  const kept = twin.running.filter(({ node }) => node === idOf('n2'))
  assert.deepEqual(kept.map(({ serviceName }) => serviceName).sort(), ['agent', 'db'])
})

const partitions: readonly [string, number, Record<string, string[]>, string[]][] = [
  ['one of two does not accept', 2, { n1: ['n2'] }, ['n2']],
  ['two cannot reach each other', 2, { n1: ['n2'], n2: ['n1'] }, []],
  ['one of three cannot connect out', 3, { n1: ['n2', 'n3'] }, []],
  ['one of three is cut off', 3, { n1: ['n2', 'n3'], n2: ['n1'], n3: ['n1'] }, ['n1']],
  ['one link of three is broken', 3, { n1: ['n2'], n2: ['n1'] }, []],
  [
    'the port is closed everywhere',
    3,
    { n1: ['n2', 'n3'], n2: ['n1', 'n3'], n3: ['n1', 'n2'] },
    [],
  ],
  ['two halves', 4, { n1: ['n3', 'n4'], n2: ['n3', 'n4'], n3: ['n1', 'n2'], n4: ['n1', 'n2'] }, []],
  ['one of five reaches a node', 5, { n1: ['n5'], n2: ['n5'], n3: ['n5'] }, ['n5']],
]
for (const [name, nodes, links, expected] of partitions) {
  test(`data path: ${name}: ${expected.join() || 'no node'} is Down`, () => {
    const twin = cluster(nodes)
    block(twin, links)
    run(twin, 30_000)
    assert.deepEqual(down(twin), expected)
    const moved = twin.tasks.filter(({ isRunnable: isWanted }) => !isWanted).map(({ node }) => node)
    assert.deepEqual(moved, expected.map(idOf))
  })
}

test('a broken link that is blamed on no node is still shown', () => {
  const twin = cluster(3)
  block(twin, { n1: ['n2'] })
  assert.match(dataPathWarning(twin.view.observed, idOf('n2')) ?? '', /^n1 cannot reach its data/)
  assert.equal(dataPathWarning(twin.view.observed, idOf('n3')), null)
})

test('the reports of a node that is cut off are not shown against the others', () => {
  const twin = cluster(3)
  block(twin, { n1: ['n2', 'n3'], n2: ['n1'], n3: ['n1'] })
  assert.match(dataPathWarning(twin.view.observed, idOf('n1')) ?? '', /^n2, n3 cannot reach/)
  assert.equal(dataPathWarning(twin.view.observed, idOf('n2')), null)
})
