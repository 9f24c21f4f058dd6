// Load must cause no election. Each manager's CPU time delays its own Raft ticks and messages, so a
// step that is too long shows as a new term.
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { setFlagsFromString } from 'node:v8'
import { tasksOf } from '#model/task.ts'
import { Reconciler } from '#manager/orchestrator/reconcile.ts'
import { nodeName, threadCpuMs } from '#test/sim/control/large-cluster.ts'
import { idOf } from '#test/support/fakes/fake-cluster.ts'
import { RaftCluster, type SimulatedManager } from './raft-cluster.ts'

// The managers share one heap, so each pays for collections of three times its own size. Without this
// flag, the buffers of the simulated disks and network would start one after the other.
setFlagsFromString('--external-memory-accounted-in-global-limit')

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

// These come first, or a pass would also pay for collecting the large cluster.
for (const { passMs, isElected } of [
  { passMs: 200, isElected: false },
  { passMs: 1200, isElected: true },
]) {
  test(`a pass of ${passMs} ms causes ${isElected ? 'an' : 'no'} election`, async () => {
    using cluster = new RaftCluster()
    await cluster.start(10)
    let slowPasses = 1
    cluster.createReconciler = () =>
      new (class extends Reconciler {
        override pass(...input: Parameters<Reconciler['pass']>) {
          const endMs = threadCpuMs() + (slowPasses-- > 0 ? passMs : 0)
          while (threadCpuMs() < endMs);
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
    const steps = cluster.managers.flatMap(({ thread }) => thread.stepMs.splice(0))
    const long = steps.filter((ms) => ms > 50).sort((left, right) => right - left)
    const top = long.slice(0, 5).map(Math.round).join(', ')
    t.diagnostic(`${phase}: ${long.length} of ${steps.length} steps took over 50 ms: ${top}`)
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
