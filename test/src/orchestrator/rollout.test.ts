import assert from 'node:assert/strict'
import { test } from 'node:test'
import { CatalogView } from '../../../mesh/catalog/catalog-view.ts'
import { maxTransactionBytes } from '../../../mesh/wire/transaction.ts'
import { toIngressReport } from '../../../src/api/metrics/ingress-report.ts'
import { renderTask } from '../../../src/api/server/render.ts'
import { findTask } from '../../../src/api/services/tasks.ts'
import { listIngressPorts } from '../../../src/ingress-control/port-status.ts'
import { meshPolicy } from '../../../src/model/cluster/mesh-policy.ts'
import type { PortConfig, ServiceSpec, Task } from '../../../src/model/docker.ts'
import type { TaskRecord } from '../../../src/model/observed.ts'
import type { TaskView } from '../../../src/model/task.ts'
import { startFirstWarning } from '../../../src/orchestrator/dry-run.ts'
import { deriveRoutes } from '../../../src/routing/derive-routes.ts'
import type { RouteTable } from '../../../src/routing/route-table.ts'
import { FakeCluster, idOf } from './fake-cluster.ts'

const startFirst = { Order: 'start-first' } as const
const global = { Mode: { Global: {} } }
const replicas = (Replicas: number): Partial<ServiceSpec> => ({
  Mode: { Replicated: { Replicas } },
})
const publish = (...Ports: PortConfig[]): Partial<ServiceSpec> => ({ EndpointSpec: { Ports } })
const port = (PublishedPort: number, TargetPort: number): PortConfig => ({
  PublishedPort,
  TargetPort,
})

function cluster(spec: Partial<ServiceSpec>, nodes = ['n1', 'n2']): FakeCluster {
  const twin = new FakeCluster()
  for (const name of nodes) twin.addNode(name)
  twin.addService('web', spec)
  twin.settle()
  return twin
}

const stateOf = (twin: FakeCluster): string => twin.service('web').updateStatus?.State ?? ''

/** The only wanted task of image `v2`. */
function successor(twin: FakeCluster): TaskView {
  const [task, ...others] = twin.wanted.filter(({ spec }) => spec.image === 'v2')
  assert.ok(task !== undefined && others.length === 0)
  return task
}

function patchRecord(
  twin: FakeCluster,
  task: TaskView | undefined,
  patch: Partial<TaskRecord>,
): void {
  const entry = twin.records.get(task?.id ?? '')
  assert.ok(task !== undefined && entry !== undefined)
  twin.records.set(task.id, { ...entry, record: { ...entry.record, ...patch } })
}

/** The routes of a worker, which sees other nodes' tasks only through its projection. */
function routes(twin: FakeCluster): RouteTable {
  const catalog = new CatalogView()
  const upserts = meshPolicy.project(twin.catalog, idOf('n1'))
  catalog.apply({ index: twin.catalog.index, reset: true, upserts, removals: [] })
  return deriveRoutes({ view: { ...twin.view, catalog }, self: idOf('n1'), version: 1 })
}

function targetsOf(twin: FakeCluster, published: number): string[] {
  const listener = routes(twin).listeners.find((one) => one.port === published)
  assert.ok(listener !== undefined)
  return listener.endpoints
    .map((to) => `${to.targetPort} ${to.proxyProtocol ?? listener.options.proxyProtocol}`)
    .sort()
}

/** Runs the update to its end. Returns the fewest and the most containers that ran at once. */
function finish(twin: FakeCluster): { fewest: number; most: number } {
  const counts: number[] = []
  for (let round = 0; round < 100 && stateOf(twin) !== 'completed'; round++) {
    twin.pass()
    counts.push(
      twin.tasks.filter((task) => task.desired === 'running' && task.state === 'running').length,
    )
    twin.runAgents()
    twin.wait(500)
  }
  assert.equal(stateOf(twin), 'completed')
  assert.ok(twin.wanted.every((task) => task.spec.image === 'v2'))
  const placed = twin.tasks.filter((task) => task.spec.image === 'v2')
  assert.equal(placed.length, twin.wanted.length, 'no successor was rejected')
  return { fewest: Math.min(...counts), most: Math.max(...counts) }
}

