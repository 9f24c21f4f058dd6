// The edge from the catalog to the ingress: route ports of tasks, the projection, and deltas.
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { isInCidr } from '#mesh/base/ipv4.ts'
import { CatalogView } from '#mesh/catalog/catalog-view.ts'
import { defaultEdgeSettings, type EdgeSettings } from '#model/edge/settings.ts'
import { edgeId, edgeObject, edgeSettingsOf, storedEdgeSettings } from '#model/cluster/edge.ts'
import { meshPolicy } from '#model/cluster/mesh-policy.ts'
import { nodeById } from '#model/node.ts'
import { portsOfTask } from '#model/task-ports.ts'
import { RouteDeriver } from '#node/routing/derive-routes.ts'
import { deriveRoutes } from '#test/support/derive-tables.ts'
import { applyRouteDelta, diffRoutes } from '#wire/tables/route-delta.ts'
import type { RouteTable } from '#wire/tables/route-table.ts'
import { toIngressSchema } from '#wire/ingress-message.ts'
import { FakeCluster, idOf } from '#test/support/fakes/fake-cluster.ts'
import { labelsOf } from '../../model/edge/label-cases.ts'

const site = { 'mesh.route': 'a.test:80' }

/** Two nodes, with a task of `web` on each. The edge is disabled. */
function createCluster(Labels: Record<string, string>): FakeCluster {
  const cluster = new FakeCluster()
  for (const name of ['n1', 'n2']) cluster.addNode(name)
  const UpdateConfig = { Order: 'start-first', Parallelism: 1 } as const
  cluster.addService('web', { Labels, Mode: { Replicated: { Replicas: 2 } }, UpdateConfig })
  cluster.converge()
  return cluster
}

function enable(cluster: FakeCluster): FakeCluster {
  const settings = { ...defaultEdgeSettings, Enabled: true, Trust: ['10.128.0.0/9'] }
  const object = edgeObject({ ...settings, Acme: { Email: 'ops@example.com' } })
  cluster.apply([{ kind: 'create', object }])
  return cluster
}

const tableOf = ({ view }: FakeCluster): RouteTable =>
  deriveRoutes({ view, self: idOf('n1'), version: 1 })

const idsOf = (cluster: FakeCluster): string[] => cluster.runnable.map(({ id }) => id)

const targetsOf = (cluster: FakeCluster): number[] | undefined =>
  tableOf(cluster).edgeUpstreams?.[0]?.endpoints.map(({ targetPort }) => targetPort)

function change(cluster: FakeCluster, settings: Partial<EdgeSettings>): void {
  const object = edgeObject({ ...storedEdgeSettings(cluster.catalog), ...settings })
  const ifVersion = cluster.catalog.get('edge', edgeId)?.version ?? 0
  cluster.apply([{ kind: 'update', object, ifVersion }])
}

test("a Swarm's Traefik keeps the hosts of moving services and its other ports, for the nodes that it trusts", () => {
  const cluster = enable(createCluster(site))
  const Servers = ['n1', 'n2'].map((name, at) => ({ Node: idOf(name), Address: `192.0.2.${at}` }))
  const Fallback = { Servers, Ports: { web: 18_080 }, Nodes: [idOf('n1')], Services: ['web'] }
  const ssh = { Name: 'ssh', Protocol: 'tcp', Port: 2222 } as const
  const summary = () => {
    const { edge, edgeUpstreams, listeners } = tableOf(cluster)
    const { endpoints = [] } = edgeUpstreams?.find(({ key }) => key === 'http/web@fallback') ?? {}
    return [edge?.ownHosts, endpoints.map((it) => it.preferred), listeners.map((it) => it.port)]
  }
  change(cluster, { Fallback, EntryPoints: [...defaultEdgeSettings.EntryPoints, ssh] })
  assert.deepEqual(summary(), [[], [true, false], [80, 443]])
  change(cluster, { Fallback: { ...Fallback, Nodes: [], Services: [] } })
  assert.deepEqual(summary(), [['a.test'], [], [80, 443]])
  change(cluster, { Fallback: null })
  assert.deepEqual(summary(), [undefined, [], [80, 443, 2222]])
})

