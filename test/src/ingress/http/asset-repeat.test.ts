// During an update, the request for a missing script is repeated on a task of the other version.
import assert from 'node:assert/strict'
import { randomBytes } from 'node:crypto'
import { once } from 'node:events'
import type { IncomingMessage, RequestListener } from 'node:http'
import { connect as connectHttp2, createServer, type IncomingHttpHeaders } from 'node:http2'
import { connect, type AddressInfo } from 'node:net'
import { buffer } from 'node:stream/consumers'
import { afterEach, test } from 'node:test'
import type { Middleware } from '#model/edge/middleware.ts'
import type { HttpRoute } from '#model/edge/route-model.ts'
import { eventually } from '#test/support/eventually.ts'
import type { Endpoint } from '#wire/tables/route-table.ts'
import { httpRoute, type UpstreamSpec } from '../router/edge-table.ts'
import { TestEdge } from '../router/test-edge.ts'
import { endpointOf } from '../test-routes.ts'
import { freePort } from '../test-tasks.ts'
import { readToEnd } from './raw-task.ts'

const edge: TestEdge = await TestEdge.open('127.0.49.7')
/** The requests that reached the old version. */
const repeats: IncomingMessage[] = []
afterEach(() => void repeats.splice(0))

const largePage = randomBytes(3 * 1024 * 1024)

/** Answers 404, in the form that the query asks for. */
const missing: RequestListener = ({ url = '' }, response) => {
  response.writeHead(404, { 'x-from': 'new', 'set-cookie': 'new=1', 'content-type': 'text/html' })
  if (url.endsWith('?large')) return void response.end(largePage)
  if (url.endsWith('?cut')) return void response.write('not', () => response.destroy())
  if (!url.endsWith('?slow')) return void response.end('not here')
  response.write('not', () => setTimeout(() => response.end(' here'), 30))
}

/** Answers with the status that the path starts with, or else with 200. */
const found: RequestListener = (request, response) => {
  repeats.push(request)
  if (request.url?.startsWith('/reset')) return void request.socket.destroy()
  if (request.url?.startsWith('/hang')) return
  const isConditional = request.headers['if-none-match'] ?? request.headers.range
  const status = Number(/^\/(\d{3})/.exec(request.url ?? '')?.[1] ?? (isConditional ? 304 : 200))
  response.writeHead(status, { 'x-from': 'old', 'set-cookie': ['a=1', 'b=2'] }).end('script')
}

const tasks = { new: await edge.serve(missing), old: await edge.serve(found) }

const versioned = (task: string, index: number, serviceId = 'web'): Endpoint => ({
  ...endpointOf(task, edge.node.id),
  version: { serviceId, index },
})

/** Routes `a.test` to the new task, while the old task lingers. */
function routeUpdate(upstream: Partial<UpstreamSpec> = {}, route: Partial<HttpRoute> = {}): void {
  const site = { tasks, endpoints: [versioned('new', 0)], lingering: [versioned('old', 7)] }
  edge.route({
    http: [httpRoute('a.test', 'site', route)],
    upstreams: { site: { ...site, ...upstream } },
  })
}

async function answerOf(path: string, method = 'GET'): Promise<string> {
  const { status, headers, body } = await edge.send(path, { method })
  return `${status} ${String(headers['x-from'])} ${String(body)}`
}

async function answerOverHttp2(path: string): Promise<[number, Buffer]> {
  const session = connectHttp2(`http://${edge.node.address}:${edge.port}`)
  const stream = session.request({ ':path': path, ':authority': 'a.test' })
  const [headers] = (await once(stream, 'response')) as [IncomingHttpHeaders]
  const body = await buffer(stream)
  session.close()
  return [Number(headers[':status']), body]
}

