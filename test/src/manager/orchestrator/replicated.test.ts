import assert from 'node:assert/strict'
import { test } from 'node:test'
import { FakeCluster, idOf } from '#test/support/fakes/fake-cluster.ts'

function threeNodes(seed = 1): FakeCluster {
  const cluster = new FakeCluster(seed)
  for (const name of ['n1', 'n2', 'n3']) cluster.addNode(name)
  return cluster
}

const replicas = (count: number): { Mode: { Replicated: { Replicas: number } } } => ({
  Mode: { Replicated: { Replicas: count } },
})

/** The slots of the runnable tasks, sorted. */
const slotsOf = (cluster: FakeCluster): number[] =>
  cluster.runnable.map((task) => task.slot).sort((left, right) => left - right)

test('creates slots 1 to N for a new service, and assigns them in the same pass', () => {
  const cluster = threeNodes()
  cluster.addService('web', replicas(5))
  cluster.pass()
  assert.deepEqual(slotsOf(cluster), [1, 2, 3, 4, 5])
  for (const task of cluster.tasks) {
    assert.equal(task.state, 'assigned')
    assert.equal(task.desired, 'running')
    assert.ok(task.node !== null)
    assert.ok(task.generation > 0 && task.generation <= cluster.catalog.index)
  }
})

test('spreads five tasks evenly over three nodes', () => {
  for (let seed = 1; seed <= 20; seed++) {
    const cluster = threeNodes(seed)
    cluster.addService('web', replicas(5))
    cluster.converge()
    const counts = ['n1', 'n2', 'n3'].map(
      (name) => cluster.runnable.filter((task) => task.node === idOf(name)).length,
    )
    assert.deepEqual(
      counts.sort((left, right) => left - right),
      [1, 2, 2],
      `seed ${seed}`,
    )
  }
})

test('copies the task status that nodes report, and then changes nothing', () => {
  const cluster = threeNodes()
  cluster.addService('web', replicas(2))
  cluster.converge()
  assert.equal(cluster.running.length, 2)
  assert.equal(cluster.running[0]?.body.Status.ContainerStatus?.PID, 42)
  assert.deepEqual(cluster.pass().changes, [])
})

test('ignores a record from another node, of another generation, or with an earlier state', () => {
  const cluster = threeNodes()
  cluster.addService('web', replicas(1))
  cluster.converge()
  const [task] = cluster.tasks
  assert.ok(task?.node)
  const known = cluster.records.get(task.id)
  assert.ok(known !== undefined)
  const otherNode = ['n1', 'n2', 'n3'].map(idOf).find((id) => id !== task.node) ?? task.node
  const failed = { ...known.record, state: 'failed' } as const
  cluster.records.set(task.id, { node: otherNode, record: failed })
  assert.deepEqual(cluster.pass().changes, [])
  const other = { ...failed, generation: task.generation + 1 }
  cluster.records.set(task.id, { node: task.node, record: other })
  assert.deepEqual(cluster.pass().changes, [])
  cluster.records.set(task.id, { node: task.node, record: { ...known.record, state: 'starting' } })
  assert.deepEqual(cluster.pass().changes, [])
})

test('scales down evenly across nodes, and reuses the freed slots', () => {
  for (let seed = 1; seed <= 20; seed++) {
    const cluster = threeNodes(seed)
    cluster.addService('web', replicas(7))
    cluster.converge()
    cluster.scale('web', 3)
    cluster.converge()
    const nodes = new Set(cluster.runnable.map((task) => task.node))
    assert.equal(nodes.size, 3, `one stays on every node, seed ${seed}`)
    assert.equal(cluster.tasks.length, 3, 'removed tasks are deleted once they have stopped')
    cluster.scale('web', 5)
    cluster.converge()
    assert.deepEqual(slotsOf(cluster), [1, 2, 3, 4, 5])
  }
})

