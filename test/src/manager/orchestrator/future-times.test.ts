import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { ServiceSpec } from '#model/docker.ts'
import { FakeCluster } from '#test/support/fakes/fake-cluster.ts'

const monthMs = 30 * 24 * 3_600_000

function start(spec: Partial<ServiceSpec> = {}): FakeCluster {
  const cluster = new FakeCluster()
  for (const name of ['n1', 'n2']) cluster.addNode(name)
  cluster.addService('web', spec)
  cluster.converge()
  return cluster
}

function wait(cluster: FakeCluster, ms: number): void {
  cluster.advance(ms)
  cluster.converge()
}

/** Runs `action` while the clock is a month ahead, and then corrects the clock. */
function whileAhead(cluster: FakeCluster, action: () => void): void {
  cluster.advance(monthMs)
  action()
  wait(cluster, 0)
  wait(cluster, -monthMs)
}

function failTasks(cluster: FakeCluster): void {
  for (const task of cluster.running) cluster.report(task, 'failed')
  cluster.converge()
}

test('a restart delay from a clock ahead lasts its own interval, and so do later ones', () => {
  const RestartPolicy = { Delay: 5e9 }
  const cluster = start({ TaskTemplate: { ContainerSpec: { Image: 'v1' }, RestartPolicy } })
  whileAhead(cluster, () => failTasks(cluster))
  for (let round = 0; round < 2; round++) {
    wait(cluster, 4999)
    assert.equal(cluster.running.length, 0)
    wait(cluster, 1)
    assert.equal(cluster.running.length, 1)
    failTasks(cluster)
  }
})

test('a failure from a clock ahead does not stay in the restart window', () => {
  const RestartPolicy = { Delay: 0, MaxAttempts: 1, Window: 10e9 }
  const cluster = start({ TaskTemplate: { ContainerSpec: { Image: 'v1' }, RestartPolicy } })
  whileAhead(cluster, () => failTasks(cluster))
  wait(cluster, 60_000)
  failTasks(cluster)
  assert.equal(cluster.running.length, 1)
})

test('the delay and the monitor period of an update last their own intervals', () => {
  const UpdateConfig = { Parallelism: 1, Delay: 10e9, Monitor: 20e9 }
  const cluster = start({ Mode: { Replicated: { Replicas: 2 } }, UpdateConfig })
  whileAhead(cluster, () => cluster.setImage('web', 'v2'))
  const progress = [9999, 1, 19_999, 1].map((ms) => {
    wait(cluster, ms)
    const updated = cluster.running.filter(({ spec }) => spec.image === 'v2')
    return `${updated.length} ${cluster.service('web').updateStatus?.State}`
  })
  assert.deepEqual(progress, ['1 updating', '2 updating', '2 updating', '2 completed'])
})

test('an update whose task was created by a clock ahead still has its deadline', () => {
  const cluster = start()
  const Placement = { Constraints: ['node.hostname==none'] }
  const TaskTemplate = { ContainerSpec: { Image: 'v2' }, Placement }
  whileAhead(cluster, () => cluster.patchSpec('web', { TaskTemplate }))
  wait(cluster, 599_999)
  assert.equal(cluster.service('web').updateStatus?.State, 'updating')
  wait(cluster, 1)
  assert.equal(cluster.service('web').updateStatus?.State, 'paused')
})
