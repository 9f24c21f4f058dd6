import assert from 'node:assert/strict'
import { Agent, createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { test } from 'node:test'
import { toStatsReport } from '#api/stats/node-report.ts'
import { IngressCounters } from '#node/usage/ingress-counters.ts'
import { TrafficRecorder } from '#node/usage/traffic-recorder.ts'
import type { UsageRecorder } from '#node/usage/usage-recorder.ts'
import type { CliIo } from '#clients/meshctl/session/session.ts'
import { formatTop } from '#clients/meshctl/top/table.ts'
import { servicesOf } from '#model/service.ts'
import type { ClusterStats, DailyUsage, ServiceHistory } from '#model/stats/stats-api.ts'
import { UsageHistory } from '#model/stats/usage-history.ts'
import { tasksOfService } from '#model/task.ts'
import type { RouteTable } from '#wire/tables/route-table.ts'
import { systemClock } from '#platform/runtime/system-clock.ts'
import { startApi } from '#test/support/api-server.ts'
import { waitFor } from '#test/support/eventually.ts'
import { FakeClock } from '#test/support/fakes/fake-clock.ts'
import { meshctl } from '#test/support/fakes/fake-io.ts'
import { IngressTotals } from '#test/support/ingress-totals.ts'

const listener = (serviceId: string, protocol: string) => ({
  serviceId,
  protocol: 'tcp',
  options: { protocol },
})

const Usage = { Cpus: 0.5, MemoryBytes: 2048 }
const others = [
  { Kind: 'container', Name: 'redis', Usage },
  { Kind: 'container', Name: 'run `this`', Usage },
  { Kind: 'builds', Name: '', Usage },
] as const

/**
 * Starts n1, which is asked, and a server for n2. Both have had 20 s of traffic, on clocks that are
 * hours apart. The services are `web` (HTTP), `db` (TCP) and `worker`.
 */
async function startTwo() {
  const view = () => server.mesh.view()
  const nodes = [0, 7_203_456].map((offsetMs) => {
    const clock = new FakeClock()
    clock.advance(offsetMs)
    const counters = new IngressCounters(clock)
    const traffic = new TrafficRecorder({ clock, view, counters })
    return { clock, ingress: new IngressTotals(), counters, traffic }
  })
  const [first, second] = nodes as [(typeof nodes)[0], (typeof nodes)[0]]
  const peer = { mode: 'up' as 'up' | 'reset' | 'silent' | 'failing', requests: 0 }
  // Both nodes have had the same day.
  const history = new UsageHistory()
  history.add(0, { Cpus: 1, MemoryBytes: 9000 }, [{ Kind: 'service', Name: 'web', Usage }])
  const other = createServer(({ url = '', socket }, res) => {
    peer.requests++
    if (peer.mode === 'silent') return
    if (peer.mode === 'reset') return void socket.destroy()
    if (peer.mode === 'failing') return void res.writeHead(500).end('{"message":"out of order"}')
    if (url.startsWith('/mesh/stats/usage/self')) {
      const peaks = url.endsWith('=web') ? history.ofService('web', 0) : history.ofMachine(0)
      return void res.end(JSON.stringify(peaks))
    }
    const id = url.split('/')[4]
    const usage = { machine: null, tasks: new Map([[web2, Usage]]), others }
    const { traffic } = second
    res.end(JSON.stringify(id ? traffic.history(id, 90) : toStatsReport(traffic, usage, [])))
  })
  await new Promise<void>((resolve) => void other.listen(0, '127.0.0.1', resolve))
  const agent = new Agent()
  let nowMs = 0
  const server = await startApi(
    {
      clock: { ...systemClock, monotonicMs: () => nowMs },
      traffic: first.traffic,
      recorder: { history } as UsageRecorder,
      routeTable: () =>
        ({ listeners: [listener(web, 'http'), listener(db, 'tcp')] }) as unknown as RouteTable,
      dialApi: () => ({
        target: `http://127.0.0.1:${(other.address() as AddressInfo).port}`,
        agent,
      }),
    },
    { nodes: ['n1', 'n2'] },
  )
  for (const [Name, Replicas] of Object.entries({ web: 2, db: 1, worker: 1 })) {
    const TaskTemplate = { ContainerSpec: { Image: 'meshd/whoami' } }
    const spec = { Name, TaskTemplate, Mode: { Replicated: { Replicas } } }
    assert.equal((await server.call('POST', '/services/create', spec)).status, 201)
  }
  const [web = '', db = ''] = servicesOf(view().catalog).map(({ id }) => id)
  const tasksOf = (service: string) => tasksOfService(view().catalog, service)
  const [web1 = '', web2 = ''] = tasksOf(web)
    .sort((a, b) => a.slot - b.slot)
    .map(({ id }) => id)
  const dbTask = first.ingress.tasks.of(tasksOf(db)[0]?.id ?? '')
  for (let elapsed = 0; elapsed < 20; elapsed++) {
    first.ingress.serve(`${web}/tcp/80`, web1, 60)
    first.ingress.serve(`${web}/tcp/80`, web2, 30)
    second.ingress.serve(`${web}/tcp/80`, web2, 10, { status: 500, latencyMs: 200 })
    Object.assign(dbTask, { open: 3, bytesIn: dbTask.bytesIn + 1024 })
    for (const { clock, ingress, counters } of nodes) {
      clock.advance(1000)
      counters.record(ingress, ingress.report())
    }
  }
  const get = async <Body>(path: string) =>
    JSON.parse((await server.call('GET', path)).text) as Body
  return {
    server,
    peer,
    get,
    /** Lets the shared result expire, and returns the errors of the nodes that are missing. */
    async missing() {
      nowMs += 1100
      return (await get<ClusterStats>('/mesh/stats')).Missing.map(
        (one) => `${one.Name} ${one.Error}`,
      )
    },
    async top(...args: string[]) {
      const result = await meshctl(server.socketPath, ['top', ...args])
      return { ...result, rows: result.out.trimEnd().replaceAll(/ {2,}/g, '|').split('\n') }
    },
    async [Symbol.asyncDispose]() {
      agent.destroy()
      other.close().closeAllConnections()
      await server[Symbol.asyncDispose]()
    },
  }
}

test('top prints the sums of all nodes, once and without escapes when it is piped', async () => {
  await using cluster = await startTwo()
  assert.deepEqual((await cluster.top()).rows, [
    'SERVICE|TASKS|CPU %|MEMORY|CONNS|REQ/S|P95|ERRORS|IN/S|OUT/S',
    'web|2|50.0%|2KiB|0|100|199ms|10.0%|0B|0B',
    'db|1|-|-|3|-|-|-|1KiB|0B',
    'worker|1|-|-|-|-|-|-|-|-',
  ])
  const names = async (...args: string[]) =>
    (await cluster.top(...args, '--format', '{{.Name}}')).rows.join()
  assert.equal(await names('--sort', 'open'), 'db,web,worker')
  assert.equal(
    await names('--tasks', '--sort', 'name'),
    '(builds),(rest of the machine),db.1,NAME (container),redis (container),web.1,web.2,worker.1',
  )
  assert.equal(await names('web', '--sort', 'errors'), 'web.2,web.1')
  assert.equal(await names('--nodes', '--sort', 'name'), 'n1,n2')
  const format = 'table {{.Name}}\t{{.Node}}\t{{.Requests}}'
  assert.deepEqual((await cluster.top('web', '--sort', 'requests', '--format', format)).rows, [
    ...['TASK|NODE|REQ/S', 'web.1|n1|60.0', 'web.2|n2|40.0'],
  ])
  assert.equal((await cluster.top('absent')).code, 3)
  assert.equal((await cluster.top('--interval', '10ms')).code, 2)
})

test('the compact table of top fits 80 columns', async () => {
  await using cluster = await startTwo()
  const stats = await cluster.get<ClusterStats>('/mesh/stats')
  const layout = { view: 'services', sort: 'cpu', format: 'table', isCompact: true } as const
  assert.match(formatTop({} as CliIo, stats, layout), /^(?:.{40,80}\n){4}$/)
})

test('the histories of nodes are merged by age, whatever their clocks say', async () => {
  await using cluster = await startTwo()
  const { Http, StepSeconds } = await cluster.get<ServiceHistory>('/mesh/stats/services/web')
  assert.deepEqual([StepSeconds, Http?.RequestsPerSecond.length], [10, 90])
  assert.deepEqual([Http?.RequestsPerSecond.at(-1), Http?.ErrorRate.at(-1)], [100, 0.1])
  assert.deepEqual([Http?.RequestsPerSecond.at(-4), Http?.P95Ms.at(-4)], [0, null])
  const db = await cluster.get<ServiceHistory>('/mesh/stats/services/db')
  assert.deepEqual([db.Http, db.Connections.at(-1)], [null, 3])
  const { Services, Tasks } = await cluster.get<ClusterStats>('/mesh/stats')
  assert.deepEqual(
    Services.map(({ Trend }) => Trend.at(-1)),
    [100, 1024, undefined],
  )
  assert.deepEqual(Tasks, [])
})

test('many viewers share one request to each node', async () => {
  await using cluster = await startTwo()
  const paths = ['/mesh/stats', '/mesh/stats?tasks=1', '/mesh/stats?service=db']
  await Promise.all([...paths, ...paths].map(cluster.get))
  await cluster.get('/mesh/stats')
  assert.equal(cluster.peer.requests, 1)
  await cluster.missing()
  assert.equal(cluster.peer.requests, 2)
})

test('a node that failed is named and not waited for, until it responds again', async () => {
  await using cluster = await startTwo()
  cluster.peer.mode = 'failing'
  const { rows, err } = await cluster.top('--format', '{{.Name}} {{.Requests}}')
  assert.match(err, /^warning: node n2 .*out of order\n$/)
  assert.ok(rows.includes('web 90.0'))
  cluster.peer.mode = 'up'
  await waitFor('n2 is back', async () => (await cluster.missing()).length === 0, 30_000)

  cluster.peer.mode = 'reset'
  const failure = await cluster.missing()
  assert.match(failure.join(), /^n2 cannot be reached: /)
  // A response that waited for the silent node would report its timeout.
  cluster.peer.mode = 'silent'
  assert.deepEqual(await cluster.missing(), failure)

  const { mesh } = cluster.server
  mesh.setMember(mesh.nodeIds[1] ?? mesh.self, 'dead')
  assert.deepEqual(await cluster.missing(), ['n2 is down'])
  const { rows: counts } = await cluster.top('--format', '{{.Name}} {{.Tasks}}')
  assert.deepEqual(counts.toSorted(), ['db 1', 'web 1+?', 'worker 1'])
  const stats = await cluster.get<ClusterStats>('/mesh/stats?service=web')
  const Services = stats.Services.map((service) => ({ ...service, RunningTasks: 0 }))
  const layout = { view: 'services', sort: 'cpu', format: 'table', isCompact: true } as const
  assert.match(formatTop({} as CliIo, { ...stats, Services }, layout), /^web +\? /m)
  const format = '{{.Name}} {{.Node}} {{.Memory}}'
  assert.ok((await cluster.top('web', '--format', format)).rows.includes('web.2 n2 -'))
})

test("a service's day of CPU and memory is summed over the nodes, and a node's is its own", async () => {
  await using cluster = await startTwo()
  const service = await cluster.get<DailyUsage>('/mesh/stats/services/web/usage')
  assert.deepEqual([service.StepSeconds, service.Cpus.Total.length], [300, 288])
  assert.deepEqual(service.MemoryBytes.Total.slice(-2), [null, 4096])
  assert.deepEqual(service.Partial?.map(({ Name }) => Name).sort(), ['n1', 'n2'])

  const { Total, Largest } = (await cluster.get<DailyUsage>('/mesh/stats/nodes/n2/usage')).Cpus
  assert.deepEqual([Total.at(-1), Largest[0]?.Name, Largest[0]?.Peaks.at(-1)], [1, 'web', 0.5])

  cluster.peer.mode = 'failing'
  const own = await cluster.get<DailyUsage>('/mesh/stats/nodes/n1/usage')
  const { Missing, Cpus } = await cluster.get<DailyUsage>('/mesh/stats/nodes/n2/usage')
  assert.deepEqual([own.Missing, Missing[0]?.Name, Cpus.Total.at(-1)], [[], 'n2', null])
})

test('a worker reports only its own part', async () => {
  await using cluster = await startTwo()
  cluster.server.mesh.role = 'worker'
  assert.equal((await cluster.server.call('GET', '/mesh/stats')).status, 503)
  assert.equal((await cluster.server.call('GET', '/mesh/stats/self')).status, 200)
  assert.doesNotMatch((await cluster.server.call('GET', '/metrics')).text, /meshd_node_up/)
})
