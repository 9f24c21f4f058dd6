// What the stable version keeps during a canary, with the real orchestrator, routing and projection.
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { toJson } from '#model/catalog-object.ts'
import { compiledEdgeOf, edgeObject } from '#model/cluster/edge.ts'
import { reduceService } from '#model/cluster/projection.ts'
import type { PortConfig, ServiceSpec } from '#model/docker.ts'
import { defaultEdgeSettings } from '#model/edge/settings.ts'
import { serviceClaims, serviceView } from '#model/service.ts'
import { endStep } from '#model/traffic/canary.ts'
import { storeTrafficState } from '#model/traffic/state.ts'
import { usesByName } from '#model/volumes/users.ts'
import { deriveNetworks, deriveRoutes } from '#test/support/derive-tables.ts'
import { idOf } from '#test/support/fakes/fake-cluster.ts'
import { TrafficCluster } from './traffic-cluster.ts'

const canary = { 'mesh.canary': '50%' }
const port = (PublishedPort: number, TargetPort = 80): PortConfig => ({
  Protocol: 'tcp',
  PublishedPort,
  TargetPort,
})
const template = (Image: string, more: object = {}): ServiceSpec['TaskTemplate'] => ({
  ContainerSpec: { Image },
  RestartPolicy: { Delay: 0 },
  ...more,
})

function deploy(cluster: TrafficCluster, image: string, more: Partial<ServiceSpec> = {}): void {
  cluster.patchSpec('web', { TaskTemplate: template(image), ...more })
}

function promote(cluster: TrafficCluster): void {
  const { state, catalog, nowMs } = cluster
  const service = cluster.service('web')
  const advance = { reason: 'test', nowMs, isFull: true }
  const after = endStep(state, state.Canary ?? assert.fail(), service, advance)
  cluster.apply([storeTrafficState(catalog, service.id, after)])
  cluster.converge()
}

function kill(cluster: TrafficCluster, image: string): void {
  cluster.report(cluster.runningWith(image)[0] ?? assert.fail(`no task of ${image}`), 'failed')
  cluster.converge()
}

const inputOf = ({ view }: TrafficCluster) => ({ view, self: idOf('n1'), version: 1 })
const openPorts = (cluster: TrafficCluster): number[] =>
  deriveRoutes(inputOf(cluster)).listeners.flatMap((one) => (one.serviceId ? one.port : []))
const isClaimed = ({ catalog }: TrafficCluster, number: number): boolean =>
  catalog.holder(`port/tcp/${number}`) !== undefined
const imagesOf = ({ running }: TrafficCluster): string =>
  running
    .map(({ spec }) => spec.image)
    .sort()
    .join(' ')
const hostsOf = ({ catalog }: TrafficCluster) =>
  compiledEdgeOf(catalog)?.routers.map(({ router }) => [router.rule, ...router.middlewares].join())

function withEdge(labels: Record<string, string>): TrafficCluster {
  const cluster = new TrafficCluster({ ...canary, ...labels }, 2)
  cluster.apply([{ kind: 'create', object: edgeObject({ ...defaultEdgeSettings, Enabled: true }) }])
  cluster.converge()
  return cluster
}

const moved = { Labels: canary, EndpointSpec: { Ports: [port(9090)] } }

test('published ports and their options change at the promotion, and stay claimed until the end', () => {
  const cluster = new TrafficCluster(canary, 2)
  deploy(cluster, 'v2', moved)
  assert.deepEqual(openPorts(cluster), [8080], 'also before the first pass')
  cluster.converge()
  assert.deepEqual([openPorts(cluster), cluster.listener?.options.protocol], [[8080], 'http'])
  assert.equal(cluster.listener?.endpoints.length, 3, 'the canary serves the stable port')
  promote(cluster)
  assert.deepEqual([openPorts(cluster), isClaimed(cluster, 8080)], [[9090], true])
  cluster.run(10)
  assert.deepEqual([imagesOf(cluster), isClaimed(cluster, 8080)], ['v2 v2', false])
  assert.equal(cluster.service('web').body.Stable, undefined)
})

test('the stable version keeps a port that was assigned to it', () => {
  const cluster = new TrafficCluster({}, 2, { Labels: canary, EndpointSpec: { Ports: [port(0)] } })
  const assigned = openPorts(cluster)
  assert.equal(assigned.length, 1)
  deploy(cluster, 'v2', moved)
  cluster.converge()
  assert.deepEqual(openPorts(cluster), assigned)
})

test('a rollback releases the ports of the canary, and replaces no stable task', () => {
  const cluster = new TrafficCluster(canary, 2)
  const before = cluster.running.map(({ id }) => id)
  deploy(cluster, 'v2', moved)
  cluster.converge()
  assert.equal(isClaimed(cluster, 9090), true)
  kill(cluster, 'v2')
  assert.deepEqual([openPorts(cluster), isClaimed(cluster, 9090)], [[8080], false])
  assert.deepEqual(
    cluster.running.map(({ id }) => id),
    before,
  )
})

