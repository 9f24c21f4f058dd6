import assert from 'node:assert/strict'
import { test } from 'node:test'
import { nodeById, nodesOf } from '#model/node.ts'
import type { NodeRecord } from '#model/observed.ts'
import { refusedNameOf } from '#model/cluster/node-names.ts'
import { initialLeaderState } from '#manager/orchestrator/lost-nodes.ts'
import { dataPathWarning } from '#manager/orchestrator/node-health.ts'
import { FakeCluster, idOf } from '#test/support/fakes/fake-cluster.ts'

/** One task of `web` on each node. The first is the manager. */
function createCluster(nodes: number): FakeCluster {
  const cluster = new FakeCluster()
  for (let at = 1; at <= nodes; at++) cluster.addNode(`n${at}`, at === 1 ? { role: 'manager' } : {})
  cluster.addService('web', { Mode: { Replicated: { Replicas: nodes } } })
  cluster.converge()
  return cluster
}

/** Changes fields of the record that a node publishes. */
function report(cluster: FakeCluster, name: string, fields: Partial<NodeRecord>): void {
  const record = cluster.nodeRecords.get(idOf(name))
  assert.ok(record !== undefined)
  cluster.nodeRecords.set(idOf(name), { ...record, ...fields })
}

/** Makes each node report the peers that it cannot reach. */
function block(cluster: FakeCluster, links: Readonly<Record<string, readonly string[]>>): void {
  for (const [name, peers] of Object.entries(links)) {
    report(cluster, name, { unreachablePeers: peers.map(idOf) })
  }
}

/** Converges, advances the clock, and converges again. */
function run(cluster: FakeCluster, ms: number): void {
  cluster.converge()
  cluster.advance(ms)
  cluster.converge()
}

const engineDown = { engineReady: false, message: 'ENOENT' }
const engineUp = { engineReady: true, message: '' }

const down = (cluster: FakeCluster): string[] =>
  nodesOf(cluster.catalog).flatMap(({ state, name }) => (state === 'down' ? [name] : []))
const tasksOn = (cluster: FakeCluster, name: string): number =>
  cluster.runnable.filter(({ node }) => node === idOf(name)).length

const faults: readonly [string, (cluster: FakeCluster) => void, RegExp][] = [
  ['engine does not respond', (cluster) => report(cluster, 'n2', engineDown), /engine .* "ENOENT"/],
  ['ingress does not run', (cluster) => report(cluster, 'n2', { ingressReady: false }), /ingress/],
  [
    'data path is unreachable',
    (cluster) => block(cluster, { n1: ['n2'], n3: ['n2'] }),
    /cannot reach its data path 10.0.0.2:4789\/tcp: check firewall/,
  ],
  [
    'data path port is taken',
    (cluster) => {
      block(cluster, { n1: ['n2'], n3: ['n2'] })
      report(cluster, 'n2', { portConflicts: { 4789: 'another program listens there' } })
    },
    /4789\/tcp: "another program listens there"/,
  ],
]
for (const [name, inject, reason] of faults) {
  test(`a node whose ${name} is Down after 30 s, and its tasks are replaced`, () => {
    const cluster = createCluster(3)
    const healthy = new Map(cluster.nodeRecords)
    inject(cluster)
    assert.equal(cluster.pass().requeueAtMs, cluster.nowMs + 30_000)
    run(cluster, 29_999)
    assert.deepEqual([down(cluster), tasksOn(cluster, 'n2')], [[], 1])
    run(cluster, 1)
    assert.deepEqual(
      [down(cluster), tasksOn(cluster, 'n2'), cluster.running.length],
      [['n2'], 0, 3],
    )
    assert.match(nodeById(cluster.catalog, idOf('n2'))?.message ?? '', reason)
    cluster.scale('web', 6)
    cluster.converge()
    assert.equal(tasksOn(cluster, 'n2'), 0)

    for (const [node, record] of healthy) cluster.nodeRecords.set(node, record)
    cluster.scale('web', 7)
    cluster.converge()
    assert.deepEqual([down(cluster), tasksOn(cluster, 'n2')], [[], 1])
  })
}

test('short engine restarts do not add up', () => {
  const cluster = createCluster(2)
  for (let round = 0; round < 3; round++) {
    report(cluster, 'n2', engineDown)
    run(cluster, 20_000)
    report(cluster, 'n2', engineUp)
    cluster.converge()
  }
  assert.deepEqual([down(cluster), tasksOn(cluster, 'n2')], [[], 1])
})