test('removes a slot of the fullest node rather than the newest slot', () => {
  const cluster = new FakeCluster()
  cluster.addNode('n1')
  cluster.addService('web', replicas(3))
  cluster.converge()
  cluster.addNode('n2')
  cluster.scale('web', 4)
  cluster.converge()
  cluster.scale('web', 3)
  cluster.converge()
  assert.deepEqual(slotsOf(cluster), [1, 2, 4])
})

test('scales down evenly across the branches of a spread preference', () => {
  const cluster = new FakeCluster()
  for (const [name, dc] of Object.entries({ n1: 'east', n2: 'east', n3: 'west' })) {
    cluster.addNode(name, { labels: { dc } })
  }
  const Placement = { Preferences: [{ Spread: { SpreadDescriptor: 'node.labels.dc' } }] }
  const TaskTemplate = { ContainerSpec: { Image: 'v1' }, Placement }
  cluster.addService('web', { ...replicas(8), TaskTemplate })
  cluster.converge()
  const inWest = () => cluster.runnable.filter(({ node }) => node === idOf('n3')).length
  for (const count of [6, 4, 2]) {
    cluster.scale('web', count)
    cluster.converge()
    assert.deepEqual([cluster.runnable.length, inWest()], [count, count / 2])
  }
})

test('removes the highest of otherwise equal slots', () => {
  const cluster = new FakeCluster()
  cluster.addNode('n1')
  cluster.addService('web', replicas(4))
  cluster.converge()
  cluster.scale('web', 2)
  cluster.converge()
  assert.deepEqual(slotsOf(cluster), [1, 2])
})

test('removes tasks that are not running before running ones', () => {
  const cluster = threeNodes()
  cluster.addService('web', replicas(3))
  cluster.pass()
  const [first, ...others] = cluster.tasks
  for (const task of others) cluster.report(task, 'running')
  cluster.pass()
  cluster.scale('web', 2)
  cluster.pass()
  assert.ok(first !== undefined)
  assert.equal(cluster.task(first.id)?.desired, 'remove')
  assert.equal(cluster.running.length, 2)
})

test('scaling to zero and removing the service each leave no task', () => {
  const cluster = threeNodes()
  const id = cluster.addService('web', replicas(3))
  cluster.converge()
  cluster.scale('web', 0)
  cluster.converge()
  assert.equal(cluster.tasks.length, 0)
  cluster.scale('web', 3)
  cluster.converge()
  cluster.remove('service', id)
  cluster.pass()
  assert.ok(cluster.tasks.every((task) => task.desired === 'remove'))
  cluster.converge()
  assert.equal(cluster.tasks.length, 0)
})

test('deletes an unassigned task at once when its service is removed', () => {
  const cluster = new FakeCluster()
  const id = cluster.addService('web')
  cluster.pass()
  assert.equal(cluster.tasks[0]?.state, 'pending')
  cluster.remove('service', id)
  cluster.pass()
  assert.equal(cluster.tasks.length, 0)
})

test('a pass proposes a bounded number of changes, and the next ones do the rest', () => {
  const cluster = threeNodes()
  cluster.addService('web', replicas(1200))
  assert.equal(cluster.pass().changes.length, 500)
  cluster.converge()
  assert.equal(cluster.running.length, 1200)
  assert.equal(new Set(cluster.runnable.map((task) => task.slot)).size, 1200)
  cluster.scale('web', 1)
  cluster.converge()
  assert.equal(cluster.tasks.length, 1)
})

test('keeps the running task of two in one slot, and stops the other', () => {
  const cluster = threeNodes()
  cluster.addService('web', replicas(1))
  cluster.converge()
  const [task] = cluster.tasks
  assert.ok(task !== undefined)
  const body = { ...task.body, Status: { ...task.body.Status, State: 'assigned' as const } }
  const object = {
    kind: 'task',
    id: idOf('duplicate'),
    claims: [],
    body: JSON.parse(JSON.stringify(body)),
  }
  cluster.apply([{ kind: 'create', object }])
  cluster.converge()
  assert.deepEqual(
    cluster.runnable.map(({ id }) => id),
    [task.id],
  )
  assert.equal(cluster.tasks.find(({ id }) => id === idOf('duplicate'))?.stopCause, 'superseded')
})