test('a worker gets the ports and routes of the stable version', () => {
  const cluster = withEdge({ 'mesh.route': 'old.test:80' })
  deploy(cluster, 'v2', { ...moved, Labels: { ...canary, 'mesh.route': 'new.test:80' } })
  cluster.converge()
  const { catalog } = cluster
  const object = catalog.get('service', cluster.service('web').id) ?? assert.fail()
  const seen = serviceView(reduceService(object, { catalog, worker: idOf('n2'), isGranted: false }))
  assert.deepEqual([seen.ports[0]?.publishedPort, seen.labels['mesh.route']], [8080, 'old.test:80'])
})

test('a change of a guard needs no canary and no new task, and no task has the hash', () => {
  const hash = '{SHA}GpHWL3ymc5liWkNopqtdSjuqYHM='
  const site = { 'mesh.route': 'a.test:80', 'mesh.route.password': `ann:${hash}` }
  const cluster = withEdge(site)
  const before = cluster.running.map(({ id }) => id)
  cluster.patchSpec('web', { Labels: { ...canary, ...site, 'mesh.route.allow': '::1' } })
  cluster.converge()
  assert.deepEqual(hostsOf(cluster), ['a.test,allow@mesh,password@mesh'])
  assert.deepEqual(
    cluster.running.map(({ id }) => id),
    before,
  )
  assert.ok(before.length > 0 && !JSON.stringify(cluster.catalog.list('task')).includes(hash))
})

const traefik = (name: string, host: string, target: number) => ({
  'traefik.enable': 'true',
  [`traefik.http.routers.${name}.rule`]: host,
  [`traefik.http.services.${name}.loadbalancer.server.port`]: String(target),
})

test('routes and middlewares change at the promotion, and each version is dialled at its own port', () => {
  const cluster = withEdge(traefik('a', 'Host(`old.test`)', 80))
  const stable = cluster.running.map(({ id }) => id)
  const guard = {
    'traefik.http.routers.b.middlewares': 'lan',
    'traefik.http.middlewares.lan.ipallowlist.sourcerange': '10.0.0.0/8',
  }
  deploy(cluster, 'v2', {
    Labels: { ...canary, ...traefik('b', 'Host(`new.test`)', 81), ...guard },
  })
  cluster.converge()
  assert.deepEqual(hostsOf(cluster), ['Host(`old.test`)'])
  const targetsOf = (image: string) =>
    cluster.runningWith(image).map(({ body }) => body.RoutePorts?.map((one) => one.TargetPort))
  assert.deepEqual(targetsOf('v2'), [[81, 81]])
  assert.ok(stable.every((id) => cluster.task(id)?.isRunnable))
  kill(cluster, 'v1')
  assert.deepEqual(targetsOf('v1'), [[80], [80]])
  promote(cluster)
  assert.match(String(hostsOf(cluster)), /^Host\(`new.test`\),lan/)
})

test('a correction of a changed route waits too, and another change applies to both versions', () => {
  const cluster = withEdge({ 'mesh.route': 'old.test:80' })
  deploy(cluster, 'v2', { Labels: { ...canary, 'mesh.route': 'typo.test:80' } })
  cluster.converge()
  cluster.patchSpec('web', {
    Labels: { ...canary, 'mesh.route': 'new.test:80' },
    EndpointSpec: { Ports: [port(8080), port(8081)] },
  })
  cluster.converge()
  assert.deepEqual([hostsOf(cluster), openPorts(cluster)], [['old.test'], [8080]])
  const { Labels } = cluster.service('web').body.Spec
  cluster.patchSpec('web', { Labels: { ...Labels, 'mesh.prefer': 'local' } })
  const listener = deriveRoutes(inputOf(cluster)).listeners.find((one) => one.port === 8080)
  assert.equal(listener?.options.prefer, 'local')
  promote(cluster)
  assert.deepEqual([hostsOf(cluster), openPorts(cluster)], [['new.test'], [8080, 8081]])
})

