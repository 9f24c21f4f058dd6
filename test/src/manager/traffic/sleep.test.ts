import assert from 'node:assert/strict'
import { test } from 'node:test'
import { withStoredCount } from '#api/traffic/replicas.ts'
import { isCondition } from '#manager/health/condition.ts'
import { serviceConditions } from '#manager/health/service-rules.ts'
import { findVolumeProblem } from '#manager/homes/locate.ts'
import { TrafficController } from '#manager/traffic/traffic-controller.ts'
import { repositoryKind } from '#model/backup/repository.ts'
import { defaultTaskHistoryLimit } from '#model/cluster/cluster.ts'
import { edgeObject } from '#model/cluster/edge.ts'
import { defaultEdgeSettings } from '#model/edge/settings.ts'
import { servingOf, withReplicas } from '#model/service.ts'
import {
  lastTasksOfIdleServices,
  planWake,
  planWakeAfterLoss,
  sleepersWithoutContainer,
  volumesOfSleepers,
} from '#model/traffic/sleep.ts'
import { reportVolumes } from '#model/volumes/report.ts'
import { deriveRoutes } from '#test/support/derive-tables.ts'
import { idOf } from '#test/support/fakes/fake-cluster.ts'
import { TrafficCluster } from './traffic-cluster.ts'

const sleepy = (labels: Record<string, string> = {}): TrafficCluster =>
  new TrafficCluster({ 'mesh.sleep': '20s', ...labels }, 2)

function wake(cluster: TrafficCluster): void {
  cluster.apply(planWake(cluster.catalog, cluster.service('web'), 'for a client', cluster.nowMs))
  cluster.converge()
}

test('sleeps after the period without a write of its spec, and wakes on its last nodes', () => {
  const cluster = sleepy()
  const { version } = cluster.service('web')
  const nodes = cluster.running.map(({ node }) => node)
  cluster.run(20)
  assert.equal(cluster.running.length, 2)
  cluster.run(6)
  assert.deepEqual([cluster.running.length, cluster.listener?.control?.sleep?.isAsleep], [0, true])
  assert.equal(cluster.controller.figuresNeeded(cluster.catalog), 'none')
  const facts = { view: cluster.view, nowMs: cluster.nowMs, explanations: new Map() }
  assert.deepEqual([...serviceConditions(facts)].flat(), [])
  wake(cluster)
  assert.deepEqual(new Set(cluster.running.map(({ node }) => node)), new Set(nodes))
  assert.ok(cluster.running.every(({ body }) => body.Wake !== undefined))
  assert.equal(cluster.service('web').version, version)
  assert.equal(cluster.decisions[0], '2 → 0: no traffic for 20s')
  assert.match(cluster.decisions[1] ?? '', /^woke after \d+s for a client$/)
  cluster.run(18)
  assert.equal(cluster.running.length, 2)
})

test('the tasks that a sleep ends stay in the history within its limit, until the service is stopped', () => {
  const cluster = sleepy()
  const first = cluster.running.map(({ id }) => id)
  cluster.run(30)
  assert.deepEqual(
    cluster.tasks.map(({ id, desired, state }) => [id, desired, state]),
    first.map((id) => [id, 'shutdown', 'shutdown']),
  )
  for (let round = 0; round < 7; round++) {
    wake(cluster)
    assert.equal(cluster.running.filter(({ body }) => body.Wake).length, 2)
    cluster.run(30)
  }
  assert.equal(cluster.tasks.length, 2 * defaultTaskHistoryLimit)
  assert.equal(cluster.service('web').updateStatus, null)
  cluster.patchSpec('web', { Labels: { ...cluster.service('web').labels, 'mesh.stopped': 'true' } })
  cluster.converge()
  assert.deepEqual(cluster.tasks, [])
})

