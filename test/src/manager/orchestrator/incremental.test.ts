import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { Random } from '#mesh/base/random.ts'
import { Revision } from '#mesh/base/revision.ts'
import type { ServiceSpec } from '#model/docker.ts'
import type { ClusterView, ObservedKey } from '#model/observed.ts'
import { serviceByName } from '#model/service.ts'
import { Reconciler, type ReconcileResult } from '#manager/orchestrator/reconcile.ts'
import { CheckedReconciler } from '#test/sim/control/checked-reconciler.ts'
import { FakeCluster } from '#test/support/fakes/fake-cluster.ts'
import { reconcile } from '#test/support/full-pass.ts'

const nodes = ['n1', 'n2', 'n3', 'n4']
const services = ['a', 'b', 'c', 'd', 'e']
const seeds = Number(process.env['MESH_INCREMENTAL_SEEDS'] ?? 6)

/** A `FakeCluster` with a revision of its observed state, as `ClusterStore` has. */
class TrackedCluster extends FakeCluster {
  readonly #reconciler: Reconciler
  readonly #seen = new WeakSet<object>()
  #revision = new Revision<ObservedKey>()

  constructor(seed: number, reconciler: Reconciler) {
    super(seed)
    this.#reconciler = reconciler
    for (const name of nodes) this.addNode(name, { memoryBytes: 4e9, labels: { zone: 'a' } })
  }

  /** Runs an incremental pass. If `isLost`, its changes are not committed. */
  step(isLost = false): ReconcileResult {
    const { nowMs, random, leaderState: state } = this
    const result = this.#reconciler.pass({ view: this.#trackedView(), nowMs, random, state })
    this.leaderState = result.state
    if (result.changes.length > 0 && !isLost) this.apply(result.changes)
    return result
  }

  #trackedView(): ClusterView {
    const keys: ObservedKey[] = []
    const note = (entry: object, key: ObservedKey): void => {
      if (!this.#seen.has(entry)) keys.push(key)
      this.#seen.add(entry)
    }
    for (const [node, member] of this.members) note(member, { map: 'members', node })
    for (const [id, { node, record }] of this.records) note(record, { map: 'tasks', node, id })
    this.#revision = this.#revision.after(keys)
    const { catalog, observed } = this.view
    return { catalog, observed: { ...observed, revision: this.#revision } }
  }
}

function pick<T>(items: readonly T[], random: Random): T {
  const item = items[random.below(items.length)]
  assert.ok(item !== undefined)
  return item
}

function randomSpec(name: string, random: Random): Partial<ServiceSpec> {
  return {
    Mode: name === 'a' ? { Global: {} } : { Replicated: { Replicas: random.below(6) } },
    UpdateConfig: { Parallelism: 1, Order: pick(['start-first', 'stop-first'] as const, random) },
    TaskTemplate: {
      ContainerSpec: { Image: pick(['v1', 'v2'], random) },
      Resources: { Reservations: { MemoryBytes: random.below(3) * 1e9 } },
      Placement: { Constraints: pick([[], [], ['node.labels.zone==a']], random) },
    },
  }
}

function applyRandomEvent(cluster: TrackedCluster): void {
  const { random } = cluster
  const node = pick(nodes, random)
  const name = pick(services, random)
  const service = serviceByName(cluster.catalog, name)
  const task = cluster.running[random.below(cluster.running.length + 1)]
  const events = [
    () => cluster.setMember(node, pick(['alive', 'alive', 'dead'] as const, random)),
    () => cluster.setAvailability(node, pick(['active', 'active', 'drain'] as const, random)),
    () => cluster.setLabels(node, { zone: pick(['a', 'b'], random) }),
    () => cluster.advance(random.below(40_000)),
    () => task && cluster.report(task, 'failed'),
    () => service && random.below(3) === 0 && cluster.remove('service', service.id),
    () => service && cluster.patchSpec(name, randomSpec(name, random)),
    () => service ?? cluster.addService(name, randomSpec(name, random)),
    () => cluster.runAgents(),
    () => cluster.runAgents(),
  ]
  pick(events, random)()
}

test('every incremental pass equals a full pass, also after changes that were not committed', () => {
  for (let seed = 1; seed <= seeds; seed++) {
    const reconciler = new CheckedReconciler((detail) => assert.fail(`seed ${seed}: ${detail}`))
    const cluster = new TrackedCluster(seed, reconciler)
    for (let step = 0; step < 150; step++) {
      applyRandomEvent(cluster)
      cluster.step(cluster.random.below(10) === 0)
      if (cluster.random.below(2) === 0) cluster.step()
    }
  }
})

test('passes of one service each leave nothing that a full pass would change', () => {
  for (let seed = 1; seed <= seeds; seed++) {
    const cluster = new TrackedCluster(seed, new Reconciler(1))
    for (let step = 0; step < 100; step++) {
      applyRandomEvent(cluster)
      cluster.step(cluster.random.below(10) === 0)
      if (step % 4 > 0) continue
      for (let round = 0, isBusy = true; isBusy; round++) {
        assert.ok(round < 100, `seed ${seed} converges`)
        const { changes, hasMoreWork } = cluster.step()
        isBusy = hasMoreWork || changes.length > 0
      }
      const { view, nowMs, random, leaderState: state } = cluster
      assert.deepEqual(reconcile({ view, nowMs, random, state }).changes, [], `seed ${seed}`)
    }
  }
})

test('a new service does not make a pass read the other services, also if they are pending', (t) => {
  const cluster = new TrackedCluster(1, new Reconciler())
  const Resources = { Reservations: { MemoryBytes: 5e9 } }
  const pending = { TaskTemplate: { ContainerSpec: { Image: 'v1' }, Resources } }
  const others = [cluster.addService('runs'), cluster.addService('waits', pending)]
  for (let round = 0; round < 4; round++) {
    cluster.step()
    cluster.runAgents()
  }
  const id = cluster.addService('new', pending)
  const lookup = t.mock.method(cluster.catalog, 'lookup')
  assert.equal(cluster.step().changes.length, 1)
  const keys = new Set(lookup.mock.calls.map((call) => call.arguments[1]))
  assert.deepEqual(
    [id, ...others].map((one) => keys.has(one)),
    [true, false, false],
  )
})

test('an earlier run of a global job gets freed resources while the latest waits for a node', () => {
  const cluster = new TrackedCluster(1, new CheckedReconciler(assert.fail))
  const Resources = { Reservations: { MemoryBytes: 2e9 } }
  const TaskTemplate = { ContainerSpec: { Image: 'v1' }, Resources }
  const settle = (): void => {
    for (let round = 0; round < 5; round++) {
      cluster.step()
      cluster.runAgents()
    }
  }
  cluster.setMember('n1', 'suspect')
  const Mode = { Global: {} }
  const holders = ['a', 'b'].map((name) => cluster.addService(name, { Mode, TaskTemplate }))
  settle()
  const Labels = { 'mesh.job.schedule': '* * * * *', 'mesh.job.concurrency': 'allow' }
  cluster.addService('job', { Mode: { GlobalJob: {} }, Labels, TaskTemplate })
  for (let minute = 0; minute < 2; minute++) {
    settle()
    cluster.advance(60_000)
  }
  settle()
  for (const id of holders) {
    cluster.remove('service', id)
    settle()
  }
  assert.equal(cluster.running.length, 6)
})