test('during an update each task is dialled at its own target port, with its own PROXY header', () => {
  const twin = cluster({ ...replicas(2), ...publish(port(8080, 80)), UpdateConfig: startFirst })
  twin.patchSpec('web', {
    ...publish(port(8080, 3000)),
    Labels: { 'mesh.ingress.8080.proxy-protocol': 'v2' },
    TaskTemplate: { ContainerSpec: { Image: 'v2' } },
  })
  twin.pass()
  assert.deepEqual(targetsOf(twin, 8080), ['80 none', '80 none'])
  twin.report(successor(twin), 'running')
  patchRecord(twin, successor(twin), { targets: { 3000: '10.0.0.9:3000' } })
  assert.deepEqual(targetsOf(twin, 8080), ['3000 v2', '80 none', '80 none'])
})

test('a change that needs no new task reaches the running ones, and stays with them', () => {
  const twin = cluster({ ...publish(port(8080, 80)), UpdateConfig: startFirst })
  const Labels = { 'mesh.ingress.9090.proxy-protocol': 'v1' }
  twin.patchSpec('web', { ...publish(port(8080, 80), port(9090, 80)), Labels })
  twin.settle()
  assert.equal(twin.tasks.length, 1)
  twin.patchSpec('web', { ...publish(port(8080, 81), port(9090, 81)), Labels: {} })
  twin.pass()
  assert.deepEqual([targetsOf(twin, 8080), targetsOf(twin, 9090)], [['80 none'], ['80 v1']])
})

test('swapping two target ports replaces the tasks', () => {
  const twin = cluster(publish(port(8080, 80), port(8081, 81)))
  twin.patchSpec('web', publish(port(8080, 81), port(8081, 80)))
  twin.pass()
  assert.equal(stateOf(twin), 'updating')
})

test('a closed port gets traffic only if it is closed in every task, and is a warning', () => {
  const twin = cluster({ ...replicas(2), ...publish(port(8080, 80), port(8081, 81)) })
  const warnings = (): string[] | undefined =>
    toIngressReport(
      listIngressPorts({ table: routes(twin), bindStates: [] }),
    ).Ports[1]?.Warnings.slice(1)
  for (const task of twin.running) patchRecord(twin, task, { targets: { '80-81': '10.0.0.9' } })
  patchRecord(twin, twin.running[0], { closedPorts: '81' })
  assert.deepEqual([targetsOf(twin, 8080).length, targetsOf(twin, 8081).length], [2, 1])
  assert.deepEqual(warnings(), ['target port 81 is closed in 1 of 2 tasks'])
  patchRecord(twin, twin.running[1], { closedPorts: '81' })
  assert.equal(targetsOf(twin, 8081).length, 2)
  assert.deepEqual(warnings(), ['no task is ready', 'target port 81 is closed in 2 of 2 tasks'])
})

test('a starting task gets traffic on its open TCP ports only', () => {
  const twin = cluster(
    publish(port(8080, 80), port(8081, 81), { ...port(53, 80), Protocol: 'udp' }),
  )
  const targets = { '80-81': '10.0.0.9' }
  patchRecord(twin, twin.running[0], { state: 'starting', targets, closedPorts: '81' })
  assert.deepEqual(
    [8080, 8081, 53].map((one) => targetsOf(twin, one).length),
    [1, 0, 0],
  )
})

for (const Order of ['start-first', 'stop-first'] as const) {
  test(`${Order}: a successor that never accepts halts the update and is rolled back`, () => {
    const ports = publish(port(8080, 80), port(8081, 81), { ...port(53, 53), Protocol: 'udp' })
    const UpdateConfig = { Order, FailureAction: 'rollback' } as const
    const twin = cluster({ ...replicas(2), ...ports, UpdateConfig })
    for (const task of twin.running) patchRecord(twin, task, { closedPorts: '81' })
    twin.setImage('web', 'v2')
    twin.pass()
    assert.equal(successor(twin).body.AwaitedPorts, '8080', 'only what the old task served')
    while (successor(twin).desired !== 'running') {
      twin.runAgents()
      twin.pass()
    }
    twin.report(successor(twin), 'starting')
    patchRecord(twin, successor(twin), { err: 'target port 80 is closed' })
    twin.wait(599_999)
    twin.pass()
    assert.equal(successor(twin).body.Status.Err, undefined, 'a warning is not stored')
    assert.equal(twin.running.length, Order === 'start-first' ? 2 : 1)
    twin.wait(1)
    twin.pass()
    assert.match(stateOf(twin), /^rollback_/)
    assert.match(twin.service('web').updateStatus?.Message ?? '', /target port 80 is closed$/)
  })
}

