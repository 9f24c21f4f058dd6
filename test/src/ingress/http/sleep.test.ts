import assert from 'node:assert/strict'
import { afterEach, beforeEach, test } from 'node:test'
import { eventually } from '#test/support/eventually.ts'
import { trafficSettingsOf } from '#model/labels/traffic-labels.ts'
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
  for (const path of ['/health?full', '/status/db']) {
    assert.equal(statusOf(await sendRaw(proxy, get(`GET ${path} HTTP/1.1`))), 200)
  }
  assert.deepEqual([proxy.wakes, loadOf()], [[], undefined])
  assert.equal(statusOf(await sendRaw(proxy, get('GET /healthy HTTP/1.1'))), 503)
})

test('a monitor gets 200 and a crawler 503 by their user agents, and neither wakes anything', async () => {
  const ignore = 'crawler:bot, monitor: UptimeRobot'
  const { sleep: settings } = trafficSettingsOf({ 'mesh.sleep': '1m', 'mesh.sleep.ignore': ignore })
  assert.ok(settings)
  proxy.control({ serviceId: 'svc1', sleep: { ...settings, isAsleep: true, timeoutMs: 50 } })
  proxy.route({})
  const send = (agent: string) => sendRaw(proxy, get(`GET / HTTP/1.1\r\nUser-Agent: ${agent}`))
  assert.equal(statusOf(await send('Mozilla/5.0+(compatible; UptimeRobot/2.0)')), 200)
  assert.match(await send('ExampleBOT/2.1'), /^HTTP\/1.1 503 .*Retry-After: 3600/s)
  assert.equal(proxy.wakes.length, 0)
  await send('Mozilla/5.0 Firefox/140.0')
  assert.ok(proxy.wakes.length > 0)
})

test('holds a request for an ignored path while the service starts', async () => {
  const sleep = { isAsleep: false, timeoutMs: 600_000, ignoredPaths: ['/health'] }
  proxy.control({ serviceId: 'svc1', isMeasured: true, sleep })
  proxy.route({})
  const response = sendRaw(proxy, get('GET /health HTTP/1.1'))
  await eventually(() => assert.equal(proxy.routes.pending.counts().pending?.[0]?.open, 1))
  proxy.route({ a: await proxy.tasks.serve((socket) => socket.on('data', () => socket.write(ok))) })
  assert.deepEqual([statusOf(await response), loadOf()], [200, undefined])
})