test('the volumes of a sleeping service are in use', () => {
  const Mounts = [{ Type: 'volume' as const, Source: 'cache', Target: '/cache' }]
  const labels = { 'mesh.sleep': '4s', 'mesh.volume.cache': '/cache' }
  const TaskTemplate = { ContainerSpec: { Image: 'v1', Mounts } }
  const cluster = new TrafficCluster(labels, 1, { TaskTemplate })
  const node = cluster.running[0]?.node ?? assert.fail()
  cluster.run(30)
  assert.equal(cluster.running.length, 0)
  assert.deepEqual([...volumesOfSleepers(cluster.catalog, node)], [['cache', 'web']])
  assert.partialDeepStrictEqual(reportVolumes(cluster.view, findVolumeProblem), [
    { Name: 'cache', State: 'in use' },
  ])
})

test('the last container of each slot is spared from falling asleep until its successor runs', () => {
  const cluster = sleepy()
  const spared = (): string[] =>
    [...cluster.members.keys()]
      .flatMap((node) => lastTasksOfIdleServices(cluster.catalog, node).map(({ id }) => id))
      .sort()
  const running = (): string[] => cluster.running.map(({ id }) => id).sort()
  const first = running()
  cluster.run(30)
  assert.deepEqual([running(), spared()], [[], first])
  cluster.apply(planWake(cluster.catalog, cluster.service('web'), 'for a client', cluster.nowMs))
  assert.deepEqual(spared(), first)
  cluster.converge()
  const second = running()
  assert.deepEqual(spared(), second)
  cluster.run(30)
  assert.deepEqual(spared(), second)
})

test('the loss of a last container wakes its service and is notified, only on the word of its node', () => {
  const cluster = new TrafficCluster({ 'mesh.sleep': '20s' }, 1)
  const { id, node, serviceId } = cluster.running[0] ?? assert.fail()
  assert.ok(node)
  const lost = (...existing: string[]) =>
    sleepersWithoutContainer(cluster.catalog, node, new Set(existing))
  const report = (from = node) =>
    planWakeAfterLoss(cluster.catalog, cluster.service('web'), from, cluster.nowMs)
  const alerts = () =>
    [...serviceConditions({ view: cluster.view, nowMs: cluster.nowMs, explanations: new Map() })]
      .flat()
      .filter(isCondition)
      .map(({ kind }) => kind)
  assert.deepEqual([lost(), report()], [[], []])
  cluster.run(30)
  assert.deepEqual([lost(id), lost(), alerts()], [[], [serviceId], []])
  assert.deepEqual(report([...cluster.members.keys()].find((other) => other !== node)), [])

  cluster.apply(report())
  cluster.converge()
  const successor = cluster.running[0] ?? assert.fail()
  assert.match(cluster.decisions.at(-1) ?? '', /because its last container on n\d was removed/)
  cluster.run(30)
  assert.deepEqual([lost(successor.id), alerts()], [[], ['container-lost']])
  cluster.run(300)
  assert.deepEqual(alerts(), [])
})

test('a service that wakes before the next round stays awake for a whole period', () => {
  const cluster = sleepy()
  while (cluster.state.Sleep === undefined) cluster.run(2)
  wake(cluster)
  cluster.run(18)
  assert.equal(cluster.decisions.length, 2)
})

test('a sleeping service knows when its last traffic was', () => {
  const cluster = sleepy()
  cluster.run(10, () => cluster.countLoad({ requests: 1 }))
  const lastMs = cluster.nowMs
  cluster.run(30)
  assert.equal(Date.parse(cluster.state.Sleep?.IdleSince ?? ''), lastMs)
})

const reasonsToStayAwake: Record<string, (cluster: TrafficCluster) => void> = {
  'a request': (cluster) => cluster.countLoad({ requests: 1 }),
  'an open connection': (cluster) => cluster.countLoad({ open: 1 }),
  'a new connection to its virtual IP': (cluster) => (cluster.virtualIpUsedAtMs = cluster.nowMs),
  'a connection of another container': (cluster) =>
    (cluster.taskLoad = { ...cluster.taskLoad, overlayConnections: 1 }),
  'a command or a forwarded port': (cluster) =>
    (cluster.taskLoad = { ...cluster.taskLoad, sessions: 1 }),
  'sockets that cannot be read': (cluster) =>
    (cluster.taskLoad = { ...cluster.taskLoad, overlayConnections: null }),
  'a node without figures': (cluster) => cluster.silent.add(idOf('n3')),
  'a new leader': (cluster) => (cluster.controller = new TrafficController()),
}

