import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { ServiceSpec } from '#model/docker.ts'
import { newObject } from '#model/catalog-object.ts'
import { formatRfc3339 } from '#model/formats/rfc3339.ts'
import { withStopped } from '#model/service.ts'
import type { TaskView } from '#model/task.ts'
import { trafficKind } from '#model/traffic/state.ts'
import { rollBackService } from '#test/support/api-writes.ts'
import { FakeCluster, idOf } from '#test/support/fakes/fake-cluster.ts'

const route = { 'mesh.route': 'a.test:80' }
const request = { TargetPort: 80, Host: 'a.test', Path: '/' }

function runSite(spec: Partial<ServiceSpec> = {}): FakeCluster {
  const cluster = new FakeCluster()
  for (const name of ['n1', 'n2']) cluster.addNode(name)
  const config = { Order: 'start-first' } as const
  cluster.addService('web', {
    Labels: route,
    UpdateConfig: config,
    RollbackConfig: config,
    ...spec,
  })
  cluster.converge()
  return cluster
}

/** Runs a pass, and returns the requests of each task that does not run yet. */
function awaitedRequests(cluster: FakeCluster) {
  cluster.pass()
  const waiting = cluster.runnable.filter(({ state }) => state !== 'running')
  return waiting.map(requestsOf)
}

const requestsOf = ({ body }: TaskView) =>
  (body.ProbeRequests ?? []).map(({ TargetPort, Host, Path }) => ({ TargetPort, Host, Path }))

test('a start-first update asks for the first route of each port', () => {
  const cluster = runSite({ Labels: { 'mesh.route': 'a.test:80,b.test:80,b.test/api:81' } })
  cluster.setImage('web', 'v2')
  assert.deepEqual(awaitedRequests(cluster), [
    [request, { TargetPort: 81, Host: 'b.test', Path: '/api' }],
  ])
})

test('a replica that the update adds must answer too', () => {
  const cluster = runSite()
  const TaskTemplate = { ContainerSpec: { Image: 'v2' } }
  cluster.patchSpec('web', { TaskTemplate, Mode: { Replicated: { Replicas: 2 } } })
  assert.deepEqual(awaitedRequests(cluster), [[request], [request]])
})

test('the update of a sleeping site must answer too', () => {
  const cluster = runSite({ Labels: { ...route, 'mesh.sleep': '1m' } })
  const Sleep = { IsAsleep: true, At: formatRfc3339(cluster.nowMs), Nodes: [] }
  const object = newObject(trafficKind, cluster.service('web').id, { Sleep })
  cluster.apply([{ kind: 'create', object }])
  cluster.converge()
  assert.deepEqual(cluster.runnable, [])

  cluster.setImage('web', 'v2')
  assert.deepEqual(awaitedRequests(cluster), [[request]])
})

test('a stop and a start during the wait keep the request', () => {
  const cluster = runSite()
  cluster.setImage('web', 'v2')
  cluster.pass()
  cluster.patchSpec('web', withStopped(cluster.service('web').body.Spec, true))
  cluster.converge()
  cluster.patchSpec('web', withStopped(cluster.service('web').body.Spec, false))
  assert.deepEqual(awaitedRequests(cluster), [[request]])
})

for (const [event, takeAway] of Object.entries<(cluster: FakeCluster, node: string) => void>({
  lost: (cluster, node) => cluster.setMember(node, 'dead'),
  drained: (cluster, node) => cluster.setAvailability(node, 'drain'),
})) {
  test(`without an old task, the request outlasts a waiting task whose node is ${event}`, () => {
    const cluster = runSite()
    cluster.setImage('web', 'v2')
    cluster.pass()
    cluster.report(cluster.running[0] ?? assert.fail(), 'failed')
    cluster.pass()
    const waiting = cluster.runnable[0] ?? assert.fail()

    takeAway(cluster, waiting.node === idOf('n1') ? 'n1' : 'n2')
    cluster.pass()
    cluster.advance(15_000)
    cluster.pass()
    const successor = cluster.runnable.find(({ id }) => id !== waiting.id) ?? assert.fail()
    assert.equal(cluster.service('web').updateStatus?.State, 'updating')
    assert.deepEqual(requestsOf(successor), [request])

    cluster.report(successor, 'failed')
    cluster.pass()
    assert.equal(cluster.service('web').updateStatus?.State, 'paused')
  })
}

test('the request of a waiting task follows the route', () => {
  const cluster = runSite()
  cluster.setImage('web', 'v2')
  cluster.pass()
  cluster.patchSpec('web', { Labels: { 'mesh.route': 'b.test:80' } })
  assert.deepEqual(awaitedRequests(cluster), [[{ ...request, Host: 'b.test' }]])
})

test('an old task that stops first is asked beforehand, and its answer judges the new task', () => {
  const cluster = runSite({ UpdateConfig: {} })
  const old = cluster.running[0] ?? assert.fail()
  const successor = () => cluster.runnable.find(({ id }) => id !== old.id) ?? assert.fail()
  cluster.setImage('web', 'v2')
  assert.deepEqual(awaitedRequests(cluster), [[request]])

  cluster.report(successor(), 'ready')
  cluster.pass()
  cluster.pass()
  const id = cluster.running[0]?.body.BaselineRequest?.ID ?? assert.fail()
  assert.equal(cluster.runnable.length, 2)

  cluster.patchRecord(old, { baseline: { id, status: 503 } })
  cluster.pass()
  assert.deepEqual(cluster.runnable, [successor()])

  cluster.report(old, 'shutdown')
  cluster.pass()
  cluster.report(successor(), 'starting')
  cluster.patchRecord(successor(), { failedProbe: { port: 80, status: 503 } })
  cluster.pass()
  const [probe] = successor().body.ProbeRequests ?? []
  assert.deepEqual(probe?.Baselines, [{ NewStatus: 503, OldStatus: 503 }])
})

for (const [name, spec] of Object.entries<Partial<ServiceSpec>>({
  'a wildcard host': { Labels: { 'mesh.route': '*.a.test:80' } },
  'a canary': { Labels: { ...route, 'mesh.canary': '10%' } },
})) {
  test(`the port decides in an update with ${name}`, () => {
    const cluster = runSite(spec)
    cluster.setImage('web', 'v2')
    assert.deepEqual(awaitedRequests(cluster), [[]])
  })
}

for (const [name, act] of Object.entries<(cluster: FakeCluster) => unknown>({
  'a first start': (it) =>
    it.addService('other', { ...it.service('web').body.Spec, Name: 'other' }),
  'a restart after a crash': (it) => it.report(it.running[0] ?? assert.fail(), 'failed'),
  'a drain': (it) => it.setAvailability(it.running[0]?.node === idOf('n1') ? 'n1' : 'n2', 'drain'),
  'a rollback': (it) => it.apply(rollBackService(it, it.service('web').id)),
})) {
  test(`the port decides in ${name}`, () => {
    const cluster = runSite()
    cluster.setImage('web', 'v2')
    cluster.converge()
    cluster.advance(6000)
    cluster.converge()
    act(cluster)
    assert.deepEqual(awaitedRequests(cluster), [[]])
  })
}
