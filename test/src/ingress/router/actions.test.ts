import assert from 'node:assert/strict'
import { once } from 'node:events'
import { createServer, type Server } from 'node:http'
import { connect as connectHttp2 } from 'node:http2'
import { connect, type AddressInfo } from 'node:net'
import { text } from 'node:stream/consumers'
import { test } from 'node:test'
import { formatMetrics } from '#api/server/exposition.ts'
import { ingressMetrics } from '#api/metrics/ingress-metrics.ts'
import type { HttpRoute } from '#model/edge/route-model.ts'
import { StatsAggregator } from '#ingress/stats/stats-aggregator.ts'
import { systemClock } from '#platform/runtime/system-clock.ts'
import { ingressCountsSchema } from '#wire/ingress-counts.ts'
import { eventually } from '#test/support/eventually.ts'
import { FakeMesh } from '#test/support/fakes/fake-mesh.ts'
import { endpointOf } from '../test-routes.ts'
import { httpRoute } from './edge-table.ts'
import { TestEdge } from './test-edge.ts'

const edge = await TestEdge.open('127.0.71.2')
const { worker, messages } = edge.node
const pair = { one: await edge.echo('one'), two: await edge.echo('two') }
const forward = { kind: 'forward', upstream: 'pair', passesHostHeader: true } as const

test('answers a challenge ahead of the redirect, and the redirect ahead of routes', async () => {
  const { certificatePem: chainPem, tlsKeyPem: keyPem } = edge.node.identity
  const credentials = {
    certificates: [],
    alpnChallenges: [],
    defaultCertificate: { chainPem, keyPem },
    ticketKeys: [Buffer.alloc(80).toString('base64')],
    httpChallenges: [{ token: 'token', keyAuthorization: 'token.key' }],
  }
  worker.receive({ kind: 'edge-credentials', version: 1, credentials })
  for (const [port, origin] of [
    [443, 'https://a.test'],
    [8443, 'https://a.test:8443'],
  ] as const) {
    const entryPoints = [
      { name: 'web', protocol: 'tcp', port: edge.port, redirectToHttpsPort: port },
    ] as const
    edge.route({ entryPoints, http: [httpRoute('a.test', 'app')] })
    const { status, headers } = await edge.send('/p?q=1', { host: 'a.test:8000' })
    assert.deepEqual([status, headers.location], [301, `${origin}/p?q=1`])
  }
  assert.equal(await edge.statusOf('/', { method: 'POST', host: 'b.test', body: 'x' }), 308)
  assert.equal(await edge.statusOf('/', { headers: { 'x-forwarded-proto': 'https' } }), 301)
  assert.equal(String((await edge.send('/.well-known/acme-challenge/token')).body), 'token.key')
  // A challenge that the cluster has not ordered goes to a cleartext route, else to the redirect.
  const foreign = '/.well-known/acme-challenge/other'
  assert.equal((await edge.seen(foreign)).url, foreign)
  assert.equal(await edge.statusOf(foreign, { host: 'b.test' }), 301)
  assert.equal(await edge.statusOf('/ping', { host: '192.0.2.1' }), 200)
})

test('answers /ping where no route does, and fails it while the node drains', async () => {
  const web = { name: 'web', protocol: 'tcp', port: edge.port } as const
  const http = [httpRoute('a.test', 'app'), httpRoute('p.test', '', { action: { kind: 'ping' } })]
  const outcomes = async (): Promise<unknown[]> => {
    const requests = [
      ['/ping', '192.0.2.1'],
      ['/pingx', '192.0.2.1'],
      ['/x', 'p.test'],
      ['/ping', 'a.test'],
    ]
    const replies = await Promise.all(
      requests.map(([path = '', host = '']) => edge.send(path, { host })),
    )
    return replies.map(({ status, body }) => (String(body) === 'OK' ? 'OK' : status))
  }
  edge.route({ http })
  assert.deepEqual(await outcomes(), ['OK', 404, 'OK', 200])
  edge.route({ http, isDraining: true })
  assert.deepEqual(await outcomes(), [503, 404, 503, 200])
  edge.route({ http, entryPoints: [{ ...web, ownsPing: true }] })
  assert.deepEqual(await outcomes(), ['OK', 404, 'OK', 'OK'])
})