for (const [reason, act] of Object.entries(reasonsToStayAwake)) {
  test(`stays awake for ${reason}`, () => {
    const cluster = sleepy()
    for (let period = 0; period < 4; period++) {
      cluster.run(16)
      act(cluster)
    }
    assert.deepEqual(cluster.decisions, [])
  })
}

test("a backup's dump delays the sleep until it ends", () => {
  const cluster = sleepy()
  const Dump = { ServiceID: cluster.service('web').id, Command: 'pg_dumpall' }
  const Run = { ID: 'r', Action: 'backup', Node: idOf('n1'), StartedAtMs: cluster.nowMs, Dump }
  const body = { Target: 'spare', Name: 'data', Backups: [], Outcomes: {}, Run }
  cluster.apply([
    { kind: 'create', object: { kind: repositoryKind, id: 'spare/data', claims: [], body } },
  ])
  cluster.run(60)
  assert.equal(cluster.running.length, 2)
  cluster.remove(repositoryKind, 'spare/data')
  cluster.run(2)
  assert.equal(cluster.running.length, 0)
})

test('a service that it needs stays awake with it, sleeps with it and wakes with it', () => {
  const cluster = sleepy({ 'mesh.sleep.needs': 'db' })
  cluster.addService('db', {
    Labels: { 'mesh.sleep': '4s', 'mesh.sleep.needs': 'web' },
    EndpointSpec: { Ports: [{ TargetPort: 5432, PublishedPort: 5432 }] },
  })
  cluster.run(40, () => cluster.countLoad({ requests: 1 }))
  assert.equal(cluster.running.length, 3)
  cluster.run(26)
  assert.equal(cluster.running.length, 0)
  wake(cluster)
  assert.equal(cluster.running.length, 3)
})

for (const label of ['mesh.sleep.needs', 'meshd.stack.depends-on']) {
  test(`a service that it names in ${label} falls asleep only after it has stopped`, () => {
    const cluster = sleepy({ [label]: 'db' })
    cluster.addService('db', {
      Labels: { 'mesh.sleep': '20s' },
      EndpointSpec: { Ports: [{ TargetPort: 5432, PublishedPort: 5432 }] },
    })
    cluster.converge()
    const states = new Set<string>()
    cluster.run(
      40,
      () =>
        void states.add([...new Set(cluster.running.map((it) => it.serviceName))].sort().join()),
    )
    assert.deepEqual([...states], ['db,web', 'db', ''])
  })
}

test('an update wakes it, and is rolled back if its tasks fail', () => {
  const cluster = sleepy()
  cluster.patchSpec('web', { UpdateConfig: { Parallelism: 1, FailureAction: 'rollback' } })
  cluster.run(30)
  cluster.failingImages.add('v2')
  cluster.setImage('web', 'v2')
  cluster.run(14)
  assert.equal(cluster.service('web').updateStatus?.State, 'rollback_completed')
  assert.equal(cluster.runningWith('v1').length, 2)
  assert.match(cluster.decisions.at(-1) ?? '', /for an update/)
})

test('stays awake while a paused update has left old tasks', () => {
  const cluster = sleepy()
  cluster.patchSpec('web', {
    UpdateConfig: { Parallelism: 1, FailureAction: 'pause', Order: 'start-first' },
  })
  cluster.failingImages.add('v2')
  cluster.setImage('web', 'v2')
  cluster.run(60)
  assert.equal(cluster.service('web').updateStatus?.State, 'paused')
  assert.equal(cluster.runningWith('v1').length, 2)
})

