import assert from 'node:assert/strict'
import { createHash, randomBytes } from 'node:crypto'
import { once } from 'node:events'
import { readFileSync } from 'node:fs'
import { Agent, createServer, request, type RequestListener, type ServerResponse } from 'node:http'
import type { AddressInfo, Socket } from 'node:net'
import { afterEach, beforeEach, test } from 'node:test'
import { systemClock } from '#platform/runtime/system-clock.ts'
import { eventually } from '#test/support/eventually.ts'
import { FakeClock } from '#test/support/fakes/fake-clock.ts'
import { freePort } from '../test-tasks.ts'
import { readToEnd, get, ok, RawTask, sendRaw, statusOf } from './raw-task.ts'
import { host, TestHttpListener, readUntil } from './test-listener.ts'

/** It advances only when a test moves it, so results do not depend on the machine's load. */
let clock: FakeClock
let proxy: TestHttpListener
let cleanUps: (() => void)[]

beforeEach(async () => {
  clock = new FakeClock()
  proxy = await TestHttpListener.open(clock)
  cleanUps = []
})

afterEach(() => {
  for (const cleanUp of cleanUps) cleanUp()
  proxy.close()
})

/** Starts a `node:http` server as a task, and returns its address. */
async function nodeTask(listener: RequestListener): Promise<string> {
  const server = createServer(listener).listen(0, '127.0.0.1')
  cleanUps.push(() => {
    server.close()
    server.closeAllConnections()
  })
  await once(server, 'listening')
  return `127.0.0.1:${(server.address() as AddressInfo).port}`
}

interface FetchResult {
  readonly status: number | undefined
  readonly body: Buffer
}

function agent(): Agent {
  const agent = new Agent({ keepAlive: true, maxSockets: 8 })
  cleanUps.push(() => agent.destroy())
  return agent
}

/** Sends a request with `node:http`, and returns the response. */
async function fetchWith(
  agent: Agent,
  { method = 'GET', path = '/', body }: { method?: string; path?: string; body?: Buffer } = {},
): Promise<FetchResult> {
  const req = request({ host, port: proxy.port, agent, method, path })
  req.end(body)
  const [res] = await once(req, 'response')
  const chunks: Buffer[] = []
  for await (const chunk of res) chunks.push(chunk as Buffer)
  return { status: res.statusCode, body: Buffer.concat(chunks) }
}

const digest = (bytes: Buffer): string => createHash('sha256').update(bytes).digest('hex')

const keptAlive = (target: string): string => `GET ${target} HTTP/1.1\r\nHost: web\r\n\r\n`

test('forwards pipelined requests one at a time, and responds in order', async () => {
  let open = 0
  const seen: string[] = []
  proxy.route({
    a: await nodeTask((req, res) => {
      open += 1
      assert.equal(open, 1)
      seen.push(req.url ?? '')
      setTimeout(() => {
        open -= 1
        res.end(`[${req.url}]`)
      }, 5)
    }),
  })
  const paths = Array.from({ length: 10 }, (_, at) => `/${at}`)
  const socket = proxy.client()
  socket.write(paths.slice(0, 9).map(keptAlive).join('') + get('GET /9 HTTP/1.1'))
  const received = await readToEnd(socket)
  assert.deepEqual(seen, paths)
  assert.deepEqual(
    received.match(/\[\/\d\]/g),
    paths.map((path) => `[${path}]`),
  )
})

test('responds to all pipelined requests of a client that has half-closed', async () => {
  await RawTask.serve(proxy)
  const socket = proxy.client()
  socket.end(keptAlive('/1') + keptAlive('/2'))
  assert.equal((await readToEnd(socket)).split('HTTP/1.1 200 OK').length, 3)
})

test('parses heads and chunks that arrive byte by byte', async () => {
  const task = await RawTask.serve(proxy, (socket, received) => {
    if (!received.endsWith('0\r\n\r\n')) return
    const res = 'HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nok\r\n0\r\n\r\n'
    for (const byte of res) socket.write(byte)
  })
  const socket = proxy.client()
  socket.setNoDelay()
  const text = `${get('POST / HTTP/1.1', 'Transfer-Encoding: chunked')}2;x\r\nhi\r\n0\r\nA: b\r\n\r\n`
  for (const byte of text) {
    socket.write(byte)
    await new Promise(setImmediate)
  }
  assert.ok((await readToEnd(socket)).endsWith('2\r\nok\r\n0\r\n\r\n'))
  assert.ok(task.allReceived.endsWith('\r\n\r\n2\r\nhi\r\n0\r\n\r\n'), task.allReceived)
})

