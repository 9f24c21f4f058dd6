// Whatever one node reports, the leader still acts on the traffic that the other nodes count.
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { SeededRandom } from '#mesh/base/random.ts'
import { maxFigure } from '#model/stats/sum-counts.ts'
import {
  canaryIdOf,
  emptyVersionCount,
  noLoad,
  versionSeriesId,
  type TrafficReport,
} from '#model/traffic/figures.ts'
import { idOf } from '#test/support/fakes/fake-cluster.ts'
import { TrafficCluster } from './traffic-cluster.ts'

/** The values of one figure, by round. */
const courses: readonly ((round: number) => number)[] = [
  () => 0,
  (round) => round,
  (round) => round * 1e6,
  (round) => round * 1e-320,
  (round) => (round * maxFigure) / 1000,
  (round) => 1e9 - round * 1000,
  (round) => (round % 2) * 1e9,
  (round) => round * 1e305,
  (round) => -round,
  () => Number.NaN,
  () => Infinity,
]
/** The first courses, with which a report is accepted. */
const risingCourses = 5
const seeds = Array.from({ length: 24 }, (_, seed) => seed)

/** Lets n3, which has no client, report a random course for each figure, also of others' tasks. */
function corrupt(cluster: TrafficCluster, seed: number): void {
  const random = new SeededRandom(seed)
  const chosen = new Map<string, number>()
  let round = 0
  const figure = (name: string): number => {
    const choices = seed % 4 === 0 ? courses.length : risingCourses + (seed % 2)
    return courses[chosen.getOrInsertComputed(name, () => random.below(choices))]?.(round) ?? 0
  }
  const { id } = cluster.service('web')
  const versionOf = (version: 'stable' | 'canary') => ({
    id: versionSeriesId(canaryIdOf(id, cluster.state.Canary?.Version ?? 0), version),
    requests: figure(`${version} requests`),
    errors: figure(`${version} errors`),
    refused: figure(`${version} refused`),
    rejected: figure(`${version} rejected`),
    noResponse: figure(`${version} noResponse`),
    late: figure(`${version} late`),
    redirected: figure(`${version} redirected`),
    unfinished: figure(`${version} unfinished`),
    finished: figure(`${version} finished`),
    empty: figure(`${version} empty`),
    clients: emptyVersionCount('').clients.map(() => figure(`${version} clients`)),
    latencies: emptyVersionCount('').latencies.with(40, figure(`${version} latencies`)),
  })
  cluster.alterReport = (node, report): TrafficReport => {
    if (node !== idOf('n3')) return report
    round += 1
    const load = Object.fromEntries(Object.keys(noLoad(id)).map((name) => [name, figure(name)]))
    const idle = { overlayConnections: 0, ingressConnections: 0, sessions: 0, cpus: 0 }
    return {
      ...report,
      versions: [versionOf('stable'), versionOf('canary')],
      loads: [{ ...noLoad(id), ...load, id }],
      tasks: cluster.running.map((task) => ({ ...idle, id: task.id })),
      virtualIps: [{ id, idleMs: figure('idleMs') }],
    }
  }
}

/** Returns a cluster in which n3 has no task, and n1 has all clients. */
function withEmptyNode(labels: Record<string, string>, replicas: number): TrafficCluster {
  const cluster = new TrafficCluster(labels, replicas)
  cluster.setAvailability('n3', 'drain')
  cluster.run(4)
  assert.equal(cluster.running.filter(({ node }) => node !== idOf('n3')).length, replicas)
  return cluster
}

/** Gives n3 only these figures, by round. */
function reportFromEmptyNode(
  cluster: TrafficCluster,
  figures: (round: number) => Partial<TrafficReport>,
): void {
  let round = 0
  cluster.alterReport = (node, report) =>
    node === idOf('n3') ? { ...report, ...figures(++round) } : report
}

const sleeps = (cluster: TrafficCluster): boolean =>
  cluster.decisions.some((text) => text.includes('no traffic'))

test('a service in use does not sleep', () => {
  for (const seed of seeds) {
    const cluster = withEmptyNode({ 'mesh.sleep': '15s' }, 1)
    corrupt(cluster, seed)
    cluster.run(24, () => cluster.countLoad({ requests: 10 }))
    assert.ok(!sleeps(cluster), `seed ${seed}`)
  }
})