test('a guard decides on an upgrade to any protocol, also on one with a body', async () => {
  const address = await edge.serve(
    () => {},
    (server) =>
      server.on('upgrade', ({ headers }, socket) => {
        socket.end(
          `HTTP/1.1 101 OK\r\nConnection: Upgrade\r\nUpgrade: ${headers.upgrade}\r\n\r\nhello`,
        )
      }),
  )
  const send = async (range: string): Promise<string> => {
    edge.use([{ kind: 'ip-allow-list', ranges: [range], rejectStatus: 403 }], address)
    const upgrade = 'Connection: upgrade, close\r\nUpgrade: tailscale-control-protocol'
    const socket = connect(edge.port, edge.node.address)
    socket.write(
      `POST /ts2021 HTTP/1.1\r\nHost: a.test\r\n${upgrade}\r\nContent-Length: 2\r\n\r\n{}`,
    )
    return text(socket)
  }
  assert.match(
    await send('127.0.0.0/8'),
    /^HTTP\/1.1 101 .*Upgrade: tailscale-control-protocol\r\n\r\nhello$/s,
  )
  assert.match(await send('192.0.2.0/24'), /^HTTP\/1.1 403 /)
})

test('forwards a head as large as the limit allows, over HTTP/1.1 and HTTP/2', async () => {
  const task = createServer({ maxHeaderSize: 2 ** 21 }, ({ url = '', headers }, response) =>
    response.end(`${url.length} ${headers['x-large']?.length} ${String(headers['x-499'])}`),
  )
  await using server = task.listen(0, '127.0.0.1')
  await once(server, 'listening')
  const tasks = { large: `127.0.0.1:${(server.address() as AddressInfo).port}` }
  const options = { maxHeadBytes: 2 ** 20 }
  edge.route({ http: [httpRoute('a.test', 'large')], upstreams: { large: { tasks } }, options })
  const many = Object.fromEntries(Array.from({ length: 500 }, (_, at) => [`x-${at}`, `${at}`]))
  const path = '/'.padEnd(50_000, 'p')
  const reply = await edge.send(path, { headers: { ...many, 'x-large': 'x'.repeat(900_000) } })
  assert.equal(String(reply.body), '50000 900000 499')
  const session = connectHttp2(`http://${edge.node.address}:${edge.port}`, {
    maxSendHeaderBlockLength: 2 ** 21,
  })
  const headers = { ':authority': 'a.test', ':path': path, ...many, 'x-large': 'x'.repeat(900_000) }
  const body = await text(session.request(headers)).finally(() => session.destroy())
  assert.equal(body, '50000 900000 499')
  assert.equal(await edge.statusOf('/', { headers: { 'x-large': 'x'.repeat(2 ** 20) } }), 431)
})

test('answers with the status of a respond action, after its middlewares', async () => {
  const middlewares = [
    { kind: 'redirect-regex', pattern: '/old$', replacement: '/new', isPermanent: false },
  ] as const
  const action = { kind: 'respond', status: 418 } as const
  edge.route({ http: [httpRoute('a.test', '', { action, middlewares })] })
  assert.deepEqual([await edge.statusOf('/'), await edge.statusOf('/old')], [418, 302])
})

test('answers 503 for a middleware that cannot be built, and serves other routes', async () => {
  const middlewares = [{ kind: 'ip-allow-list', ranges: ['nowhere'], rejectStatus: 403 }] as const
  const fallback = httpRoute('*', 'app')
  edge.route({ http: [httpRoute('a.test', 'app', { middlewares }), fallback] })
  assert.equal(await edge.statusOf('/'), 503)
  assert.equal(await edge.statusOf('/', { host: 'b.test' }), 200)
  const fields = { route: 'a.test', error: '"nowhere" is not an address range' }
  assert.deepEqual(
    messages.findLast(({ kind }) => kind === 'warning'),
    { kind: 'warning', message: 'edge route failed', fields },
  )
})

test('gives the task an address as Host if the route does not pass it', async () => {
  const action = { ...forward, upstream: 'app', passesHostHeader: false }
  edge.route({ http: [httpRoute('a.test', '', { action })] })
  const { headers } = await edge.seen('/')
  assert.deepEqual([headers.host, headers['x-forwarded-host']], ['127.0.0.1:80', 'a.test'])
})