test('a restart of the daemon does not reset the timer of a dead engine', () => {
  const cluster = createCluster(2)
  report(cluster, 'n2', engineDown)
  run(cluster, 20_000)
  cluster.setMember('n2', 'left')
  run(cluster, 10_000)
  cluster.setMember('n2', 'alive')
  cluster.converge()
  assert.deepEqual([down(cluster), tasksOn(cluster, 'n2')], [['n2'], 0])
})

test('a slow graceful shutdown does not make a node unhealthy', () => {
  const cluster = createCluster(2)
  report(cluster, 'n2', { engineReady: false, phase: 'stopping' })
  run(cluster, 60_000)
  assert.deepEqual([down(cluster), tasksOn(cluster, 'n2')], [[], 1])
})

test('a new leader keeps an unhealthy node Down', () => {
  const cluster = createCluster(2)
  report(cluster, 'n2', engineDown)
  run(cluster, 30_000)
  cluster.leaderState = initialLeaderState
  assert.deepEqual(cluster.pass().changes, [])
  assert.deepEqual(down(cluster), ['n2'])
})

test('unhealthy nodes share the rate limit of dead ones', () => {
  const cluster = createCluster(4)
  report(cluster, 'n2', engineDown)
  report(cluster, 'n3', engineDown)
  run(cluster, 30_000)
  assert.deepEqual(
    [down(cluster), tasksOn(cluster, 'n2') + tasksOn(cluster, 'n3')],
    [['n2', 'n3'], 1],
  )
  run(cluster, 60_000)
  assert.equal(tasksOn(cluster, 'n2') + tasksOn(cluster, 'n3'), 0)
})

test('the only node is Down and keeps its task until another node can take it', () => {
  const cluster = createCluster(1)
  report(cluster, 'n1', engineDown)
  run(cluster, 30_000)
  assert.deepEqual([down(cluster), tasksOn(cluster, 'n1')], [['n1'], 1])
  cluster.addNode('n2')
  cluster.converge()
  assert.deepEqual([tasksOn(cluster, 'n1'), tasksOn(cluster, 'n2')], [0, 1])
})

test('global and pinned tasks stay on an unhealthy node', () => {
  const cluster = createCluster(2)
  const Placement = { Constraints: ['node.hostname==n2'] }
  cluster.addService('db', { TaskTemplate: { ContainerSpec: { Image: 'db' }, Placement } })
  cluster.addService('agent', { Mode: { Global: {} } })
  cluster.converge()
  report(cluster, 'n2', engineDown)
  run(cluster, 30_000)
  const kept = cluster.running.filter(({ node }) => node === idOf('n2'))
  assert.deepEqual(kept.map(({ serviceName }) => serviceName).sort(), ['agent', 'db'])
})

const partitions: readonly [string, number, Record<string, string[]>, string[]][] = [
  ['one of two does not accept', 2, { n1: ['n2'] }, ['n2']],
  ['the worker of two reports the manager', 2, { n2: ['n1'] }, []],
  ['both workers report the manager', 3, { n2: ['n1'], n3: ['n1'] }, ['n1']],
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
    const cluster = createCluster(nodes)
    block(cluster, links)
    run(cluster, 30_000)
    assert.deepEqual(down(cluster), expected)
    const moved = cluster.tasks.filter(({ isRunnable }) => !isRunnable).map(({ node }) => node)
    assert.deepEqual(moved, expected.map(idOf))
  })
}

/** A manager, and three outbound-only workers. */
function createHomes(): FakeCluster {
  const cluster = createCluster(4)
  for (const name of ['n2', 'n3', 'n4']) {
    cluster.patchNode(name, (node) => ({ ...node, Mesh: { ...node.Mesh, OutboundOnly: true } }))
  }
  return cluster
}

test('a fault of the only relay does not make a worker in another home Down', () => {
  const cluster = createHomes()
  report(cluster, 'n1', { ingressReady: false })
  block(cluster, { n2: ['n1', 'n4'], n3: ['n1', 'n4'], n4: ['n1', 'n2', 'n3'] })
  run(cluster, 30_000)
  assert.deepEqual(down(cluster), ['n1'])
  assert.match(dataPathWarning(cluster.view, idOf('n4')) ?? '', /log of n1 why the ingress/)
})