test('a counter that falls names its node as missing, and counts again once it rises', () => {
  const cluster = withEmptyNode({ 'mesh.sleep': '15s' }, 1)
  const service = cluster.service('web')
  reportFromEmptyNode(cluster, (round) => ({
    loads: [{ ...noLoad(service.id), requests: Math.max(0, 15 - round) * 1000 }],
  }))
  cluster.run(30, () => cluster.countLoad({ requests: 10 }))
  assert.ok(!sleeps(cluster))
  assert.deepEqual(cluster.controller.figuresOf(cluster.catalog, service).Missing, ['n3'])
  cluster.run(24)
  assert.ok(sleeps(cluster))
})

test("only a task's own node says whether it has connections", () => {
  const cluster = withEmptyNode({ 'mesh.sleep': '15s' }, 1)
  const idle = cluster.taskLoad
  cluster.taskLoad = { ...idle, overlayConnections: 1 }
  reportFromEmptyNode(cluster, () => ({
    tasks: cluster.running.map(({ id }) => ({ ...idle, id })),
  }))
  cluster.run(30)
  assert.ok(!sleeps(cluster))
})

for (const [metric, target] of Object.entries({
  requests: '10',
  concurrency: '10',
  connections: '10',
  cpu: '0.5',
})) {
  test(`a service that scales on ${metric} has the tasks that its real load needs`, () => {
    for (const seed of seeds.slice(0, 12)) {
      const cluster = withEmptyNode({ 'mesh.scale': '1-4', [`mesh.scale.${metric}`]: target }, 1)
      cluster.taskLoad = { ...cluster.taskLoad, cpus: 2 }
      cluster.countLoad({ inFlight: 30 })
      corrupt(cluster, seed)
      cluster.run(60, () => cluster.countLoad({ requests: 60, finished: 60, busyMs: 60_000 }))
      assert.ok([3, 4].includes(cluster.state.Replicas ?? 1), `seed ${seed}`)
      assert.doesNotMatch(cluster.decisions.join(), /NaN|Infinity/, `seed ${seed}`)
    }
  })
}

test('very large counts leave a valid number of replicas after the hold', () => {
  const cluster = withEmptyNode({ 'mesh.scale': '1-4', 'mesh.scale.requests': '10' }, 2)
  const { id } = cluster.service('web')
  reportFromEmptyNode(cluster, (round) => ({
    loads: [{ ...noLoad(id), requests: (round % 2) * 1e308 }],
  }))
  cluster.run(320)
  assert.deepEqual([cluster.decisions, cluster.running.length], [[], 2])
})

test('a canary whose requests fail is rolled back', () => {
  for (const seed of seeds) {
    const cluster = withEmptyNode({ 'mesh.canary': '50%:40s' }, 2)
    cluster.setImage('web', 'v2')
    cluster.converge()
    corrupt(cluster, seed)
    cluster.run(44, () => {
      for (const group of [0, 1]) {
        cluster.countRequests('stable', 25, 0, group)
        cluster.countRequests('canary', 25, seed % 3 === 0 ? 25 : 5, group)
      }
    })
    assert.equal(cluster.service('web').template.image, 'v1', `seed ${seed}`)
    assert.doesNotMatch(cluster.decisions.join(), /NaN|Infinity|promoted/, `seed ${seed}`)
  }
})

// The node can invent other clients, and so turn the rollback into a wait for an operator.
test('a canary that fails its only client is not promoted', () => {
  for (const seed of seeds) {
    const cluster = withEmptyNode({ 'mesh.canary': '50%:40s' }, 2)
    cluster.setImage('web', 'v2')
    cluster.converge()
    corrupt(cluster, seed)
    cluster.run(50, () => {
      cluster.countRequests('stable', 50)
      if (seed % 3 === 0) cluster.counterOf('canary').add('noResponse', 0, 50)
      else cluster.countRequests('canary', 50, 10)
    })
    assert.doesNotMatch(cluster.decisions.join(), /NaN|Infinity|promoted/, `seed ${seed}`)
  }
})