test('the trusted proxies of a listener follow the networks and bridges of containers', () => {
  const cluster = enable(createCluster(site))
  const EndpointSpec = { Ports: [{ TargetPort: 80, PublishedPort: 8080 }] }
  cluster.addService('db', { Labels: { 'mesh.ingress.8080.trust': '10.128.0.0/9' }, EndpointSpec })
  const deriver = new RouteDeriver()
  const isTrusted = (address: string): boolean[] =>
    deriver
      .derive({ view: cluster.view, self: idOf('n1'), version: 1 })
      .listeners.map(({ options }) => options.trust.some((cidr) => isInCidr(address, cidr)))
  assert.deepEqual(isTrusted('10.232.0.5'), [true, true, true])
  cluster.addNetwork('back', '10.232.0.0/24')
  assert.deepEqual(isTrusted('10.232.0.5'), [false, false, false])
  change(cluster, { Trust: ['10.128.0.0/9', '10.232.0.0/24'] })
  assert.deepEqual(isTrusted('10.232.0.5'), [true, true, false])
  const record = cluster.nodeRecords.get(idOf('n1')) ?? assert.fail()
  cluster.nodeRecords.set(idOf('n1'), { ...record, bridgeSubnets: ['10.199.0.0/20'] })
  assert.deepEqual(isTrusted('10.199.0.5'), [false, false, false])
})

const weighted = (weight: string): Record<string, string> =>
  labelsOf('web', {
    's.web.loadbalancer.server.port': '80',
    's.web.loadbalancer.server.weight': weight,
  })

test('a weight of 0 takes the tasks out of their route, and replaces none', () => {
  const cluster = enable(createCluster(weighted('1')))
  cluster.converge()
  const tasks = idsOf(cluster)
  const counts = ['0', '1'].map((weight) => {
    cluster.patchSpec('web', { Labels: weighted(weight) })
    cluster.converge()
    return targetsOf(cluster)?.length
  })
  assert.deepEqual([counts, idsOf(cluster)], [[0, 2], tasks])
})

test('mesh.prefer reaches the published ports and the routes of a running service', () => {
  const cluster = enable(createCluster(site))
  cluster.patchSpec('web', { EndpointSpec: { Ports: [{ TargetPort: 80, PublishedPort: 8080 }] } })
  cluster.converge()
  const deriver = new RouteDeriver()
  const preferences = (): unknown[] => {
    const table = deriver.derive({ view: cluster.view, self: idOf('n1'), version: 1 })
    const published = table.listeners.find(({ port }) => port === 8080)
    return [published?.options.prefer, table.edgeUpstreams?.[0]?.options.prefer]
  }
  assert.deepEqual(preferences(), ['any', 'any'])
  cluster.patchSpec('web', { Labels: { ...site, 'mesh.prefer': 'local' } })
  assert.deepEqual(preferences(), ['local', 'local'])
  cluster.patchSpec('web', { Labels: site })
  assert.deepEqual(preferences(), ['any', 'any'])
})

test("the limits are no stricter than Traefik's, and a change reaches listeners and upstreams", () => {
  const cluster = enable(createCluster(site))
  const deriver = new RouteDeriver()
  const limits = (): unknown[] => {
    const table = deriver.derive({ view: cluster.view, self: idOf('n1'), version: 1 })
    const listener = table.listeners[0]?.options
    const upstream = table.edgeUpstreams?.[0]?.options
    return [
      [listener?.headTimeoutMs, listener?.bodyTimeoutMs, listener?.keepAliveTimeoutMs],
      [listener?.maxHeadBytes, upstream?.maxBodyBytes],
      [upstream?.connectTimeoutMs, upstream?.failoverTimeoutMs],
    ]
  }
  assert.deepEqual(limits(), [
    [60_000, 3_600_000, 660_000],
    [2 ** 20, null],
    [30_000, 3000],
  ])
  change(cluster, {
    Limits: { 'body-timeout': '5s', 'max-body-size': '1k', 'connect-timeout': '9s' },
  })
  assert.deepEqual(limits(), [
    [60_000, 5000, 660_000],
    [2 ** 20, 1024],
    [9000, undefined],
  ])
})

test('enabling the edge opens its ports and routes to the running tasks, without replacing them', () => {
  const cluster = createCluster(site)
  const before = idsOf(cluster)
  assert.deepEqual([tableOf(cluster).edge, tableOf(cluster).listeners], [undefined, []])
  enable(cluster).converge()
  assert.deepEqual(idsOf(cluster), before)
  assert.deepEqual(targetsOf(cluster), [80, 80])
  assert.deepEqual(
    tableOf(cluster).listeners.map(({ port, entryPoint, options }) => [
      port,
      entryPoint,
      options.trust,
    ]),
    [
      [80, 'web', ['10.128.0.0/9']],
      [443, 'websecure', ['10.128.0.0/9']],
    ],
  )
})

