import assert from 'node:assert/strict'
import { afterEach, beforeEach, test } from 'node:test'
import { eventually } from '#test/support/eventually.ts'
import { get, ok, sendRaw, statusOf } from './raw-task.ts'
import { TestHttpListener } from './test-listener.ts'

let proxy: TestHttpListener

beforeEach(async () => {
  proxy = await TestHttpListener.open()
})

afterEach(() => proxy.close())

function sleep(timeoutMs: number): void {
  const sleep = { isAsleep: true, timeoutMs, ignoredPaths: ['/health', '/status/*'] }
  proxy.control({ serviceId: 'svc1', isMeasured: true, sleep })
  proxy.route({})
}

const loadOf = () => proxy.routes.controlStats.counts().loads?.[0]

test('holds requests beyond the usual wait, asks for the wake, and then serves them', async () => {
  sleep(600_000)
  const responses = Array.from({ length: 200 }, () => sendRaw(proxy, get()))
  // Each client asks every 200 ms, and the usual wait is a second.
  await eventually(() => assert.ok(proxy.wakes.length > 200 * 7 && loadOf()?.inFlight === 200))
  proxy.route({ a: await proxy.tasks.serve((socket) => socket.on('data', () => socket.write(ok))) })
  assert.deepEqual(new Set((await Promise.all(responses)).map(statusOf)), new Set([200]))
  assert.deepEqual([loadOf()?.inFlight, loadOf()?.finished], [0, 200])
})

test('responds with 503 and Retry-After at the timeout', async () => {
  sleep(50)
  assert.match(await sendRaw(proxy, get()), /^HTTP\/1.1 503 .*Retry-After: 1/s)
})

test('an ignored path gets 200, is no traffic and wakes nothing', async () => {
  sleep(50)
  for (const path of ['/health?full', '/status/db'])
    assert.equal(statusOf(await sendRaw(proxy, get(`GET ${path} HTTP/1.1`))), 200)
  assert.deepEqual([proxy.wakes, loadOf()], [[], undefined])
  assert.equal(statusOf(await sendRaw(proxy, get('GET /healthy HTTP/1.1'))), 503)
})

test('holds a request for an ignored path while the service starts', async () => {
  const sleep = { isAsleep: false, timeoutMs: 600_000, ignoredPaths: ['/health'] }
  proxy.control({ serviceId: 'svc1', isMeasured: true, sleep })
  proxy.route({})
  const response = sendRaw(proxy, get('GET /health HTTP/1.1'))
  await eventually(() => assert.equal(proxy.routes.controlStats.ofService('svc1').held, 1))
  proxy.route({ a: await proxy.tasks.serve((socket) => socket.on('data', () => socket.write(ok))) })
  assert.deepEqual([statusOf(await response), loadOf()?.requests], [200, 0])
})