test('keeps a client on the task of its cookie until that task drains', async () => {
  const action = { ...forward, stickyCookie: { name: '_1a2b3', attributes: '; Path=/' } }
  const upstreams = { pair: { tasks: pair, options: { balance: 'round-robin' } } } as const
  edge.route({ http: [httpRoute('a.test', '', { action })], upstreams })
  const visit = async (cookie: string): Promise<{ task: string; setCookie: string }> => {
    const { body, headers } = await edge.send('/', { headers: { cookie } })
    const { task } = JSON.parse(String(body)) as { task: string }
    return { task, setCookie: headers['set-cookie']?.join() ?? '' }
  }
  const { task, setCookie } = await visit('_1a2b3=unknown')
  assert.match(setCookie, /^_1a2b3=[0-9a-f]{16}; Path=\/$/)
  const cookie = `a=b; ${setCookie.split(';')[0]}`
  for (let count = 0; count < 4; count++) {
    assert.deepEqual(await visit(cookie), { task, setCookie: '' })
  }
  worker.receive({ kind: 'drain', task })
  const moved = await visit(cookie)
  assert.notEqual(moved.task, task)
  assert.match(moved.setCookie, /^_1a2b3=/)
  assert.notEqual(moved.setCookie, setCookie)
  await eventually(() => assert.equal(edge.node.openConnections(task), 0))
})

/** Starts a task that responds with its name. It fails for `/500`, and closes the connection for `/crash`. */
async function serveBuggy(name: string): Promise<{ address: string; stop: () => void }> {
  let own: Server | undefined
  const address = await edge.serve(
    ({ url, socket }, response) => {
      if (url === '/crash') socket.destroy()
      else response.writeHead(url === '/500' ? 500 : 200).end(name)
    },
    (server) => (own = server),
  )
  return { address, stop: () => own?.close().closeAllConnections() }
}

for (const affinity of ['cookie', 'source-hash'] as const) {
  test(`failing requests move no client with a ${affinity}, but a task that refuses does`, async () => {
    const servers = { a: await serveBuggy('a'), b: await serveBuggy('b') }
    const tasks = { [`${affinity}-a`]: servers.a.address, [`${affinity}-b`]: servers.b.address }
    const cookie = affinity === 'cookie' && { stickyCookie: { name: 's', attributes: '' } }
    const action = {
      kind: 'forward',
      upstream: 'buggy',
      passesHostHeader: true,
      ...cookie,
    } as const
    const options = { balance: cookie ? 'p2c' : 'source-hash' } as const
    edge.route({
      http: [httpRoute('a.test', '', { action })],
      upstreams: { buggy: { tasks, options } },
    })
    const first = await edge.send('/')
    const own = String(first.body) as 'a' | 'b'
    const headers = { cookie: first.headers['set-cookie']?.join() ?? '' }
    const visit = async (): Promise<string> => String((await edge.send('/', { headers })).body)
    for (const [path, method, status] of [
      ['/500', 'GET', 500],
      ['/crash', 'POST', 502],
    ] as const) {
      for (let count = 0; count < 8; count++) {
        assert.equal(await edge.statusOf(path, { method, headers }), status)
      }
      assert.equal(await visit(), own)
    }
    servers[own].stop()
    assert.equal(await visit(), own === 'a' ? 'b' : 'a')
  })
}

test('a sticky request whose connection is closed is retried on its own task', async () => {
  let seen = 0
  const flaky = await edge.serve(({ url, socket }, response) => {
    if (url === '/once' && ++seen === 1) socket.destroy()
    else response.setHeader('connection', 'close').end('flaky')
  })
  const stickyCookie = { name: 's', attributes: '' }
  const action = {
    kind: 'forward',
    upstream: 'some',
    passesHostHeader: true,
    stickyCookie,
  } as const
  const http = [httpRoute('a.test', '', { action })]
  edge.route({ http, upstreams: { some: { tasks: { flaky } } } })
  const cookie = (await edge.send('/')).headers['set-cookie']?.join() ?? ''
  edge.route({ http, upstreams: { some: { tasks: { flaky, other: pair.one } } } })
  const { body, headers } = await edge.send('/once', { headers: { cookie } })
  assert.deepEqual([String(body), headers['set-cookie'], seen], ['flaky', undefined, 2])
})

test('a route that has turned its access log off writes no line', async () => {
  const http = [httpRoute('a.test', 'app', { isUnlogged: true }), httpRoute('b.test', 'app')]
  edge.route({ http, options: { accessLogEvery: 1 } })
  for (const host of ['a.test', 'b.test']) await edge.send('/', { host })
  await eventually(() => {
    const lines = messages.flatMap((each) =>
      each.kind === 'access' ? each.batch.lines.filter((it) => 'status' in it) : [],
    )
    assert.deepEqual(
      lines.map(({ route }) => route),
      ['b.test'],
    )
  })
  messages.length = 0
  worker.receive({ kind: 'access-taken' })
})

