// What the drain of a task does to the responses in progress, on its own node and through another node.
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { createServer, request, type Server, type ServerResponse } from 'node:http'
import { createConnection, type AddressInfo, type Socket } from 'node:net'
import type { Readable } from 'node:stream'
import { afterEach, beforeEach, test } from 'node:test'
import { DisruptionTable } from '#model/traffic/disruption.ts'
import { TestCluster } from '#test/mesh/identity/test-cluster.ts'
import { eventually } from '#test/support/eventually.ts'
import type { Endpoint } from '#wire/tables/route-table.ts'
import type { TestNode } from '../test-node.ts'
import { endpointOf, taskAt } from '../test-routes.ts'
import { openTwoNodes, waitForTunnels } from '../two-nodes.ts'
import { Http2Fixture, send } from './h2/h2-fixture.ts'
import { self } from './test-listener.ts'

const cluster = new TestCluster()
const addresses = ['127.0.49.11', '127.0.49.12'] as const
const [entry] = addresses
let first: TestNode
let second: TestNode
let port: number
let server: Server
/** The open connections of the task, and its responses by path. */
let sockets: Set<Socket>
let responses: Map<string, ServerResponse>

beforeEach(async () => {
  ;({ first, second, port } = await openTwoNodes(cluster, addresses))
  sockets = new Set()
  responses = new Map()
  server = createServer(({ url = '' }, res) => {
    responses.set(url, res)
    if (url === '/until-close') res.removeHeader('transfer-encoding')
    const type = url === '/events' ? 'Text/Event-Stream; charset=utf-8' : 'text/plain'
    res.writeHead(200, { 'content-type': type }).write('data: x\n\n')
  })
  server.on('connection', (socket) => {
    sockets.add(socket.on('close', () => sockets.delete(socket)).on('error', () => {}))
  })
  server.on('upgrade', ({ headers }, socket) => {
    socket.write(`HTTP/1.1 101 OK\r\nConnection: Upgrade\r\nUpgrade: ${headers.upgrade}\r\n\r\n`)
    socket.pipe(socket)
  })
  await once(server.listen(0, '127.0.0.1'), 'listening')
})

afterEach(() => {
  server.close()
  killTask()
  first.worker.stop()
  second.worker.stop()
})

const killTask = (): void => sockets.forEach((socket) => socket.destroy())
const drain = (): void => second.worker.receive({ kind: 'drain', task: 'b' })
const task = (fields: Partial<Endpoint> = {}): Endpoint => ({
  ...endpointOf('b', second.id),
  ...fields,
})

/** Gives both nodes these endpoints. The task `b` runs on the second node. */
async function route(...endpoints: Endpoint[]): Promise<void> {
  const options = { protocol: 'http' } as const
  const localTasks = [taskAt('b', `127.0.0.1:${(server.address() as AddressInfo).port}`)]
  first.route({ port, endpoints, options, peers: [second.peer] })
  second.route({ port, endpoints, options, peers: [first.peer], localTasks })
  await waitForTunnels({ first, second })
}

const reading = (stream: Readable): Readable => stream.on('error', () => {}).resume()

async function open(path: string, method = 'GET', host: string = entry): Promise<Readable> {
  const req = request({ host, port, path, method, agent: false }).on('error', () => {})
  return reading((await once(req.end(), 'response'))[0])
}

async function upgrade(protocol: string, host: string = entry): Promise<Readable> {
  const headers = { Connection: 'Upgrade', Upgrade: protocol }
  return reading((await once(request({ host, port, headers }).end(), 'upgrade'))[1])
}

/** Waits until the sums of both nodes are `[cut responses, closed streams, draining responses]`. */
const waitForFigures = (...expected: [number, number, number]): Promise<unknown> =>
  eventually(() => {
    const table = new DisruptionTable()
    for (const { worker, messages } of [first, second]) {
      worker.reportCounters()
      const reports = messages.filter((message) => message.kind === 'counters')
      for (const row of reports.flatMap(({ counts }) => counts.disruptions ?? [])) table.add(row)
    }
    const figures = table.rows.map((it) => [
      it.CutResponses,
      it.ClosedStreams,
      it.DrainingResponses,
    ])
    assert.deepEqual(figures, [expected])
  })

