import assert from 'node:assert/strict'
import { test } from 'node:test'
import { silentLog } from '#mesh/base/log.ts'
import { MeshError } from '#mesh/base/mesh-error.ts'
import { SeededRandom } from '#mesh/base/random.ts'
import { applyTransaction } from '#mesh/catalog/apply-transaction.ts'
import type { ApplyResult, Change } from '#mesh/catalog/types.ts'
import type { LeaderView } from '#mesh/node/mesh-node.ts'
import { manageTasks } from '#manager/leader/leader-loop.ts'
import { Reconciler } from '#manager/orchestrator/reconcile.ts'
import { MachineClock } from '#test/sim/raft/machine-clock.ts'
import { FakeClock } from '#test/support/fakes/fake-clock.ts'
import { FakeCluster, idOf } from '#test/support/fakes/fake-cluster.ts'

/** Each leader gets its own seed, so that two leaders never generate the same ids. */
let nextSeed = 1

/** `manageTasks` on a fake mesh whose writes can be delayed, rejected or lost. */
class FakeManager {
  readonly cluster: FakeCluster
  readonly clock: FakeClock
  /** The clock of the leader's process, which a test can pause. */
  readonly process: MachineClock
  readonly writtenAtMs: number[] = []
  readonly errors: unknown[] = []
  createReconciler = (): Reconciler => new Reconciler()
  barriers = 0
  outstanding = 0
  maxOutstanding = 0
  writeDelayMs = 1
  /** How long after a write is acknowledged the view shows it. */
  viewLagMs = 0
  /** The delay after which a write that reported a fault is applied anyway. 0 means never. */
  lateByMs = 0
  lateWrites = 0
  barrierFault: MeshError | null = null
  /** Faults for the next proposals, in order; null lets one through. */
  faults: (MeshError | 'refuse' | null)[] = []
  readonly leader: ReturnType<typeof manageTasks>
  #localCatalog: FakeCluster['catalog']
  #onLeaderChange: (view: LeaderView) => void = () => {}
  #onViewChange: () => void = () => {}

