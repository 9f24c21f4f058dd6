// Real clients and a real ingress worker, with the figures that the API then gives to the dashboard.
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { connect as connectHttp2, type IncomingHttpHeaders } from 'node:http2'
import { connect } from 'node:net'
import { test } from 'node:test'
import { ingressMetrics } from '#api/metrics/ingress-metrics.ts'
import { healthOfServing, withServing } from '#clients/dashboard/ui/logic/health.ts'
import { describeErrors } from '#clients/dashboard/ui/logic/traffic.ts'
import { StatsAggregator } from '#ingress/stats/stats-aggregator.ts'
import { edgeObject } from '#model/cluster/edge.ts'
import { defaultEdgeSettings } from '#model/edge/settings.ts'
import { stoppedLabel } from '#model/labels/service-labels.ts'
import { internalHttpPort } from '#model/network.ts'
import { serviceByName } from '#model/service.ts'
import type { ClusterStats, RouteHistory } from '#model/stats/stats-api.ts'
import { IngressCounters } from '#node/usage/ingress-counters.ts'
import { TrafficRecorder } from '#node/usage/traffic-recorder.ts'
import { ingressCountsSchema } from '#wire/ingress-counts.ts'
import type { ListenerConfig, RouteTable } from '#wire/tables/route-table.ts'
import { startApi, type ApiServer } from '#test/support/api-server.ts'
import { deriveRoutes } from '#test/support/derive-tables.ts'
import { eventually } from '#test/support/eventually.ts'
import { FakeClock } from '#test/support/fakes/fake-clock.ts'
import { meshctl } from '#test/support/fakes/fake-io.ts'
import { succeeded } from '#test/support/meshctl.ts'
import { networkOf } from '#test/support/overlay/frames.ts'
import { testCertificate, testCredentials } from '../../ingress/entry-point/test-certificate.ts'
import { TestEdge } from '../../ingress/router/test-edge.ts'
import { endpointOf, taskAt } from '../../ingress/test-routes.ts'
import { freePort } from '../../ingress/test-tasks.ts'

const edge = await TestEdge.open('127.0.71.82')
const publishedPort = await freePort()
const httpsPort = await freePort()
const hanging = Promise.withResolvers<void>()
const app = await edge.serve(({ url, socket }, response) => {
  if (url === '/hang') hanging.resolve()
  else if (url === '/reset') socket.destroy()
  else if (url === '/cut') socket.end('HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\nhalf')
  else response.writeHead(Number(url?.slice(1)) || 200).end()
})

const labelsOf = (name: string, middlewares = '') => ({
  'traefik.enable': 'true',
  [`traefik.http.routers.${name}.rule`]: `Host(\`${name}.test\`)`,
  [`traefik.http.services.${name}.loadbalancer.server.port`]: '80',
  ...(middlewares && { [`traefik.http.routers.${name}.middlewares`]: middlewares }),
})