test('a worker derives the same table from its projection, which lacks the ACME settings', () => {
  const cluster = enable(createCluster(labelsOf('web', { 's.web.loadbalancer.server.port': '80' })))
  const catalog = new CatalogView()
  const upserts = meshPolicy.project(cluster.catalog, idOf('n1'))
  catalog.apply({ index: cluster.catalog.index, reset: true, upserts, removals: [] })
  const table = deriveRoutes({ view: { ...cluster.view, catalog }, self: idOf('n1'), version: 1 })
  assert.deepEqual(table, tableOf(cluster))
  assert.deepEqual(targetsOf(cluster), [80, 80])
  assert.equal(edgeSettingsOf(catalog)?.Acme, undefined)
})

test('a task whose route port is closed, or that drains, gets no requests', () => {
  for (const patch of [{ closedPorts: '80' }, { draining: true }]) {
    const cluster = enable(createCluster(site))
    const [[id, entry] = assert.fail()] = cluster.records
    cluster.records.set(id, { ...entry, record: { ...entry.record, ...patch } })
    assert.deepEqual(targetsOf(cluster), [80])
  }
})

test('a service without tasks keeps its routes', () => {
  const cluster = enable(createCluster(site))
  cluster.scale('web', 0)
  cluster.converge()
  assert.deepEqual([tableOf(cluster).edge?.http.length, targetsOf(cluster)], [2, []])
})

test('another name for a routed port replaces no task', () => {
  const cluster = enable(createCluster(site))
  const before = idsOf(cluster)
  cluster.patchSpec('web', { Labels: { 'mesh.route': 'b.test:80,a.test:80' } })
  assert.deepEqual(targetsOf(cluster), [80, 80])
  cluster.converge()
  assert.deepEqual(idsOf(cluster), before)
})

test('another port replaces no task, and each task is dialled there once its node reports it', () => {
  const cluster = enable(createCluster(site))
  const before = idsOf(cluster)
  cluster.patchSpec('web', { Labels: { 'mesh.route': 'a.test:81' } })
  cluster.pass()
  cluster.pass()
  assert.deepEqual([targetsOf(cluster), idsOf(cluster)], [[80, 80], before])

  const [[id, entry] = assert.fail()] = cluster.records
  const record = { ...entry.record, targets: { '80-81': '10.0.0.1' } }
  cluster.records.set(id, { ...entry, record })
  assert.deepEqual(new Set(targetsOf(cluster)), new Set([80, 81]))
})

test('tasks keep their former port while one mistyped port after another is closed', () => {
  const cluster = enable(createCluster(site))
  for (const port of [81, 82]) {
    cluster.patchSpec('web', { Labels: { 'mesh.route': `a.test:${port}` } })
    cluster.pass()
    for (const [id, entry] of cluster.records) {
      const ports = { targets: { [`80,${port}`]: '10.0.0.1' }, closedPorts: `${port}` }
      cluster.records.set(id, { ...entry, record: { ...entry.record, ...ports } })
    }
    assert.deepEqual(targetsOf(cluster), [80, 80])
  }
})

const probedPortsOf = (cluster: FakeCluster): number[] =>
  cluster.runnable.flatMap(({ body }) => portsOfTask(body).probedPorts)

test('running tasks follow new, renamed, broken and removed routes', () => {
  const cluster = enable(createCluster({}))
  const before = idsOf(cluster)
  const steps: [labels: Record<string, string>, ports: number[]][] = [
    [site, [80, 80]],
    [{ 'mesh.route': 'b.test:81' }, [81, 81]],
    [{ ...site, 'mesh.route.middlewares': 'missing@file' }, [80, 80]],
    [labelsOf('web', { 's.one.loadbalancer.server.port': '82' }), [82, 82]],
    [labelsOf('web', { 's.two.loadbalancer.server.port': '83' }), [83, 83]],
    [{}, []],
  ]
  for (const [Labels, ports] of steps) {
    cluster.patchSpec('web', { Labels })
    cluster.converge()
    assert.deepEqual([probedPortsOf(cluster), idsOf(cluster)], [ports, before])
  }
})

test('after a change of image and port, old tasks serve at their port, and a new task awaits its own', () => {
  const cluster = enable(createCluster(site))
  const before = idsOf(cluster)
  const TaskTemplate = { ContainerSpec: { Image: 'next' } }
  cluster.patchSpec('web', { Labels: { 'mesh.route': 'a.test:81' }, TaskTemplate })
  cluster.pass()
  assert.deepEqual(targetsOf(cluster), [80, 80])
  const created = cluster.runnable.filter(({ id }) => !before.includes(id))
  assert.deepEqual(
    created.map(({ body }) => portsOfTask(body).awaitedPorts),
    [[81]],
  )
})

