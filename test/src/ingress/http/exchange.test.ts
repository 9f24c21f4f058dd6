import assert from 'node:assert/strict'
import { createHash, randomBytes } from 'node:crypto'
import { once } from 'node:events'
import { readFileSync } from 'node:fs'
import { Agent, createServer, request, type RequestListener, type ServerResponse } from 'node:http'
import type { AddressInfo, Socket } from 'node:net'
import { afterEach, beforeEach, test } from 'node:test'
import { systemClock } from '../../../../src/runtime/system-clock.ts'
import { eventually } from '../../../support/eventually.ts'
import { FakeClock } from '../../../support/fakes/fake-clock.ts'
import { freePort } from '../test-tasks.ts'
import { allOf, get, ok, RawTask, say, statusOf } from './raw-task.ts'
import { host, TestEntrance, until } from './test-listener.ts'

/** It advances only when a test moves it, so results do not depend on the machine's load. */
let clock: FakeClock
let entrance: TestEntrance
let cleanUps: (() => void)[]

beforeEach(async () => {
  clock = new FakeClock()
  entrance = await TestEntrance.open(clock)
  cleanUps = []
})

afterEach(() => {
  for (const cleanUp of cleanUps) cleanUp()
  entrance.close()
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

interface Told {
  readonly status: number | undefined
  readonly body: Buffer
}

function agent(): Agent {
  const agent = new Agent({ keepAlive: true, maxSockets: 8 })
  cleanUps.push(() => agent.destroy())
  return agent
}

/** Sends a request with `node:http`, and returns the response. */
async function tell(
  agent: Agent,
  { method = 'GET', path = '/', body }: { method?: string; path?: string; body?: Buffer } = {},
): Promise<Told> {
  const asked = request({ host, port: entrance.port, agent, method, path })
  asked.end(body)
  const [answer] = await once(asked, 'response')
  const pieces: Buffer[] = []
  for await (const piece of answer) pieces.push(piece as Buffer)
  return { status: answer.statusCode, body: Buffer.concat(pieces) }
}

const digest = (bytes: Buffer): string => createHash('sha256').update(bytes).digest('hex')

const keptAlive = (target: string): string => `GET ${target} HTTP/1.1\r\nHost: web\r\n\r\n`

test('forwards pipelined requests one at a time, and responds in order', async () => {
  let open = 0
  const seen: string[] = []
  entrance.route({
    a: await nodeTask((asked, answer) => {
      open += 1
      assert.equal(open, 1)
      seen.push(asked.url ?? '')
      setTimeout(() => {
        open -= 1
        answer.end(`[${asked.url}]`)
      }, 5)
    }),
  })
  const paths = Array.from({ length: 10 }, (_, at) => `/${at}`)
  const socket = entrance.client()
  socket.write(paths.slice(0, 9).map(keptAlive).join('') + get('GET /9 HTTP/1.1'))
  const got = await allOf(socket)
  assert.deepEqual(seen, paths)
  assert.deepEqual(
    got.match(/\[\/\d\]/g),
    paths.map((path) => `[${path}]`),
  )
})

test('responds to all pipelined requests of a client that has half-closed', async () => {
  await RawTask.serve(entrance)
  const socket = entrance.client()
  socket.end(keptAlive('/1') + keptAlive('/2'))
  assert.equal((await allOf(socket)).split('HTTP/1.1 200 OK').length, 3)
})

test('parses heads and chunks that arrive byte by byte', async () => {
  const task = await RawTask.serve(entrance, (socket, got) => {
    if (!got.endsWith('0\r\n\r\n')) return
    const answer = 'HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nok\r\n0\r\n\r\n'
    for (const byte of answer) socket.write(byte)
  })
  const socket = entrance.client()
  socket.setNoDelay()
  const text = `${get('POST / HTTP/1.1', 'Transfer-Encoding: chunked')}2;x\r\nhi\r\n0\r\nA: b\r\n\r\n`
  for (const byte of text) {
    socket.write(byte)
    await new Promise(setImmediate)
  }
  assert.ok((await allOf(socket)).endsWith('2\r\nok\r\n0\r\n\r\n'))
  assert.ok(task.all.endsWith('\r\n\r\n2\r\nhi\r\n0\r\n\r\n'), task.all)
})

test('forwards large bodies unchanged in both directions, with either framing', async () => {
  entrance.route({
    a: await nodeTask((asked, answer) => {
      const isCounted = asked.url === '/counted'
      if (isCounted) answer.setHeader('Content-Length', asked.headers['content-length'] ?? '')
      asked.pipe(answer)
    }),
  })
  const body = randomBytes(8 * 1024 * 1024)
  for (const path of ['/counted', '/chunked']) {
    const told = await tell(agent(), { method: 'POST', path, body })
    assert.equal(digest(told.body), digest(body))
  }
})

test('reuses an upstream connection for other clients', async () => {
  const task = await RawTask.serve(entrance)
  for (let at = 0; at < 5; at++) assert.equal(statusOf(await say(entrance, get())), 200)
  assert.equal(task.got.length, 1)
  assert.equal(task.requests, 5)
})

test("closes an idle upstream connection before the task's announced timeout", async () => {
  const answer = 'HTTP/1.1 200 OK\r\nContent-Length: 2\r\nKeep-Alive: timeout=1\r\n\r\nok'
  const task = await RawTask.serve(entrance, answer)
  for (let at = 0; at < 3; at++) assert.equal(statusOf(await say(entrance, get())), 200)
  assert.equal(
    task.got.length,
    3,
    'a timeout of one second is within the margin, so nothing is pooled',
  )
  const brief = await RawTask.serve(entrance, answer.replace('=1', '=2'))
  assert.equal(statusOf(await say(entrance, get())), 200)
  assert.equal(brief.sockets.length, 1)
  await clock.run(1100)
  await eventually(() => assert.ok(brief.sockets[0]?.readableEnded))
})

test('reuses all upstream connections of a burst', async () => {
  const crowd = 300
  const asking: Socket[] = []
  const task = await RawTask.serve(entrance, (socket) => {
    asking.push(socket)
    if (asking.length === crowd) for (const each of asking.splice(0)) each.write(ok)
  })
  for (let round = 0; round < 2; round++) {
    await Promise.all(Array.from({ length: crowd }, () => say(entrance, get())))
  }
  assert.equal(task.got.length, crowd)
})

test('retries an idempotent request if the task has closed the pooled connection', async () => {
  let heads = 0
  const task = await RawTask.serve(entrance, (socket) => {
    heads += 1
    if (heads === 2) socket.destroy()
    else socket.write(ok)
  })
  assert.equal(statusOf(await say(entrance, get())), 200)
  assert.equal(statusOf(await say(entrance, get())), 200)
  assert.equal(task.got.length, 2)
  assert.equal(entrance.upstream.counters.retries, 1)
})

test('retries with the same head and body', async () => {
  const dying = await RawTask.serve(entrance, (socket) => socket.destroy())
  const good = await RawTask.serve(entrance)
  entrance.route({ dying: dying.address, good: good.address }, { balance: 'round-robin' })
  const put = `${get('PUT / HTTP/1.1', 'Content-Length: 5')}hello`
  for (let at = 0; at < 4; at++) assert.equal(statusOf(await say(entrance, put)), 200)
  const chunks = '2\r\nhi\r\n0\r\n\r\n'
  const chunked = `${get('DELETE / HTTP/1.1', 'Transfer-Encoding: chunked')}${chunks}`
  assert.equal(statusOf(await say(entrance, chunked)), 200)
  const { retries } = entrance.upstream.counters
  assert.ok(retries >= 2, `${retries}`)
  assert.match(good.all, /^(?:PUT \/ HTTP\/1\.1\r\n(?:[A-Z].*\r\n)+\r\nhello){4}DELETE/)
  assert.ok(good.all.endsWith(`\r\n\r\n${chunks}`))
})

test('tries another task after a refused connection, and ejects the first', async () => {
  const dead = `127.0.0.1:${await freePort()}`
  const task = await RawTask.serve(entrance)
  entrance.route({ dead, good: task.address }, { balance: 'round-robin' })
  for (let at = 0; at < 10; at++) {
    const asked = `${get('POST / HTTP/1.1', 'Content-Length: 2')}hi`
    assert.equal(statusOf(await say(entrance, asked)), 200)
  }
  const hosts = [...entrance.upstream.hosts]
  const failures = hosts.find(({ task }) => task === 'dead')?.counters.failures ?? []
  assert.equal(
    [...failures].reduce((sum, each) => sum + each, 0),
    1,
  )
  assert.equal(entrance.upstream.counters.ejections, 1)
})

test('keeps sending requests to the only task although it is ejected', async () => {
  let isDown = true
  const task = await RawTask.serve(entrance, (socket) => {
    if (isDown) socket.destroy()
    else socket.write(ok)
  })
  for (let at = 0; at < 5; at++) assert.equal(statusOf(await say(entrance, get())), 502)
  isDown = false
  assert.equal(statusOf(await say(entrance, get())), 200)
  assert.ok(task.requests > 5)
})

/** Waits until one request is in flight. */
const someoneWaits = (): Promise<void> =>
  eventually(() => assert.equal(entrance.upstream.counters.inFlight, 1))

test('waits one second for a task to appear, then responds with 503', async () => {
  entrance.route({})
  const inVain = say(entrance, get())
  await someoneWaits()
  clock.advance(1000)
  assert.equal(statusOf(await inVain), 503)
  const waiting = say(entrance, get())
  await someoneWaits()
  clock.advance(900)
  await RawTask.serve(entrance)
  assert.equal(statusOf(await waiting), 200)
})

test('keeps the connection after a local reply if the request was read completely', async () => {
  entrance.route({})
  const socket = entrance.client()
  socket.write(keptAlive('/'))
  await someoneWaits()
  clock.advance(1000)
  assert.match(await until(socket, 'request '), /^HTTP\/1\.1 503 [\s\S]*Connection: keep-alive\r\n/)
})

test('copies bytes in both directions after a WebSocket upgrade', async () => {
  const switching =
    'HTTP/1.1 101 Switching Protocols\r\nConnection: upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Accept: x\r\n\r\nhello'
  const task = await RawTask.serve(entrance, (socket, got) => {
    if (got.endsWith('\r\n\r\n')) socket.write(switching)
    else socket.write('pong')
  })
  const socket = entrance.client()
  socket.write(
    get('GET /chat HTTP/1.1', 'Connection: Upgrade', 'Upgrade: WebSocket', 'Sec-WebSocket-Key: k'),
  )
  const [first] = (await once(socket, 'data')) as [Buffer]
  assert.match(
    first.toString(),
    /^HTTP\/1\.1 101 Switching Protocols\r\nSec-WebSocket-Accept: x\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n/,
  )
  assert.match(task.all, /Connection: Upgrade\r\nUpgrade: websocket\r\n/)
  socket.write('ping')
  assert.ok((await until(socket, 'pong')).includes('pong'))
  assert.equal(entrance.upstream.counters.inFlight, 1)
  socket.destroy()
  await eventually(() => assert.equal(entrance.upstream.counters.inFlight, 0))
})

test('forwards server-sent events without buffering', async () => {
  let stream: Socket | undefined
  await RawTask.serve(entrance, (socket) => {
    stream = socket
    socket.write(
      'HTTP/1.1 200 OK\r\nContent-Type: text/event-stream\r\nTransfer-Encoding: chunked\r\n\r\n',
    )
  })
  const socket = entrance.client()
  socket.write(keptAlive('/events'))
  const [head] = (await once(socket, 'data')) as [Buffer]
  assert.match(head.toString(), /^HTTP\/1\.1 200 OK\r\nContent-Type: text\/event-stream\r\n/)
  for (const event of ['a', 'b', 'c']) {
    stream?.write(`1\r\n${event}\r\n`)
    const [piece] = (await once(socket, 'data')) as [Buffer]
    assert.equal(piece.toString(), `1\r\n${event}\r\n`)
  }
})

test('aborts the upstream request when the client disconnects', async () => {
  const task = await RawTask.serve(entrance, () => {})
  for (const leave of ['destroy', 'resetAndDestroy'] as const) {
    const socket = entrance.client()
    socket.write(keptAlive('/'))
    const { length } = task.sockets
    await eventually(() => assert.equal(task.sockets.length, length + 1))
    await eventually(() => assert.match(task.got[length] ?? '', /^GET/))
    socket[leave]()
    // A FIN may be a half-close. Only sending data shows whether the client is gone.
    task.sockets[length]?.write('HTTP/1.1 200 OK\r\nContent-Length: 9999\r\n\r\n')
    const telling = setInterval(() => task.sockets[length]?.write('more'), 20)
    task.sockets[length]?.once('close', () => clearInterval(telling))
    await eventually(() => assert.ok(task.sockets[length]?.closed))
  }
  await eventually(() => assert.equal(entrance.entrance.openConnections, 0))
  assert.equal(entrance.upstream.counters.inFlight, 0)
})

/** The most that the send and receive buffers of one loopback connection can hold. */
function kernelBytesMax(): number {
  const limits = ['rmem', 'wmem'].map((name) =>
    readFileSync(`/proc/sys/net/ipv4/tcp_${name}`, 'utf8'),
  )
  return limits.reduce((sum, limit) => sum + Number(limit.split('\t').at(-1)), 0)
}

test('applies back-pressure to the task of a client that does not read, and to no other', async () => {
  const endless = 2 ** 30
  let sent = 0
  const flood = (socket: Socket): void => {
    const piece = Buffer.alloc(64 * 1024)
    while (sent < endless) {
      sent += piece.length
      if (!socket.write(piece)) return void socket.once('drain', () => flood(socket))
    }
  }
  await RawTask.serve(entrance, (socket, got) => {
    if (!got.includes('/flood')) return void socket.write(ok)
    socket.write(`HTTP/1.1 200 OK\r\nContent-Length: ${endless}\r\n\r\n`)
    flood(socket)
  })
  const stuck = entrance.client()
  stuck.write(keptAlive('/flood'))
  stuck.pause()
  for (let at = 0; at < 10; at++) assert.equal(statusOf(await say(entrance, get())), 200)
  await eventually(async () => {
    const before = sent
    await new Promise((resolve) => setTimeout(resolve, 100))
    assert.equal(sent, before)
  })
  const ours = sent - 2 * kernelBytesMax()
  assert.ok(ours < 8 * 1024 * 1024, `${sent} bytes were accepted`)
  stuck.destroy()
})

test('sends no chunks to an HTTP/1.0 client, and keeps its connection only with a known length', async () => {
  await RawTask.serve(
    entrance,
    'HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nok\r\n0\r\n\r\n',
  )
  const old = await say(entrance, 'GET / HTTP/1.0\r\nConnection: keep-alive\r\n\r\n')
  assert.match(old, /^HTTP\/1\.1 200 OK\r\nConnection: close\r\n\r\nok$/)
  await RawTask.serve(entrance)
  const socket = entrance.client()
  socket.write('GET / HTTP/1.0\r\nConnection: keep-alive\r\n\r\n')
  assert.match(await until(socket, 'ok'), /Connection: keep-alive\r\nKeep-Alive: timeout=60\r\n/)
})

test('closes the client connection after a close-delimited response', async () => {
  await RawTask.serve(entrance, (socket) => socket.end('HTTP/1.1 200 OK\r\n\r\nall of it'))
  const got = await say(entrance, keptAlive('/'))
  assert.match(got, /^HTTP\/1\.1 200 OK\r\nConnection: close\r\n\r\nall of it$/)
})

test('forwards a response that precedes the end of the request body', async () => {
  await RawTask.serve(entrance, ok)
  const socket = entrance.client()
  socket.write('POST / HTTP/1.1\r\nHost: web\r\nContent-Length: 10\r\n\r\nhello')
  assert.ok((await until(socket, '\r\n\r\nok')).startsWith('HTTP/1.1 200'))
})

test('source-hash uses the client address that trusted proxies report', async () => {
  const [one, two, three] = [
    await RawTask.serve(entrance),
    await RawTask.serve(entrance),
    await RawTask.serve(entrance),
  ]
  const addresses = { a: one.address, b: two.address, c: three.address }
  const trust = ['127.0.0.0/8', '10.0.0.0/8']
  entrance.route(addresses, { trust, balance: 'source-hash' })
  const tasksOf = async (forwardedFor: string): Promise<number[]> => {
    const before = [one, two, three].map(({ all }) => all.length)
    for (let time = 0; time < 3; time++) {
      await say(entrance, get('GET / HTTP/1.1', `X-Forwarded-For: ${forwardedFor}`))
    }
    const grown = [one, two, three].map(({ all }, at) => all.length > (before[at] ?? 0))
    return grown.flatMap((isAsked, at) => (isAsked ? [at] : []))
  }
  const seen = new Set<number>()
  for (let client = 1; client <= 12; client++) {
    // The first entry comes from the client itself, and must be ignored.
    const asked = await tasksOf(`6.6.6.${client % 2}, 192.0.2.${client}, 10.0.0.1`)
    assert.equal(asked.length, 1)
    seen.add(asked[0] ?? -1)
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
  const task = await RawTask.serve(entrance)
  await say(entrance, get('GET / HTTP/1.1', ...claims))
  assert.doesNotMatch(task.all, /6\.6\.6\.6|https|evil|mine/)
  assert.match(task.all, /^X-Forwarded-For: 127\.0\.0\.1\r$/m)
  assert.match(task.all, /^Forwarded: for=127\.0\.0\.1;host="web";proto=http\r$/m)
  assert.match(task.all, /^X-Forwarded-Host: web\r$/m)
  assert.match(task.all, /^X-Request-Id: [0-9a-f]{16}-\w+\r$/m)
  const trusted = await RawTask.serve(entrance)
  entrance.route({ b: trusted.address }, { trust: ['127.0.0.0/8'] })
  await say(entrance, get('GET / HTTP/1.1', ...claims, 'X-Forwarded-For: 7.7.7.7'))
  assert.match(trusted.all, /^X-Forwarded-For: 6\.6\.6\.6, 7\.7\.7\.7, 127\.0\.0\.1\r$/m)
  assert.match(
    trusted.all,
    /^Forwarded: for=6\.6\.6\.6, for=127\.0\.0\.1;host="web";proto=http\r$/m,
  )
  assert.match(trusted.all, /^X-Forwarded-Proto: https\r$/m)
  assert.match(trusted.all, /^X-Request-Id: mine\r$/m)
  assert.match(trusted.all, /^X-Forwarded-Ssl: evil\r$/m)
  assert.equal(trusted.all.match(/X-Request-Id/g)?.length, 1)
})

test('delivers a complete close-delimited response to a slow client', async () => {
  entrance.close()
  entrance = await TestEntrance.open(systemClock)
  const bytes = 2 * 1024 * 1024
  await RawTask.serve(entrance, (socket) => {
    socket.end(`HTTP/1.1 200 OK\r\n\r\n${'x'.repeat(bytes)}`)
  })
  const socket = entrance.client()
  socket.write(get())
  await once(socket, 'readable')
  await new Promise((resolve) => setTimeout(resolve, 2500))
  const got = await allOf(socket)
  assert.equal(got.slice(got.indexOf('\r\n\r\n') + 4).length, bytes)
})

test('sends few requests to a slow task, and counts all requests', async () => {
  const held: ServerResponse[] = []
  const slow = await nodeTask((_asked, answer) => void held.push(answer))
  const fast = await nodeTask((_asked, answer) => answer.end('fast'))
  entrance.route({ slow, fast })
  const told: string[] = []
  const clients = [agent(), agent(), agent(), agent()]
  for (let asked = clients.length; asked <= 80; asked += clients.length) {
    const answers = clients.map(async (own) => told.push(String((await tell(own)).body)))
    await eventually(() => assert.equal(told.length + held.length, asked))
    // Only the slow task takes time on this clock, however busy the machine is.
    if (held.length > 0) clock.advance(60)
    for (const answer of held.splice(0)) answer.end('slow')
    await Promise.all(answers)
  }
  const share = told.filter((body) => body === 'slow').length
  assert.ok(share > 0 && share < clients.length, `${share} of 80 went to the slow one`)
  const { http, httpTasks } = entrance.entrance.counts()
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