test('forwards large bodies unchanged in both directions, with either framing', async () => {
  proxy.route({
    a: await nodeTask((req, res) => {
      const isCounted = req.url === '/counted'
      if (isCounted) res.setHeader('Content-Length', req.headers['content-length'] ?? '')
      req.pipe(res)
    }),
  })
  const body = randomBytes(8 * 1024 * 1024)
  for (const path of ['/counted', '/chunked']) {
    const result = await fetchWith(agent(), { method: 'POST', path, body })
    assert.equal(digest(result.body), digest(body))
  }
})

test('reuses an upstream connection for other clients', async () => {
  const task = await RawTask.serve(proxy)
  for (let at = 0; at < 5; at++) assert.equal(statusOf(await sendRaw(proxy, get())), 200)
  assert.equal(task.received.length, 1)
  assert.equal(task.requests, 5)
})

test("closes an idle upstream connection before the task's announced timeout", async () => {
  const res = 'HTTP/1.1 200 OK\r\nContent-Length: 2\r\nKeep-Alive: timeout=1\r\n\r\nok'
  const task = await RawTask.serve(proxy, res)
  for (let at = 0; at < 3; at++) assert.equal(statusOf(await sendRaw(proxy, get())), 200)
  assert.equal(
    task.received.length,
    3,
    'a timeout of one second is within the margin, so nothing is pooled',
  )
  const brief = await RawTask.serve(proxy, res.replace('=1', '=2'))
  assert.equal(statusOf(await sendRaw(proxy, get())), 200)
  assert.equal(brief.sockets.length, 1)
  await clock.run(1100)
  await eventually(() => assert.ok(brief.sockets[0]?.readableEnded))
})

test('reuses all upstream connections of a burst', async () => {
  const burst = 300
  const pending: Socket[] = []
  const task = await RawTask.serve(proxy, (socket) => {
    pending.push(socket)
    if (pending.length === burst) for (const each of pending.splice(0)) each.write(ok)
  })
  for (let round = 0; round < 2; round++) {
    await Promise.all(Array.from({ length: burst }, () => sendRaw(proxy, get())))
  }
  assert.equal(task.received.length, burst)
})

test('retries an idempotent request if the task has closed the pooled connection', async () => {
  let heads = 0
  const task = await RawTask.serve(proxy, (socket) => {
    heads += 1
    if (heads === 2) socket.destroy()
    else socket.write(ok)
  })
  assert.equal(statusOf(await sendRaw(proxy, get())), 200)
  assert.equal(statusOf(await sendRaw(proxy, get())), 200)
  assert.equal(task.received.length, 2)
  assert.equal(proxy.upstream.counters.retries, 1)
})

test('retries with the same head and body', async () => {
  const dying = await RawTask.serve(proxy, (socket) => socket.destroy())
  const good = await RawTask.serve(proxy)
  proxy.route({ dying: dying.address, good: good.address }, { balance: 'round-robin' })
  const put = `${get('PUT / HTTP/1.1', 'Content-Length: 5')}hello`
  for (let at = 0; at < 4; at++) assert.equal(statusOf(await sendRaw(proxy, put)), 200)
  const chunks = '2\r\nhi\r\n0\r\n\r\n'
  const chunked = `${get('DELETE / HTTP/1.1', 'Transfer-Encoding: chunked')}${chunks}`
  assert.equal(statusOf(await sendRaw(proxy, chunked)), 200)
  const { retries } = proxy.upstream.counters
  assert.ok(retries >= 2, `${retries}`)
  assert.match(good.allReceived, /^(?:PUT \/ HTTP\/1\.1\r\n(?:[A-Z].*\r\n)+\r\nhello){4}DELETE/)
  assert.ok(good.allReceived.endsWith(`\r\n\r\n${chunks}`))
})

test('tries another task after a refused connection, and ejects the first', async () => {
  const dead = `127.0.0.1:${await freePort()}`
  const task = await RawTask.serve(proxy)
  proxy.route({ dead, good: task.address }, { balance: 'round-robin' })
  for (let at = 0; at < 10; at++) {
    const req = `${get('POST / HTTP/1.1', 'Content-Length: 2')}hi`
    assert.equal(statusOf(await sendRaw(proxy, req)), 200)
  }
  const hosts = [...proxy.upstream.hosts]
  const failures = hosts.find(({ task }) => task === 'dead')?.counters.failures ?? []
  assert.equal(
    [...failures].reduce((sum, each) => sum + each, 0),
    1,
  )
  assert.equal(proxy.upstream.counters.ejections, 1)
})

