// Real clients and a real ingress worker, with the figures that the API then gives to the dashboard.
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { connect } from 'node:net'
import { test } from 'node:test'
import { ingressMetrics } from '#api/metrics/ingress-metrics.ts'
import { healthOfServing, withServing } from '#clients/dashboard/ui/logic/health.ts'
import { describeErrors } from '#clients/dashboard/ui/logic/traffic.ts'
import { StatsAggregator } from '#ingress/stats/stats-aggregator.ts'
import { edgeObject } from '#model/cluster/edge.ts'
import { defaultEdgeSettings } from '#model/edge/settings.ts'
import type { ClusterStats, RouteHistory } from '#model/stats/stats-api.ts'
import { TrafficRecorder } from '#node/usage/traffic-recorder.ts'
import { ingressCountsSchema } from '#wire/ingress-counts.ts'
import type { ListenerConfig } from '#wire/tables/route-table.ts'
import { startApi, type ApiServer } from '#test/support/api-server.ts'
import { deriveRoutes } from '#test/support/derive-tables.ts'
import { eventually } from '#test/support/eventually.ts'
import { FakeClock } from '#test/support/fakes/fake-clock.ts'
import { meshctl } from '#test/support/fakes/fake-io.ts'
import { succeeded } from '#test/support/meshctl.ts'
import { TestEdge } from '../../ingress/router/test-edge.ts'
import { endpointOf, taskAt } from '../../ingress/test-routes.ts'
import { freePort } from '../../ingress/test-tasks.ts'

const edge = await TestEdge.open('127.0.71.82')
const publishedPort = await freePort()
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
  const EntryPoints = defaultEdgeSettings.EntryPoints.map((it) =>
    it.Name === 'web' ? { ...it, Port: edge.port } : it,
  )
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
    isReady: true,
    address: '172.20.0.2',
    ports: [],
    labels: labelsOf('wiki'),
  }
  mesh.listings.set(mesh.self, { records: new Map([['a'.repeat(12), wiki]]), omitted: 0 })

  const services = {
    web: labelsOf('web'),
    down: labelsOf('down'),
    closed: labelsOf('closed', 'absent@file'),
    members: labelsOf('members', 'login@file'),
    staff: labelsOf('staff', 'office@file'),
    secure: { 'mesh.route': 'secure.test:80' },
    direct: { [`mesh.ingress.${publishedPort}.protocol`]: 'http' },
  }
  for (const [Name, Labels] of Object.entries(services)) {
    const Ports = Name === 'direct' ? [{ PublishedPort: publishedPort, TargetPort: 80 }] : []
    const spec = {
      Name,
      Labels,
      TaskTemplate: { ContainerSpec: { Image: 'x' } },
      EndpointSpec: { Ports },
    }
    const { status, text } = await api.call('POST', '/services/create', spec)
    assert.equal(status, 201, text)
  }
}

