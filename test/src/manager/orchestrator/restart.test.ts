import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { TaskSpec, TaskState } from '#model/docker.ts'
import type { TaskView } from '#model/task.ts'
import { initialLeaderState } from '#manager/orchestrator/lost-nodes.ts'
import { FakeCluster } from '#test/support/fakes/fake-cluster.ts'

/** A converged cluster with one task that has this restart policy. */
function oneTask(policy: TaskSpec['RestartPolicy'] = {}): FakeCluster {
  const cluster = new FakeCluster()
  cluster.addNode('n1')
  cluster.addService('web', {
    TaskTemplate: { ContainerSpec: { Image: 'nginx' }, RestartPolicy: policy },
  })
  cluster.converge()
  return cluster
}

/** Terminates the running task and runs a pass. */
function endTask(cluster: FakeCluster, state: TaskState = 'failed'): void {
  const [task] = cluster.running
  assert.ok(task !== undefined, 'a task runs')
  cluster.report(task, state)
  cluster.pass()
}

const runnableTask = (cluster: FakeCluster): TaskView | undefined => cluster.runnable[0]

test('replaces a failed task in its slot: assigned at once, started after five seconds', () => {
  const cluster = oneTask()
  endTask(cluster)
  const [old] = cluster.tasks.filter((task) => task.hasEnded)
  assert.equal(old?.desired, 'shutdown')
  assert.equal(old?.body.Status.Err, 'task: non-zero exit (1)')
  assert.equal(runnableTask(cluster)?.slot, 1)
  assert.equal(runnableTask(cluster)?.desired, 'ready')
  assert.equal(runnableTask(cluster)?.state, 'assigned')
  assert.equal(cluster.lastPass?.requeueAtMs, cluster.nowMs + 5000)
  cluster.advance(4999)
  cluster.pass()
  assert.equal(runnableTask(cluster)?.desired, 'ready')
  cluster.advance(1)
  cluster.pass()
  assert.equal(runnableTask(cluster)?.desired, 'running')
})

test('without a delay the replacement may start at once', () => {
  const cluster = oneTask({ Delay: 0 })
  endTask(cluster)
  assert.equal(runnableTask(cluster)?.desired, 'running')
})

/** Rejects tasks during preparation, as a missing image does, long before their delay has ended. */
function rejectAssignedTasks(cluster: FakeCluster): void {
  for (const task of cluster.runnable) if (task.node !== null) cluster.report(task, 'rejected')
  cluster.pass()
}

for (const mode of [{ Replicated: { Replicas: 1 } }, { Global: {} }]) {
  test(`creates at most one task per delay if tasks are rejected early, ${JSON.stringify(mode)}`, () => {
    const cluster = new FakeCluster()
    cluster.addNode('n1')
    cluster.addService('web', {
      Mode: mode,
      TaskTemplate: { ContainerSpec: { Image: 'nginx' }, RestartPolicy: {} },
    })
    cluster.pass()
    const created = new Set<string>()
    for (let atMs = 0; atMs < 60_000; atMs += 100) {
      for (const task of cluster.tasks) created.add(task.id)
      rejectAssignedTasks(cluster)
      cluster.advance(100)
    }
    // Two at once, then 5 s, 5 s, 6 s, 7 s, 9 s, 13 s …
    assert.ok(created.size >= 6 && created.size <= 10, `${created.size} tasks in a minute`)
  })
}

const conditions = [
  { condition: 'any', state: 'complete', restarts: true },
  { condition: 'any', state: 'failed', restarts: true },
  { condition: 'any', state: 'shutdown', restarts: true },
  { condition: 'on-failure', state: 'complete', restarts: false },
  { condition: 'on-failure', state: 'failed', restarts: true },
  { condition: 'on-failure', state: 'rejected', restarts: true },
  { condition: 'none', state: 'failed', restarts: false },
  { condition: 'none', state: 'complete', restarts: false },
] as const

for (const { condition, state, restarts } of conditions) {
  test(`condition ${condition}: a task that ended as ${state} is ${restarts ? '' : 'not '}replaced`, () => {
    const cluster = oneTask({ Condition: condition })
    endTask(cluster, state)
    assert.equal(cluster.runnable.length, restarts ? 1 : 0)
    cluster.advance(3_600_000)
    cluster.converge()
    assert.equal(cluster.runnable.length, restarts ? 1 : 0, 'also later')
  })
}

