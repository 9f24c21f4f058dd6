import assert from 'node:assert/strict'
import { test } from 'node:test'
import { asStored } from '#api/server/lookup.ts'
import { taskStatus } from '#api/server/render.ts'
import { nodeById } from '#model/node.ts'
import type { TaskView } from '#model/task.ts'
import { initialLeaderState } from '#manager/orchestrator/lost-nodes.ts'
import { FakeCluster, idOf } from '#test/support/fakes/fake-cluster.ts'
import { withUnlockKey } from '#model/cluster/cluster.ts'

/** A converged cluster of the nodes `n1`, `n2` … that runs the service `web`. */
function createCluster(nodes: number, replicas: number): FakeCluster {
  const cluster = new FakeCluster()
  for (let at = 1; at <= nodes; at++) cluster.addNode(`n${at}`)
  cluster.addService('web', { Mode: { Replicated: { Replicas: replicas } } })
  cluster.converge()
  assert.equal(cluster.running.length, replicas)
  return cluster
}

const stateOf = (cluster: FakeCluster, name: string): string | undefined =>
  nodeById(cluster.catalog, idOf(name))?.state

function wait(cluster: FakeCluster, ms: number): void {
  cluster.converge()
  cluster.advance(ms)
  cluster.converge()
}

const onFirstNode = (cluster: FakeCluster, service: string): TaskView[] =>
  cluster.runnable.filter(({ node, serviceName }) => node === idOf('n1') && serviceName === service)

function assertReplacedAfter(cluster: FakeCluster, ms: number): void {
  wait(cluster, ms - 1)
  assert.equal(onFirstNode(cluster, 'web').length, 1)
  assert.equal(cluster.lastPass?.requeueAtMs, cluster.nowMs + 1)
  wait(cluster, 1)
  assert.deepEqual(onFirstNode(cluster, 'web'), [])
}

test('marks a dead node down at once, and reschedules its tasks after three heartbeats', () => {
  const cluster = createCluster(3, 3)
  cluster.setMember('n1', 'dead')
  const { requeueAtMs } = cluster.pass()
  assert.equal(stateOf(cluster, 'n1'), 'down')
  assert.equal(requeueAtMs, cluster.nowMs + 15_000)
  cluster.advance(14_999)
  cluster.pass()
  assert.ok(cluster.runnable.some((task) => task.node === idOf('n1')))
  cluster.advance(1)
  cluster.converge()
  assert.equal(cluster.runnable.length, 3)
  assert.ok(
    cluster.runnable.every((task) => task.node !== idOf('n1') && task.desired === 'running'),
  )
  assert.equal(cluster.tasks.find((task) => task.node === idOf('n1'))?.stopCause, 'node-lost')
})

test('a suspect node keeps its tasks and gets no new ones', () => {
  const cluster = createCluster(2, 2)
  cluster.setMember('n1', 'suspect')
  cluster.advance(60_000)
  cluster.scale('web', 4)
  cluster.converge()
  assert.equal(stateOf(cluster, 'n1'), 'ready')
  assert.equal(cluster.runnable.filter((task) => task.node === idOf('n1')).length, 1)
})

for (const cause of ['data path', 'left'] as const) {
  test(`waits thirty seconds for a node that left or still serves: ${cause}`, () => {
    const cluster = createCluster(3, 3)
    cluster.setMember('n1', cause === 'left' ? 'left' : 'dead')
    cluster.dataPath.set(idOf('n1'), cause === 'data path')
    cluster.pass()
    cluster.advance(29_999)
    assert.deepEqual(cluster.pass().changes, [])
    cluster.advance(1)
    cluster.converge()
    assert.ok(cluster.runnable.every((task) => task.node !== idOf('n1')))
    assert.equal(cluster.running.length, 3)
  })
}

test('counts the silence of a dead daemon from when its data path fails too', () => {
  const cluster = createCluster(3, 3)
  cluster.setMember('n1', 'dead')
  cluster.dataPath.set(idOf('n1'), true)
  wait(cluster, 20_000)
  cluster.dataPath.set(idOf('n1'), false)
  assertReplacedAfter(cluster, 15_000)
})

test('the wait follows --dispatcher-heartbeat', () => {
  const cluster = createCluster(3, 3)
  cluster.updateSwarm({ Dispatcher: { HeartbeatPeriod: 60e9 } })
  cluster.setMember('n1', 'dead')
  assertReplacedAfter(cluster, 180_000)
})