test("an outbound-only worker that alone reaches no manager is Down, with the manager's address", () => {
  const cluster = createHomes()
  block(cluster, { n1: ['n4'], n2: ['n4'], n3: ['n4'], n4: ['n1', 'n2', 'n3'] })
  const reason = /^it cannot dial n1 at [\d.]+:4789\/tcp: open that port/
  assert.match(dataPathWarning(cluster.view, idOf('n4')) ?? '', reason)
  assert.equal(dataPathWarning(cluster.view, idOf('n2')), null)
  run(cluster, 30_000)
  assert.deepEqual(down(cluster), ['n4'])
  assert.match(nodeById(cluster.catalog, idOf('n4'))?.message ?? '', reason)
})

test('a broken link that is blamed on no node is still shown', () => {
  const cluster = createCluster(3)
  block(cluster, { n1: ['n2'] })
  assert.match(dataPathWarning(cluster.view, idOf('n2')) ?? '', /^n1 cannot reach its data/)
  assert.equal(dataPathWarning(cluster.view, idOf('n3')), null)
})

test('the reports of a node that is cut off are not shown against the others', () => {
  const cluster = createCluster(3)
  block(cluster, { n1: ['n2', 'n3'], n2: ['n1'], n3: ['n1'] })
  assert.match(dataPathWarning(cluster.view, idOf('n1')) ?? '', /^n2, n3 cannot reach/)
  assert.equal(dataPathWarning(cluster.view, idOf('n2')), null)
})

test('a node is not renamed to the name of another, and gets none of its pinned tasks', () => {
  const cluster = createCluster(3)
  const Placement = { Constraints: ['node.hostname==n1'] }
  const TaskTemplate = { ContainerSpec: { Image: 'db' }, Placement }
  cluster.addService('db', { Mode: { Global: {} }, TaskTemplate })
  const rename = (names: Readonly<Record<string, string>>): string[] => {
    for (const [name, Hostname] of Object.entries(names)) {
      const description = cluster.nodeRecords.get(idOf(name))?.description
      assert.ok(description !== undefined)
      report(cluster, name, { description: { ...description, Hostname } })
    }
    cluster.converge()
    return nodesOf(cluster.catalog).map(({ hostname }) => hostname)
  }
  assert.deepEqual(rename({ n2: 'N1' }), ['n1', 'n2', 'n3'])
  assert.deepEqual([tasksOn(cluster, 'n1'), tasksOn(cluster, 'n2')], [2, 1])
  assert.equal(refusedNameOf(cluster.view, idOf('n2')), 'N1')
  assert.deepEqual(rename({ n2: 'free', n3: 'free' }), ['n1', 'free', 'n3'])
  cluster.remove('node', idOf('n2'))
  assert.deepEqual(rename({}), ['n1', 'free'])
  assert.equal(refusedNameOf(cluster.view, idOf('n3')), undefined)
})

test('a node that joined under a name in use keeps it', () => {
  const cluster = createCluster(2)
  const description = cluster.nodeRecords.get(idOf('n1'))?.description
  assert.ok(description !== undefined)
  cluster.patchNode('n2', (node) => ({ ...node, Description: description }))
  report(cluster, 'n2', { description })
  cluster.converge()
  assert.equal(nodeById(cluster.catalog, idOf('n2'))?.hostname, 'n1')
  assert.equal(refusedNameOf(cluster.view, idOf('n2')), undefined)
})

test("a node's IP address becomes that of another only once the other has moved or died", () => {
  const cluster = new FakeCluster()
  for (const name of ['a', 'bb', 'ccc']) cluster.addNode(name)
  const move = (hosts: Readonly<Record<string, string>>): string[] => {
    for (const [name, host] of Object.entries(hosts)) {
      const member = cluster.members.get(idOf(name)) ?? assert.fail()
      const meta = { ...member.meta, controlAddress: `10.0.0.${host}:2377` }
      cluster.members.set(member.id, { ...member, meta })
    }
    cluster.converge()
    return nodesOf(cluster.catalog).map(({ address }) => address.slice('10.0.0.'.length))
  }
  assert.deepEqual(move({ bb: '1' }), ['1', '2', '3'])
  assert.deepEqual(move({ a: '2' }), ['2', '1', '3'])
  cluster.setMember('a', 'dead')
  assert.deepEqual(move({ ccc: '2' }), ['2', '1', '2'])
})
