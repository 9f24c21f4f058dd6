import assert from 'node:assert/strict'
import { test } from 'node:test'
import { failingTaskIds } from '#manager/health/service-rules.ts'
import { initialLeaderState } from '#manager/orchestrator/lost-nodes.ts'
import { defaultRestartLabel, restartsServers } from '#model/default-restart.ts'
import { servicesOf } from '#model/service.ts'
import { FakeCluster } from '#test/support/fakes/fake-cluster.ts'

/** A service without `restart` whose task has just started on n1. */
function withScript(label = restartsServers): FakeCluster {
  const cluster = new FakeCluster()
  cluster.addNode('n1')
  cluster.addService('import', {
    Labels: { [defaultRestartLabel]: label },
    TaskTemplate: { ContainerSpec: { Image: 'v1' }, RestartPolicy: { Condition: 'on-failure' } },
  })
  cluster.converge()
  cluster.addNode('n2')
  return cluster
}

function wait(cluster: FakeCluster, ms: number): void {
  cluster.advance(ms)
  cluster.converge()
}

const taskOf = (cluster: FakeCluster) => cluster.running[0] ?? assert.fail('no task runs')

/** Fails the running task, and returns whether another runs after the restart delay. */
function returnsAfter(cluster: FakeCluster, code: 'exited' | 'interrupted' = 'exited'): boolean {
  cluster.report(taskOf(cluster), 'failed', 'it has ended', code)
  cluster.converge()
  wait(cluster, 20_000)
  return cluster.running.length > 0
}

test('a script that fails in its first minute is not run again, until it changes', () => {
  const cluster = withScript()
  wait(cluster, 59_000)
  assert.equal(returnsAfter(cluster), false)
  wait(cluster, 3_600_000)
  assert.equal(cluster.tasks.length, 1)

  cluster.setImage('import', 'v2')
  cluster.converge()
  assert.equal(taskOf(cluster).spec.image, 'v2')
})

test('a script that never started is tried again', () => {
  const cluster = withScript()
  cluster.setImage('import', 'v2')
  cluster.pass()
  cluster.report(cluster.runnable.find((it) => it.spec.image === 'v2') ?? assert.fail(), 'rejected')
  cluster.converge()
  wait(cluster, 20_000)
  assert.ok(cluster.running.length > 0)
})

test('a worker that has run for a minute returns after early crashes, whatever happens in between', () => {
  const cluster = withScript()
  assert.ok(Number(cluster.lastPass?.requeueAtMs) <= cluster.nowMs + 60_000)
  wait(cluster, 60_000)
  cluster.updateSwarm({ Orchestration: { TaskHistoryRetentionLimit: 1 } })
  assert.ok(returnsAfter(cluster, 'interrupted'))

  cluster.setImage('import', 'v2')
  cluster.leaderState = initialLeaderState
  cluster.converge()
  wait(cluster, 6000)
  assert.ok(returnsAfter(cluster))
  assert.ok(returnsAfter(cluster))
})

test('a database that has listened returns after a crash in its first second', () => {
  const cluster = withScript()
  cluster.patchRecord(taskOf(cluster), { listeningPorts: '5432' })
  cluster.pass()
  assert.ok(returnsAfter(cluster))
})

test("a script is not repeated for its node's absence, and the outage is no time that it has run", () => {
  const cluster = withScript()
  cluster.setMember('n1', 'dead')
  cluster.converge()
  wait(cluster, 3_600_000)
  assert.equal(cluster.tasks.length, 1)

  cluster.setMember('n1', 'alive')
  assert.equal(returnsAfter(cluster, 'interrupted'), false)
})

test('a worker that has run for a minute leaves a lost node', () => {
  const cluster = withScript()
  wait(cluster, 60_000)
  const { node } = taskOf(cluster)
  cluster.setMember('n1', 'dead')
  cluster.converge()
  wait(cluster, 60_000)
  assert.notEqual(taskOf(cluster).node, node)
})

/** Lets the running task exit with 0, and returns whether another runs after the restart delay. */
function returnsAfterZero(cluster: FakeCluster): boolean {
  cluster.report(taskOf(cluster), 'complete')
  cluster.converge()
  wait(cluster, 20_000)
  return cluster.running.length > 0
}

function listenFor(cluster: FakeCluster, ms: number): FakeCluster {
  cluster.patchRecord(taskOf(cluster), { listeningPorts: '6379' })
  cluster.pass()
  wait(cluster, ms)
  return cluster
}

const isReported = ({ view, nowMs }: FakeCluster): boolean =>
  servicesOf(view.catalog).some((service) => failingTaskIds(view, service, nowMs).length > 0)

test('a service that has listened and has run for a minute returns after an exit with 0, also in later versions', () => {
  const cluster = listenFor(withScript(), 60_000)
  assert.ok(returnsAfterZero(cluster))

  cluster.setImage('import', 'v2')
  cluster.converge()
  wait(cluster, 6000)
  assert.ok(returnsAfterZero(cluster))
})

test('a script that has only listened, or has only run for a minute, ends with 0 and is not reported', () => {
  const long = withScript()
  wait(long, 600_000)
  for (const cluster of [listenFor(withScript(), 59_000), long]) {
    assert.equal(returnsAfterZero(cluster), false)
    assert.equal(isReported(cluster), false)
  }
})

test('a server from 1.4 keeps its policy, and is reported when it has ended', () => {
  const cluster = listenFor(withScript('true'), 60_000)
  assert.equal(isReported(cluster), false)
  assert.equal(returnsAfterZero(cluster), false)
  assert.ok(isReported(cluster))
})
