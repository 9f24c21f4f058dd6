import assert from 'node:assert/strict'
import { test } from 'node:test'
import { asStored } from '#api/server/lookup.ts'
import { countServiceTasks, nodeStatus, taskStatus } from '#api/server/render.ts'
import { summarizeTask } from '#api/watch/summaries.ts'
import type { ServiceSpec } from '#model/docker.ts'
import { FakeCluster, idOf } from '#test/support/fakes/fake-cluster.ts'
import { HomeCluster } from '../homes/home-cluster.ts'

const replicas = (Replicas: number) => ({ Mode: { Replicated: { Replicas } } })

function createCluster(names: readonly string[], spec: Partial<ServiceSpec>): FakeCluster {
  const cluster = new FakeCluster()
  for (const name of names) cluster.addNode(name)
  cluster.addService('web', spec)
  cluster.converge()
  return cluster
}

const runningOn = (cluster: FakeCluster, name: string) =>
  cluster.running.filter(({ node }) => node === idOf(name))

/** Fails the tasks of a node, and waits for the restart delay. */
function failTasks(cluster: FakeCluster, name: string): void {
  for (const task of runningOn(cluster, name)) cluster.report(task, 'failed')
  cluster.converge()
  cluster.advance(10_000)
  cluster.converge()
}

for (const kind of ['full', 'hanging'] as const) {
  test(`a node with a ${kind} disk keeps its tasks, and gets new ones only after it`, () => {
    const cluster = createCluster(['n1', 'n2'], replicas(2))
    const before = runningOn(cluster, 'n2')
    cluster.setDiskFault('n2', kind)
    cluster.scale('web', 4)
    cluster.addService('agent', { Mode: { Global: {} } })
    cluster.converge()
    cluster.advance(3_600_000)
    cluster.converge()
    assert.deepEqual(runningOn(cluster, 'n2'), before)
    assert.equal(runningOn(cluster, 'n1').length, 4)
    cluster.setDiskFault('n2', null)
    cluster.converge()
    assert.equal(runningOn(cluster, 'n2').length, 2)
  })
}

test('a task that a hanging node never started runs elsewhere, without word from that node', () => {
  const cluster = createCluster(['n1', 'n2'], replicas(0))
  cluster.scale('web', 2)
  cluster.pass()
  cluster.advance(15_000)
  cluster.setDiskFault('n2', 'hanging')
  cluster.pass()
  assert.equal(cluster.runnable.filter(({ desired }) => desired === 'ready').length, 1)
  cluster.advance(5000)
  cluster.pass()
  const wanted = cluster.runnable.map(({ node, desired }) => [node, desired])
  assert.deepEqual(wanted, [
    [idOf('n1'), 'running'],
    [idOf('n1'), 'running'],
  ])
})

test('the successor of an unstarted task on a full disk waits for the end of that task', () => {
  const cluster = createCluster(['n1', 'n2'], replicas(0))
  cluster.scale('web', 2)
  cluster.pass()
  cluster.setDiskFault('n2', 'full')
  cluster.pass()
  cluster.advance(60_000)
  cluster.pass()
  assert.equal(cluster.runnable.filter(({ desired }) => desired === 'ready').length, 1)
  cluster.converge()
  assert.equal(runningOn(cluster, 'n1').length, 2)
})

test('a dead task restarts on a full disk only if no other node fits', () => {
  const cluster = createCluster(['n1', 'n2'], replicas(2))
  cluster.setDiskFault('n2', 'full')
  failTasks(cluster, 'n2')
  assert.equal(runningOn(cluster, 'n1').length, 2)
  cluster.setDiskFault('n1', 'full')
  failTasks(cluster, 'n1')
  assert.equal(runningOn(cluster, 'n1').length, 2)
  cluster.scale('web', 3)
  cluster.converge()
  const errors = cluster.runnable.flatMap(({ body }) => body.Status.Err ?? [])
  assert.deepEqual(errors, ['no suitable node (disk full on 2 nodes)'])
})

test('a dead task restarts on the full disk of its home, although other nodes have room', () => {
  const cluster = new HomeCluster()
  cluster.deploy('db')
  const home = ['a', 'b', 'c'].find((name) => runningOn(cluster, name).length === 1) ?? ''
  cluster.setDiskFault(home, 'full')
  failTasks(cluster, home)
  assert.equal(runningOn(cluster, home).length, 1)
  assert.equal(cluster.tasks.length, 2)
})

test('a global task restarts on a full disk but not on a hanging one, and no update stops it', () => {
  const cluster = createCluster(['n1'], { Mode: { Global: {} } })
  cluster.setDiskFault('n1', 'full')
  failTasks(cluster, 'n1')
  cluster.setImage('web', 'new')
  cluster.converge()
  assert.deepEqual(
    cluster.running.map(({ spec }) => spec.image),
    ['nginx'],
  )
  cluster.setDiskFault('n1', 'hanging')
  failTasks(cluster, 'n1')
  assert.equal(cluster.runnable.length, 0)
})

test("a node's status names its disk, and not a firewall", () => {
  const cluster = createCluster(['n1'], replicas(1))
  cluster.setDiskFault('n1', 'full')
  cluster.contacts.set(idOf('n1'), { isFollowing: false, clockAheadMs: 0 })
  cluster.converge()
  const [node] = cluster.catalog.list('node')
  assert.ok(node !== undefined)
  const { State, Message } = nodeStatus(asStored('node', node), cluster.view)
  assert.equal(State, 'ready')
  assert.equal(Message, 'the disk of /data is full, so the node gets no new tasks')
})

test('listings show the end of a task that the leader has not stored', () => {
  const cluster = createCluster(['n1'], replicas(1))
  const [task] = cluster.running
  const [object] = cluster.catalog.list('task')
  const [service] = cluster.catalog.list('service')
  assert.ok(task !== undefined && object !== undefined && service !== undefined)
  cluster.report(task, 'failed')
  const { view } = cluster
  const { State, Err } = taskStatus(asStored('task', object), view)
  assert.deepEqual([State, Err], ['failed', 'task: non-zero exit (1)'])
  assert.equal(summarizeTask(object, view).ExitCode, 1)
  assert.equal(countServiceTasks(asStored('service', service), view).RunningTasks, 0)
})