test('leaves a slot empty after its maximum number of attempts', () => {
  const cluster = oneTask({ Delay: 0, MaxAttempts: 7 })
  let restarts = 0
  for (; cluster.running.length > 0 && restarts < 20; restarts++) {
    cluster.advance(61_000)
    endTask(cluster)
    cluster.converge()
  }
  assert.equal(restarts, 8, 'the first run and seven attempts')
  assert.equal(cluster.tasks.length, 8, 'counted attempts are kept beyond the history limit')
  assert.deepEqual(cluster.pass().changes, [])
})

test('attempts before the window do not count', () => {
  const cluster = oneTask({ Delay: 0, MaxAttempts: 1, Window: 60e9 })
  for (let run = 0; run < 4; run++) {
    cluster.advance(61_000)
    endTask(cluster)
    cluster.converge()
    assert.equal(cluster.running.length, 1)
  }
  cluster.advance(5000)
  endTask(cluster)
  cluster.advance(60_000)
  cluster.converge()
  assert.equal(cluster.running.length, 0)
})

test('restarts an abandoned slot when the spec changes', () => {
  const cluster = oneTask({ Condition: 'none' })
  endTask(cluster)
  assert.equal(cluster.runnable.length, 0)
  cluster.patchSpec('web', { TaskTemplate: { ContainerSpec: { Image: 'nginx:2' } } })
  cluster.converge()
  assert.equal(cluster.running[0]?.spec.image, 'nginx:2')
})

test('counts a slot whose task completed as one of the replicas', () => {
  const cluster = oneTask({ Condition: 'none' })
  endTask(cluster, 'complete')
  cluster.scale('web', 2)
  cluster.converge()
  assert.deepEqual(
    cluster.runnable.map((task) => task.slot),
    [2],
  )
})

test('history keeps five tasks of a slot, the running one included', () => {
  const cluster = oneTask({ Delay: 0 })
  for (let run = 0; run < 9; run++) {
    cluster.advance(61_000)
    endTask(cluster)
    cluster.converge()
  }
  assert.equal(cluster.tasks.length, 5)
  assert.equal(cluster.running.length, 1)
})

test('backs off up to a minute after quick failures, and resets after a long run', () => {
  const cluster = oneTask({ Delay: 2e9 })
  const waits: number[] = []
  for (let run = 0; run < 12; run++) {
    endTask(cluster)
    const dueAtMs = cluster.lastPass?.requeueAtMs ?? 0
    waits.push(dueAtMs - cluster.nowMs)
    cluster.leaderState = initialLeaderState
    cluster.advance(dueAtMs - cluster.nowMs)
    cluster.converge()
  }
  const seconds = waits.map((ms) => ms / 1000)
  assert.deepEqual(seconds, [2, 2, 2, 3, 4, 6, 10, 18, 34, 62, 62, 62])
  cluster.advance(61_000)
  endTask(cluster)
  assert.equal(cluster.lastPass?.requeueAtMs, cluster.nowMs + 2000)
})

test('without a delay in the spec, only the first crash after a minute restarts at once', () => {
  const cluster = oneTask()
  cluster.advance(60_000)
  endTask(cluster)
  assert.equal(runnableTask(cluster)?.desired, 'running')

  cluster.converge()
  cluster.advance(59_000)
  endTask(cluster)
  assert.equal(runnableTask(cluster)?.desired, 'ready')
  assert.equal(cluster.lastPass?.requeueAtMs, cluster.nowMs + 5000)
})

test('a delay that the spec sets, and an exit with 0, still wait after a long run', () => {
  for (const [policy, state] of [
    [{ Delay: 5e9 }, 'failed'],
    [{}, 'complete'],
  ] as const) {
    const cluster = oneTask(policy)
    cluster.advance(60_000)
    endTask(cluster, state)
    assert.equal(runnableTask(cluster)?.desired, 'ready', state)
  }
})

test('a restart of the engine is no quick failure, so its successor starts at once', () => {
  const cluster = oneTask()
  cluster.report(cluster.running[0] ?? assert.fail(), 'failed', 'stopped', 'interrupted')
  cluster.pass()
  const { desired, body } = runnableTask(cluster) ?? assert.fail()
  assert.deepEqual([desired, body.Restarts], ['running', undefined])
})
