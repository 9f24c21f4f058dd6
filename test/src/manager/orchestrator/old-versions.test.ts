// The versions of a site during an update, from the leader's marks to a worker's route table.
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { CatalogView } from '#mesh/catalog/catalog-view.ts'
import { initialLeaderState } from '#manager/orchestrator/lost-nodes.ts'
import { edgeObject } from '#model/cluster/edge.ts'
import { meshPolicy } from '#model/cluster/mesh-policy.ts'
import type { ServiceSpec, UpdateConfig } from '#model/docker.ts'
import { defaultEdgeSettings } from '#model/edge/settings.ts'
import { nodeById } from '#model/node.ts'
import { isLingering, type TaskView } from '#model/task.ts'
import { RouteDeriver } from '#node/routing/derive-routes.ts'
import { rollBackService } from '#test/support/api-writes.ts'
import { deriveNetworks, deriveRoutes } from '#test/support/derive-tables.ts'
import { FakeCluster, idOf } from '#test/support/fakes/fake-cluster.ts'
import type { Endpoint } from '#wire/tables/route-table.ts'

const Labels = { 'mesh.route': 'a.test:80' }
const replicas = (Replicas: number) => ({ Mode: { Replicated: { Replicas } } })

/** Runs the site `web` with the image `v1`, on two nodes. */
function runSite(spec: Partial<ServiceSpec> = {}, config: UpdateConfig = {}): FakeCluster {
  const cluster = new FakeCluster()
  for (const name of ['n1', 'n2']) cluster.addNode(name)
  cluster.apply([{ kind: 'create', object: edgeObject({ ...defaultEdgeSettings, Enabled: true }) }])
  const Target = cluster.addNetwork('net', '10.9.0.0/24')
  const order = { Order: 'start-first', Parallelism: 1, ...config } as const
  cluster.addService('web', {
    Labels,
    UpdateConfig: order,
    RollbackConfig: order,
    ...spec,
    TaskTemplate: { ...spec.TaskTemplate, ContainerSpec: { Image: 'v1' }, Networks: [{ Target }] },
  })
  cluster.converge()
  return cluster
}

/** Updates the image, and goes on until only time is missing. */
function release(cluster: FakeCluster, image = 'v2'): FakeCluster {
  cluster.setImage('web', image)
  cluster.converge()
  return cluster
}

/** Lets the next successor run, and the leader answer that. */
function step(cluster: FakeCluster): void {
  cluster.pass()
  cluster.runAgents()
}

const lingering = (cluster: FakeCluster): TaskView[] => cluster.tasks.filter(isLingering)

const lingeringImages = (cluster: FakeCluster): string[] =>
  lingering(cluster).map(({ spec }) => spec.image)

/** The images of a worker's endpoints, grouped by their versions, and those of its lingering tasks. */
function versionsOf(cluster: FakeCluster): { serving: string[]; lingering: string[] } {
  const catalog = new CatalogView()
  const upserts = meshPolicy.project(cluster.catalog, idOf('n1'))
  catalog.apply({ index: cluster.catalog.index, reset: true, upserts, removals: [] })
  const table = deriveRoutes({ view: { ...cluster.view, catalog }, self: idOf('n1'), version: 1 })
  const upstream = table.edgeUpstreams?.[0] ?? table.listeners.find((it) => !it.entryPoint)

  const describe = (endpoints: readonly Endpoint[] = []): string[] =>
    [...Map.groupBy(endpoints, ({ version }) => version?.index)]
      .map(([index, group]) => {
        const images = group.map(({ task }) => cluster.task(task)?.spec.image ?? '').sort()
        return `${index === undefined ? 'unmarked' : index === 0 ? 'new' : 'old'} ${images.join()}`
      })
      .sort()
  const serving = describe(upstream?.endpoints)
  return { serving, lingering: describe(table.edgeUpstreams?.[0]?.lingering) }
}

