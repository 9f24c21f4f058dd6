// The label `mesh.max-requests` on real sockets. `limits/request-limiter.test.ts` has the order among threads.
import assert from 'node:assert/strict'
import { connect as connectHttp2 } from 'node:http2'
import type { Socket } from 'node:net'
import { test, type TestContext } from 'node:test'
import { eventually } from '#test/support/eventually.ts'
import { FakeClock } from '#test/support/fakes/fake-clock.ts'
import { httpRoute } from '../router/edge-table.ts'
import { get, ok, sendRaw, statusOf } from './raw-task.ts'
import { internalKey, TestHttpListener } from './test-listener.ts'

const control = { serviceId: 'svc1', maxRequests: 1 }
const ready = { state: 'ready' } as const
const cookie = 'Cookie: session=1'

/** A service with a limit of one request. Its task answers only when the test says so. */
async function openService(t: TestContext, isHttp2 = false) {
  const clock = new FakeClock()
  const proxy = await TestHttpListener.open(clock, undefined, isHttp2 ? {} : null)
  t.after(() => proxy.close())

  /** The paths that the task has received, each with its connection. */
  const received = new Map<string, Socket>()
  const address = await proxy.tasks.serve((socket) => {
    socket.on('data', (data) => {
      const [, path] = /^[A-Z]+ \/(\S*)/.exec(String(data)) ?? []
      if (path !== undefined) received.set(path, socket)
    })
  })
  const serve = (): void => {
    proxy.readiness = ready
    proxy.route({ task: address })
  }
  proxy.control(control)
  serve()

  const untilPending = (count: number): Promise<void> =>
    eventually(() => assert.equal(proxy.routes.pending.counts().pending?.[0]?.open ?? 0, count))
  const untilReceived = (...paths: string[]): Promise<void> =>
    eventually(() => assert.deepEqual([...received.keys()], paths))
  const send = (path: string, ...fields: string[]): Promise<string> =>
    sendRaw(proxy, get(`GET /${path} HTTP/1.1`, ...fields))
  const answer = (path: string, response = ok): void => void received.get(path)?.write(response)

  return { clock, proxy, address, received, serve, untilPending, untilReceived, send, answer }
}

test('the surplus waits, and the task gets returning visitors first and then the newest', async (t) => {
  const { send, answer, untilPending, untilReceived } = await openService(t)
  const responses = [send('first')]
  await untilReceived('first')
  const surplus = [['old'], ['user', cookie], ['api', 'Authorization: Bearer x'], ['new']] as const
  for (const [index, [path, ...fields]] of surplus.entries()) {
    responses.push(send(path, ...fields))
    await untilPending(index + 1)
  }

  const order = ['first', 'api', 'user', 'new', 'old']
  for (const [index, path] of order.entries()) {
    await untilReceived(...order.slice(0, index + 1))
    answer(path)
  }
  assert.deepEqual((await Promise.all(responses)).map(statusOf), [200, 200, 200, 200, 200])
})

test('a request gets 503 after 10 s, which is a refusal and no gateway error', async (t) => {
  const { clock, proxy, send, untilPending, untilReceived } = await openService(t)
  void send('first')
  await untilReceived('first')
  const response = send('late')
  await untilPending(1)

  clock.advance(9900)
  await untilPending(1)
  clock.advance(300)
  assert.match(await response, /^HTTP\/1.1 503 .*Retry-After: 1.*too many requests in progress/s)
  const { refusals } = proxy.manager.context.deps.load.report()
  assert.deepEqual([refusals.map((it) => it.reason), proxy.gatewayErrors], [['max-requests'], []])
})

test('the head of a response makes room, and so does a failure', async (t) => {
  const { received, send, answer, untilPending, untilReceived } = await openService(t)
  void send('download')
  await untilReceived('download')
  const broken = send('broken')
  await untilPending(1)
  answer('download', 'HTTP/1.1 200 OK\r\nContent-Length: 1000\r\n\r\nbegin')
  await untilReceived('download', 'broken')

  void send('next')
  await untilPending(1)
  received.get('broken')?.resetAndDestroy()
  assert.equal(statusOf(await broken), 502)
  await untilReceived('download', 'broken', 'next')
})

test('a WebSocket counts until its handshake is answered, also after its client has gone', async (t) => {
  const { proxy, send, answer, untilPending, untilReceived } = await openService(t)
  const upgrade = ['Connection: upgrade', 'Upgrade: websocket']
  const accepted = `HTTP/1.1 101 Switching Protocols\r\n${upgrade.join('\r\n')}\r\n\r\nhello`
  const gone = proxy.client().on('error', () => {})
  gone.write(get('GET /gone HTTP/1.1', ...upgrade))
  await untilReceived('gone')
  gone.resetAndDestroy()
  await eventually(() => assert.equal(proxy.upstream.counters.inFlight, 0))

  void send('socket', ...upgrade)
  await untilPending(1)
  answer('gone', accepted)
  await untilReceived('gone', 'socket')

  void send('next')
  await untilPending(1)
  answer('socket', accepted)
  await untilReceived('gone', 'socket', 'next')
})

test('a client that leaves the queue is dropped', async (t) => {
  const { proxy, send, answer, untilPending, untilReceived } = await openService(t)
  void send('first')
  await untilReceived('first')
  void send('patient')
  await untilPending(1)
  const client = proxy.client().on('error', () => {})
  client.write(get('GET /gone HTTP/1.1'))
  await untilPending(2)

  client.resetAndDestroy()
  await untilPending(1)
  answer('first')
  await untilReceived('first', 'patient')
})