  /** Pass both arguments to add another manager to an existing cluster. */
  constructor(cluster = new FakeCluster(), clock = new FakeClock()) {
    this.cluster = cluster
    this.clock = clock
    this.process = new MachineClock(clock, (callback) => callback())
    this.#localCatalog = cluster.catalog
    this.leader = manageTasks({
      node: {
        watchCatalog: () => () => {},
        propose: (changes) => this.#propose(changes),
        barrier: () => this.#barrier(),
        watchLeader: (listener) => {
          this.#onLeaderChange = listener
          return () => (this.#onLeaderChange = () => {})
        },
      },
      view: () => ({ ...this.cluster.view, catalog: this.#localCatalog }),
      watchView: (listener) => {
        this.#onViewChange = listener
        return () => (this.#onViewChange = () => {})
      },
      clock: this.process,
      random: new SeededRandom(nextSeed++),
      log: { ...silentLog, error: ({ err }) => void this.errors.push(err) },
      createReconciler: () => this.createReconciler(),
    })
  }

  elect(term: number, isSelf = true): void {
    this.#onLeaderChange({ leader: isSelf ? idOf('n1') : idOf('n2'), isSelf, term })
  }

  /** Changes the cluster, and makes the change visible to this manager. */
  change(mutate: () => void): void {
    this.cluster.nowMs = this.clock.nowMs()
    mutate()
    this.#publishCatalog()
  }

  async #barrier(): Promise<void> {
    this.barriers++
    if (this.barrierFault !== null) throw this.barrierFault
  }

  async #propose(changes: readonly Change[]): Promise<ApplyResult> {
    this.maxOutstanding = Math.max(this.maxOutstanding, ++this.outstanding)
    await new Promise<void>((resolve) => this.clock.after(this.writeDelayMs, resolve))
    this.outstanding--
    this.writtenAtMs.push(this.clock.nowMs())
    const fault = this.faults.shift() ?? null
    if (fault === 'refuse') return this.#conflict()
    if (fault !== null && this.lateByMs > 0) {
      this.clock.after(this.lateByMs, () => void this.#write(changes, this.lateWrites++))
    }
    if (fault !== null) throw fault
    return this.#write(changes)
  }

  #write(changes: readonly Change[], number = 0): ApplyResult {
    const { cluster } = this
    const request = `leader ${cluster.catalog.index} ${number}`
    const transaction = { request, atMs: this.clock.nowMs(), changes }
    const applied = applyTransaction(cluster.catalog, transaction, cluster.catalog.index + 1)
    cluster.catalog = applied.catalog
    if (this.viewLagMs === 0) this.#publishCatalog()
    else this.clock.after(this.viewLagMs, () => this.#publishCatalog())
    return applied.result
  }

  /** Signals a change of the observed state, without a change of the catalog. */
  notify(): void {
    this.#onViewChange()
  }

  #publishCatalog(): void {
    this.#localCatalog = this.cluster.catalog
    this.#onViewChange()
  }

  #conflict(): ApplyResult {
    const ref = { kind: 'task', id: 'x' }
    const refusal = { code: 'catalog/version-conflict', ref, expected: 1, actual: 2 } as const
    return { kind: 'refused', index: this.cluster.catalog.index, refusal }
  }
}

/** One node and a service whose two tasks are not created yet. */
function meshWithService(): FakeManager {
  const mesh = new FakeManager()
  mesh.change(() => {
    mesh.cluster.addNode('n1')
    // This pass marks the node ready, so that only the tasks remain to be written.
    mesh.cluster.pass()
    mesh.cluster.addService('web', { Mode: { Replicated: { Replicas: 2 } } })
  })
  return mesh
}

test('a node that does not lead proposes nothing', async () => {
  const mesh = meshWithService()
  mesh.elect(1, false)
  mesh.change(() => mesh.cluster.scale('web', 3))
  await mesh.clock.run(5000)
  assert.deepEqual([mesh.writtenAtMs, mesh.barriers], [[], 0])
})

test('a new leader runs a barrier, writes one pass, and then stays idle', async () => {
  const mesh = meshWithService()
  mesh.elect(1)
  await mesh.clock.run(1000)
  assert.equal(mesh.barriers, 1)
  assert.equal(mesh.cluster.tasks.length, 2)
  assert.equal(mesh.writtenAtMs.length, 1)
})

test('reacts to a change at once, and batches further changes into one write per 100 ms', async () => {
  const mesh = meshWithService()
  mesh.elect(1)
  await mesh.clock.run(1000)
  const atMs = mesh.clock.nowMs()
  for (let replicas = 3; replicas < 43; replicas++) {
    mesh.change(() => mesh.cluster.scale('web', replicas))
    await mesh.clock.run(10)
  }
  const writes = mesh.writtenAtMs.slice(1)
  assert.ok((writes[0] ?? 0) - atMs < 10)
  assert.ok(writes.length >= 3 && writes.length <= 5, `${writes.length} writes in 400 ms`)
  await mesh.clock.run(1000)
  assert.equal(mesh.cluster.tasks.length, 42)
})

test('has at most one proposal in flight', async () => {
  const mesh = meshWithService()
  mesh.writeDelayMs = 700
  mesh.elect(1)
  for (let replicas = 3; replicas < 20; replicas++) {
    await mesh.clock.run(100)
    mesh.change(() => mesh.cluster.scale('web', replicas))
  }
  await mesh.clock.run(5000)
  assert.equal(mesh.maxOutstanding, 1)
  assert.equal(mesh.cluster.tasks.length, 19)
})

test('does not repeat a write that the view does not show yet', async () => {
  const mesh = meshWithService()
  mesh.viewLagMs = 700
  mesh.elect(1)
  for (let at = 0; at < 20; at++) {
    await mesh.clock.run(100)
    mesh.notify()
  }
  assert.equal(mesh.cluster.tasks.length, 2)
  assert.equal(mesh.writtenAtMs.length, 1)
})

test('runs a pass when a deadline is due, without a change of the view', async () => {
  const mesh = meshWithService()
  mesh.elect(1)
  await mesh.clock.run(1000)
  mesh.change(() => mesh.cluster.setMember('n1', 'dead'))
  await mesh.clock.run(14_900)
  assert.ok(mesh.cluster.runnable.every((task) => task.node === idOf('n1')))
  await mesh.clock.run(300)
  assert.equal(mesh.cluster.runnable.filter((task) => task.node === null).length, 2)
})

test('counts neither its own pause nor a slow commit against an absent node', async () => {
  for (const cause of ['pause', 'commit']) {
    const mesh = meshWithService()
    const isKept = () => mesh.cluster.runnable.every((task) => task.node === idOf('n1'))
    mesh.elect(1)
    await mesh.clock.run(1000)
    if (cause === 'commit') mesh.writeDelayMs = 20_000
    mesh.change(() => mesh.cluster.setMember('n1', 'dead'))
    await mesh.clock.run(500)
    mesh.writeDelayMs = 1
    if (cause === 'pause') mesh.process.pause()
    await mesh.clock.run(20_000)
    mesh.process.resume()
    await mesh.clock.run(10_000)
    assert.ok(isKept(), cause)
    await mesh.clock.run(5000)
    assert.ok(!isKept(), cause)
  }
})

test('retries after a version conflict, without duplicates or a new barrier', async () => {
  const mesh = meshWithService()
  mesh.faults = ['refuse', 'refuse']
  mesh.elect(1)
  await mesh.clock.run(3000)
  assert.equal(mesh.cluster.tasks.length, 2)
  assert.equal(mesh.barriers, 1)
})

test('runs a barrier after a proposal with an unknown outcome', async () => {
  const mesh = meshWithService()
  mesh.faults = [new MeshError({ code: 'raft/outcome-unknown', request: 'r' })]
  mesh.elect(1)
  await mesh.clock.run(3000)
  assert.equal(mesh.barriers, 2)
  assert.equal(mesh.cluster.tasks.length, 2)
})

test('backs off without a quorum, and continues when there is one', async () => {
  const mesh = meshWithService()
  mesh.barrierFault = new MeshError({ code: 'raft/no-leader', unreachable: [] })
  mesh.elect(1)
  await mesh.clock.run(20_000)
  assert.ok(mesh.barriers > 5 && mesh.barriers < 20, `${mesh.barriers} tries`)
  assert.deepEqual(mesh.writtenAtMs, [])
  mesh.barrierFault = null
  await mesh.clock.run(3000)
  assert.equal(mesh.cluster.tasks.length, 2)
})

test('logs a bug in a pass, and repeats the pass with a new reconciler', async () => {
  const mesh = meshWithService()
  const bug = new TypeError('a rule is wrong')
  const broken = Object.assign(new Reconciler(), {
    pass: () => {
      throw bug
    },
  })
  const reconcilers: Reconciler[] = [broken]
  mesh.createReconciler = () => reconcilers.pop() ?? new Reconciler()
  mesh.elect(1)
  await mesh.clock.run(1000)
  assert.deepEqual(mesh.errors, [bug])
  assert.equal(mesh.cluster.tasks.length, 2)
})

test('fencing rejects the pass of a deposed leader', async () => {
  const former = meshWithService()
  const next = new FakeManager(former.cluster, former.clock)
  former.writeDelayMs = 700
  former.elect(1)
  await former.clock.run(50)
  next.elect(2)
  await former.clock.run(200)
  assert.equal(next.writtenAtMs.length, 1)
  former.change(() => {})
  await former.clock.run(3000)
  assert.ok(former.writtenAtMs.length > 0)
  assert.equal(former.cluster.tasks.length, 2)
})

test('fencing rejects a write of the same leader that is applied late', async () => {
  const mesh = meshWithService()
  const unknown = new MeshError({ code: 'raft/outcome-unknown', request: 'r' })
  mesh.faults = [unknown]
  mesh.lateByMs = 2000
  mesh.elect(1)
  await mesh.clock.run(5000)
  assert.equal(mesh.lateWrites, 1)
  assert.equal(mesh.cluster.tasks.length, 2)
})

test('proposes nothing after it is deposed or stopped', async () => {
  for (const end of [
    (mesh: FakeManager): void => mesh.elect(2, false),
    (mesh: FakeManager): void => mesh.leader[Symbol.dispose](),
  ]) {
    const mesh = meshWithService()
    mesh.elect(1)
    await mesh.clock.run(1000)
    end(mesh)
    mesh.change(() => mesh.cluster.scale('web', 9))
    await mesh.clock.run(5000)
    assert.equal(mesh.cluster.tasks.length, 2)
    assert.equal(mesh.leader.current, null)
  }
})

test('starts with a new barrier when it is elected again', async () => {
  const mesh = meshWithService()
  mesh.elect(1)
  await mesh.clock.run(1000)
  mesh.elect(2, false)
  mesh.elect(3)
  mesh.change(() => mesh.cluster.scale('web', 4))
  await mesh.clock.run(1000)
  assert.equal(mesh.barriers, 2)
  assert.equal(mesh.cluster.tasks.length, 4)
})

test('explains why a service is pending', async () => {
  const mesh = new FakeManager()
  mesh.change(() => mesh.cluster.addService('web'))
  mesh.elect(1)
  await mesh.clock.run(1000)
  const { id } = mesh.cluster.service('web')
  assert.match(mesh.leader.current?.explanations.get(id)?.hint ?? '', /join-token/)
})

test('a clock that is set forward restarts the deadline of an update', async () => {
  const mesh = meshWithService()
  const state = (): unknown => mesh.cluster.service('web').updateStatus?.State
  mesh.change(() => mesh.cluster.converge())
  mesh.elect(1)
  mesh.change(() => mesh.cluster.setImage('web', 'v2'))
  await mesh.clock.run(1000)
  const nowMs = mesh.clock.nowMs.bind(mesh.clock)
  mesh.clock.nowMs = () => nowMs() + 7_200_000
  mesh.notify()
  await mesh.clock.run(590_000)
  assert.equal(state(), 'updating')
  await mesh.clock.run(20_000)
  assert.equal(state(), 'paused')
})
