import assert from 'node:assert/strict'
import { test } from 'node:test'
import { CatalogView } from '#mesh/catalog/catalog-view.ts'
import { compiledEdgeOf, edgeObject } from '#model/cluster/edge.ts'
import { meshPolicy } from '#model/cluster/mesh-policy.ts'
import type { UpdateConfig } from '#model/docker.ts'
import { isGuard } from '#model/edge/middleware.ts'
import { defaultEdgeSettings } from '#model/edge/settings.ts'
import { deriveRoutes } from '#test/support/derive-tables.ts'
import { FakeCluster, idOf } from '#test/support/fakes/fake-cluster.ts'

type Labels = Record<string, string>

/** Returns Traefik's labels for a service on port 80. The keys of `http` follow `traefik.http.`. */
const traefik = (http: Labels): Labels => ({
  'traefik.enable': 'true',
  'traefik.http.services.web.loadbalancer.server.port': '80',
  ...Object.fromEntries(Object.entries(http).map(([key, text]) => [`traefik.http.${key}`, text])),
})

const hash = '{SHA}UWuXg/ylF+7L0dBk2i0WUxCxl1k='
const site = { 'routers.site.rule': 'Host(`a.test`)' }
const password = { 'middlewares.password.basicauth.users': `staff:${hash}` }
const guardedSite = { ...site, ...password, 'routers.site.middlewares': 'password' }
const admin = {
  'routers.admin.rule': 'Host(`a.test`) && PathPrefix(`/admin`)',
  'routers.admin.middlewares': 'password',
}

function deployed(Labels: Labels, config: UpdateConfig = {}): FakeCluster {
  const cluster = new FakeCluster()
  cluster.addNode('n1')
  cluster.apply([{ kind: 'create', object: edgeObject({ ...defaultEdgeSettings, Enabled: true }) }])
  cluster.addService('web', {
    Labels,
    UpdateConfig: { Order: 'start-first', Parallelism: 1, ...config },
  })
  cluster.converge()
  return cluster
}

function release(cluster: FakeCluster, Labels: Labels, Image = 'v2'): void {
  cluster.patchSpec('web', { Labels, TaskTemplate: { ContainerSpec: { Image } } })
}

/** Lists the routers that a worker serves, each with its middlewares. A guard is marked with `!`. */
function routersOf(cluster: FakeCluster): string[] {
  const catalog = new CatalogView()
  const upserts = meshPolicy.project(cluster.catalog, idOf('n1'))
  catalog.apply({ index: cluster.catalog.index, reset: true, upserts, removals: [] })
  const [ofWorker, ofManager] = [catalog, cluster.catalog].map((it) =>
    (compiledEdgeOf(it)?.routers ?? [])
      .map(({ router, middlewares }) =>
        [router.name, ...middlewares.map((step) => `${step.kind}${isGuard(step) ? '!' : ''}`)].join(
          ' ',
        ),
      )
      .sort(),
  )
  assert.deepEqual(ofWorker, ofManager)
  return ofWorker ?? []
}

/** Runs the update to its end, and checks that the routes stay as they are while an old task runs. */
function finish(cluster: FakeCluster): void {
  const held = routersOf(cluster)
  const { image } = cluster.service('web').template
  for (let round = 0; round < 20; round++) {
    cluster.pass()
    if (cluster.running.some(({ spec }) => spec.image !== image)) {
      assert.deepEqual(routersOf(cluster), held)
    }
    cluster.runAgents()
    cluster.advance(1000)
  }
  assert.match(cluster.service('web').updateStatus?.State ?? '', /completed$/)
  assert.equal(cluster.service('web').body.HeldRoutes, undefined)
}

function failNewTask(cluster: FakeCluster): void {
  cluster.pass()
  cluster.report(
    cluster.runnable.find(({ spec, state }) => spec.image === 'v2' && state !== 'running') ??
      assert.fail(),
    'failed',
  )
  cluster.pass()
}

for (const [name, before, after, during, atEnd] of [
  ['a password', guardedSite, site, ['site basic-auth!'], ['site']],
  [
    'the router of a guarded path',
    { ...site, ...password, ...admin },
    site,
    ['admin basic-auth!', 'site'],
    ['site'],
  ],
  [
    'a password, with a new name of the router',
    guardedSite,
    { 'routers.www.rule': 'Host(`a.test`)' },
    // Of two equal rules, the guarded one gets the requests.
    ['site basic-auth!', 'www'],
    ['www'],
  ],
  [
    'a password from one path',
    guardedSite,
    { ...guardedSite, 'routers.hook.rule': 'Host(`a.test`) && Path(`/hook`)' },
    ['site basic-auth!'],
    ['hook', 'site basic-auth!'],
  ],
  [
    'a password from the site, and adds it to a path',
    guardedSite,
    { ...site, ...password, ...admin },
    ['admin basic-auth!', 'site basic-auth!'],
    ['admin basic-auth!', 'site'],
  ],
  [
    'a password and a prefix, and adds an allow list',
    {
      ...guardedSite,
      'routers.site.middlewares': 'password,v1',
      'middlewares.v1.addprefix.prefix': '/v1',
    },
    {
      ...site,
      'routers.site.middlewares': 'lan',
      'middlewares.lan.ipallowlist.sourcerange': '10.0.0.0/8',
    },
    ['site basic-auth! ip-allow-list!'],
    ['site ip-allow-list!'],
  ],
] as const) {
  test(`the guard goes last in an update that removes ${name}`, () => {
    const cluster = deployed(traefik(before))
    release(cluster, traefik(after))
    assert.deepEqual(routersOf(cluster), during)
    finish(cluster)
    assert.deepEqual(routersOf(cluster), atEnd)
  })
}

