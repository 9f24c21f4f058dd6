import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { TaskSpec } from '#model/docker.ts'
import { explainPending } from '#manager/orchestrator/dry-run/dry-run.ts'
import { FakeCluster, idOf } from '#test/support/fakes/fake-cluster.ts'

/** The spec of a global service. */
const global = (
  template: Partial<TaskSpec> = {},
): { Mode: { Global: {} }; TaskTemplate: TaskSpec } => ({
  Mode: { Global: {} },
  TaskTemplate: { ContainerSpec: { Image: 'agent' }, ...template },
})

/** Two nodes, in zones `a` and `b`. */
function createCluster(): FakeCluster {
  const cluster = new FakeCluster()
  cluster.addNode('n1', { labels: { zone: 'a' } })
  cluster.addNode('n2', { labels: { zone: 'b' } })
  return cluster
}

/** The nodes that have a running task, sorted. */
const nodesOf = (cluster: FakeCluster): string[] =>
  cluster.running.map((task) => String(task.node)).sort()

test('runs one task on every eligible node, including a node that joins later', () => {
  const cluster = createCluster()
  cluster.addService('agent', global())
  cluster.converge()
  assert.deepEqual(nodesOf(cluster), [idOf('n1'), idOf('n2')])
  cluster.addNode('n3')
  cluster.converge()
  assert.deepEqual(nodesOf(cluster), [idOf('n1'), idOf('n2'), idOf('n3')])
  assert.deepEqual(cluster.pass().changes, [])
})

test('stops the task of a node that becomes ineligible, and starts one when it is eligible again', () => {
  const cluster = createCluster()
  cluster.addService('agent', global({ Placement: { Constraints: ['node.labels.zone==a'] } }))
  cluster.converge()
  assert.deepEqual(nodesOf(cluster), [idOf('n1')])
  const relabel = (zone: string): void =>
    cluster.patchNode('n1', (node) => ({ ...node, Spec: { ...node.Spec, Labels: { zone } } }))
  relabel('c')
  cluster.converge()
  assert.deepEqual(nodesOf(cluster), [])
  assert.equal(cluster.tasks[0]?.stopCause, 'not-eligible')
  relabel('a')
  cluster.converge()
  assert.deepEqual(nodesOf(cluster), [idOf('n1')])
})

test('stops the task on a drained node and keeps the one on a paused node', () => {
  const cluster = createCluster()
  cluster.addService('agent', global())
  cluster.converge()
  cluster.setAvailability('n1', 'drain')
  cluster.setAvailability('n2', 'pause')
  cluster.converge()
  assert.deepEqual(nodesOf(cluster), [idOf('n2')])
})

test('keeps the task of a lost node, and updates it once the node returns', () => {
  const cluster = createCluster()
  cluster.addService('agent', global())
  cluster.converge()
  const before = cluster.runnable.map(({ id }) => id)
  const wait = (ms: number): void => {
    cluster.converge()
    cluster.advance(ms)
    cluster.converge()
  }
  cluster.setMember('n1', 'dead')
  wait(3_600_000)
  cluster.setMember('n1', 'alive')
  wait(0)
  assert.deepEqual(
    cluster.tasks.map(({ id, desired }) => [id, desired]),
    before.map((id) => [id, 'running']),
  )
  cluster.setMember('n1', 'dead')
  wait(15_000)
  cluster.setImage('agent', 'v2')
  wait(60_000)
  cluster.setMember('n1', 'alive')
  wait(60_000)
  assert.equal(cluster.service('agent').updateStatus?.State, 'completed')
  assert.deepEqual(
    cluster.runnable.map(({ spec }) => spec.image),
    ['v2', 'v2'],
  )
})

test('deletes the tasks of a removed node', () => {
  const cluster = createCluster()
  cluster.addService('agent', global())
  cluster.converge()
  cluster.remove('node', idOf('n1'))
  cluster.converge()
  assert.deepEqual(
    cluster.tasks.map((task) => task.node),
    [idOf('n2')],
  )
})

test('restarts a terminated task on the same node according to the restart policy', () => {
  const cluster = createCluster()
  cluster.addService('agent', global({ RestartPolicy: { Condition: 'on-failure' } }))
  cluster.converge()
  const [first, second] = cluster.running
  assert.ok(first !== undefined && second !== undefined)
  cluster.report(first, 'complete')
  cluster.report(second, 'failed')
  cluster.pass()
  assert.deepEqual(
    cluster.runnable.map((task) => [task.node, task.desired]),
    [[second.node, 'ready']],
  )
})

test('explains why eligible nodes lack a task, and why no node is eligible', () => {
  const cluster = createCluster()
  const resources = { Reservations: { MemoryBytes: 9 * 2 ** 30 } }
  const big = cluster.addService('big', global({ Resources: resources }))
  const nowhere = cluster.addService(
    'nowhere',
    global({ Placement: { Constraints: ['node.labels.zone==x'] } }),
  )
  const { explanations } = cluster.pass()
  assert.equal(explanations.get(big)?.lines[0]?.text, '2 nodes: insufficient memory')
  assert.match(explanations.get(nowhere)?.lines[0]?.text ?? '', /2 nodes: constraint/)
  assert.deepEqual(explainPending(cluster.view, cluster.service('big')), explanations.get(big))
})