test('the stable version keeps its aliases, its virtual IPs and its volumes', () => {
  const cluster = new TrafficCluster({}, 0)
  const a = cluster.addNetwork('a', '10.1.0.0/24')
  const b = cluster.addNetwork('b', '10.2.0.0/24')
  const Mounts = [{ Type: 'volume', Source: 'assets', Target: '/a', ReadOnly: true }] as const
  const Networks = [{ Target: a, Aliases: ['old'] }, { Target: b }]
  cluster.patchSpec('web', {
    Labels: { ...canary, 'mesh.volume.cache': 'all' },
    Mode: { Replicated: { Replicas: 3 } },
    TaskTemplate: template('v1', { Networks, ContainerSpec: { Image: 'v1', Mounts } }),
  })
  cluster.run(10)
  const { VirtualIPs } = cluster.service('web').body.Endpoint
  cluster.patchSpec('web', {
    TaskTemplate: template('v2', { Networks: [{ Target: a, Aliases: ['new'] }] }),
    EndpointSpec: { Mode: 'dnsrr' },
  })
  cluster.converge()
  const services = deriveNetworks(inputOf(cluster)).networks.flatMap((one) => one.services)
  assert.deepEqual(
    services.map(({ aliases }) => aliases),
    [['old', 'new'], []],
  )
  assert.deepEqual(
    [VirtualIPs?.length, cluster.service('web').body.Endpoint.VirtualIPs],
    [2, VirtualIPs],
  )
  assert.ok(usesByName(cluster.catalog).has('assets'))
  promote(cluster)
  cluster.run(10)
  assert.equal(cluster.service('web').body.Endpoint.VirtualIPs, undefined)
  assert.equal(usesByName(cluster.catalog).has('assets'), false)
})

test('the count of a release waits for the promotion, but a scale and a stop do not', () => {
  const cluster = new TrafficCluster(canary, 4)
  deploy(cluster, 'v2', { Mode: { Replicated: { Replicas: 1 } } })
  cluster.converge()
  assert.equal(imagesOf(cluster), 'v1 v1 v1 v1 v2 v2')
  cluster.scale('web', 2)
  cluster.converge()
  assert.equal(cluster.runningWith('v1').length, 2)
  deploy(cluster, 'v3', { Labels: { ...canary, 'mesh.stopped': 'true' } })
  cluster.converge()
  assert.equal(imagesOf(cluster), '')
})

test('the range of mesh.scale changes at the promotion', () => {
  const cluster = new TrafficCluster({ ...canary, 'mesh.scale': '4-8' }, 4)
  deploy(cluster, 'v2', { Labels: { ...canary, 'mesh.scale': '1-2' } })
  cluster.run(10)
  assert.equal(cluster.runningWith('v1').length, 4)
  promote(cluster)
  cluster.run(10)
  assert.equal(imagesOf(cluster), 'v2 v2')
})

function pause(cluster: TrafficCluster, image: string): void {
  cluster.failingImages.add(image)
  deploy(cluster, image)
  for (let round = 0; cluster.service('web').updateStatus?.State !== 'paused'; round++) {
    assert.ok(round < 20, 'the update pauses')
    cluster.pass()
    cluster.runAgents()
  }
}

for (const replicas of [1, 4]) {
  test(`the rollback target of ${replicas} replicas outlasts three paused updates`, () => {
    const cluster = new TrafficCluster({}, replicas)
    for (const image of ['bad1', 'bad2', 'bad3']) pause(cluster, image)
    assert.equal(cluster.service('web').body.PreviousSpec?.TaskTemplate.ContainerSpec.Image, 'v1')
  })
}

test('a canary after two paused updates is tried against the version that runs', () => {
  const cluster = new TrafficCluster({}, 4)
  for (const image of ['bad1', 'bad2']) pause(cluster, image)
  deploy(cluster, 'v2', { Labels: canary })
  cluster.run(4)
  assert.equal(imagesOf(cluster), 'v1 v1 v1 v1 v2 v2')
  kill(cluster, 'v2')
  assert.deepEqual(
    [imagesOf(cluster), cluster.service('web').template.image],
    ['v1 v1 v1 v1', 'v1'],
  )
})

test('a canary after updates that never started a task is tried against the container that runs', () => {
  const cluster = new TrafficCluster({}, 2)
  for (const image of ['hangs1', 'hangs2']) deploy(cluster, image)
  deploy(cluster, 'v2', { Labels: canary })
  cluster.converge()
  assert.equal(imagesOf(cluster), 'v1 v1 v2')
  kill(cluster, 'v2')
  assert.equal(cluster.service('web').template.image, 'v1')
})

for (const outcome of ['promoted', 'rolled back']) {
  test(`a canary that the API did not expect keeps its step and the ports that it has opened, and is ${outcome}`, () => {
    const cluster = new TrafficCluster(canary, 2)
    deploy(cluster, 'v2', moved)
    cluster.converge()
    const { id, body: stored } = cluster.service('web')
    const { Stable: _unset, ...body } = stored
    const object = { kind: 'service', id, claims: serviceClaims(body), body: toJson(body) }
    cluster.apply([{ kind: 'update', object, ifVersion: null }])
    const { Canary } = cluster.state
    kill(cluster, 'v1')
    assert.deepEqual(
      [imagesOf(cluster), openPorts(cluster), cluster.state.Canary],
      ['v1 v1 v2', [9090], Canary],
    )
    if (outcome === 'promoted') promote(cluster)
    else kill(cluster, 'v2')
    cluster.run(20)
    assert.deepEqual(
      [imagesOf(cluster), openPorts(cluster)],
      outcome === 'promoted' ? ['v2 v2', [9090]] : ['v1 v1', [8080]],
    )
  })
}