test('the versions are told apart during an update, and only its last old task lingers', () => {
  const cluster = runSite(replicas(2))
  // The third task has another spec version, but the same container.
  cluster.scale('web', 3)
  cluster.converge()
  assert.deepEqual(versionsOf(cluster), { serving: ['unmarked v1,v1,v1'], lingering: [] })

  cluster.setImage('web', 'v2')
  step(cluster)
  assert.deepEqual(versionsOf(cluster), { serving: ['new v2', 'old v1,v1,v1'], lingering: [] })
  step(cluster)
  assert.deepEqual(versionsOf(cluster), { serving: ['new v2,v2', 'old v1,v1'], lingering: [] })

  cluster.converge()
  assert.deepEqual(versionsOf(cluster), { serving: ['new v2,v2,v2'], lingering: ['old v1'] })
  assert.equal(cluster.tasks.filter(({ hasEnded }) => hasEnded).length, 2)

  cluster.advance(5000)
  cluster.converge()
  assert.deepEqual(versionsOf(cluster), { serving: ['unmarked v2,v2,v2'], lingering: [] })
  assert.equal(cluster.tasks.filter(({ hasEnded }) => hasEnded).length, 3)
})

test('a lingering task has left DNS and the virtual IP', () => {
  const cluster = release(runSite())
  const [task = assert.fail()] = lingering(cluster)
  const { networks } = deriveNetworks({
    view: cluster.view,
    self: task.node ?? assert.fail(),
    version: 1,
  })
  const endpoint = networks[0]?.endpoints.find(({ id }) => id === task.id)
  assert.deepEqual([task.state, endpoint?.state], ['running', 'draining'])
})

test('a task lingers for monitor, at most 30 s, also under a new leader', () => {
  for (const [Monitor, expectedMs] of [
    [2e9, 2000],
    [600e9, 30_000],
  ] as const) {
    const cluster = release(runSite({}, { Monitor }))
    assert.equal(cluster.lastPass?.requeueAtMs, cluster.nowMs + expectedMs)
    cluster.advance(expectedMs - 1)
    cluster.leaderState = initialLeaderState
    cluster.converge()
    assert.deepEqual(lingeringImages(cluster), ['v1'])
    cluster.advance(1)
    cluster.pass()
    assert.deepEqual(lingeringImages(cluster), [])
  }
})

test('the update does not wait for the lingering task', () => {
  const cluster = runSite()
  cluster.setImage('web', 'v2')
  step(cluster)
  cluster.advance(1000)
  cluster.converge()
  cluster.advance(4000)
  cluster.converge()
  assert.equal(cluster.service('web').updateStatus?.State, 'completed')
  assert.deepEqual(lingeringImages(cluster), ['v1'])
})

const changes: Record<string, (cluster: FakeCluster) => void> = {
  'another update': (cluster) => cluster.setImage('web', 'v3'),
  'a scale': (cluster) => cluster.scale('web', 2),
  'a scale to zero': (cluster) => cluster.scale('web', 0),
  'a rollback': (cluster) => cluster.apply(rollBackService(cluster, cluster.service('web').id)),
  'the removal of the service': (cluster) => cluster.remove('service', cluster.service('web').id),
  'a pause': (cluster) => cluster.report(cluster.running[0] ?? assert.fail(), 'failed'),
  'a drain of its node': (cluster) =>
    cluster.setAvailability(lingering(cluster)[0]?.node === idOf('n1') ? 'n1' : 'n2', 'drain'),
  'a clock that is set back': (cluster) => cluster.advance(-60_000),
}

for (const [name, change] of Object.entries(changes)) {
  test(`${name} stops the lingering task`, () => {
    const cluster = release(runSite())
    const [task = assert.fail()] = lingering(cluster)
    change(cluster)
    step(cluster)
    assert.equal(cluster.records.get(task.id)?.record.state, 'shutdown')
  })
}

test('a paused update has no versions, and its rollback has them the other way round', () => {
  const cluster = runSite(replicas(3))
  cluster.setImage('web', 'v2')
  step(cluster)
  cluster.failingImages.add('v2')
  step(cluster)
  cluster.pass()
  assert.equal(cluster.service('web').updateStatus?.State, 'paused')
  assert.deepEqual(versionsOf(cluster), { serving: ['unmarked v1,v1,v2'], lingering: [] })

  cluster.apply(rollBackService(cluster, cluster.service('web').id))
  cluster.pass()
  assert.deepEqual(versionsOf(cluster).serving, ['new v1,v1', 'old v2'])
  cluster.converge()
  assert.deepEqual(versionsOf(cluster), { serving: ['new v1,v1,v1'], lingering: ['old v2'] })
})

