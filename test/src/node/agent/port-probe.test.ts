import assert from 'node:assert/strict'
import { once } from 'node:events'
import { createServer, type AddressInfo, type Socket } from 'node:net'
import { test } from 'node:test'
import type { Task } from '#model/docker.ts'
import { probeWithRequest } from '#node/agent/port-probe.ts'
import type { ProbeResponse } from '#node/task/probe-response.ts'
import { FakeEngine } from '#test/support/fakes/fake-engine.ts'
import { AgentFixture } from './agent-fixture.ts'

const request = { TargetPort: 80, Host: 'shop.test', Path: '/api' }

/** Probes a real server that handles the request with `respond`. */
async function probeServer(respond: (socket: Socket, limit: AbortController) => void) {
  const limit = new AbortController()
  let head = ''
  await using server = createServer((socket) => {
    socket.on('error', () => socket.destroy())
    socket.once('data', (data) => {
      head = String(data)
      respond(socket, limit)
    })
  }).listen(0, '127.0.0.1')
  await once(server, 'listening')
  const address = `127.0.0.1:${(server.address() as AddressInfo).port}`
  return { response: await probeWithRequest(address, request, limit.signal), head, address }
}

test('the request looks like that of a visitor over HTTPS', async () => {
  const { head } = await probeServer((socket) => socket.end())
  assert.match(head, /^GET \/api HTTP\/1.1\r\nHost: shop.test\r\n/)
  for (const field of ['For: 127.0.0.1', 'Host: shop.test', 'Port: 443', 'Proto: https']) {
    assert.ok(head.includes(`X-Forwarded-${field}\r\n`), field)
  }
})

for (const [name, bytes, expected] of [
  ['a body that does not end', 'HTTP/1.0 200 OK\r\n\r\nmore', 200],
  ['an error after early hints', 'HTTP/1.1 103 Hints\r\n\r\nHTTP/1.1 500 No\r\n\r\n', 500],
  ['an error with bare line feeds', 'HTTP/1.1 503 No\nA: b\n\n', 503],
  ['the SETTINGS frame of HTTP/2', '\0\0\0\u0004\0\0\0\0\0', 'other-protocol'],
] as const) {
  test(`the probe reads ${name} as ${expected}`, async () => {
    assert.equal((await probeServer((socket) => socket.write(bytes))).response, expected)
  })
}

test('a close, a reset and silence are no response, and a closed port refuses', async () => {
  const closed = await probeServer((socket) => socket.end())
  const reset = await probeServer((socket) => socket.resetAndDestroy())
  const silent = await probeServer((_socket, limit) => limit.abort())
  for (const { response } of [closed, reset, silent]) assert.equal(response, 'no-response')
  const { signal } = new AbortController()
  assert.equal(await probeWithRequest(closed.address, request, signal), 'refused')
})

/** Starts an agent with the task `t1` of an update. Its application answers with `app.response`. */
async function startTask(
  response: ProbeResponse | 'hangs',
  engine = new FakeEngine(),
  fields: Partial<Task> = {},
) {
  const app = { response, requests: 0 }
  const fixture = new AgentFixture(engine, {
    probeWithRequest: async (_address, _request, signal) => {
      app.requests++
      if (app.response !== 'hangs') return app.response
      await once(signal, 'abort')
      return 'no-response'
    },
  })
  const assign = (more: Partial<Task>) =>
    fixture.assign('t1', { IsUpdate: true, ProbeRequests: [request], ...more })
  await fixture.start()
  await assign(fields)
  return { app, fixture, assign, record: () => fixture.task('t1') ?? assert.fail() }
}

test('a task gets no visitors while it answers 500, and no request after a success', async () => {
  const { app, fixture, record } = await startTask(500)
  await fixture.clock.run(60_000)
  assert.deepEqual([record().state, record().serving], ['starting', false])
  assert.equal(record().err, 'GET shop.test/api on port 80 got status 500')
  assert.ok(app.requests <= 60, `${app.requests} requests`)

  Object.assign(app, { response: 404, requests: 0 })
  await fixture.clock.run(60_000)
  assert.deepEqual([record().state, record().serving, record().err], ['running', true, ''])
  assert.equal(app.requests, 1)
})

test('a request has 30 s, and an event of the engine starts no second request', async () => {
  const { app, fixture, record } = await startTask('hangs')
  fixture.engine.setHealth('c1', 'none')
  await fixture.clock.run(29_000)
  assert.equal(app.requests, 1)
  await fixture.clock.run(5_000)
  assert.equal(app.requests, 2)
  assert.match(record().err, /got no response$/)
})

test('a task that a rollback stops keeps the status that it answered', async () => {
  const { fixture, assign, record } = await startTask(502)
  const { promise, resolve } = Promise.withResolvers<void>()
  const stop = fixture.engine.stop.bind(fixture.engine)
  fixture.engine.stop = (...args) => promise.then(() => stop(...args))
  await assign({ DesiredState: 'shutdown' })
  assert.deepEqual([record().state, record().errCode], ['starting', 'request-failed'])

  resolve()
  await fixture.flush()
  assert.deepEqual([record().state, record().errCode], ['shutdown', 'request-failed'])
})

test('the port decides with a health check, another protocol or a withdrawn request', async () => {
  const checked = await startTask(500)
  checked.fixture.engine.setHealth('c1', 'healthy')
  const withdrawn = await startTask(500)
  await withdrawn.assign({ ProbeRequests: [] })

  for (const { fixture, record } of [checked, withdrawn, await startTask('other-protocol')]) {
    await fixture.clock.run(2_000)
    assert.deepEqual([record().state, record().closedPorts], ['running', undefined])
  }
})

test('a new daemon sends no request to a task that was running', async () => {
  const { fixture } = await startTask(200)
  const Status = { Timestamp: '2026-11-24T00:00:00Z', State: 'running' } as const
  const { app, record } = await startTask(500, fixture.engine, { Status })
  assert.deepEqual([record().serving, record().closedPorts, app.requests], [true, undefined, 0])
})