test('keeps sending requests to the only task although it is ejected', async () => {
  let isDown = true
  const task = await RawTask.serve(proxy, (socket) => {
    if (isDown) socket.destroy()
    else socket.write(ok)
  })
  for (let at = 0; at < 5; at++) assert.equal(statusOf(await sendRaw(proxy, get())), 502)
  isDown = false
  assert.equal(statusOf(await sendRaw(proxy, get())), 200)
  assert.ok(task.requests > 5)
})

/** Waits until one request is in flight. */
const waitForRequest = (): Promise<void> =>
  eventually(() => assert.equal(proxy.upstream.counters.inFlight, 1))

test('waits one second for a task to appear, then responds with 503', async () => {
  proxy.route({})
  const unserved = sendRaw(proxy, get())
  await waitForRequest()
  clock.advance(1000)
  assert.equal(statusOf(await unserved), 503)
  const waiting = sendRaw(proxy, get())
  await waitForRequest()
  clock.advance(900)
  await RawTask.serve(proxy)
  assert.equal(statusOf(await waiting), 200)
})

test('keeps the connection after a local reply if the request was read completely', async () => {
  proxy.route({})
  const socket = proxy.client()
  socket.write(keptAlive('/'))
  await waitForRequest()
  clock.advance(1000)
  assert.match(
    await readUntil(socket, 'request '),
    /^HTTP\/1\.1 503 [\s\S]*Connection: keep-alive\r\n/,
  )
})

test('copies bytes in both directions after a WebSocket upgrade', async () => {
  const switching =
    'HTTP/1.1 101 Switching Protocols\r\nConnection: upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Accept: x\r\n\r\nhello'
  const task = await RawTask.serve(proxy, (socket, received) => {
    if (received.endsWith('\r\n\r\n')) socket.write(switching)
    else socket.write('pong')
  })
  const socket = proxy.client()
  socket.write(
    get('GET /chat HTTP/1.1', 'Connection: Upgrade', 'Upgrade: WebSocket', 'Sec-WebSocket-Key: k'),
  )
  const [first] = (await once(socket, 'data')) as [Buffer]
  assert.match(
    first.toString(),
    /^HTTP\/1\.1 101 Switching Protocols\r\nSec-WebSocket-Accept: x\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n/,
  )
  assert.match(task.allReceived, /Connection: Upgrade\r\nUpgrade: WebSocket\r\n/)
  socket.write('ping')
  assert.ok((await readUntil(socket, 'pong')).includes('pong'))
  assert.equal(proxy.upstream.counters.inFlight, 1)
  socket.destroy()
  await eventually(() => assert.equal(proxy.upstream.counters.inFlight, 0))
})

test('forwards server-sent events without buffering', async () => {
  let stream: Socket | undefined
  await RawTask.serve(proxy, (socket) => {
    stream = socket
    socket.write(
      'HTTP/1.1 200 OK\r\nContent-Type: text/event-stream\r\nTransfer-Encoding: chunked\r\n\r\n',
    )
  })
  const socket = proxy.client()
  socket.write(keptAlive('/events'))
  const [head] = (await once(socket, 'data')) as [Buffer]
  assert.match(head.toString(), /^HTTP\/1\.1 200 OK\r\nContent-Type: text\/event-stream\r\n/)
  for (const event of ['a', 'b', 'c']) {
    stream?.write(`1\r\n${event}\r\n`)
    const [chunk] = (await once(socket, 'data')) as [Buffer]
    assert.equal(chunk.toString(), `1\r\n${event}\r\n`)
  }
})

test('aborts the upstream request when the client disconnects', async () => {
  const task = await RawTask.serve(proxy, () => {})
  for (const method of ['destroy', 'resetAndDestroy'] as const) {
    const socket = proxy.client()
    socket.write(keptAlive('/'))
    const { length } = task.sockets
    await eventually(() => assert.equal(task.sockets.length, length + 1))
    await eventually(() => assert.match(task.received[length] ?? '', /^GET/))
    socket[method]()
    // A FIN may be a half-close. Only sending data shows whether the client is gone.
    task.sockets[length]?.write('HTTP/1.1 200 OK\r\nContent-Length: 9999\r\n\r\n')
    const writer = setInterval(() => task.sockets[length]?.write('more'), 20)
    task.sockets[length]?.once('close', () => clearInterval(writer))
    await eventually(() => assert.ok(task.sockets[length]?.closed))
  }
  await eventually(() => assert.equal(proxy.manager.openConnections, 0))
  assert.equal(proxy.upstream.counters.inFlight, 0)
})