/** Lets the test's server stand in for the tasks and the container. `down` gets no task. */
function withApp<Config extends Pick<ListenerConfig, 'serviceName' | 'endpoints'>>(
  config: Config,
): Config {
  if (config.serviceName === 'down') return config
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

const exchanges: readonly (readonly [request: string, status: number, port?: number])[] = [
  [get('web'), 200],
  [get('web', '/500'), 500],
  [get('web', '/cut'), 200],
  [get('web', '/reset'), 502],
  [get('wiki'), 200],
  [get('nas', '/503'), 503],
  [get('down'), 503],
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
  const traffic: TrafficRecorder = new TrafficRecorder({ clock, view: () => api.mesh.view() })
  await using api = await startApi({ traffic }, { nodes: ['n1'] })
  await deploySites(api)

  const derived = deriveRoutes({ view: api.mesh.view(), self: api.mesh.self, version: 1000 })
  const listeners = derived.listeners.map(withApp)
  const edgeUpstreams = derived.edgeUpstreams?.map(withApp) ?? []
  const table = { ...derived, self, listeners, edgeUpstreams, localTasks: [taskAt('app', app)] }
  worker.receive({ kind: 'routes', table })
  edge.node.listen(
    [edge.port, publishedPort].map((port) => ({ protocol: 'tcp', host: address, port })),
  )

  const aggregator = new StatsAggregator()
  const readCounts = () => {
    worker.reportCounters()
    for (const it of messages.splice(0)) {
      if (it.kind === 'counters') aggregator.report(worker, it.counts)
    }
    return ingressCountsSchema.parse(aggregator.sum())
  }
  traffic.record(worker, readCounts())

  for (const [request, status, port = edge.port] of exchanges) {
    assert.equal(await statusOf(request, port), status, request)
  }

  // The last client leaves before it has a response.
  const impatient = connect(edge.port, address)
  impatient.write(get('web', '/hang'))
  await hanging.promise
  await once(impatient.resetAndDestroy(), 'close')
  await eventually(() => assert.ok(readCounts().routes?.every(({ inFlight }) => inFlight === 0)))
  clock.advance(1000)
  traffic.record(worker, readCounts())

  const stats = JSON.parse((await api.call('GET', '/mesh/stats')).text) as ClusterStats
  const { Clients, Internal } = stats.Totals ?? assert.fail()
  const Statuses = { '1xx': 0, '2xx': 6, '3xx': 1, '4xx': 5, '5xx': 6, None: 1 }
  assert.deepEqual(Clients.Recent, { Requests: exchanges.length + 1, Errors: 6, Statuses })
  assert.equal(Clients.RequestsPerSecond, exchanges.length + 1)
  assert.equal(describeErrors(Clients.Recent).note, '6 of 19 requests in 5 min')
  assert.equal(Internal.Recent.Requests, 1, 'the login is no second visitor')

  // Routers and ports divide the same requests among them.
  const { Routes = [], Ports = [], Services } = stats
  assert.deepEqual(Object.fromEntries(Routes.map(({ Name, Recent }) => [Name, Recent.Requests])), {
    web: 5,
    'wiki@docker': 1,
    'nas@file': 1,
    down: 1,
    closed: 1,
    members: 1,
    staff: 1,
    'secure.test@mesh': 1,
    '(none)': 4,
  })
  assert.equal(Ports.find(({ Port }) => Port === publishedPort)?.Http?.Recent.Requests, 3)
  const query = `?name=${encodeURIComponent('secure.test@mesh')}`
  const history = JSON.parse(
    (await api.call('GET', `/mesh/stats/route${query}`)).text,
  ) as RouteHistory
  assert.deepEqual([history.Total.Requests, history.Statuses['3xx'].at(-1)], [1, 0.1])
  assert.equal(history.Latency.Counts.length, history.Latency.BoundsMs.length + 1)
  assert.match((await api.call('GET', `/mesh/stats/self/route${query}`)).text, /\[0\.1,/)

  const drains = { inProgress: 0, byService: new Map() }
  const failover = { failovers: 0, isStandbyReady: false }
  const metrics = ingressMetrics({ counts: readCounts(), drains, failover }, api.mesh.view())
  const sumOf = (pattern: RegExp): number =>
    metrics
      .flatMap(({ name, samples }) => (pattern.test(name) ? samples : []))
      .reduce((sum, { value }) => sum + value, 0)
  // The metrics also have the request with which `TestEdge.open` has waited for the listener.
  assert.equal(sumOf(/^meshd_(route|port)_requests_total$/), Clients.Recent.Requests + 1)
  assert.equal(sumOf(/^meshd_(route|port)_errors_total$/), Clients.Recent.Errors)

  // All tasks run, but only the services whose clients are served are green.
  const green = Services.filter((it) => withServing({ tone: 'good', text: '' }, it).tone === 'good')
  assert.deepEqual(green.map(({ Name }) => Name).sort(), ['direct', 'members', 'secure', 'staff'])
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
    'closed 1.0 100.0%',
    '(no route) 4.0 0.0%',
  ]) {
    assert.ok(out.split('\n').includes(row), `${row} in\n${out}`)
  }
})