/** Declares an outside server, a container and the services. Each has the host `NAME.test`. */
async function deploySites(api: ApiServer): Promise<void> {
  const { mesh } = api
  const EntryPoints = defaultEdgeSettings.EntryPoints.map((it) => ({
    ...it,
    Port: it.Name === 'web' ? edge.port : httpsPort,
  }))
  const settings = {
    ...defaultEdgeSettings,
    Enabled: true,
    EntryPoints,
    Containers: [{ Node: mesh.self }],
  }
  mesh.apply([{ kind: 'create', object: edgeObject(settings) }])

  const http = {
    routers: { nas: { rule: 'Host(`nas.test`)', service: 'nas' } },
    services: { nas: { loadBalancer: { servers: [{ url: `http://${app}` }] } } },
    middlewares: {
      login: { forwardAuth: { address: `http://${app}/200` } },
      office: { ipAllowList: { sourceRange: ['192.0.2.0/24'] } },
    },
  }
  await succeeded(
    meshctl(api.socketPath, ['edge', 'apply', '-'], { input: JSON.stringify({ http }) }),
  )

  const wiki = {
    name: 'wiki',
    createdAt: 1,
    access: { published: [], networks: [], openWays: [] },
    isReady: true,
    address: '172.20.0.2',
    ports: [],
    labels: labelsOf('wiki'),
  }
  mesh.listings.set(mesh.self, { records: new Map([['a'.repeat(12), wiki]]), omitted: 0 })

  await api.call('POST', '/networks/create', { Name: 'back', Driver: 'overlay' })
  const services = {
    web: labelsOf('web'),
    down: labelsOf('down'),
    off: { ...labelsOf('off'), [stoppedLabel]: 'true' },
    closed: labelsOf('closed', 'absent@file'),
    members: labelsOf('members', 'login@file'),
    staff: labelsOf('staff', 'office@file'),
    secure: { 'mesh.route': 'secure.test:80' },
    api: { 'mesh.http': '80' },
    direct: { [`mesh.ingress.${publishedPort}.protocol`]: 'http' },
  }
  for (const [Name, Labels] of Object.entries(services)) {
    const Ports = Name === 'direct' ? [{ PublishedPort: publishedPort, TargetPort: 80 }] : []
    const spec = {
      Name,
      Labels,
      TaskTemplate: {
        ContainerSpec: { Image: 'x' },
        Networks: Name === 'api' ? [{ Target: 'back' }] : [],
      },
      EndpointSpec: { Ports },
    }
    const { status, text } = await api.call('POST', '/services/create', spec)
    assert.equal(status, 201, text)
  }
}

/** Lets the test's server stand in for the tasks and the container. `down` and `off` get no task. */
function withApp<Config extends Pick<ListenerConfig, 'serviceName' | 'endpoints'>>(
  config: Config,
): Config {
  if (['down', 'off'].includes(config.serviceName)) return config
  const servers = config.endpoints.flatMap((it) => (it.server ? { ...it, node: edge.node.id } : []))
  return { ...config, endpoints: servers.length > 0 ? servers : [endpointOf('app', edge.node.id)] }
}

const get = (site: string, path = '/'): string =>
  `GET ${path} HTTP/1.1\r\nHost: ${site}.test\r\nConnection: close\r\n\r\n`

/** Sends raw bytes, and returns the status once the ingress has closed the connection. */
function statusOf(request: string, port: number): Promise<number> {
  let response = ''
  const socket = connect(port, edge.node.address).on('error', () => {})
  socket.on('data', (data) => (response += String(data))).write(request)
  return new Promise(
    (resolve) => void socket.on('close', () => resolve(Number(response.split(' ')[1]))),
  )
}

/** Sends requests at once on one HTTP/2 connection with TLS, and returns their statuses. */
async function statusesOverHttp2(host: string, paths: readonly string[]): Promise<unknown[]> {
  const session = connectHttp2(`https://${edge.node.address}:${httpsPort}`, {
    servername: host,
    rejectUnauthorized: false,
  })
  const statuses = paths.map(async (path) => {
    const stream = session.request({ ':authority': host, ':path': path })
    const [headers] = (await once(stream, 'response')) as [IncomingHttpHeaders]
    await stream.toArray()
    return headers[':status']
  })
  return Promise.all(statuses).finally(() => session.destroy())
}

/** Makes the test a container whose connections to `internalHttpPort` the kernel has redirected from a service. */
function redirectCallsTo(id: string): void {
  const { worker, loop, id: self } = edge.node
  const vip = '127.0.0.100'
  const network = networkOf('back', '127.0.0', {
    services: [{ id, name: 'api', aliases: [], vip }],
  })
  worker.receive({ kind: 'networks', table: { version: 1, self, networks: [network] } })
  loop.originalDestination = () => ({ host: vip, port: 80 })
}

