import assert from 'node:assert/strict'
import { test } from 'node:test'
import { SeededRandom, type Random } from '#mesh/base/random.ts'
import { isPresent, presenceOf } from '#model/observed.ts'
import { initialLeaderState } from '#manager/orchestrator/lost-nodes.ts'
import { FakeCluster, idOf } from '#test/support/fakes/fake-cluster.ts'

const names = ['n1', 'n2', 'n3', 'n4', 'n5']

/** Five nodes that run one replicated and one global service. */
function startCluster(seed: number): FakeCluster {
  const cluster = new FakeCluster(seed)
  for (const name of names) cluster.addNode(name)
  cluster.addService('web', { Mode: { Replicated: { Replicas: 6 } } })
  cluster.addService('agent', { Mode: { Global: {} } })
  cluster.converge()
  return cluster
}

/** Applies one random event. At most two nodes are down at a time. */
function applyRandomEvent(cluster: FakeCluster, random: Random): void {
  const name = names[random.below(names.length)] ?? 'n1'
  const away = names.filter((one) => !isPresent(presenceOf(cluster.view.observed, idOf(one))))
  switch (random.below(6)) {
    case 0:
      return away.length < 2 ? cluster.setMember(name, 'dead') : cluster.setMember(name, 'alive')
    case 1:
      return cluster.setMember(name, 'alive')
    case 2:
      return cluster.scale('web', random.below(12))
    case 3:
      return cluster.setAvailability(name, random.below(2) === 0 ? 'drain' : 'active')
    case 4:
      return failOne(cluster, random)
    default:
      return cluster.advance(random.below(90_000))
  }
}

/** Fails a random running task, if its node is alive. */
function failOne(cluster: FakeCluster, random: Random): void {
  const task = cluster.running[random.below(Math.max(1, cluster.running.length))]
  if (task?.node && cluster.members.get(task.node)?.state === 'alive') {
    cluster.report(task, 'failed')
  }
}

/** Advances past every restart delay, eviction rate limit and drain timeout. */
function runUntilQuiet(cluster: FakeCluster): void {
  for (let round = 0; round < 12; round++) {
    cluster.converge(60)
    cluster.advance(30_000)
  }
  cluster.converge(60)
}

test('converges to exactly one running task per slot after random events', () => {
  for (let seed = 1; seed <= 60; seed++) {
    const random = new SeededRandom(seed)
    const cluster = startCluster(seed)
    for (let step = 0; step < 25; step++) {
      applyRandomEvent(cluster, random)
      cluster.pass()
      if (random.below(2) === 0) cluster.runAgents()
    }
    cluster.setMember('n1', 'alive')
    cluster.setAvailability('n1', 'active')
    runUntilQuiet(cluster)
    assertConverged(cluster, seed)
  }
})

function assertConverged(cluster: FakeCluster, seed: number): void {
  const mode = cluster.service('web').mode
  assert.ok(mode.kind === 'replicated')
  const web = cluster.running.filter((task) => task.serviceName === 'web')
  assert.equal(web.length, mode.replicas, `replicas, seed ${seed}`)
  const slots = new Set(web.map((task) => task.slot))
  assert.equal(slots.size, mode.replicas, `slots, seed ${seed}`)
  const pending = cluster.runnable.filter((task) => task.state !== 'running' && !task.body.IsLost)
  assert.deepEqual(pending, [], `no task is pending, seed ${seed}`)
  for (const task of web) {
    assert.ok(task.node !== null)
    assert.equal(cluster.members.get(task.node)?.state, 'alive', `on a live node, seed ${seed}`)
  }
  const agents = cluster.running.filter((task) => task.serviceName === 'agent' && !task.body.IsLost)
  const fit = names.filter(
    (name) => cluster.members.get(idOf(name))?.state === 'alive' && !isDrained(cluster, name),
  )
  assert.deepEqual(
    agents.map((task) => String(task.node)).sort(),
    fit.map(idOf).sort(),
    `global, seed ${seed}`,
  )
  assert.deepEqual(cluster.pass().changes, [], `a fixpoint, seed ${seed}`)
}

function isDrained(cluster: FakeCluster, name: string): boolean {
  const body = cluster.catalog.get('node', idOf(name))?.body as {
    readonly Spec?: { readonly Availability?: string }
  }
  return body.Spec?.Availability === 'drain'
}

test('a second pass on the same input changes nothing', () => {
  for (let seed = 1; seed <= 60; seed++) {
    const random = new SeededRandom(seed)
    const cluster = startCluster(seed)
    for (let step = 0; step < 25; step++) {
      applyRandomEvent(cluster, random)
      cluster.pass()
      assert.deepEqual(cluster.pass().changes, [], `seed ${seed}, step ${step}`)
      cluster.runAgents()
    }
  }
})

test('a new leader changes nothing in a converged cluster', () => {
  const cluster = startCluster(1)
  cluster.leaderState = initialLeaderState
  assert.deepEqual(cluster.pass().changes, [])
})