test('tasks that the ingress cannot reach are replaced for their first route, once the edge is enabled', () => {
  const cluster = createCluster({})
  const TaskTemplate = { ContainerSpec: { Image: 'i' }, Networks: [{ Target: 'bridge' }] }
  cluster.patchSpec('web', { TaskTemplate })
  cluster.converge()
  const before = idsOf(cluster)
  cluster.patchSpec('web', { Labels: site })
  cluster.converge()
  assert.deepEqual(idsOf(cluster), before)
  enable(cluster).converge()
  assert.deepEqual(
    cluster.runnable.map(({ body }) => portsOfTask(body).probedPorts),
    [[80], [80]],
  )
  assert.ok(idsOf(cluster).every((id) => !before.includes(id)))

  const reachable = idsOf(cluster)
  for (const Labels of [{}, { 'mesh.route': 'a.test:81' }]) {
    cluster.patchSpec('web', { Labels })
    cluster.converge()
  }
  assert.deepEqual([probedPortsOf(cluster), idsOf(cluster)], [[81, 81], reachable])
})

test("tasks get the port that another service's forward authentication names", () => {
  const cluster = enable(createCluster({}))
  const short = { 'r.app.middlewares': 'sso', 'm.sso.forwardauth.address': 'http://web/verify' }
  cluster.addService('app', { Labels: labelsOf('app', short) })
  cluster.converge()
  const tasks = cluster.runnable.filter(({ serviceName }) => serviceName === 'web')
  assert.deepEqual(
    tasks.map(({ body }) => portsOfTask(body).probedPorts),
    [[80], [80]],
  )
  assert.deepEqual(targetsOf(cluster), [80, 80])
})

const transmit = (ingress: RouteTable | null, before: RouteTable, after: RouteTable) => {
  const json = JSON.stringify({ kind: 'routes-changed', change: diffRoutes(before, after) })
  const message = toIngressSchema.parse(JSON.parse(json))
  assert.ok(message.kind === 'routes-changed')
  return { change: message.change, table: applyRouteDelta(ingress, message.change) }
}

test('a change of tasks compiles nothing, and sends only its upstream to the ingress', () => {
  const cluster = enable(createCluster(site))
  cluster.addService('other', { Labels: { 'mesh.route': 'b.test:80' } })
  cluster.converge()
  const first = tableOf(cluster)
  const { edge: _edge, edgeUpstreams: _upstreams, ...disabled } = { ...first, listeners: [] }
  const { table } = transmit(disabled, disabled, first)
  assert.deepEqual(table, first)

  cluster.report(
    cluster.running.find((task) => task.serviceName === 'other') ?? assert.fail(),
    'failed',
  )
  cluster.pass()
  const second = tableOf(cluster)
  assert.equal(second.edge, first.edge)
  const next = transmit(table, first, second)
  assert.equal(next.change.edge, undefined)
  assert.deepEqual(
    next.change.edgeUpstreams?.map(({ serviceName }) => serviceName),
    ['other'],
  )
  assert.equal(next.table.edge, table.edge)

  cluster.remove('service', cluster.service('other').id)
  const third = transmit(next.table, second, tableOf(cluster)).table
  assert.deepEqual(third, tableOf(cluster))
  assert.deepEqual(transmit(third, tableOf(cluster), disabled).table, disabled)
})

test('an update that leaves the labels alone compiles nothing, and other routes keep their identity', () => {
  const cluster = enable(createCluster(site))
  const deriver = new RouteDeriver()
  const derive = (): RouteTable =>
    deriver.derive({ view: cluster.view, self: idOf('n1'), version: 1 })
  const first = derive()
  cluster.setImage('web', 'v2')
  assert.equal(tableOf(cluster).edge, first.edge)
  cluster.addService('other', { Labels: { 'mesh.route': 'b.test:80' } })
  const second = derive()
  assert.equal(second.edge?.http.length, 4)
  assert.equal(second.edge.http[0], first.edge?.http[0])
  assert.ok(second.edgeUpstreams?.some((upstream) => upstream === first.edgeUpstreams?.[0]))
})