const exchanges: readonly (readonly [request: string, status: number, port?: number])[] = [
  [get('web'), 200],
  [get('web', '/500'), 500],
  [get('web', '/cut'), 200],
  [get('web', '/reset'), 502],
  [get('wiki'), 200],
  [get('nas', '/503'), 503],
  [get('down'), 503],
  // A stopped service is meant to answer so, which is no error.
  [get('off'), 503],
  [get('closed'), 503],
  [get('members'), 200],
  [get('staff'), 403],
  [get('secure'), 301],
  [get('unknown'), 404],
  [get('unknown', '/ping'), 200],
  [get('web', '/%zz'), 400],
  ['GET / HTTP/1.1\r\nno colon\r\n\r\n', 400],
  [get('direct'), 200, publishedPort],
  ['GET / HTTP/1.1\r\nno colon\r\n\r\n', 400, publishedPort],
  // This 5xx is the client's fault, and no error.
  ['GET / HTTP/3.0\r\nHost: a\r\n\r\n', 505, publishedPort],
]

test("the dashboard's totals equal what a client sent, for every kind of answer", async () => {
  const { worker, messages, address, id: self } = edge.node
  const clock = new FakeClock()
  const counters = new IngressCounters(clock)
  const traffic: TrafficRecorder = new TrafficRecorder({
    clock,
    counters,
    view: () => api.mesh.view(),
  })
  let derived: RouteTable | null = null
  await using api = await startApi({ traffic, routeTable: () => derived }, { nodes: ['n1'] })
  await deploySites(api)

  derived = deriveRoutes({ view: api.mesh.view(), self: api.mesh.self, version: 1000 })
  const listeners = derived.listeners.map(withApp)
  const edgeUpstreams = derived.edgeUpstreams?.map(withApp) ?? []
  const table = { ...derived, self, listeners, edgeUpstreams, localTasks: [taskAt('app', app)] }
  worker.receive({ kind: 'routes', table })
  const credentials = testCredentials(testCertificate('all', 'secure.test'))
  worker.receive({ kind: 'edge-credentials', version: 1, credentials })
  redirectCallsTo(serviceByName(api.mesh.view().catalog, 'api')?.id ?? '')
  edge.node.listen(
    [edge.port, httpsPort, publishedPort, internalHttpPort].map((port) => ({
      protocol: 'tcp',
      host: address,
      port,
    })),
  )

  const aggregator = new StatsAggregator()
  const readCounts = () => {
    worker.reportCounters()
    for (const it of messages.splice(0)) {
      if (it.kind === 'counters') aggregator.report(worker, it.counts)
    }
    return ingressCountsSchema.parse(aggregator.sum())
  }
  counters.record(worker, readCounts())

  const poll = { kind: 'tap-poll', id: 1, poll: { tap: 'a', filter: {}, maxLines: 99 } } as const
  worker.receive(poll)

  for (const [request, status, port = edge.port] of exchanges) {
    assert.equal(await statusOf(request, port), status, request)
  }

  const multiplexed = await statusesOverHttp2('secure.test', ['/', '/404', '/204'])
  assert.deepEqual(multiplexed, [200, 404, 204])
  assert.deepEqual(await statusesOverHttp2('unknown.test', ['/']), [404])
  assert.equal(await statusOf(get('api', '/500'), internalHttpPort), 500)

  // The last client leaves before it has a response.
  const impatient = connect(edge.port, address)
  impatient.write(get('web', '/hang'))
  await hanging.promise
  await once(impatient.resetAndDestroy(), 'close')
  await eventually(() => assert.ok(readCounts().routes?.every(({ inFlight }) => inFlight === 0)))
  clock.advance(1000)
  counters.record(worker, readCounts())

  const stats = JSON.parse((await api.call('GET', '/mesh/stats')).text) as ClusterStats
  const { Clients, Internal } = stats.Totals ?? assert.fail()
  const Statuses = { '1xx': 0, '2xx': 8, '3xx': 1, '4xx': 7, '5xx': 7, None: 1 }
  assert.deepEqual(Clients.Recent, { Requests: 24, Errors: 6, Statuses })
  assert.equal(Clients.RequestsPerSecond, 24)
  assert.equal(describeErrors(Clients.Recent).note, '6 of 24 requests in 5 min')
  // The login and the internal call are no visitors.
  assert.partialDeepStrictEqual(Internal.Recent, { Requests: 2, Errors: 1 })

  // A tap has a line for each visitor and for the call, and agrees on which have failed. The ingress
  // does not know that a service is stopped.
  worker.receive(poll)
  const lines = messages.findLast((it) => it.kind === 'tap-report')?.report.lines ?? []
  assert.equal(lines.length, Clients.Recent.Requests + 1)
  assert.equal(lines.filter((it) => it.notable === 'failed').length, Clients.Recent.Errors + 2)

  // Routers and ports divide the same requests among them.
  const { Routes = [], Ports = [], Services } = stats
  assert.deepEqual(Object.fromEntries(Routes.map(({ Name, Recent }) => [Name, Recent.Requests])), {
    web: 5,
    'wiki@docker': 1,
    'nas@file': 1,
    down: 1,
    off: 1,
    closed: 1,
    members: 1,
    staff: 1,
    'secure.test@mesh': 4,
    '(none)': 5,
  })
  assert.equal(Ports.find(({ Port }) => Port === publishedPort)?.Http?.Recent.Requests, 3)
  const query = `?name=${encodeURIComponent('secure.test@mesh')}`
  const history = JSON.parse(
    (await api.call('GET', `/mesh/stats/route${query}`)).text,
  ) as RouteHistory
  assert.deepEqual([history.Total.Requests, history.Statuses['3xx'].at(-1)], [4, 0.1])
  assert.equal(history.Latency.Counts.length, history.Latency.BoundsMs.length + 1)
  assert.match((await api.call('GET', `/mesh/stats/self/route${query}`)).text, /\[0\.4,/)

  const drains = { inProgress: 0, byService: new Map() }
  const failovers = 0
  const metrics = ingressMetrics({ counts: readCounts(), drains, failovers }, api.mesh.view())
  const sumOf = (pattern: RegExp): number =>
    metrics
      .flatMap(({ name, samples }) => (pattern.test(name) ? [...samples] : []))
      .reduce((sum, { value }) => sum + value, 0)
  // The metrics also have the request with which `TestEdge.open` has waited for the listener.
  assert.equal(sumOf(/^meshd_(route|port)_requests_total$/), Clients.Recent.Requests + 1)
  assert.equal(sumOf(/^meshd_(route|port)_errors_total$/), Clients.Recent.Errors + 1)

  // All tasks run, but only the services whose clients are served are green.
  const green = Services.filter((it) => withServing({ tone: 'good', text: '' }, it).tone === 'good')
  assert.deepEqual(green.map(({ Name }) => Name).sort(), [
    'direct',
    'members',
    'off',
    'secure',
    'staff',
  ])
  assert.equal(
    healthOfServing(Routes.find(({ Name }) => Name === 'nas@file')?.Serving)?.tone,
    'bad',
  )

  const { out } = await meshctl(api.socketPath, [
    'top',
    '--format',
    '{{.Name}} {{.Requests}} {{.Errors}}',
  ])
  for (const row of [
    'wiki (container) 1.0 0.0%',
    'nas@file (server) 1.0 100.0%',
    'api 1.0 100.0%',
    'closed 1.0 100.0%',
    '(no route) 5.0 0.0%',
  ]) {
    assert.ok(out.split('\n').includes(row), `${row} in\n${out}`)
  }

  const format = '{{.Name}} {{.Requests}} {{.Status2xx}} {{.Status5xx}} {{.Left}}'
  const routes = await meshctl(api.socketPath, ['top', '--routes', '--format', format])
  assert.match(routes.out, /^nas@file 1\.0 0 [1-9]\d* 0$/m)

  // A removed service frees the histories of its router and its port. A container may return.
  const held = (): string[] => {
    const summaries = traffic.summaries()
    return [...summaries.Routes, ...summaries.Ports].map(([key]) => key)
  }
  const heldBefore = held()
  const directId = serviceByName(api.mesh.view().catalog, 'direct')?.id
  for (const name of ['web', 'direct']) await api.call('DELETE', `/services/${name}`)
  api.mesh.listings.delete(api.mesh.self)
  clock.advance(1000)
  counters.record(worker, readCounts())
  const freed = heldBefore.filter((key) => !held().includes(key))
  assert.deepEqual(freed, ['web', `${directId}/tcp/${publishedPort}`])
})