for (const [value, waitMs] of [
  ['3s', 3000],
  ['5m', 300_000],
] as const) {
  test(`mesh.reschedule=${value} sets the wait of its own service only`, () => {
    const cluster = createCluster(3, 3)
    cluster.patchSpec('web', { Labels: { 'mesh.reschedule': value } })
    cluster.addService('other', { Mode: { Replicated: { Replicas: 3 } } })
    cluster.converge()
    cluster.setMember('n1', 'dead')
    assertReplacedAfter(cluster, waitMs)
    assert.equal(onFirstNode(cluster, 'other').length, waitMs < 15_000 ? 1 : 0)
  })
}

test('with mesh.reschedule=none, not even an update starts a task beside the lost one', () => {
  const cluster = createCluster(1, 1)
  cluster.patchSpec('web', { Labels: { 'mesh.reschedule': 'none' } })
  cluster.addNode('n2')
  cluster.setMember('n1', 'dead')
  wait(cluster, 3_600_000)
  assert.equal(cluster.tasks.length, 1)
  cluster.setImage('web', 'v2')
  wait(cluster, 60_000)
  assert.equal(cluster.running.length, 0)
  cluster.remove('node', idOf('n1'))
  cluster.converge()
  assert.equal(cluster.running[0]?.node, idOf('n2'))
})

test('a manager under autolock keeps its tasks for ten minutes while its data path answers', () => {
  const cluster = createCluster(3, 3)
  cluster.patchCluster((body) => withUnlockKey(body, 'key'))
  cluster.patchNode('n1', (node) => ({ ...node, Spec: { ...node.Spec, Role: 'manager' } }))
  cluster.setMember('n1', 'left')
  cluster.dataPath.set(idOf('n1'), true)
  assertReplacedAfter(cluster, 600_000)
})

test('a task that fits nowhere else is kept, and its pending successor is dropped', () => {
  const cluster = createCluster(1, 1)
  const [task] = cluster.tasks
  cluster.setMember('n1', 'dead')
  wait(cluster, 3_600_000)
  assert.deepEqual(cluster.runnable.map(({ state }) => state).toSorted(), ['pending', 'running'])
  cluster.setMember('n1', 'alive')
  cluster.converge()
  assert.deepEqual(
    cluster.tasks.map(({ id, body }) => [id, body]),
    [[task?.id, task?.body]],
  )
})

/** Loses n1 with the only task, whose successor on n2 is assigned but does not run yet. */
function withStartingSuccessor(): { cluster: FakeCluster; old: TaskView; successor: TaskView } {
  const cluster = createCluster(1, 1)
  cluster.addNode('n2')
  cluster.setMember('n1', 'dead')
  cluster.pass()
  cluster.advance(15_000)
  cluster.pass()
  const [old = assert.fail(), successor = assert.fail()] = cluster.runnable
  assert.deepEqual([successor.node, successor.desired], [idOf('n2'), 'running'])
  return { cluster, old, successor }
}

test('a task whose successor is still starting is kept when its node returns', () => {
  const { cluster, old, successor } = withStartingSuccessor()
  cluster.setMember('n1', 'alive')
  cluster.converge()
  assert.deepEqual(
    cluster.runnable.map(({ id }) => id),
    [old.id],
  )
  assert.equal(cluster.task(successor.id)?.stopCause, 'superseded')
})

test('a successor goes on under a new leader, and until the returned node confirms its task', () => {
  const { cluster, old, successor } = withStartingSuccessor()
  cluster.leaderState = initialLeaderState
  assert.deepEqual(cluster.pass().changes, [])
  const { node, record } = cluster.records.get(old.id) ?? assert.fail()
  cluster.records.set(old.id, { node, record: { ...record, isUnconfirmed: true } })
  cluster.setMember('n1', 'alive')
  cluster.pass()
  cluster.report(old, 'failed')
  cluster.converge()
  assert.deepEqual(
    cluster.running.map(({ id }) => id),
    [successor.id],
  )
})

test('a lost node that returns stops the tasks that were rescheduled', () => {
  const cluster = createCluster(3, 3)
  cluster.setMember('n1', 'dead')
  cluster.pass()
  cluster.advance(15_000)
  cluster.converge()
  const moved = cluster.tasks.find((task) => task.node === idOf('n1'))
  assert.equal(moved?.state, 'running', 'its termination has not been reported')
  cluster.setMember('n1', 'alive')
  cluster.converge()
  assert.equal(stateOf(cluster, 'n1'), 'ready')
  assert.equal(cluster.tasks.find((task) => task.id === moved?.id)?.state, 'shutdown')
  assert.equal(cluster.running.length, 3)
})