test('an update while it sleeps keeps it on the node with the files of its bind mount', () => {
  const Mounts = [{ Type: 'bind' as const, Source: '/srv/db', Target: '/data' }]
  const TaskTemplate = { ContainerSpec: { Image: 'v1', Mounts } }
  const cluster = new TrafficCluster({ 'mesh.sleep': '4s' }, 1, { TaskTemplate })
  const nodes = new Set(cluster.running.map(({ node }) => node))
  for (let version = 2; version < 8; version++) {
    cluster.run(60)
    assert.equal(cluster.running.length, 0)
    cluster.patchSpec('web', { TaskTemplate: { ContainerSpec: { Image: `v${version}`, Mounts } } })
    cluster.converge()
    nodes.add(cluster.running[0]?.node ?? null)
  }
  assert.equal(nodes.size, 1)
})

test('services that share a Traefik service stay awake, and any of them may have a canary', () => {
  const Labels = {
    'mesh.sleep': '4s',
    'traefik.enable': 'true',
    'traefik.http.routers.site.rule': 'Host(`a.test`)',
    'traefik.http.services.site.loadbalancer.server.port': '80',
  }
  const cluster = sleepy(Labels)
  cluster.apply([{ kind: 'create', object: edgeObject({ ...defaultEdgeSettings, Enabled: true }) }])
  cluster.advance(1000)
  cluster.addService('second', { Labels: { ...Labels, 'mesh.canary': '10%' } })
  cluster.run(30)
  assert.equal(cluster.running.length, 3)
  cluster.setImage('second', 'v2')
  cluster.converge()
  const { edgeUpstreams } = deriveRoutes({ view: cluster.view, self: idOf('n1'), version: 1 })
  assert.equal(edgeUpstreams?.[0]?.control?.split?.percent, 10)
})

test('the canary of a sleeping service starts both versions', () => {
  const cluster = sleepy({ 'mesh.canary': '10%' })
  cluster.run(30)
  cluster.setImage('web', 'v2')
  cluster.run(60)
  assert.deepEqual([cluster.runningWith('v1').length, cluster.runningWith('v2').length], [2, 1])
})

test("the ports of a sleeping service wait for its canary's promotion", () => {
  const cluster = sleepy({ 'mesh.canary': '10%' })
  cluster.run(30)
  const Ports = [8080, 9090].map((PublishedPort) => ({ PublishedPort, TargetPort: 80 }))
  const TaskTemplate = { ContainerSpec: { Image: 'v2' } }
  cluster.patchSpec('web', { TaskTemplate, EndpointSpec: { Ports } })
  cluster.converge()
  const open = servingOf(cluster.service('web')).ports.map(({ publishedPort }) => publishedPort)
  assert.deepEqual(open, [8080])
})

test('a submitted 0 stops an awake service, and keeps the count of a sleeping one', () => {
  const cluster = sleepy()
  const store = () => {
    const service = cluster.service('web')
    const zero = withReplicas(service.body.Spec, 0) ?? assert.fail()
    const { spec, warnings } = withStoredCount(cluster.catalog, service, zero, cluster.nowMs)
    return [spec.Mode?.Replicated?.Replicas, warnings.length]
  }
  assert.deepEqual(store(), [0, 0])
  cluster.run(30)
  assert.deepEqual(store(), [2, 1])
  wake(cluster)
  assert.deepEqual(store(), [0, 0])
  cluster.scale('web', 0)
  assert.equal(cluster.listener?.control?.sleep, undefined)
})

test('an edit of a spec that was read during a sleep does not stop the service, then or later', () => {
  const cluster = sleepy()
  cluster.run(30)
  const read = withReplicas(cluster.service('web').body.Spec, 0) ?? assert.fail()
  const edited = { ...read, Labels: { ...read.Labels, team: 'shop' } }
  const store = () => {
    const { spec, warnings } = withStoredCount(
      cluster.catalog,
      cluster.service('web'),
      edited,
      cluster.nowMs,
    )
    return [spec.Mode?.Replicated?.Replicas, warnings.length]
  }
  assert.deepEqual(store(), [2, 0])
  wake(cluster)
  cluster.run(120, () => cluster.countLoad({ requests: 1 }))
  assert.deepEqual(store(), [2, 1])
})