test('scaling does not let a halted stop-first update go on to the next slot', () => {
  const twin = cluster({ ...replicas(3), ...publish(port(8080, 80)) })
  twin.setImage('web', 'v2')
  for (let round = 0; round < 2; round++) {
    twin.pass()
    twin.runAgents()
  }
  twin.pass()
  twin.report(successor(twin), 'starting')
  twin.scale('web', 4)
  twin.pass()
  const slots = twin.wanted.filter(({ spec }) => spec.image === 'v2').map(({ slot }) => slot)
  assert.deepEqual(
    slots.sort((left, right) => left - right),
    [1, 4],
  )
})

test('a second attempt awaits the ports that the first one never opened', () => {
  const twin = cluster(publish(port(8080, 80)))
  twin.setImage('web', 'typo')
  for (let round = 0; round < 2; round++) {
    twin.pass()
    twin.runAgents()
  }
  twin.pass()
  assert.deepEqual(
    twin.wanted.map((task) => task.spec.image),
    ['typo'],
  )
  twin.setImage('web', 'v2')
  twin.pass()
  assert.equal(successor(twin).body.AwaitedPorts, '8080')
})

test('a restart awaits no port, and carries the error of the task before it', () => {
  const twin = cluster(publish(port(8080, 80)))
  twin.report(twin.running[0] ?? assert.fail(), 'failed')
  twin.pass()
  const next = twin.wanted[0] ?? assert.fail()
  assert.equal(next.body.AwaitedPorts, undefined)
  const shown = renderTask(findTask(twin.view, next.id), twin.view) as Task
  assert.equal(shown.Status.Err, 'restarting: task: non-zero exit (1)')
})

const hostPort = publish({ ...port(8080, 80), PublishMode: 'host' })
const Resources = { Reservations: { MemoryBytes: 5 * 2 ** 30 } }
const reserved = { TaskTemplate: { ContainerSpec: { Image: 'v1' }, Resources } }

for (const [modeName, mode] of Object.entries({ global, replicated: replicas(2) })) {
  for (const [obstacle, spec] of Object.entries({
    'host-mode port': hostPort,
    reservations: reserved,
  })) {
    test(`${modeName}, ${obstacle}: a failed pull leaves the old task running`, () => {
      const twin = cluster({ ...mode, ...spec })
      const before = twin.running.map(({ id }) => id)
      twin.setImage('web', 'v2')
      twin.pass()
      twin.report(successor(twin), 'preparing')
      twin.pass()
      twin.report(successor(twin), 'rejected')
      twin.settle()
      assert.equal(stateOf(twin), 'paused')
      assert.deepEqual(
        twin.running.map(({ id }) => id),
        before,
      )
    })

    test(`${modeName}, ${obstacle}: start-first falls back to stop-first and says so`, () => {
      const twin = cluster({ ...mode, ...spec, UpdateConfig: startFirst })
      twin.setImage('web', 'v2')
      const warning = startFirstWarning(twin.view, twin.service('web')) ?? ''
      assert.match(warning, new RegExp(`^start-first falls back to stop-first.*${obstacle}`))
      assert.deepEqual(finish(twin), { fewest: 1, most: 2 })
    })
  }
}

test('start-first is kept while a node is free, also for the slots that wait for it', () => {
  const UpdateConfig = { ...startFirst, Parallelism: 2 }
  const twin = cluster({ ...replicas(2), ...reserved, UpdateConfig }, ['n1', 'n2', 'n3'])
  twin.setImage('web', 'v2')
  assert.equal(startFirstWarning(twin.view, twin.service('web')), null)
  assert.equal(finish(twin).fewest, 2)
})

test('tasks with a large spec are written in several transactions', () => {
  const twin = new FakeCluster()
  twin.addNode('n1')
  const ContainerSpec = { Image: 'v1', Args: ['x'.repeat(400_000)] }
  twin.addService('web', { ...replicas(6), TaskTemplate: { ContainerSpec } })
  assert.ok(JSON.stringify(twin.pass().changes).length < maxTransactionBytes)
  twin.settle()
  assert.equal(twin.running.length, 6)
})