/** The most that the send and receive buffers of one loopback connection can hold. */
function maxKernelBytes(): number {
  const limits = ['rmem', 'wmem'].map((name) =>
    readFileSync(`/proc/sys/net/ipv4/tcp_${name}`, 'utf8'),
  )
  return limits.reduce((sum, limit) => sum + Number(limit.split('\t').at(-1)), 0)
}

test('applies back-pressure to the task of a client that does not read, and to no other', async () => {
  const endless = 2 ** 30
  let sent = 0
  const flood = (socket: Socket): void => {
    const chunk = Buffer.alloc(64 * 1024)
    while (sent < endless) {
      sent += chunk.length
      if (!socket.write(chunk)) return void socket.once('drain', () => flood(socket))
    }
  }
  await RawTask.serve(proxy, (socket, received) => {
    if (!received.includes('/flood')) return void socket.write(ok)
    socket.write(`HTTP/1.1 200 OK\r\nContent-Length: ${endless}\r\n\r\n`)
    flood(socket)
  })
  const stuck = proxy.client()
  stuck.write(keptAlive('/flood'))
  stuck.pause()
  for (let at = 0; at < 10; at++) assert.equal(statusOf(await sendRaw(proxy, get())), 200)
  await eventually(async () => {
    const before = sent
    await new Promise((resolve) => setTimeout(resolve, 100))
    assert.equal(sent, before)
  })
  const bufferedBytes = sent - 2 * maxKernelBytes()
  assert.ok(bufferedBytes < 8 * 1024 * 1024, `${sent} bytes were accepted`)
  stuck.destroy()
})

test('sends no chunks to an HTTP/1.0 client, and keeps its connection only with a known length', async () => {
  await RawTask.serve(
    proxy,
    'HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nok\r\n0\r\n\r\n',
  )
  const old = await sendRaw(proxy, 'GET / HTTP/1.0\r\nConnection: keep-alive\r\n\r\n')
  assert.match(old, /^HTTP\/1\.1 200 OK\r\nConnection: close\r\n\r\nok$/)
  await RawTask.serve(proxy)
  const socket = proxy.client()
  socket.write('GET / HTTP/1.0\r\nConnection: keep-alive\r\n\r\n')
  assert.match(
    await readUntil(socket, 'ok'),
    /Connection: keep-alive\r\nKeep-Alive: timeout=60\r\n/,
  )
})

test('closes the client connection after a close-delimited response', async () => {
  await RawTask.serve(proxy, (socket) => socket.end('HTTP/1.1 200 OK\r\n\r\nall of it'))
  const received = await sendRaw(proxy, keptAlive('/'))
  assert.match(received, /^HTTP\/1\.1 200 OK\r\nConnection: close\r\n\r\nall of it$/)
})

test('forwards a response that precedes the end of the request body', async () => {
  await RawTask.serve(proxy, ok)
  const socket = proxy.client()
  socket.write('POST / HTTP/1.1\r\nHost: web\r\nContent-Length: 10\r\n\r\nhello')
  assert.ok((await readUntil(socket, '\r\n\r\nok')).startsWith('HTTP/1.1 200'))
})

test('source-hash uses the client address that trusted proxies report', async () => {
  const one = await RawTask.serve(proxy)
  const two = await RawTask.serve(proxy)
  const three = await RawTask.serve(proxy)
  const addresses = { a: one.address, b: two.address, c: three.address }
  const trust = ['127.0.0.0/8', '10.0.0.0/8']
  proxy.route(addresses, { trust, balance: 'source-hash' })
  const tasksOf = async (forwardedFor: string): Promise<number[]> => {
    const before = [one, two, three].map(({ allReceived: all }) => all.length)
    for (let time = 0; time < 3; time++) {
      await sendRaw(proxy, get('GET / HTTP/1.1', `X-Forwarded-For: ${forwardedFor}`))
    }
    const grown = [one, two, three].map(
      ({ allReceived: all }, at) => all.length > (before[at] ?? 0),
    )
    return grown.flatMap((isUsed, at) => (isUsed ? [at] : []))
  }
  const seen = new Set<number>()
  for (let client = 1; client <= 12; client++) {
    // The first entry comes from the client itself, and must be ignored.
    const used = await tasksOf(`6.6.6.${client % 2}, 192.0.2.${client}, 10.0.0.1`)
    assert.equal(used.length, 1)
    seen.add(used[0] ?? -1)
  }
  assert.equal(seen.size, 3)
})

