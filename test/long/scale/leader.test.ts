// A manager's work is cut into bounded steps, and load causes no election. A step delays its manager's Raft
// ticks and messages by a fixed time for each object that it touches, so the machine's speed does not count.
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { setFlagsFromString } from 'node:v8'
import { tasksOf } from '#model/task.ts'
import { Reconciler } from '#manager/orchestrator/reconcile.ts'
import { nodeName } from '#test/sim/control/large-cluster.ts'
import { idOf } from '#test/support/fakes/fake-cluster.ts'
import { RaftCluster, type SimulatedManager } from './raft-cluster.ts'

// Without this flag, the buffers of the simulated disks and network would start one full collection after the other.
setFlagsFromString('--external-memory-accounted-in-global-limit')

/** Half of the tasks, so that a step that walks over all of them fails the test. It takes 200 ms. */
const maxObjectsPerStep = 50_000

const leaderOf = (cluster: RaftCluster): SimulatedManager =>
  cluster.leader ?? assert.fail('there is no leader')

/** Asserts that every slot has one running task, and returns the number of tasks on each node. */
function tasksPerNode(cluster: RaftCluster, slots: number): Map<string | null, number> {
  const runnable = tasksOf(leaderOf(cluster).store.view.catalog).filter((task) => task.isRunnable)
  assert.equal(runnable.length, slots)
  assert.equal(new Set(runnable.map((task) => `${task.serviceId} ${task.slot}`)).size, slots)
  assert.ok(runnable.every((task) => task.state === 'running' && task.desired === 'running'))
  const byNode = Map.groupBy(runnable, (task) => task.node)
  return new Map([...byNode].map(([node, tasks]) => [node, tasks.length]))
}

async function transferLeadership(cluster: RaftCluster): Promise<void> {
  const former = leaderOf(cluster)
  former.thread.clock.whenRunning(() => void former.consensus.transferLeadership())
  await cluster.runUntil(() => (cluster.leader ?? former) !== former)
}

for (const { objects, isElected } of [
  { objects: maxObjectsPerStep, isElected: false },
  { objects: 6 * maxObjectsPerStep, isElected: true },
]) {
  test(`a pass over ${objects} objects causes ${isElected ? 'an' : 'no'} election`, async () => {
    using cluster = new RaftCluster()
    await cluster.start(10)
    let slowPasses = 1
    cluster.createReconciler = () =>
      new (class extends Reconciler {
        override pass(...input: Parameters<Reconciler['pass']>) {
          const reads = slowPasses-- > 0 ? objects : 0
          for (let read = 0; read < reads; read++) input[0].view.catalog.get('task', 'none')
          return super.pass(...input)
        }
      })()
    const term = cluster.term + 1
    await transferLeadership(cluster)
    await cluster.runUntilQuiet()
    assert.equal(cluster.term > term, isElected)
  })
}

test('100,000 tasks on 1,000 nodes cause no election, through changes of leader and the loss of 100 nodes', async (t) => {
  using cluster = new RaftCluster()
  await cluster.start(1000)
  let { term } = cluster
  const converge = async (phase: string): Promise<void> => {
    await cluster.runUntilQuiet()
    const steps = cluster.managers.flatMap(({ thread }) => thread.stepObjects.splice(0))
    const objects = Math.ceil(steps.reduce((most, count) => Math.max(most, count)))
    const summary = `${phase}: the largest of ${steps.length} steps touched ${objects} objects`
    t.diagnostic(summary)
    assert.ok(objects <= maxObjectsPerStep, summary)
    assert.equal(cluster.term, term, `an election during ${phase}`)
  }

  cluster.createServices({ services: 1000, replicas: 100 })
  await converge('the scheduling')
  assert.equal(tasksPerNode(cluster, 100_000).size, 1000)
  for (const { name, storage } of cluster.managers) {
    assert.ok((storage.snapshot()?.data.length ?? 0) > 30e6, `${name} took a large snapshot`)
  }

  const { index } = cluster
  await transferLeadership(cluster)
  term++
  await converge('the start of a new leader')
  assert.equal(cluster.index, index + 1, 'a new leader writes only the empty entry of its term')

  // The leader fails last, when it has begun to reschedule the tasks of the others.
  const dead = [...Array.from({ length: 99 }, (_, at) => nodeName(at)), leaderOf(cluster).name]
  cluster.kill(dead.slice(0, -1))
  await cluster.runUntil(() => cluster.index > index + 5)
  assert.equal(cluster.term, term, 'an election after the loss of the workers')
  cluster.kill(dead.slice(-1))
  await cluster.runUntil(() => cluster.leader !== undefined)
  // A split vote may have taken more than one term.
  term = cluster.term
  await converge('the rescheduling')
  const counts = tasksPerNode(cluster, 100_000)
  assert.ok(dead.every((name) => !counts.has(idOf(name))))
  assert.ok(Math.max(...counts.values()) - Math.min(...counts.values()) <= 5, 'the load is even')
})
