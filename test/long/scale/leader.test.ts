// The real leader loop on a simulated clock. Raft is not simulated: it runs on the leader's thread, so
// load causes an election only if a pass or a commit takes about as long as the election timeout.
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { sleep } from '../../../mesh/base/clock.ts'
import { silentLog } from '../../../mesh/base/log.ts'
import { SeededRandom } from '../../../mesh/base/random.ts'
import type { ApplyResult, Change } from '../../../mesh/catalog/types.ts'
import { Leader } from '../../../src/leader/leader.ts'
import { taskById, tasksOf } from '../../../src/model/task.ts'
import {
  Reconciler,
  type ReconcileInput,
  type ReconcileResult,
} from '../../../src/orchestrator/reconcile.ts'
import { LargeCluster, nodeName, threadCpuMs } from '../../sim/control/large-cluster.ts'
import { FakeClock } from '../../support/fakes/fake-clock.ts'
import { idOf } from '../../support/fakes/fake-cluster.ts'

const minElectionTimeoutMs = 500

/** A cluster whose agents start every assigned task at once. */
class Scenario {
  readonly cluster = new LargeCluster({ nodes: 1000, services: 1000, replicas: 100 })
  readonly clock = new FakeClock()
  /** The CPU time of each pass and each commit. */
  readonly stepMs: number[] = []
  commits = 0
  notify: () => void = () => {}
  #leader: Leader | null = null
  #term = 0

  /** The new leader knows nothing but the catalog and the observed state. */
  changeLeader(): void {
    this.#leader?.stop()
    const view = { leader: idOf(nodeName(999)), isSelf: true, term: ++this.#term }
    this.#leader = new Leader({
      mesh: {
        propose: (changes) => this.#propose(changes),
        barrier: () => sleep(this.clock, 10),
        watchLeader: (listener) => {
          listener(view)
          return () => {}
        },
      },
      view: () => this.cluster.view,
      watchView: (listener) => {
        this.notify = listener
        return () => {}
      },
      clock: this.clock,
      random: new SeededRandom(this.#term),
      log: silentLog,
      createReconciler: () => new TimedReconciler(this.stepMs),
    })
    this.#leader.start()
  }

  async #propose(changes: readonly Change[]): Promise<ApplyResult> {
    await sleep(this.clock, 5)
    const startMs = threadCpuMs()
    const result = this.cluster.commit(changes, this.clock.nowMs())
    this.stepMs.push(threadCpuMs() - startMs)
    this.commits++
    for (const change of changes) {
      const task = change.kind === 'create' && taskById(this.cluster.view.catalog, change.object.id)
      if (task) this.cluster.reportRunning(task, this.clock.nowMs())
    }
    this.notify()
    return result
  }

  /** Asserts that every slot has one running task, and returns the number of tasks on each node. */
  tasksPerNode(): Map<string | null, number> {
    const runnable = tasksOf(this.cluster.view.catalog).filter((task) => task.isRunnable)
    assert.equal(runnable.length, 100_000)
    assert.equal(new Set(runnable.map((task) => `${task.serviceId} ${task.slot}`)).size, 100_000)
    assert.ok(runnable.every((task) => task.state === 'running' && task.desired === 'running'))
    const byNode = Map.groupBy(runnable, (task) => task.node)
    return new Map([...byNode].map(([node, tasks]) => [node, tasks.length]))
  }
}

class TimedReconciler extends Reconciler {
  readonly #samples: number[]

  constructor(samples: number[]) {
    super()
    this.#samples = samples
  }

  override pass(input: ReconcileInput): ReconcileResult {
    const startMs = threadCpuMs()
    const result = super.pass(input)
    this.#samples.push(threadCpuMs() - startMs)
    return result
  }
}

test('100,000 tasks on 1,000 nodes outlast changes of leader and the loss of 100 nodes', async (t) => {
  const scenario = new Scenario()
  const { clock, cluster } = scenario
  scenario.changeLeader()
  await clock.run(20_000)
  assert.equal(scenario.tasksPerNode().size, 1000)

  const { commits } = scenario
  scenario.changeLeader()
  await clock.run(10_000)
  assert.equal(scenario.commits, commits, 'a new leader writes nothing in a converged cluster')

  const dead = Array.from({ length: 100 }, (_, at) => nodeName(at))
  for (const name of dead) cluster.killNode(name)
  scenario.notify()
  // The leader changes again while the tasks are being rescheduled.
  await clock.run(2100)
  scenario.changeLeader()
  await clock.run(20_000)
  const counts = scenario.tasksPerNode()
  assert.ok(dead.every((name) => !counts.has(idOf(name))))
  assert.ok(Math.max(...counts.values()) - Math.min(...counts.values()) <= 5, 'the load is even')

  const sorted = scenario.stepMs.toSorted((left, right) => left - right)
  const at = (fraction: number): number => sorted[Math.ceil(fraction * sorted.length) - 1] ?? NaN
  t.diagnostic(
    `${sorted.length} steps; ms of CPU: median ${at(0.5)}, 99 % ${at(0.99)}, longest ${at(1)}`,
  )
  assert.ok(at(0.95) < 50, `5 % of the steps took over ${at(0.95)} ms`)
  assert.ok(at(1) < minElectionTimeoutMs / 2, `a step took ${at(1)} ms`)
})