test('replaces the forwarding headers of an untrusted client, and extends those of a trusted one', async () => {
  const claims = [
    'X-Forwarded-For: 6.6.6.6',
    'Forwarded: for=6.6.6.6',
    'X-Forwarded-Proto: https',
    'X-Real-IP: 6.6.6.6',
    'X-Request-Id: mine',
    'X-Forwarded-Host: evil',
    'X-Forwarded-Ssl: evil',
    'x-forwarded-user: evil',
    'X-Original-Forwarded-For: 6.6.6.6',
  ]
  const task = await RawTask.serve(proxy)
  await sendRaw(proxy, get('GET / HTTP/1.1', ...claims))
  assert.doesNotMatch(task.allReceived, /6\.6\.6\.6|https|evil|mine/)
  assert.match(task.allReceived, /^X-Forwarded-For: 127\.0\.0\.1\r$/m)
  assert.match(task.allReceived, /^Forwarded: for=127\.0\.0\.1;host="web";proto=http\r$/m)
  assert.match(task.allReceived, /^X-Forwarded-Host: web\r$/m)
  assert.match(task.allReceived, /^X-Request-Id: [0-9a-f]{16}-\w+\r$/m)
  const trusted = await RawTask.serve(proxy)
  proxy.route({ b: trusted.address }, { trust: ['127.0.0.0/8'] })
  await sendRaw(proxy, get('GET / HTTP/1.1', ...claims, 'X-Forwarded-For: 7.7.7.7'))
  assert.match(trusted.allReceived, /^X-Forwarded-For: 6\.6\.6\.6, 7\.7\.7\.7, 127\.0\.0\.1\r$/m)
  assert.match(
    trusted.allReceived,
    /^Forwarded: for=6\.6\.6\.6, for=127\.0\.0\.1;host="web";proto=http\r$/m,
  )
  assert.match(trusted.allReceived, /^X-Forwarded-Proto: https\r$/m)
  assert.match(trusted.allReceived, /^X-Request-Id: mine\r$/m)
  assert.match(trusted.allReceived, /^X-Forwarded-Ssl: evil\r$/m)
  assert.equal(trusted.allReceived.match(/X-Request-Id/g)?.length, 1)
})

test('delivers a complete close-delimited response to a slow client', async () => {
  proxy.close()
  proxy = await TestHttpListener.open(systemClock)
  const bytes = 2 * 1024 * 1024
  await RawTask.serve(proxy, (socket) => {
    socket.end(`HTTP/1.1 200 OK\r\n\r\n${'x'.repeat(bytes)}`)
  })
  const socket = proxy.client()
  socket.write(get())
  await once(socket, 'readable')
  await new Promise((resolve) => setTimeout(resolve, 2500))
  const received = await readToEnd(socket)
  assert.equal(received.slice(received.indexOf('\r\n\r\n') + 4).length, bytes)
})

test('sends few requests to a slow task, and counts all requests', async () => {
  const held: ServerResponse[] = []
  const slow = await nodeTask((_req, res) => void held.push(res))
  const fast = await nodeTask((_req, res) => res.end('fast'))
  proxy.route({ slow, fast })
  const bodies: string[] = []
  const clients = [agent(), agent(), agent(), agent()]
  for (let sent = clients.length; sent <= 80; sent += clients.length) {
    const requests = clients.map(async (clientAgent) =>
      bodies.push(String((await fetchWith(clientAgent)).body)),
    )
    await eventually(() => assert.equal(bodies.length + held.length, sent))
    // Only the slow task takes time on this clock, however busy the machine is.
    if (held.length > 0) clock.advance(60)
    for (const res of held.splice(0)) res.end('slow')
    await Promise.all(requests)
  }
  const share = bodies.filter((body) => body === 'slow').length
  assert.ok(share > 0 && share < clients.length, `${share} of 80 went to the slow one`)
  const { http, httpTasks } = proxy.manager.counts()
  const [count] = http
  assert.equal(count?.requests, 80)
  assert.equal(count.statusClasses[2], 80)
  assert.equal(
    count.latencies.reduce((sum, each) => sum + each, 0),
    80,
  )
  assert.equal(count.inFlight, 0)
  const ofSlow = httpTasks.find(({ id }) => id.endsWith('/slow'))
  assert.equal(ofSlow?.requests, share)
  assert.equal(ofSlow.latencySumMs, share * 60)
})
