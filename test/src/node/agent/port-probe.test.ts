import assert from 'node:assert/strict'
import { once } from 'node:events'
import { createServer as createHttpServer } from 'node:http'
import { createServer as createHttpsServer, type ServerOptions } from 'node:https'
import { createServer, type AddressInfo, type Socket } from 'node:net'
import { test } from 'node:test'
import type { Baseline, Task } from '#model/docker.ts'
import { probeWithRequest } from '#node/agent/port-probe.ts'
import type { ProbeResponse } from '#node/task/probe-response.ts'
import { selfSigned } from '#test/support/acme/key-pairs.ts'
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

async function probeOverTls(options: ServerOptions) {
  await using server = createHttpsServer(options, (_, response) => response.writeHead(503).end())
  await once(server.listen(0, '127.0.0.1'), 'listening')
  const address = `127.0.0.1:${(server.address() as AddressInfo).port}`
  const { signal } = new AbortController()
  return await probeWithRequest(address, { ...request, IsTls: true }, signal)
}

test('a request over TLS takes any certificate, and a refused handshake is another protocol', async () => {
  assert.equal(await probeOverTls(selfSigned(['other.test'])), 503)
  assert.equal(await probeOverTls({}), 'other-protocol')
})

const Routes = [
  { Host: 'shop.test', Prefix: '/shop', TaskPrefix: '' },
  { Host: 'www.shop.test', Prefix: '', TaskPrefix: '' },
  { Host: 'shop.test', Prefix: '/shop/api' },
]

for (const [name, locations, expected] of [
  ['a path', ['/shop/login?next=1'], ['shop.test/login?next=1']],
  ['relative paths', ['de/', '../en'], ['shop.test/de/', 'shop.test/en']],
  ['another host of the port', ['http://www.shop.test/'], ['www.shop.test/']],
  ['a path outside the route', ['/shopping'], []],
  ['the path of another route', ['/shop/api/a'], []],
  ['a foreign host', ['https://login.test/shop/a'], []],
  ['another port', ['https://shop.test:8443/shop/a'], []],
  ['itself', ['/shop/'], []],
  [
    'ever new paths',
    'a b c d e f g'.split(' '),
    'a b c d e'.split(' ').map((path) => `shop.test/${path}`),
  ],
] as const) {
  test(`a redirect to ${name} leads to ${expected.length} more requests`, async () => {
    const seen: string[] = []
    await using server = createHttpServer(({ headers, url }, response) => {
      const location = locations[seen.push(`${headers.host}${url}`) - 1]
      response.writeHead(location ? 302 : 500, location ? { location } : {}).end()
    }).listen(0, '127.0.0.1')
    await once(server, 'listening')

    const address = `127.0.0.1:${(server.address() as AddressInfo).port}`
    const { signal } = new AbortController()
    const status = await probeWithRequest(address, { ...request, Path: '/', Routes }, signal)
    assert.deepEqual(seen, ['shop.test/', ...expected])
    assert.equal(status, expected.length === locations.length ? 500 : 302)
  })
}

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

const withBaselines = (...Baselines: Baseline[]) => ({ ProbeRequests: [{ ...request, Baselines }] })

for (const [OldStatus, NewStatus, state] of [
  [200, 404, 'starting'],
  [302, 404, 'starting'],
  [200, 500, 'starting'],
  [401, 404, 'running'],
  [404, 404, 'running'],
  [404, 500, 'starting'],
  [500, 404, 'running'],
  [500, 500, 'running'],
  [500, 503, 'starting'],
  ['no-response', 404, 'running'],
  ['no-response', 500, 'starting'],
  ['no-response', 'no-response', 'running'],
  [200, 'no-response', 'starting'],
  [500, 'no-response', 'starting'],
  [undefined, 'no-response', 'starting'],
  [undefined, 404, 'running'],
  [undefined, 500, 'starting'],
] as const) {
  test(`a task that answers ${NewStatus} waits for its baseline, and is ${state} with ${OldStatus ?? 'no answer'}`, async () => {
    const { fixture, assign, record } = await startTask(NewStatus, undefined, withBaselines())
    await fixture.clock.run(70_000)
    assert.equal(record().state, 'starting')
    assert.deepEqual(record().failedProbe, { port: 80, status: NewStatus })

    await assign(withBaselines({ NewStatus, ...(OldStatus && { OldStatus }) }))
    await fixture.clock.run(100)
    assert.equal(record().state, state)
  })
}