test('the guard of mesh.route goes last too, also in a stop-first update', () => {
  const route = { 'mesh.route': 'a.test:80' }
  const cluster = deployed({ ...route, 'mesh.route.allow': '10.0.0.0/8' }, { Order: 'stop-first' })
  release(cluster, route)
  assert.match(routersOf(cluster).join(), /ip-allow-list!/)
  finish(cluster)
  assert.doesNotMatch(routersOf(cluster).join(), /!/)
})

test('a write that replaces no task removes the guard at once', () => {
  const cluster = deployed(traefik(guardedSite))
  cluster.patchSpec('web', { Labels: traefik(site) })
  assert.deepEqual(routersOf(cluster), ['site'])
})

const EndpointSpec = { Ports: [{ TargetPort: 80, PublishedPort: 8080 }] }

/** Lists the tasks to which the published port leads. */
function publishedTasksOf({ view }: FakeCluster): string[] {
  const { listeners } = deriveRoutes({ view, self: idOf('n1'), version: 1 })
  const { endpoints } = listeners.find(({ port }) => port === 8080) ?? assert.fail()
  return endpoints.map(({ task }) => task)
}

for (const [name, Labels] of [
  ['stays', traefik(guardedSite)],
  ['loses its password', traefik(site)],
  ['is removed', {}],
] as const) {
  test(`a new published port leads only to the new version, if the guarded route ${name}`, () => {
    const cluster = deployed(traefik(guardedSite))
    const [old] = cluster.running
    cluster.patchSpec('web', {
      Labels,
      EndpointSpec,
      TaskTemplate: { ContainerSpec: { Image: 'v2' } },
    })

    for (let round = 0; round < 20; round++) {
      assert.ok(old && !publishedTasksOf(cluster).includes(old.id))
      cluster.pass()
      cluster.runAgents()
      cluster.advance(1000)
    }
    assert.equal(publishedTasksOf(cluster).length, 1)
  })
}

test('a port that is published without a new version leads to the running task', () => {
  const cluster = deployed(traefik(guardedSite))
  const before = cluster.running.map(({ id }) => id)
  cluster.patchSpec('web', { EndpointSpec })
  cluster.pass()
  assert.deepEqual(publishedTasksOf(cluster), before)
})

for (const FailureAction of ['pause', 'rollback'] as const) {
  test(`a failed release keeps the guard, with the failure action ${FailureAction}`, () => {
    const cluster = deployed(traefik(guardedSite), { FailureAction })
    release(cluster, traefik(site))
    failNewTask(cluster)
    assert.match(cluster.service('web').updateStatus?.State ?? '', new RegExp(`^${FailureAction}`))
    assert.deepEqual(routersOf(cluster), ['site basic-auth!'])

    release(cluster, traefik(site), 'v3')
    assert.deepEqual(routersOf(cluster), ['site basic-auth!'])
    finish(cluster)
    assert.deepEqual(routersOf(cluster), ['site'])
  })
}

test('a rollback to a version with its own login removes the guard last', () => {
  const cluster = deployed(traefik(site), { FailureAction: 'rollback' })
  cluster.scale('web', 2)
  cluster.converge()
  release(cluster, traefik(guardedSite))
  while (cluster.runnable.filter(({ spec }) => spec.image === 'v2').length < 2) {
    cluster.runAgents()
    cluster.pass()
  }
  failNewTask(cluster)
  assert.equal(cluster.service('web').updateStatus?.State, 'rollback_started')
  assert.deepEqual(routersOf(cluster), ['site basic-auth!'])
  finish(cluster)
  assert.deepEqual(routersOf(cluster), ['site'])
})

test('a user who is removed loses access at once, also while a guard is held', () => {
  const cluster = deployed(traefik({ ...guardedSite, ...admin }))
  release(
    cluster,
    traefik({ ...site, ...admin, 'middlewares.password.basicauth.users': `chief:${hash}` }),
  )
  const { HeldRoutes } = cluster.service('web').body
  assert.equal(HeldRoutes?.['traefik.http.routers.site.middlewares'], 'password')
  assert.equal(HeldRoutes['traefik.http.middlewares.password.basicauth.users'], `chief:${hash}`)
})
