import assert from 'node:assert/strict'
import { afterEach, beforeEach, test } from 'node:test'
import { repeatTimeoutMs } from '#ingress/proxy/asset-repeat.ts'
import { eventually } from '#test/support/eventually.ts'
import { FakeClock } from '#test/support/fakes/fake-clock.ts'
import { get, RawTask, sendRaw, statusOf } from './raw-task.ts'
import { TestHttpListener } from './test-listener.ts'

const refusing = '127.0.0.1:1'
const timeout = '504 connect: timed-out'

let clock: FakeClock
let proxy: TestHttpListener

beforeEach(async () => {
  clock = new FakeClock()
  proxy = await TestHttpListener.open(clock)
})

afterEach(() => proxy.close())

/** Sends a request, and advances the clock until the log has its error. Returns that error. */
async function errorOfRequest(client = proxy.client()): Promise<string> {
  client.write('GET / HTTP/1.1\r\nHost: web\r\n\r\n')
  return eventually(() => {
    clock.advance(200)
    return proxy.gatewayErrors.pop() ?? assert.fail('no error yet')
  })
}

test('answers 504 if the only task does not answer the dial, and forgets that afterwards', async () => {
  const client = proxy.client()
  proxy.route({ a: refusing })
  proxy.dialFailures.push('timed-out')
  assert.equal(await errorOfRequest(client), timeout)
  proxy.route({})
  assert.equal(await errorOfRequest(client), '503 no reachable task')
})

test('the refusals of other tasks do not hide a timeout', async () => {
  const two = { a: refusing, b: refusing }
  for (const tasks of [two, { ...two, c: refusing, d: refusing }]) {
    proxy.route(tasks)
    proxy.dialFailures.push('timed-out')
    assert.equal(await errorOfRequest(), timeout)
  }
})

test('reports the timeout of a retry after a lost connection', async () => {
  const closing = await proxy.tasks.serve((socket) =>
    socket.once('data', () => {
      // These timeouts take no time, so the task is dialled again in each turn of the second.
      proxy.dialFailures.push(...Array.from({ length: 10 }, () => 'timed-out' as const))
      socket.end()
    }),
  )
  proxy.route({ a: closing, b: closing })
  assert.equal(await errorOfRequest(), timeout)
})

test('a timeout does not explain the failure of a task that has accepted', async () => {
  const closing = await proxy.tasks.serve((socket) => socket.once('data', () => socket.end()))
  proxy.route({ a: closing, b: closing })
  proxy.dialFailures.push('timed-out')
  assert.match(await errorOfRequest(), /^502 the task closed the connection/)
})

test('a 404 stands if its repeat on the other version gets no answer in time', async () => {
  const missing = await RawTask.serve(proxy, 'HTTP/1.1 404 Not Found\r\nContent-Length: 0\r\n\r\n')
  const silent = await RawTask.serve(proxy, () => {})
  proxy.versions.set('a', 0).set('b', 1)
  // The first request goes to `a`. The response timeout must not turn its 404 into a 504.
  const options = { balance: 'round-robin', responseTimeoutMs: 1000 } as const
  proxy.route({ a: missing.address, b: silent.address }, options)

  const response = sendRaw(proxy, get('GET /app.js HTTP/1.1'))
  await eventually(() => assert.equal(silent.requests, 1))
  clock.advance(repeatTimeoutMs)
  assert.equal(statusOf(await response), 404)
  assert.ok([...proxy.upstream.hosts].every(({ counters }) => counters.inFlight === 0))
})
