// A real ingress with two threads and lowered limits. While one source takes all that it can get,
// every request of another source succeeds.

import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { once } from 'node:events'
import { mkdtempSync, readdirSync, readFileSync, rmSync } from 'node:fs'
import { createServer, request as httpRequest, type IncomingMessage } from 'node:http'
import { connect as connectHttp2 } from 'node:http2'
import { connect, type AddressInfo, type Socket } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { text } from 'node:stream/consumers'
import { after, afterEach, test } from 'node:test'
import type { IngressOptions } from '#model/labels/ingress-options.ts'
import { IngressSupervisor } from '#node/ingress-control/ingress-supervisor.ts'
import { supervisorOptions } from '#test/integration/ingress/supervisor-options.ts'
import { TestCluster } from '#test/mesh/identity/test-cluster.ts'
import { tcpRoute } from '#test/src/ingress/entry-point/entry-table.ts'
import { buildEdgeTable, httpRoute } from '#test/src/ingress/router/edge-table.ts'
import { freePort } from '#test/src/ingress/test-tasks.ts'
import { eventually } from '#test/support/eventually.ts'
import { testEngine } from '#test/support/io/test-loop.ts'

const host = '127.0.0.1'
const heavy = '127.0.51.1'
const light = '127.0.51.2'
const proxy = '127.0.51.3'
const descriptors = 600
/** What is left of them after the reserve. */
const maxSlots = 440

/** The task never answers `/hold`, and answers other requests with the size of their body. */
let held = 0
const task = createServer({ maxHeaderSize: 2 ** 21, requestTimeout: 0 }, (request, response) => {
  if (request.url === '/hold') {
    held += 1
    response.on('close', () => (held -= 1))
  } else {
    void text(request).then(
      (body) => response.end(String(body.length)),
      () => {},
    )
  }
})
await once(task.listen(0, host), 'listening')

const dataDir = mkdtempSync(join(tmpdir(), 'ingress-'))
const web = await freePort()
const raw = await freePort()
const supervisor = await IngressSupervisor.start({
  ...supervisorOptions,
  dataDir,
  dataPathPort: await freePort(),
  engine: testEngine,
  workers: 2,
})
const identity = await new TestCluster().member()
supervisor.setIdentity(identity)
const sockets: Socket[] = []

after(async () => {
  await supervisor.stop({ leaveRunning: false })
  task.close().closeAllConnections()
  rmSync(dataDir, { recursive: true, force: true })
})

afterEach(async () => {
  for (const socket of sockets.splice(0)) socket.resetAndDestroy()
  await eventually(() => assert.equal(held, 0))
  task.closeIdleConnections()
  // The last report may be older than the test's connections.
  const earlier = supervisor.counts
  await eventually(() => {
    assert.notEqual(supervisor.counts, earlier)
    assert.ok(Number(supervisor.counts.load?.slots) <= 2)
    assert.equal(supervisor.counts.load?.headBytes, 0)
  })
})

/** Routes the sites `a.test` and `b.test`, and a TCP entry point, with these limits. */
async function route(limits: Partial<IngressOptions>): Promise<void> {
  const address = `${host}:${(task.address() as AddressInfo).port}`
  const timeouts = { headTimeoutMs: 600_000, bodyTimeoutMs: 600_000, connectTimeoutMs: 600_000 }
  const options = { ...timeouts, maxHeadBytes: 2 ** 20, trust: [proxy], ...limits }
  const table = buildEdgeTable(identity.nodeId, {
    entryPoints: [
      { name: 'web', protocol: 'tcp', port: web },
      { name: 'main', protocol: 'tcp', port: raw },
    ],
    http: [httpRoute('a.test', 'a'), httpRoute('b.test', 'b')],
    tcp: [tcpRoute('*', 'none', 'b')],
    upstreams: { a: { tasks: { a: address }, options }, b: { tasks: { b: address }, options } },
    options,
  })
  supervisor.setRoutes(table)
  await eventually(async () => {
    assert.ok(supervisor.appliedVersion >= table.version)
    assert.equal(await statusOf(light), 200)
  })
}

function open(localAddress: string, port = web): Socket {
  const socket = connect({ host, port, localAddress }).on('error', () => {})
  sockets.push(socket)
  return socket
}

async function statusOf(from: string, headers = {}, port = web): Promise<number | undefined> {
  const target = { host, port, localAddress: from, agent: false }
  const outgoing = httpRequest({ ...target, headers: { host: 'a.test', ...headers } }).end()
  const [response] = (await once(outgoing, 'response')) as [IncomingMessage]
  await text(response)
  return response.statusCode
}

/** Sends four requests at a time to each site and to the TCP route. */
async function assertServed(from = light, headers = {}): Promise<void> {
  for (const [site, port] of [
    ['a.test', web],
    ['b.test', web],
    ['b.test', raw],
  ] as const) {
    const statuses = [1, 2, 3, 4].map(() => statusOf(from, { ...headers, host: site }, port))
    assert.deepEqual(await Promise.all(statuses), [200, 200, 200, 200])
  }
}