test('retries the rewritten request, and logs and counts it under its route', async () => {
  const broken = await edge.serve((request) => request.socket.destroy())
  const middlewares: HttpRoute['middlewares'] = [{ kind: 'add-prefix', path: '/v1' }]
  const options = { balance: 'round-robin', accessLogEvery: 1 } as const
  edge.route({
    http: [httpRoute('a.test', 'shop', { name: 'site', middlewares })],
    upstreams: { shop: { tasks: { broken, good: pair.one }, options } },
  })
  const { url, body } = await edge.seen('/x', { method: 'PUT', body: 'data' })
  assert.deepEqual([url, body], ['/v1/x', 'data'])
  const line = await eventually(() => {
    const [first] = messages.flatMap((each) =>
      each.kind === 'access' ? each.batch.lines.filter((it) => 'status' in it) : [],
    )
    assert.ok(first !== undefined)
    return first
  })
  assert.partialDeepStrictEqual(line, {
    route: 'site',
    service: 'shop',
    path: '/x',
    status: 200,
    task: 'good',
  })
  await edge.send('/', { host: 'b.test' })
  worker.reportCounters()
  const aggregator = new StatsAggregator()
  for (const each of messages) if (each.kind === 'counters') aggregator.report(worker, each.counts)
  const stats = {
    counts: ingressCountsSchema.parse(aggregator.sum()),
    drains: { inProgress: 0, byService: new Map() },
    failovers: 0,
  }
  const text = [...formatMetrics(ingressMetrics(stats, new FakeMesh(systemClock).view()))].join('')
  for (const sample of [
    'meshd_route_requests_total{route="site"} 1',
    'meshd_route_requests_in_flight{route="site"} 0',
    'meshd_route_retries_total{route="site"} 1',
    'meshd_route_responses_total{route="site",code="2xx"} 1',
    'meshd_http_task_requests_total{service="service-shop",port="80",protocol="edge",task="good"} 1',
  ]) {
    assert.ok(text.includes(`${sample}\n`), sample)
  }
  assert.match(text, /^meshd_route_responses_total\{route="\(none\)",code="4xx"\} [1-9]/m)
  assert.doesNotMatch(text, /route="a\.test"/)
})

test('keeps no connection to a task across a change of the network that it dials from', async () => {
  const address = await edge.serve(({ socket }, response) =>
    response.end(String(socket.remotePort)),
  )
  const portOn = async (network: string): Promise<string> => {
    const endpoints = [{ ...endpointOf('pooled', edge.node.id), network }]
    const upstreams = { pooled: { tasks: { pooled: address }, endpoints } }
    edge.route({ http: [httpRoute('a.test', 'pooled')], upstreams })
    return String((await edge.send('/')).body)
  }
  const first = await portOn('front')
  assert.notEqual(await portOn('proxy'), first)
})

test('answers 508 if a server outside the cluster leads back to the edge', async () => {
  const server = { host: edge.node.address }
  const endpoints = [{ ...endpointOf('self', edge.node.id), targetPort: edge.port, server }]
  edge.route({ http: [httpRoute('a.test', 'self')], upstreams: { self: { tasks: {}, endpoints } } })
  assert.equal(await edge.statusOf('/'), 508)
})

const longLivedRequests = {
  WebSockets: { headers: { connection: 'Upgrade', upgrade: 'websocket' } },
  'event streams': { headers: { accept: 'text/event-stream' } },
  'event streams among other types': { headers: { accept: 'application/json, text/event-stream' } },
  'event streams with a weight': { headers: { accept: 'text/html,Text/Event-Stream;q=0.9,*/*' } },
  'new sticky cookies': { headers: {}, stickyCookie: { name: 's', attributes: '' } },
}
for (const [kind, { headers, ...sticky }] of Object.entries(longLivedRequests)) {
  test(`${kind} are spread by their number, also after one slow answer`, async () => {
    const counts = { a: 0, b: 0 }
    const serve = (name: keyof typeof counts) =>
      edge.serve(({ url }, response) => {
        if (url === '/slow') setTimeout(() => response.end(), 200)
        else {
          counts[name] += 1
          response.flushHeaders()
        }
      })
    const tasks = { [`a ${kind}`]: await serve('a'), [`b ${kind}`]: await serve('b') }
    const action = { kind: 'forward', upstream: kind, passesHostHeader: true, ...sticky } as const
    edge.route({ http: [httpRoute('a.test', '', { action })], upstreams: { [kind]: { tasks } } })

    await edge.send('/slow')
    for (let count = 0; count < 12; count++) {
      const response = await edge.begin('/stay', { headers })
      response.on('error', () => {})
    }
    assert.deepEqual(counts, { a: 6, b: 6 })
  })
}