test("the last task's drain closes WebSockets and event streams on both sides, on every node", async () => {
  await route(task())
  const clients: Readable[] = []
  for (const host of addresses) {
    clients.push(await open('/events', 'GET', host), await upgrade('WebSocket', host))
  }

  drain()
  await waitForFigures(0, 4, 0)
  await eventually(() => assert.ok(clients.every(({ destroyed }) => destroyed)))
  await eventually(() => assert.deepEqual([sockets.size, second.openConnections('b')], [0, 0]))
})

test('it waits for other responses and upgrades, and counts only the responses that break off', async () => {
  await route(task())
  await Promise.all([open('/events', 'POST'), open('/download'), open('/short'), upgrade('other')])
  drain()
  await waitForFigures(0, 0, 3)
  assert.equal(sockets.size, 4)

  responses.get('/short')?.end()
  await waitForFigures(0, 0, 2)
  killTask()
  await waitForFigures(2, 0, 0)
})

test('with mesh.drain, it waits for streams too', async () => {
  await route(task({ drainMs: 60_000 }))
  await Promise.all([open('/events'), upgrade('websocket')])
  drain()
  await waitForFigures(0, 0, 1)
  assert.equal(sockets.size, 2)
})

test('streams stay while another task serves, and close once that task has left too', async () => {
  await route(task())
  await Promise.all([open('/events'), upgrade('websocket'), open('/download')])
  await route(task(), endpointOf('c', second.id))
  drain()
  await waitForFigures(0, 0, 1)
  assert.equal(sockets.size, 3)

  await route()
  await waitForFigures(0, 2, 1)
})

test('a task that only leaves the table, as when it is paused, keeps its streams', async () => {
  await route(task())
  await open('/events')
  const events = responses.get('/events')
  await route()

  // The timeout of a connection without a request shows that sweeps have run since.
  const options = { protocol: 'http', headTimeoutMs: 200 } as const
  first.route({ port, endpoints: [], options, peers: [second.peer] })
  await once(reading(createConnection(port, entry)), 'close')
  assert.equal(events?.destroyed, false)
})

for (const [drainMs, cut] of [
  [0, 1],
  [60_000, 0],
] as const) {
  test(`a response that ends with its connection counts ${cut} with a drain of ${drainMs} ms`, async () => {
    await route(task({ drainMs }))
    await open('/until-close')
    drain()
    await waitForFigures(0, 0, 1)
    killTask()
    await waitForFigures(cut, 0, 0)
  })
}

for (const scheme of ['http', 'h2c'] as const) {
  test(`on the edge, an HTTP/2 client loses only its event stream from an ${scheme} task`, async (t) => {
    const fixture = await Http2Fixture.open(t)
    const address = await fixture.task(scheme, ({ url = '' }, res) => {
      responses.set(url, res)
      res.on('close', () => responses.delete(url))
      if (url !== '/events') return
      res.writeHead(200, { 'content-type': 'text/event-stream' }).write(':\n')
    })
    fixture.route({ a: address }, { scheme })
    const session = fixture.connect()
    const page = send(session, { ':path': '/page' })
    const events = reading(session.request({ ':path': '/events' }))
    await once(events, 'response')
    await eventually(() => assert.equal(responses.size, 2))

    const { routes, manager } = fixture.listener
    routes.markDraining('a')
    manager.onRoutesChanged()
    manager.onTaskDrain(self, 'a')
    await eventually(() =>
      assert.deepEqual([events.destroyed, ...responses.keys()], [true, '/page']),
    )
    responses.get('/page')?.end('page')
    assert.equal(String((await page).body), 'page')
  })
}

test("an event stream that ends with its task's drain is no error, and a tap says why it has ended", async () => {
  await route(task({ drainMs: 60_000 }))
  const poll = (): void =>
    first.worker.receive({ kind: 'tap-poll', id: 1, poll: { tap: 't', filter: {}, maxLines: 5 } })
  poll()
  const client = await open('/events')
  drain()
  await waitForFigures(0, 0, 1)
  killTask()
  await eventually(() => assert.ok(client.destroyed))

  await eventually(() => {
    poll()
    const lines = first.messages.flatMap((it) => (it.kind === 'tap-report' ? it.report.lines : []))
    const reason = 'the stream was closed because its task stops'
    assert.deepEqual(
      lines.map((it) => [it.notable, it.reason]),
      [[null, reason]],
    )
  })
  first.worker.reportCounters()
  const report = first.messages.findLast((message) => message.kind === 'counters')
  assert.equal(report?.counts.httpPorts?.[0]?.errors, 0)
})