/** Opens HTTP/2 streams to `/hold`. Resolves with the statuses of those that the task has not got. */
async function holdStreams(from: string, connections: number, each: number, headers = {}) {
  const before = held
  const refused: unknown[] = []
  for (let at = 0; at < connections; at++) {
    const session = connectHttp2('http://a.test', { createConnection: () => open(from) })
    session.on('error', () => {})
    for (let count = 0; count < each; count++) {
      const stream = session.request({ ':path': '/hold', ...headers })
      let status: unknown = 'reset'
      stream.on('response', (head) => (status = head[':status'])).resume()
      stream.on('error', () => {}).on('close', () => refused.push(status))
    }
    await eventually(() => assert.equal(held - before + refused.length, (at + 1) * each))
  }
  return refused
}

/** Opens 50 connections at a time that send `bytes`, until each is held or has been turned away. */
async function holdConnections(count: number, bytes: string, port = web): Promise<void> {
  let refused = 0
  for (let opened = 50; opened <= count; opened += 50) {
    for (let at = 0; at < 50; at++) {
      const socket = open(heavy, port)
      socket.on('data', () => socket.destroy()).on('close', () => (refused += 1))
      socket.write(bytes)
    }
    await eventually(() => assert.equal(held + refused, opened))
  }
}

const refusals = (reason: string): number =>
  supervisor.counts.load?.refusals.find((each) => each.reason === reason)?.count ?? 0

function residentMib(field: 'VmRSS' | 'VmHWM'): number {
  const status = readFileSync(`/proc/${supervisor.pid}/status`, 'utf8')
  return Number(new RegExp(`${field}:\\s+(\\d+)`).exec(status)?.[1]) / 1024
}

test("with a limit of 10, a source's eleventh request is refused", async () => {
  await route({ maxRequestsPerSource: 10 })
  assert.deepEqual(await holdStreams(heavy, 11, 1), [429])
  await assertServed()
  assert.deepEqual(await holdStreams(proxy, 1, 11, { 'x-forwarded-for': '192.0.2.1' }), [429])
  assert.equal(await statusOf(proxy, { 'x-forwarded-for': '192.0.2.2' }), 200)
  await eventually(() => assert.equal(refusals('max-requests-per-source'), 2))
})

test('200 MB of heads from one source add less than 80 MiB with max-header-memory 8m', async (t) => {
  await route({ maxHeadMemoryBytes: 8 * 2 ** 20 })
  const before = residentMib('VmRSS')
  const refused = await holdStreams(heavy, 2, 50, { 'x-large': 'x'.repeat(60_000) })
  assert.deepEqual(new Set(refused), new Set([429]))
  const incomplete = Buffer.from(`GET / HTTP/1.1\r\nX-Large: ${'x'.repeat(1_000_000)}`)
  for (let at = 0; at < 200; at++) {
    const socket = open(heavy)
    const response = once(socket, 'data')
    await new Promise((resolve) => socket.write(incomplete, resolve))
    assert.match(String(await response), /^HTTP\/1\.1 429 /)
  }
  await assertServed(light, { cookie: 'x'.repeat(16_000) })
  assert.equal(await statusOf(heavy), 200)
  const addedMib = residentMib('VmHWM') - before
  t.diagnostic(`${Math.round(addedMib)} MiB added`)
  assert.ok(addedMib < 80, `${addedMib} MiB`)
})

const hold = 'GET /hold HTTP/1.1\r\nHost: a.test\r\n\r\n'
const floods: Readonly<Record<string, () => Promise<unknown>>> = {
  'HTTP/2 streams': () => holdStreams(heavy, 5, 100),
  'HTTP/1.1 requests': () => holdConnections(300, hold),
  'TCP connections': () => holdConnections(300, hold, raw),
}

for (const [name, flood] of Object.entries(floods)) {
  test(`by default, one source's ${name} leave descriptors for others`, async () => {
    execFileSync('prlimit', [`--pid=${supervisor.pid}`, `--nofile=${descriptors}:`])
    await route({})
    await eventually(() => assert.equal(supervisor.counts.load?.maxSlots, maxSlots))
    const before = refusals('source-share')
    const upload = open(heavy)
    upload.write('POST / HTTP/1.1\r\nHost: a.test\r\nContent-Length: 2\r\n\r\nx')
    await once(task, 'request')
    await flood()
    assert.ok(held >= maxSlots / 3, `only ${held} were admitted`)
    await assertServed()
    assert.ok(readdirSync(`/proc/${supervisor.pid}/fd`).length < descriptors - 100)
    upload.write('x')
    assert.match(String(await once(upload, 'data')), /^HTTP\/1\.1 200 /)
    await eventually(() => assert.ok(refusals('source-share') > before))
  })
}

test("a nearly full node closes the heaviest source's silent connections for other clients", async () => {
  let closed = 0
  for (let at = 0; at < 300; at++) {
    await once(
      open(heavy).on('close', () => (closed += 1)),
      'connect',
    )
  }
  await eventually(() => assert.ok(Number(supervisor.counts.load?.slots) >= 300))
  assert.equal(closed, 0)
  // These requests are of eight clients behind the proxy.
  for (let at = 0; at < 8; at++) {
    const headers = { 'x-forwarded-for': `192.0.2.${at}` }
    assert.deepEqual(await holdStreams(proxy, 1, 10, headers), [])
  }
  await eventually(() => assert.ok(closed > 0))
  await assertServed()
})
