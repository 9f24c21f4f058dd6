import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { ServiceSpec } from '#model/docker.ts'
import { FakeCluster, idOf } from '#test/support/fakes/fake-cluster.ts'

/** A converged cluster with the service `web` on its only node, `n1`. */
function onOneNode(spec: Partial<ServiceSpec> = {}): FakeCluster {
  const cluster = new FakeCluster()
  cluster.addNode('n1')
  cluster.addService('web', spec)
  cluster.converge()
  return cluster
}

/** Runs one pass after `waitMs`, and lists the nodes of the runnable tasks. */
function nodesAfter(cluster: FakeCluster, waitMs: number): string[] {
  cluster.advance(waitMs)
  cluster.pass()
  return cluster.runnable.map((task) => String(task.node)).toSorted()
}

test('stops a task on a drained node once its successor runs elsewhere', () => {
  const cluster = onOneNode()
  cluster.addNode('n2')
  cluster.setAvailability('n1', 'drain')
  cluster.pass()
  assert.equal(cluster.runnable.length, 2, 'the successor starts while the old one serves')
  const successor = cluster.runnable.find((task) => task.node === idOf('n2'))
  assert.equal(successor?.slot, 1)
  cluster.pass()
  assert.equal(cluster.runnable.length, 2)
  cluster.converge()
  assert.deepEqual(
    cluster.runnable.map(({ id }) => id),
    [successor?.id],
  )
  assert.equal(cluster.tasks.find((task) => task.node === idOf('n1'))?.stopCause, 'node-drained')
})

test('never has two runnable tasks in a slot when draining a stop-first service', () => {
  const cluster = onOneNode({ UpdateConfig: { Order: 'stop-first', Parallelism: 1 } })
  cluster.addNode('n2')
  cluster.setAvailability('n1', 'drain')
  cluster.pass()
  assert.deepEqual(
    cluster.runnable.map((task) => task.node),
    [idOf('n2')],
  )
})

test('empties a drained node after a minute even if no other node can take its tasks', () => {
  const cluster = onOneNode()
  cluster.setAvailability('n1', 'drain')
  cluster.converge()
  assert.equal(cluster.running.length, 1)
  cluster.advance(60_000)
  cluster.converge()
  assert.equal(cluster.running.length, 0)
  assert.deepEqual(
    cluster.runnable.map((task) => task.state),
    ['pending'],
  )
})

test('a task of a drained node waits for a slow successor until the update deadline', () => {
  const cluster = onOneNode({ Labels: { 'mesh.update.deadline': '5m' } })
  cluster.addNode('n2')
  cluster.setAvailability('n1', 'drain')
  assert.deepEqual(nodesAfter(cluster, 0), [idOf('n1'), idOf('n2')])
  assert.deepEqual(nodesAfter(cluster, 299_000), [idOf('n1'), idOf('n2')])
  assert.deepEqual(nodesAfter(cluster, 1000), [idOf('n2')])
})

test('restarts a failed successor after the restart delay, and keeps the drained task', () => {
  const cluster = onOneNode()
  cluster.addNode('n2')
  cluster.setAvailability('n1', 'drain')
  cluster.pass()
  const successor = cluster.runnable.find((task) => task.node === idOf('n2'))
  assert.ok(successor !== undefined)
  cluster.report(successor, 'failed')
  cluster.pass()
  const second = cluster.runnable.find((task) => task.node === idOf('n2'))
  assert.equal(second?.desired, 'ready')
  assert.ok(cluster.runnable.some((task) => task.node === idOf('n1')))
})

for (const failures of [0, 2]) {
  test(`a drain gets its full wait after a cancelled drain with ${failures} failed successors`, () => {
    const cluster = onOneNode()
    const failSuccessor = (): void => {
      const successor = cluster.runnable.find((task) => task.node === idOf('n2'))
      cluster.report(successor ?? assert.fail('the slot has no successor'), 'failed')
      nodesAfter(cluster, 10_000)
    }

    cluster.addNode('n2')
    cluster.setAvailability('n1', 'drain')
    nodesAfter(cluster, 1000)
    for (let count = 0; count < failures; count++) failSuccessor()
    cluster.setAvailability('n1', 'active')
    assert.deepEqual(nodesAfter(cluster, 0), [idOf('n1')])
    cluster.converge()

    cluster.setAvailability('n1', 'drain')
    assert.deepEqual(nodesAfter(cluster, 120_000), [idOf('n1'), idOf('n2')])
    failSuccessor()
    assert.deepEqual(nodesAfter(cluster, 49_000), [idOf('n1'), idOf('n2')])
    assert.deepEqual(nodesAfter(cluster, 1000), [idOf('n2')])
  })
}

test('a paused node keeps its tasks and gets no new ones', () => {
  const cluster = onOneNode()
  cluster.setAvailability('n1', 'pause')
  cluster.scale('web', 2)
  cluster.converge()
  assert.equal(cluster.running.length, 1)
  const waiting = cluster.runnable.find((task) => task.state === 'pending')
  assert.equal(waiting?.body.Status.Err, 'no suitable node (paused on 1 node)')
})
