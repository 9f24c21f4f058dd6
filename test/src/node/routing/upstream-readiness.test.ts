import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { NodeId } from '#mesh/base/ids.ts'
import { Revision } from '#mesh/base/revision.ts'
import { CatalogView } from '#mesh/catalog/catalog-view.ts'
import { meshPolicy } from '#model/cluster/mesh-policy.ts'
import type { ServiceSpec } from '#model/docker.ts'
import type { TaskView } from '#model/task.ts'
import { RouteDeriver } from '#node/routing/derive-routes.ts'
import { FakeCluster, idOf } from '#test/support/fakes/fake-cluster.ts'
import type { UpstreamReadiness } from '#wire/tables/route-table.ts'

/** One replica on n2, behind a TCP and a UDP port, as n1 sees it. */
class Site {
  readonly fake = new FakeCluster()
  readonly #deriver = new RouteDeriver()

  constructor(spec: Partial<ServiceSpec> = {}) {
    const { fake } = this
    fake.addNode('n2')
    const Ports = [
      { TargetPort: 80, PublishedPort: 8080 },
      { TargetPort: 81, PublishedPort: 8081, Protocol: 'udp' as const },
    ]
    fake.addService('web', { EndpointSpec: { Ports }, ...spec })
    fake.converge()
    for (const name of ['n1', 'n3', 'n4']) fake.addNode(name)
    fake.converge()
  }

  get task(): TaskView {
    return this.fake.tasks.findLast(({ isRunnable }) => isRunnable) ?? assert.fail('no task')
  }

  /** The readiness of the TCP port. A worker's projection and a new deriver must give the same. */
  get readiness(): UpstreamReadiness | undefined {
    const { view } = this.fake
    const input = { view, self: idOf('n1'), version: 1 }
    const [tcp, udp] = this.#deriver.derive(input).listeners
    assert.equal(udp?.readiness, undefined)

    const catalog = new CatalogView()
    const upserts = meshPolicy.project(this.fake.catalog, input.self)
    catalog.apply({ index: this.fake.catalog.index, reset: true, upserts, removals: [] })
    const ofWorker = new RouteDeriver().derive({ ...input, view: { ...view, catalog } })
    assert.deepEqual(ofWorker.listeners[0]?.readiness, tcp?.readiness)
    return tcp?.readiness
  }

  /** Ends the current task after it has run for this long, and lets the leader replace it. */
  crash(afterMs: number, state: 'failed' | 'complete' = 'failed'): void {
    this.fake.advance(10_000)
    this.fake.converge()
    this.fake.advance(afterMs)
    this.fake.report(this.task, state)
    assert.equal(this.readiness?.state, 'starting', 'until the leader has decided')
    this.fake.pass()
  }
}

test('a crash is an outage, whose next task is named once it starts', () => {
  const site = new Site()
  assert.deepEqual(site.readiness, { state: 'ready' })
  site.crash(0)
  assert.deepEqual(site.readiness, { state: 'starting', generation: 0 })

  site.fake.report(site.task, 'starting')
  site.fake.pass()
  assert.deepEqual(site.readiness, { state: 'starting', generation: site.task.generation })
})

test('two quick failures in a row end the waiting, until a task has run for a minute', () => {
  const site = new Site()
  site.crash(0)
  site.crash(0)
  assert.equal(site.readiness?.state, 'failed')

  site.crash(61_000)
  assert.equal(site.readiness?.state, 'starting')
})

test('so do two quick exits with 0', () => {
  const site = new Site()
  site.crash(0, 'complete')
  site.crash(0, 'complete')
  assert.equal(site.readiness?.state, 'failed')
})

test('a task that cannot move is waited for only until its node is lost', () => {
  const site = new Site({ Labels: { 'mesh.reschedule': 'none' } })
  const states = (['silent', 'lost'] as const).map((state) => {
    const health = { revision: new Revision<NodeId>(), healthOf: () => state }
    const input = { view: site.fake.view, self: idOf('n1'), version: 1, health }
    return new RouteDeriver().derive(input).listeners[0]?.readiness?.state
  })
  assert.deepEqual(states, ['starting', 'failed'])
})

test('a stopped service and a service without replicas are not waited for', () => {
  const scaled = new Site()
  scaled.fake.scale('web', 0)
  scaled.fake.converge()
  assert.equal(scaled.readiness?.state, 'stopped')

  const stopped = new Site()
  stopped.fake.patchSpec('web', { Labels: { 'mesh.stopped': 'true' } })
  stopped.fake.converge()
  assert.equal(stopped.readiness?.state, 'stopped')
})

test('a task that has no node yet is waited for, although a worker does not see it', () => {
  const site = new Site()
  for (const name of ['n1', 'n2', 'n3', 'n4']) site.fake.setAvailability(name, 'pause')
  site.fake.report(site.task, 'failed')
  site.fake.converge()
  assert.deepEqual([site.task.node, site.readiness?.state], [null, 'starting'])
})

for (const [successor, state] of [
  ['a successor', 'starting'],
  ['no successor', 'failed'],
] as const) {
  test(`a silent node is waited for, and is ${state} once it is lost with ${successor}`, () => {
    const site = new Site()
    const { fake } = site
    const others = successor === 'no successor' ? ['n1', 'n3', 'n4'] : []
    for (const name of others) fake.setAvailability(name, 'pause')
    fake.setMember('n2', 'dead')
    fake.pass()
    assert.equal(site.readiness?.state, 'starting')

    fake.advance(120_000)
    fake.pass()
    assert.equal(site.readiness?.state, state)
  })
}