test('a sent request counts until the task answers, also after its client has reset', async (t) => {
  const { clock, proxy, send, answer, untilPending, untilReceived } = await openService(t)
  const client = proxy.client().on('error', () => {})
  client.write(get('GET /gone HTTP/1.1'))
  await untilReceived('gone')
  client.resetAndDestroy()
  await eventually(() => assert.equal(proxy.upstream.counters.inFlight, 0))

  void send('next')
  await untilPending(1)
  clock.advance(5000)
  await untilPending(1)
  answer('gone')
  await untilReceived('gone', 'next')
})

test('a cancelled HTTP/2 stream counts for at most 60 s if the task never answers', async (t) => {
  const { clock, proxy, untilPending, untilReceived } = await openService(t, true)
  const session = connectHttp2('http://web', { createConnection: () => proxy.client() })
  session.on('error', () => {})
  t.after(() => session.destroy())
  const request = (path: string) => session.request({ ':path': path }).on('error', () => {})

  const cancelled = request('/gone')
  await untilReceived('gone')
  cancelled.close(8)
  await eventually(() => assert.equal(proxy.upstream.counters.inFlight, 0))
  clock.advance(55_000)
  request('/next')
  await untilPending(1)

  clock.advance(5010)
  await untilReceived('gone', 'next')
})

test('an upload that breaks off makes room at once', async (t) => {
  const { proxy, send, untilPending, untilReceived } = await openService(t)
  const client = proxy.client().on('error', () => {})
  client.write(`${get('POST /upload HTTP/1.1', 'Content-Length: 100')}begin`)
  await untilReceived('upload')
  void send('next')
  await untilPending(1)

  client.resetAndDestroy()
  await untilReceived('upload', 'next')
})

test('an upload counts for at most a second, and a complete POST until its response', async (t) => {
  const { clock, proxy, send, untilPending, untilReceived } = await openService(t)
  const post = (path: string, body: string): void => {
    const client = proxy.client().on('error', () => {})
    client.write(`${get(`POST /${path} HTTP/1.1`, 'Content-Length: 5')}${body}`)
  }
  post('idle', 'x')
  await untilReceived('idle')
  post('complete', 'xxxxx')
  await untilPending(1)

  clock.advance(1010)
  await untilReceived('idle', 'complete')
  void send('next')
  await untilPending(1)
  clock.advance(5000)
  await untilPending(1)
})

test('in a restart the surplus waits for longer than 10 s, and the next task gets no more than the limit', async (t) => {
  const { clock, proxy, serve, send, answer, untilPending, untilReceived } = await openService(t)
  const first = send('first')
  await untilReceived('first')
  const responses = [send('before')]
  await untilPending(1)
  clock.advance(8000)

  proxy.readiness = { state: 'starting', generation: 0 }
  proxy.route({})
  answer('first')
  await first
  responses.push(send('during'))
  await untilPending(2)
  clock.advance(25_000)

  serve()
  await untilReceived('first', 'before')
  clock.advance(9000)
  await untilPending(1)
  answer('before')
  await untilReceived('first', 'before', 'during')
  answer('during')
  assert.deepEqual((await Promise.all(responses)).map(statusOf), [200, 200])
})

test('a task that hangs gets only its share of the limit, so the other task goes on serving', async (t) => {
  const { proxy, address, received, send, untilReceived } = await openService(t)
  const healthy = await proxy.tasks.serve((socket) => socket.on('data', () => socket.write(ok)))
  proxy.control({ ...control, maxRequests: 4 })
  proxy.route({ hung: address, healthy }, { balance: 'round-robin' })

  for (const paths of [['a'], ['a', 'b']]) {
    void send(paths.at(-1) ?? '')
    await untilReceived(...paths)
    assert.equal(statusOf(await send('page')), 200)
  }
  for (let count = 0; count < 6; count++) assert.equal(statusOf(await send('page')), 200)
  assert.equal(received.size, 2)
})

test('without the label, the waiting requests are sent', async (t) => {
  const { proxy, serve, send, untilPending, untilReceived } = await openService(t)
  void send('first')
  await untilReceived('first')
  void send('second')
  await untilPending(1)

  proxy.control({ serviceId: 'svc1' })
  serve()
  await untilReceived('first', 'second')
})

test("a service's sites share the limit, which leaves out logins", async (t) => {
  const { proxy, address, send, untilPending, untilReceived } = await openService(t)
  const upstream = { tasks: { task: address }, readiness: ready, control }
  const lists = { requestHeaders: [], responseHeaders: [], responseCookies: [] }
  const switches = { trustsForwardHeaders: false, skipsVerification: false }
  const login = { kind: 'forward-auth', url: 'http://web/login', upstream: 'a' } as const
  const guarded = httpRoute('guarded', 'a', { middlewares: [{ ...login, ...lists, ...switches }] })
  const http = [httpRoute('web', 'a'), httpRoute('other', 'b'), guarded]
  proxy.routeEdge({ http, upstreams: { a: upstream, b: upstream } })

  void send('first')
  await untilReceived('first')
  void sendRaw(proxy, 'GET /other HTTP/1.1\r\nHost: other\r\n\r\n')
  await untilPending(1)

  void sendRaw(proxy, 'GET /secret HTTP/1.1\r\nHost: guarded\r\n\r\n')
  await untilReceived('first', 'login')
})

test('calls between services are not limited', async (t) => {
  const { proxy, address, send, untilReceived } = await openService(t)
  const upstream = { tasks: { task: address }, readiness: ready, control, isInternal: true }
  proxy.routeEdge({ upstreams: { [internalKey]: upstream } })

  void send('first')
  await untilReceived('first')
  void send('second')
  await untilReceived('first', 'second')
})