test("a route follows a change of another service's middleware", () => {
  const cluster = enable(createCluster(labelsOf('web', { 'r.web.middlewares': 'm' })))
  const seen = (): unknown[] => {
    const route = tableOf(cluster).edge?.http.find(({ name }) => name === 'web')
    return [route?.action.kind, ...(route?.middlewares.map(({ kind }) => kind) ?? [])]
  }
  assert.deepEqual(seen(), ['respond'])
  cluster.addService('other', { Labels: labelsOf('other', { 'm.m.compress': 'true' }) })
  assert.deepEqual(seen(), ['forward', 'compress'])
  cluster.patchSpec('other', {
    Labels: labelsOf('other', { 'm.m.ipallowlist.sourcerange': '::1' }),
  })
  assert.deepEqual(seen(), ['forward', 'ip-allow-list'])
})

test('the table says when its node drains', () => {
  const cluster = enable(createCluster(site))
  assert.equal(tableOf(cluster).isDraining, undefined)
  cluster.setAvailability('n1', 'drain')
  assert.equal(tableOf(cluster).isDraining, true)
})

test("the edge dials a task's address on the labelled network, else on that of the settings", () => {
  const cluster = new FakeCluster()
  cluster.addNode('n1')
  const Networks = [
    { Target: cluster.addNetwork('front', '10.1.0.0/24') },
    { Target: cluster.addNetwork('proxy', '10.2.0.0/24', { Name: 'shop_proxy' }) },
  ]
  const Labels = { ...site, 'com.docker.stack.namespace': 'shop' }
  cluster.addService('web', { Labels, TaskTemplate: { ContainerSpec: { Image: 'x' }, Networks } })
  enable(cluster).converge()
  const deriver = new RouteDeriver()
  const subnet = (): string | undefined =>
    deriver
      .derive({ view: cluster.view, self: idOf('n1'), version: 1 })
      .localTasks[0]?.edgeHost?.slice(0, 4)
  assert.equal(subnet(), undefined)
  change(cluster, { Network: 'front' })
  assert.equal(subnet(), '10.1')
  cluster.patchSpec('web', { Labels: { ...Labels, 'traefik.docker.network': 'proxy' } })
  assert.equal(subnet(), '10.2')
  assert.equal(tableOf(cluster).edgeUpstreams?.[0]?.endpoints[0]?.network, Networks[1]?.Target)
})

test('the senders of PROXY headers leave out containers too', () => {
  const cluster = enable(createCluster(site))
  cluster.addNetwork('back', '10.232.0.0/24')
  change(cluster, { Trust: [], ProxyProtocolTrust: ['10.232.0.0/23'] })
  assert.deepEqual(tableOf(cluster).listeners[0]?.options.proxyProtocolTrust, ['10.232.1.0/24'])
})

test("after an import, a server's DNS name avoids the loopback until an operator adds its port", () => {
  const cluster = enable(createCluster({}))
  const http = {
    routers: { nas: { rule: 'Host(`nas.test`)', service: 'nas' } },
    services: { nas: { loadBalancer: { servers: [{ url: 'http://nas.example:8080' }] } } },
  }
  const serverAfter = (settings: Partial<EdgeSettings>) => {
    change(cluster, settings)
    return tableOf(cluster).edgeUpstreams?.[0]?.endpoints[0]?.server
  }
  const host = 'nas.example'
  const TraefikReach = { Networks: ['proxy'], Providers: [], OtherBridges: [] }
  assert.deepEqual(serverAfter({ Dynamic: { http } }), { host })
  assert.deepEqual(serverAfter({ TraefikReach }), { host, avoidsLoopback: true })
  assert.deepEqual(serverAfter({ Reach: ['localhost:8080'] }), { host })
})

test("host.docker.internal means Traefik's machine on every node", () => {
  const cluster = enable(createCluster({}))
  const http = {
    routers: { a: { rule: 'Host(`a.test`)', service: 'a' } },
    services: { a: { loadBalancer: { servers: [{ url: 'http://host.docker.internal:81' }] } } },
  }
  const dialledFor = (node: string) => {
    const DockerHost = { Address: '172.17.0.1', Node: idOf(node) }
    const TraefikReach = { Networks: [], Providers: [], OtherBridges: [], DockerHost }
    change(cluster, { Dynamic: { http }, TraefikReach })
    return tableOf(cluster).edgeUpstreams?.[0]?.endpoints[0]?.server?.host
  }
  const { address } = nodeById(cluster.catalog, idOf('n2')) ?? assert.fail()
  assert.deepEqual(['n1', 'n2'].map(dialledFor), ['172.17.0.1', address])
})