test('a task serves no port until all its requests have passed, and each gets its baseline in turn', async () => {
  const ports = [80, 90, 100]
  const RoutePorts = ports.map((it) => ({
    Name: `r${it}`,
    Protocol: 'tcp' as const,
    TargetPort: it,
  }))
  const withOld = (...statuses: number[]) => ({
    RoutePorts,
    ProbeRequests: [80, 90].map((TargetPort, index) => ({
      ...request,
      TargetPort,
      Baselines: statuses
        .slice(index, index + 1)
        .map((OldStatus) => ({ NewStatus: 404, OldStatus })),
    })),
  })
  const { app, fixture, assign, record } = await startTask(404, undefined, withOld())

  for (const [statuses, port, closedPorts] of [
    [[], 80, '80,90'],
    [[404], 90, '90'],
    [[404, 200], 90, '90'],
  ] as const) {
    await assign(withOld(...statuses))
    await fixture.clock.run(5_000)
    assert.deepEqual([record().failedProbe?.port, record().closedPorts], [port, closedPorts])
    assert.equal(record().serving, false)
  }

  app.response = 200
  await fixture.clock.run(5_000)
  assert.deepEqual([record().state, record().serving], ['running', true])
})

test('a closed port stays not ready although neither version has responded', async () => {
  const fixture = new AgentFixture()
  fixture.isAccepting = false
  await fixture.start()
  const silent = withBaselines({ NewStatus: 'no-response', OldStatus: 'no-response' })
  await fixture.assign('t1', { IsUpdate: true, ...silent })
  await fixture.clock.run(120_000)
  assert.equal(fixture.task('t1')?.state, 'starting')

  fixture.isAccepting = true
  await fixture.clock.run(10_000)
  assert.equal(fixture.task('t1')?.state, 'running')
})

test('a task is overdue after 60 s of 404 or 500 in a row, and never for 503', async () => {
  const baselines = [404, 500, 503].map((NewStatus) => ({ NewStatus, OldStatus: 200 }))
  const { app, fixture, record } = await startTask(500, undefined, withBaselines(...baselines))
  for (const [response, forMs, isOverdue] of [
    [500, 50_000, undefined],
    [503, 120_000, undefined],
    [500, 50_000, undefined],
    [404, 20_000, true],
  ] as const) {
    app.response = response
    await fixture.clock.run(forMs)
    assert.equal(record().failedProbe?.isOverdue, isOverdue)
  }
  assert.match(record().err, /got status 404, but 200 from the old version$/)
})

for (const [responses, status] of [
  [[200], 200],
  [[500, 'refused', 404], 404],
  [[500, 500, 500, 500, 500], 500],
  [[500, 500, 'no-response', 500, 500], undefined],
  [['no-response', 'no-response', 200], 200],
  [['no-response', 'other-protocol', 'no-response', 'no-response', 'no-response'], 'no-response'],
  [['no-response', 'refused', 'no-response', 'no-response', 'no-response'], undefined],
] as const) {
  test(`an old task that answers ${responses.join(', ')} has the baseline ${status}`, async () => {
    let sent = 0
    const fixture = new AgentFixture(new FakeEngine(), {
      probeWithRequest: () => Promise.resolve(responses[sent++] ?? assert.fail('one too many')),
    })
    await fixture.start()
    await fixture.assign('t1', {})
    await fixture.clock.run(2_000)

    const BaselineRequest = { ID: 'a', AtMs: 0, NewStatus: 500, Request: request, OldPort: 80 }
    await fixture.assign('t1', { BaselineRequest })
    await fixture.clock.run(9_000)
    assert.equal(fixture.task('t1')?.baseline === undefined, responses.length === 5)
    await fixture.clock.run(60_000)
    assert.deepEqual(fixture.task('t1')?.baseline, { id: 'a', ...(status && { status }) })
    assert.deepEqual([sent, fixture.task('t1')?.serving], [responses.length, true])
  })
}

test('a new daemon sends no request to a task that was running', async () => {
  const { fixture } = await startTask(200)
  const Status = { Timestamp: '2026-11-24T00:00:00Z', State: 'running' } as const
  const { app, record } = await startTask(500, fixture.engine, { Status })
  assert.deepEqual([record().serving, record().closedPorts, app.requests], [true, undefined, 0])
})