test('a second update in the middle of the first tells the two old versions apart', () => {
  const cluster = runSite(replicas(3))
  cluster.setImage('web', 'v2')
  step(cluster)
  cluster.pass()
  cluster.setImage('web', 'v3')
  cluster.pass()
  assert.deepEqual(versionsOf(cluster).serving, ['old v1,v1', 'old v2'])
  cluster.converge()
  assert.equal(lingering(cluster).length, 1)
})

test('the last old task of a global site lingers', () => {
  const cluster = release(runSite({ Mode: { Global: {} } }))
  assert.deepEqual(versionsOf(cluster), { serving: ['new v2,v2'], lingering: ['old v1'] })
})

test('a limit of one replica for each node holds no update up', () => {
  const TaskTemplate = { ContainerSpec: { Image: 'v1' }, Placement: { MaxReplicas: 1 } }
  const cluster = release(release(runSite({ ...replicas(2), TaskTemplate })), 'v3')
  assert.deepEqual(versionsOf(cluster), { serving: ['new v3,v3'], lingering: ['old v2'] })
})

test('a task does not linger if its successor waits for its host port', () => {
  const Ports = [{ PublishedPort: 81, TargetPort: 81, PublishMode: 'host' }] as const
  const cluster = release(runSite({ ...replicas(2), EndpointSpec: { Ports } }))
  assert.deepEqual(versionsOf(cluster), { serving: ['unmarked v2,v2'], lingering: [] })
})

test('a task does not keep its reservation while a replica of its service lacks a node', () => {
  const cluster = runSite()
  const { resources } = nodeById(cluster.catalog, idOf('n1')) ?? assert.fail()
  const { TaskTemplate } = cluster.service('web').body.Spec
  const Resources = { Reservations: { MemoryBytes: resources.memoryBytes } }
  cluster.patchSpec('web', { TaskTemplate: { ...TaskTemplate, Resources } })
  cluster.converge()
  cluster.advance(5000)
  cluster.converge()

  cluster.setImage('web', 'v2')
  step(cluster)
  cluster.scale('web', 2)
  cluster.converge()
  assert.deepEqual(versionsOf(cluster), { serving: ['unmarked v2,v2'], lingering: [] })
})

test('a stop-first update and an HTTP port have versions, but no task lingers', () => {
  const port = {
    Labels: { 'mesh.ingress.8080.protocol': 'http' },
    EndpointSpec: { Ports: [{ PublishedPort: 8080, TargetPort: 80 }] },
  }
  for (const cluster of [
    runSite(replicas(2), { Order: 'stop-first', Delay: 1e9 }),
    runSite({ ...replicas(2), ...port }, { Delay: 1e9 }),
  ]) {
    assert.deepEqual(versionsOf(release(cluster)).serving, ['new v2', 'old v1'])
    cluster.advance(1000)
    cluster.converge()
    assert.deepEqual(versionsOf(cluster), { serving: ['unmarked v2,v2'], lingering: [] })
  }
})

test('a canary and a service without HTTP get no mark', () => {
  const canary = runSite({ ...replicas(2), Labels: { ...Labels, 'mesh.canary': '10%' } })
  for (const cluster of [canary, runSite({ Labels: {} })]) {
    assert.ok(release(cluster).running.some(({ spec }) => spec.image === 'v2'))
    assert.ok(cluster.tasks.every(({ body }) => !body.OldVersion && !body.Linger))
  }
})

test('a deriver that follows the changes drops the task when its node drains it', () => {
  const cluster = release(runSite())
  const deriver = new RouteDeriver()
  const lingeringCount = (): number | undefined =>
    deriver.derive({ view: cluster.view, self: idOf('n1'), version: 1 }).edgeUpstreams?.[0]
      ?.lingering?.length
  assert.equal(lingeringCount(), 1)
  cluster.report(lingering(cluster)[0] ?? assert.fail(), 'shutdown')
  assert.equal(lingeringCount(), undefined)
})
