import assert from 'node:assert/strict'
import { once } from 'node:events'
import type { Socket } from 'node:net'
import { afterEach, beforeEach, test } from 'node:test'
import type { IngressOptions } from '#model/labels/ingress-options.ts'
import { TestCluster } from '#test/mesh/identity/test-cluster.ts'
import { eventually } from '#test/support/eventually.ts'
import { FakeClock } from '#test/support/fakes/fake-clock.ts'
import { readToEnd, get, ok, statusOf } from './http/raw-task.ts'
import { TestNode } from './test-node.ts'
import { endpointOf, taskAt } from './test-routes.ts'
import { roundTrip, connectResult, freePort, TestTasks } from './test-tasks.ts'

/** Default timeouts and the log of gateway errors, on real sockets with a fake clock. */
const cluster = new TestCluster()
const host = '127.0.50.161'
const hourMs = 3_600_000
let clock: FakeClock
let tasks: TestTasks
let node: TestNode
let port: number

beforeEach(async () => {
  clock = new FakeClock()
  tasks = new TestTasks()
  node = new TestNode(await cluster.member(), { address: host, port: await freePort() }, clock)
  port = await freePort()
})

afterEach(() => {
  tasks.close()
  node.worker.stop()
})

async function route(address: string | null, options: Partial<IngressOptions>): Promise<void> {
  const endpoints = address === null ? [] : [endpointOf('a', node.id)]
  node.route({ port, endpoints, localTasks: [taskAt('a', address ?? '')], options })
  await eventually(async () =>
    assert.equal(await connectResult(tasks.client(host, port)), 'connected'),
  )
}

/** Advances the clock in steps, and lets the loop run after each, because HTTP caches the time. */
async function advance(totalMs: number): Promise<void> {
  for (let step = 0; step < 12; step++) {
    clock.advance(totalMs / 12)
    await new Promise((resolve) => setTimeout(resolve, 1))
  }
}

/** Sends a request over HTTP, and returns both sockets once the task has received it. */
async function begin(
  request: string,
  halfCloses = false,
): Promise<{ client: Socket; task: Socket }> {
  const received = Promise.withResolvers<Socket>()
  const address = await tasks.serve((socket) => socket.once('data', () => received.resolve(socket)))
  await route(address, { protocol: 'http' })
  const client = tasks.client(host, port)
  if (halfCloses) client.end(request)
  else client.write(request)
  return { client, task: await received.promise }
}

/** Advances the clock until the response is complete, and returns its status. */
async function statusAfterWaiting(client: Socket, stepMs: number): Promise<number> {
  let response = ''
  void readToEnd(client).then((text) => (response = text))
  await eventually(() => {
    clock.advance(stepMs)
    assert.notEqual(response, '')
  })
  return statusOf(response)
}

function request(): Promise<number> {
  const client = tasks.client(host, port)
  client.write(get())
  return statusAfterWaiting(client, 200)
}

const logged = () =>
  node.messages.flatMap((message) =>
    message.kind === 'warning' && message.message === 'HTTP request failed' ? [message.fields] : [],
  )

for (const options of [{}, { idleTimeoutMs: 0 }]) {
  test(`keeps an idle TCP connection for hours with options ${JSON.stringify(options)}`, async () => {
    await route(await tasks.echo(), options)
    const client = tasks.client(host, port)
    client.write('x')
    await once(client, 'data')
    await advance(2 * hourMs)
    assert.equal(await roundTrip(client, 'still here'), 'still here')
  })
}

test('waits without limit for a response head and within a response body', async () => {
  const { client, task } = await begin(get())
  const response = readToEnd(client)
  await advance(hourMs / 10)
  task.write('HTTP/1.1 200 OK\r\nContent-Length: 4\r\n\r\nok')
  await once(client, 'data')
  await advance(1.5 * hourMs)
  task.write('ok')
  assert.match(await response, /^HTTP\/1\.1 200 [^]*okok$/)
})

test('keeps an idle WebSocket for hours', async () => {
  const upgrade = 'Connection: Upgrade\r\nUpgrade: websocket\r\n\r\n'
  const { client, task } = await begin(`GET / HTTP/1.1\r\nHost: web\r\n${upgrade}`)
  task.write(`HTTP/1.1 101 Switching Protocols\r\n${upgrade}`)
  await once(client, 'data')
  const rest = readToEnd(client)
  await advance(2 * hourMs)
  task.end('late')
  assert.equal(await rest, 'late')
})

test('waits for a task that is slow to read the request body', async () => {
  const bytes = 32 * 1024 * 1024
  const { client, task } = await begin(get('POST / HTTP/1.1', `Content-Length: ${bytes}`))
  task.pause()
  const response = readToEnd(client)
  client.write(Buffer.alloc(bytes))
  let before = -1
  await eventually(() => {
    node.worker.reportCounters()
    const counters = node.messages.findLast((message) => message.kind === 'counters')
    const now = counters?.counts.ports[0]?.bytesIn ?? 0
    const hasStalled = now > 1024 && now === before
    before = now
    assert.ok(hasStalled)
  })
  await advance(120_000)
  task.resume().write(ok)
  assert.equal(statusOf(await response), 200)
})

test('ends a request whose client has sent FIN and whose task stays silent', async () => {
  const { client } = await begin(get(), true)
  assert.equal(await statusAfterWaiting(client, 10_000), 504)
  assert.match(String(logged()[0]?.['detail']), /client has closed/)
})

test('applies the body timeout to a client that expects 100 Continue and sends no body', async () => {
  const { client } = await begin(
    get('POST / HTTP/1.1', 'Expect: 100-continue', 'Content-Length: 5'),
  )
  assert.equal(await statusAfterWaiting(client, 10_000), 408)
})

const failures: readonly [string, number, RegExp, ((socket: Socket) => void) | null][] = [
  ['is not HTTP', 502, /status line/, (socket) => socket.write('SSH-2.0-x\r\n\r\n')],
  [
    'has a huge head',
    502,
    /max-header-size/,
    (socket) => socket.write(`${'x'.repeat(20_000)}\r\n`),
  ],
  ['closes', 502, /closed the connection/, (socket) => socket.end()],
  ['is silent', 504, /response-timeout \(5000 ms\)/, () => {}],
  ['is missing', 503, /no reachable task/, null],
]

for (const [name, status, detail, respond] of failures) {
  test(`logs the reason of a ${status} once when the task ${name}`, async () => {
    const address =
      respond && (await tasks.serve((socket) => socket.once('data', () => respond(socket))))
    await route(address, { protocol: 'http', responseTimeoutMs: 5000 })
    assert.deepEqual([await request(), await request()], [status, status])
    const [fields, ...more] = logged()
    assert.deepEqual([fields?.['service'], fields?.['status'], more], ['web', status, []])
    assert.match(String(fields?.['detail']), detail)
  })
}

test('logs a refused connection with its task, and again after a minute', async () => {
  await route(`127.0.0.1:${await freePort()}`, { protocol: 'http' })
  assert.equal(await request(), 502)
  await advance(61_000)
  assert.equal(await request(), 502)
  const line = ['connect: refused', 'a']
  assert.deepEqual(
    logged().map((fields) => [fields['detail'], fields['task']]),
    [line, line],
  )
})