const policy = { requestMemoryBytes: 1024, responseMemoryBytes: 1024 * 1024, maxResponseBytes: 0 }
const variants: Record<string, Middleware[]> = {
  'without middlewares': [],
  'with buffering': [{ kind: 'body-limit', maxRequestBytes: 0, buffering: policy }],
}

for (const [name, middlewares] of Object.entries(variants)) {
  test(`${name}, a 200 of the other version replaces the 404`, async () => {
    routeUpdate({}, { middlewares })
    for (const form of ['', '?slow', '?large']) {
      assert.equal(await answerOf(`/app.js${form}`), '200 old script', form)
      assert.deepEqual(await answerOverHttp2(`/app.js${form}`), [200, Buffer.from('script')])
    }
    assert.equal(await answerOf('/app.js', 'HEAD'), '200 old ')
    assert.equal(repeats.length, 7)
  })

  test(`${name}, the first 404 stands unless the repeat gets a 200`, async () => {
    routeUpdate({}, { middlewares })
    for (const path of ['/404.js', '/500.js', '/302.js?slow', '/204.js']) {
      assert.equal(await answerOf(path), '404 new not here', path)
      assert.deepEqual(await answerOverHttp2(path), [404, Buffer.from('not here')])
    }
    assert.equal(await answerOf('/404.js', 'HEAD'), '404 new ')
    assert.equal(repeats.length, 9)

    assert.equal(await answerOf('/reset.js'), '404 new not here')
    assert.ok((await edge.send('/404.js?large')).body.equals(largePage))
    assert.ok((await answerOverHttp2('/404.js?large'))[1].equals(largePage))
    assert.deepEqual((await edge.send('/404.js')).headers['set-cookie'], ['new=1'])
  })
}

test('a 404 that its task has cut is replaced, or else does not look complete', async () => {
  routeUpdate()
  assert.equal(await answerOf('/app.js?cut'), '200 old script')
  await assert.rejects(edge.send('/404.js?cut'))
})

test('only a GET or HEAD of a script, a style sheet or a font is repeated', async () => {
  routeUpdate()
  for (const path of ['/a.mjs', '/a.b/c.CSS?v=1', '/a.woff2', '/a.woff', '/a.ttf', '/a.otf']) {
    assert.equal(await edge.statusOf(path), 200, path)
  }
  repeats.length = 0
  for (const path of ['/', '/a.png', '/a.json', '/a.js/b', '/a?b.js', '/js']) {
    assert.equal(await edge.statusOf(path), 404, path)
  }
  for (const method of ['POST', 'PUT', 'DELETE', 'OPTIONS']) {
    assert.equal(await edge.statusOf('/a.js', { method }), 404, method)
  }
  assert.equal(await edge.statusOf('/a.js', { headers: { 'content-length': '1' }, body: 'x' }), 404)
  assert.equal(repeats.length, 0)
})

test('the 200 sets no cookie, also no sticky cookie', async () => {
  const stickyCookie = { name: 'task', attributes: '' }
  const action = {
    kind: 'forward',
    upstream: 'site',
    passesHostHeader: true,
    stickyCookie,
  } as const
  routeUpdate({}, { action })
  assert.equal((await edge.send('/page')).headers['set-cookie']?.length, 2)
  const { status, headers } = await edge.send('/app.js')
  assert.deepEqual([status, headers['set-cookie']], [200, undefined])
})

test("the repeat of a reload asks for the whole file, with the request's other fields", async () => {
  routeUpdate()
  const headers = { 'if-none-match': '"1"', range: 'bytes=0-1', cookie: 'id=1' }
  assert.equal(await edge.statusOf('/app.js', { headers }), 200)
  assert.deepEqual([repeats[0]?.headers.cookie, repeats[0]?.headers.host], ['id=1', 'a.test'])
})

test('the 404 of an old task is repeated on the new version', async () => {
  routeUpdate({ endpoints: [versioned('new', 7), versioned('old', 0)], lingering: [] })
  for (let count = 0; count < 20; count++) assert.equal(await edge.statusOf('/app.js'), 200)
})