test('a node that comes back in time keeps its tasks', () => {
  const cluster = createCluster(3, 3)
  const before = cluster.tasks.map(({ id }) => id)
  cluster.setMember('n1', 'dead')
  cluster.pass()
  cluster.advance(14_000)
  cluster.pass()
  cluster.setMember('n1', 'alive')
  cluster.converge()
  cluster.advance(60_000)
  cluster.converge()
  assert.deepEqual(
    cluster.tasks.map(({ id }) => id),
    before,
  )
})

test('evicts at most a quarter of the nodes per minute', () => {
  const cluster = createCluster(8, 8)
  for (const name of ['n1', 'n2', 'n3']) cluster.setMember(name, 'dead')
  cluster.pass()
  cluster.advance(15_000)
  const { requeueAtMs } = cluster.pass()
  cluster.converge()
  const lostOf = (): number =>
    ['n1', 'n2', 'n3'].filter((name) => !cluster.runnable.some((task) => task.node === idOf(name)))
      .length
  assert.equal(lostOf(), 2)
  assert.equal(requeueAtMs, cluster.nowMs + 60_000)
  cluster.advance(60_000)
  cluster.converge()
  assert.equal(lostOf(), 3)
  assert.equal(cluster.running.length, 8)
})

test('orphans and replaces the tasks of a removed node at once', () => {
  const cluster = createCluster(2, 2)
  cluster.remove('node', idOf('n1'))
  cluster.members.delete(idOf('n1'))
  cluster.converge()
  assert.equal(cluster.running.length, 2)
  assert.ok(cluster.runnable.every((task) => task.node === idOf('n2')))
  assert.equal(cluster.tasks.find((task) => task.node === idOf('n1'))?.state, 'orphaned')
})

test('waits ten seconds for an unseen node, because the cluster may be starting', () => {
  const cluster = createCluster(3, 3)
  cluster.members.delete(idOf('n1'))
  assert.equal(cluster.pass().requeueAtMs, cluster.nowMs + 10_000)
  assert.equal(stateOf(cluster, 'n1'), 'ready')
  cluster.advance(10_000)
  cluster.converge()
  assert.equal(stateOf(cluster, 'n1'), 'down')
  wait(cluster, 5000)
  assert.equal(cluster.running.filter((task) => task.node !== idOf('n1')).length, 3)
})

test('deletes the tasks of a removed service on a dead node once the node is lost', () => {
  const cluster = createCluster(2, 2)
  cluster.setMember('n1', 'dead')
  cluster.remove('service', 'serviceweb'.padEnd(25, '0'))
  cluster.converge()
  assert.equal(cluster.tasks.length, 1)
  cluster.advance(15_000)
  cluster.converge()
  assert.deepEqual(cluster.tasks, [])
})

test('stores the description and the engine message that a node reports', () => {
  const cluster = createCluster(1, 1)
  const record = cluster.nodeRecords.get(idOf('n1'))
  assert.ok(record !== undefined)
  const description = { ...record.description, Hostname: 'renamed' }
  cluster.nodeRecords.set(idOf('n1'), {
    ...record,
    description,
    engineReady: false,
    message: 'gone',
  })
  cluster.pass()
  const node = nodeById(cluster.catalog, idOf('n1'))
  assert.equal(node?.hostname, 'renamed')
  assert.equal(node?.message, 'the container engine does not respond: "gone"')
  assert.deepEqual(cluster.pass().changes, [])
})

test('stores the new addresses of a node that moved', () => {
  const cluster = createCluster(1, 1)
  const member = cluster.members.get(idOf('n1'))
  assert.ok(member !== undefined)
  const meta = {
    ...member.meta,
    controlAddress: '10.9.9.9:2377',
    gossipAddress: '10.9.9.9:7946',
    dataPathAddress: '10.9.9.9:4789',
  }
  cluster.members.set(idOf('n1'), { ...member, meta })
  cluster.converge()
  const node = nodeById(cluster.catalog, idOf('n1'))
  assert.deepEqual([node?.address, node?.mesh.ControlAddress], ['10.9.9.9', '10.9.9.9:2377'])
  assert.equal(node?.mesh.DataPathAddress, '10.9.9.9:4789')
})

test('a task that was replaced says that its node was lost', () => {
  const cluster = createCluster(2, 2)
  cluster.setMember('n1', 'dead')
  wait(cluster, 15_000)
  const tasks = cluster.catalog.list('task').map((object) => asStored('task', object))
  const errors = tasks.map((task) => [task.body.DesiredState, taskStatus(task, cluster.view).Err])
  assert.deepEqual(
    errors.filter(([, error]) => error !== undefined),
    [['shutdown', 'its node was lost']],
  )
})