test('without a task of another version at hand, the 404 stands', async () => {
  const cases: Partial<UpstreamSpec>[] = [
    { lingering: [] },
    { lingering: [versioned('old', 0)] },
    { lingering: [versioned('old', 7, 'another service')] },
    { endpoints: [endpointOf('new', edge.node.id)] },
    { lingering: [{ ...versioned('old', 7), generation: 2 }] },
    {
      tasks: { new: tasks.new, gone: `127.0.0.1:${await freePort()}` },
      lingering: [versioned('gone', 7)],
    },
    { control: { serviceId: 'web', split: { id: 'canary', percent: 0, previews: [] } } },
  ]
  for (const upstream of cases) {
    routeUpdate(upstream)
    assert.equal(await answerOf('/app.js'), '404 new not here')
  }
  assert.equal(repeats.length, 0)
})

test('a lingering task gets no other request, also if no task serves', async () => {
  routeUpdate({ endpoints: [] })
  assert.equal(await edge.statusOf('/app.js'), 503)
  assert.equal(repeats.length, 0)
})

test('a response that a task still owes when it begins to linger counts as draining', async () => {
  routeUpdate({ serviceId: 'owing', endpoints: [versioned('old', 7)], lingering: [] })
  const socket = connect(edge.port, edge.node.address)
  socket.write('GET /hang HTTP/1.1\r\nHost: a.test\r\n\r\n')
  await eventually(() => assert.equal(repeats.length, 1))

  routeUpdate({ serviceId: 'owing' })
  const { worker, messages } = edge.node
  await eventually(() => {
    worker.reportCounters()
    const rows = messages.flatMap((it) => (it.kind === 'counters' && it.counts.disruptions) || [])
    assert.equal(rows.find(({ ServiceID }) => ServiceID === 'owing')?.DrainingResponses, 1)
  })
  socket.resetAndDestroy()
})

test('pipelined requests keep their order', async () => {
  routeUpdate()
  const socket = connect(edge.port, edge.node.address)
  const paths = ['/404.js?slow', '/a.js', '/500.js', '/b.js']
  const heads = paths.map((path) => `GET ${path} HTTP/1.1\r\nHost: a.test\r\n`)
  socket.write(`${heads.join('\r\n')}Connection: close\r\n\r\n`)
  const statuses = (await readToEnd(socket)).match(/(?<=HTTP\/1\.1 )\d+/g)
  assert.deepEqual(statuses, ['404', '200', '404', '200'])
})

test('a client that leaves ends its repeat', async () => {
  routeUpdate()
  const session = connectHttp2(`http://${edge.node.address}:${edge.port}`)
  session.request({ ':path': '/hang.js', ':authority': 'a.test' }).on('error', () => {})
  await eventually(() => assert.equal(repeats.length, 1))
  session.destroy()
  await eventually(() => assert.ok(repeats[0]?.socket.destroyed), 3000)
})

test('tasks that speak HTTP/2 are asked in the same way', async (t) => {
  const serve = async (listener: RequestListener): Promise<string> => {
    const server = createServer(listener as never).listen(0, '127.0.0.1')
    server.on('session', (session) => t.after(() => session.destroy()))
    t.after(() => server.close())
    await once(server, 'listening')
    return `127.0.0.1:${(server.address() as AddressInfo).port}`
  }
  routeUpdate({
    scheme: 'h2c',
    tasks: { new2: await serve(missing), old2: await serve(found) },
    endpoints: [versioned('new2', 0)],
    lingering: [versioned('old2', 7)],
  })
  for (const form of ['', '?slow', '?large']) {
    assert.equal(await answerOf(`/app.js${form}`), '200 old script')
  }
  assert.equal(await answerOf('/404.js?slow'), '404 new not here')
  assert.ok((await edge.send('/404.js?large')).body.equals(largePage))
})
