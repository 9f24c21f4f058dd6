import assert from 'node:assert/strict'
import { once } from 'node:events'
import { Agent, createServer, request, type IncomingMessage } from 'node:http'
import { connect, type AddressInfo } from 'node:net'
import { text as readText } from 'node:stream/consumers'
import { test } from 'node:test'
import type { Clock } from '#mesh/base/clock.ts'
import { nodeId } from '#mesh/base/ids.ts'
import { MeshError } from '#mesh/base/mesh-error.ts'
import { inactiveApi, inactiveUpgrade } from '#api/inactive-api.ts'
import { LocalEngine } from '#api/server/local-engine.ts'
import { systemClock } from '#platform/runtime/system-clock.ts'
import { callApi, startApi } from '#test/support/api-server.ts'
import { waitFor } from '#test/support/eventually.ts'
import { dockerAt, startEngine } from '../fake-engine-api.ts'
import { webSpec } from '../service-spec.ts'
import { lockedNode } from '#test/support/fakes/locked-node.ts'

/** Sends raw bytes, and resolves with everything received until the connection closes. */
async function rawRequest(socketPath: string, text: string): Promise<string> {
  const socket = connect(socketPath)
  let response = ''
  socket.on('data', (chunk: Buffer) => (response += chunk.toString()))
  socket.write(text)
  await once(socket, 'close')
  return response
}

/** Resolves with the response as soon as its headers arrive. */
async function open(socketPath: string, method: string, path: string): Promise<IncomingMessage> {
  const call = request({ socketPath, method, path, agent: false }).end()
  const [response] = (await once(call, 'response')) as [IncomingMessage]
  return response.on('error', () => {})
}

const upgradeOf = (path: string, fields = ''): string =>
  `POST ${path} HTTP/1.1\r\nHost: x\r\nConnection: Upgrade\r\nUpgrade: tcp\r\n${fields}\r\n`

test("proxies container requests to the node's engine", async () => {
  await using engine = await startEngine()
  await using server = await startApi({ engine: dockerAt(engine.socketPath) })
  const { text, headers } = await server.call('GET', '/v1.50/containers/json?all=1')
  assert.equal(text, 'response to GET /v1.50/containers/json?all=1')
  assert.equal(headers['x-private'], undefined)
})

test('a worker proxies requests to its engine too', async () => {
  await using engine = await startEngine()
  await using server = await startApi({ engine: dockerAt(engine.socketPath) })
  server.mesh.role = 'worker'
  assert.equal((await server.call('GET', '/images/json')).status, 200)
})

test('does not split a chunked DELETE into a smuggled second request', async () => {
  await using engine = await startEngine()
  await using server = await startApi({ engine: dockerAt(engine.socketPath) })
  const inner = 'GET /containers/admin HTTP/1.1\r\nHost: x\r\n\r\n'
  const head = 'DELETE /containers/a HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n'
  const body = `${inner.length.toString(16)}\r\n${inner}\r\n0\r\n\r\n`
  await rawRequest(server.socketPath, `${head}Connection: close\r\n\r\n${body}`)
  assert.deepEqual(
    engine.requests.map(({ req, body }) => [req.method, req.url, body]),
    [['DELETE', '/v1.51/containers/a', inner]],
  )
})

test('strips hop-by-hop headers, including Trailer', async () => {
  await using engine = await startEngine()
  await using server = await startApi({ engine: dockerAt(engine.socketPath) })
  const head = 'GET /containers/a HTTP/1.1\r\nHost: x\r\nConnection: close, x-secret\r\n'
  const fields = 'X-Secret: 1\r\nTrailer: a\r\nTE: trailers\r\nX-Kept: 1\r\n\r\n'
  const response = await rawRequest(server.socketPath, head + fields)
  assert.match(response, /^HTTP\/1\.1 200/)
  const headers = engine.requests[0]?.req.headers ?? {}
  assert.equal(headers['x-kept'], '1')
  for (const name of ['x-secret', 'trailer', 'te']) assert.equal(headers[name], undefined, name)
})

test('passes a truncated response on as an error', async () => {
  await using engine = await startEngine()
  await using server = await startApi({ engine: dockerAt(engine.socketPath) })
  await assert.rejects(server.call('GET', '/containers/cut/json'))
})

test('closes the upstream connection when the client disconnects', async () => {
  await using engine = await startEngine()
  await using server = await startApi({ engine: dockerAt(engine.socketPath) })
  const socket = connect(server.socketPath)
  socket.write('GET /containers/slow/logs HTTP/1.1\r\nHost: x\r\n\r\n')
  await once(socket, 'data')
  const [upstream] = engine.requests
  assert.ok(upstream !== undefined)
  const closed = once(upstream.req.socket, 'close')
  socket.destroy()
  await closed
})

test('an exec sends its body first, and then is a raw stream in both directions', async () => {
  await using engine = await startEngine()
  await using server = await startApi({ engine: dockerAt(engine.socketPath) })
  const socket = connect(server.socketPath)
  const body = '{"Tty":true}'
  socket.write(
    `POST /v1.50/exec/abc/start HTTP/1.1\r\nHost: x\r\nConnection: Upgrade\r\nUpgrade: tcp\r\n` +
      `Content-Length: ${body.length}\r\n\r\n${body.slice(0, 4)}`,
  )
  socket.write(body.slice(4))
  const [head] = (await once(socket, 'data')) as [Buffer]
  assert.match(head.toString(), /^HTTP\/1\.1 101 /)
  assert.deepEqual(
    engine.requests.map(({ req, body }) => [req.method, req.url, body]),
    [['POST', '/v1.50/exec/abc/start', body]],
  )
  socket.write('hello')
  const [echo] = (await once(socket, 'data')) as [Buffer]
  assert.equal(echo.toString(), 'echo hello')
  const [upstream] = engine.requests
  assert.ok(upstream !== undefined)
  const closed = once(upstream.req.socket, 'close')
  socket.destroy()
  await closed
})

test('responds with 503 while the engine is down, also to upgrades', async () => {
  await using server = await startApi({ engine: dockerAt('/nowhere/docker.sock') })
  const { status, text } = await server.call('GET', '/containers/json')
  assert.equal(status, 503)
  assert.match(text, /container engine does not respond/)
  const response = await rawRequest(
    server.socketPath,
    'POST /containers/a/attach HTTP/1.1\r\nHost: x\r\nConnection: Upgrade\r\nUpgrade: tcp\r\n\r\n',
  )
  assert.match(response, /^HTTP\/1\.1 503 .*container engine/s)
})

test('rejects an upgrade on a cluster path', async () => {
  await using server = await startApi()
  const response = await rawRequest(
    server.socketPath,
    'GET /services HTTP/1.1\r\nHost: x\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n',
  )
  assert.match(response, /^HTTP\/1\.1 501 /)
})

test('everything but Swarm objects reaches the engine, on managers and workers', async () => {
  await using engine = await startEngine()
  await using server = await startApi({ engine: dockerAt(engine.socketPath) })
  const paths = `/build?t=a//b /auth /commit /system/df /plugins /networks
    /networks/create /distribution/a/json /added/in/a/later/release`.split(/\s+/)
  for (const role of ['manager', 'worker'] as const) {
    server.mesh.role = role
    for (const path of paths) {
      const method = path.startsWith('/distribution') ? 'GET' : 'POST'
      const body = method === 'GET' ? undefined : '{"Driver":"bridge"}'
      const { text } = await server.call(method, path, body)
      assert.equal(text, `response to ${method} /v1.51${path}`)
      assert.equal(engine.requests.at(-1)?.body, body ?? '')
    }
  }
})

test("never proxies to the engine's own Swarm API", async () => {
  await using engine = await startEngine()
  await using server = await startApi({ engine: dockerAt(engine.socketPath) })
  for (const path of ['/swarm/init', '//swarm/init', '/%73warm/init', '/v1.41/services/a/b']) {
    assert.ok((await server.call('POST', path)).status >= 400, path)
  }
  for (const network of [{ Driver: 'overlay' }, { scope: 'swarm' }]) {
    assert.equal((await server.call('POST', '/networks/create', network)).status, 400)
  }
  assert.equal((await server.call('GET', '/secrets/a')).status, 404)
  assert.equal(engine.requests.length, 0)
})

test('rejects engine requests from a peer that is not a manager', async () => {
  await using engine = await startEngine()
  const caller = { kind: 'peer', node: nodeId('unknown') } as const
  await using server = await startApi({ engine: dockerAt(engine.socketPath) }, { caller })
  for (const path of ['/build', '/networks', '/events', '/info', '/new']) {
    assert.equal((await server.call('GET', path)).status, 403, path)
  }
  assert.match(await rawRequest(server.socketPath, upgradeOf('/grpc')), /^HTTP\/1\.1 403 /)
  assert.equal(engine.requests.length, 0)
})

test("the client's version is clamped to the engine's range, also after an upgrade", async () => {
  await using engine = await startEngine()
  await using server = await startApi({ engine: dockerAt(engine.socketPath) })
  const releases = [
    { min: '1.12', max: '1.41', ping: '1.41', sent: ['1.24', '1.41', '1.41', '1.41', '1.41'] },
    { min: '1.44', max: '1.54', ping: '1.52', sent: ['1.44', '1.44', '1.47', '1.54', '1.52'] },
  ]
  for (const { min, max, ping, sent } of releases) {
    engine.range = { min, max }
    for (const [at, prefix] of ['/v1.24', '/v1.41', '/v1.47', '/v1.55', ''].entries()) {
      const { text } = await server.call('POST', `${prefix}/images/load`, 'upload')
      assert.equal(text, `response to POST /v${sent[at]}/images/load`)
    }
    const { headers } = await server.call('HEAD', '/_ping')
    const pingHeaders = [headers['api-version'], headers['builder-version'], headers['swarm']]
    assert.deepEqual(pingHeaders, [ping, '2', 'active/manager'])
  }
})

test('a prune of anonymous volumes is not clamped to a version that deletes named ones', async () => {
  await using engine = await startEngine()
  await using server = await startApi({ engine: dockerAt(engine.socketPath) })
  engine.range = { min: '1.12', max: '1.41' }
  assert.equal((await server.call('POST', '/v1.50/volumes/prune')).status, 400)
  assert.equal(engine.requests.length, 0)
  assert.equal((await server.call('POST', '/v1.41/volumes/prune')).status, 200)
})

test('response headers pass before the body, and open calls do not block others', async () => {
  await using engine = await startEngine()
  await using server = await startApi({ engine: dockerAt(engine.socketPath) })
  const waits = Array.from({ length: 70 }, () =>
    open(server.socketPath, 'POST', '/containers/a/wait'),
  )
  for (const { statusCode } of await Promise.all(waits)) assert.equal(statusCode, 200)
  assert.equal((await server.call('GET', '/containers/json')).status, 200)
})

test('the error of a rejected upload reaches the client', async () => {
  await using engine = await startEngine()
  await using server = await startApi({ engine: dockerAt(engine.socketPath) })
  const socket = connect(server.socketPath)
  socket.write(`POST /build?rejected HTTP/1.1\r\nHost: x\r\nContent-Length: ${8 << 20}\r\n\r\n`)
  await new Promise((resolve) => socket.write(Buffer.alloc(8 << 20), resolve))
  assert.match(await readText(socket.end()), /^HTTP\/1\.1 400 .*bad upload$/s)
})

test('an upgraded stream keeps repeated fields, and its output outlasts its input', async () => {
  await using engine = await startEngine()
  await using server = await startApi({ engine: dockerAt(engine.socketPath) })
  const socket = connect(server.socketPath)
  socket.write(upgradeOf('/session', 'X-Method: a\r\nX-Method: b\r\n'))
  await once(socket, 'readable')
  assert.match(await readText(socket.end('input')), /^HTTP\/1\.1 101 .*echo input, ended$/s)
  assert.deepEqual(engine.requests[0]?.req.headersDistinct['x-method'], ['a', 'b'])
})

test('a rejected upgrade ends the connection, and closing the API ends an accepted one', async () => {
  await using engine = await startEngine()
  await using server = await startApi({ engine: dockerAt(engine.socketPath) })
  const rejected = await rawRequest(server.socketPath, upgradeOf('/containers/missing/attach'))
  assert.match(rejected, /^HTTP\/1\.1 404 .*connection: close\r\n\r\nmissing$/s)
  const accepted = rawRequest(server.socketPath, upgradeOf('/containers/a/attach'))
  await waitFor('the engine has received the request', () => engine.requests.length === 1)
  server.api.close()
  await accepted
})

test("merges the engine's info and version with meshd's", async () => {
  await using engine = await startEngine()
  await using server = await startApi({ engine: dockerAt(engine.socketPath) })
  const info = (await server.call('GET', '/info')).text
  assert.match(info, /"Driver":"overlay2".*"LocalNodeState":"active"/)
  assert.doesNotMatch(info, /inactive/)
  const version = (await server.call('GET', '/version')).text
  assert.match(
    version,
    /"Version":"28\.5\.2","ApiVersion":"1\.51".*"Name":"Engine".*"Name":"meshd"/,
  )
})

test('a hung engine does not block ping, info and version', async () => {
  await using engine = await startEngine()
  engine.isHung = true
  const clock: Clock = {
    ...systemClock,
    after: (ms, action) => systemClock.after(ms / 100, action),
  }
  await using server = await startApi({ engine: dockerAt(engine.socketPath), clock })
  assert.equal((await server.call('GET', '/_ping')).text, 'OK')
  assert.match((await server.call('GET', '/version')).text, /meshd/)
  assert.match((await server.call('GET', '/info')).text, /"active".*engine does not respond/)
  assert.equal((await server.call('GET', '/containers/json')).status, 503)
})

const typesIn = (text: string): string[] =>
  [...text.matchAll(/"Type":"(\w+)"/g)].map(([, type]) => type ?? '')

test('merges past events of the engine and the cluster by time, and applies filters', async () => {
  await using engine = await startEngine()
  await using server = await startApi({ engine: dockerAt(engine.socketPath) })
  const startMs = Date.now()
  engine.emit(startMs - 1000)
  await server.call('POST', '/services/create', webSpec)
  const createdMs = Date.now()
  engine.emit(createdMs + 1)
  await waitFor('both events are in the past', () => Date.now() > createdMs + 2)
  const types = async (filters: object, sinceMs = 1000): Promise<string[]> => {
    const range = `since=${sinceMs / 1000}&until=${(createdMs + 2) / 1000}`
    const query = `${range}&filters=${encodeURIComponent(JSON.stringify(filters))}`
    return typesIn((await server.call('GET', `/events?${query}`)).text)
  }
  const both = { type: ['container', 'service'] }
  assert.deepEqual(await types(both), ['container', 'service', 'container'])
  assert.deepEqual(await types(both, startMs - 500), ['service', 'container'])
  assert.deepEqual(await types({ type: ['service'] }), ['service'])
  assert.deepEqual(await types({ container: ['a'] }), ['container', 'container'])
  server.mesh.fault = new MeshError({ code: 'raft/no-leader', unreachable: [] })
  assert.deepEqual(await types(both), ['container', 'service', 'container'])
  server.mesh.role = 'worker'
  assert.deepEqual(await types({}), ['container', 'container'])
})

test('streams live events of both sources, across a restart of the engine', async () => {
  await using engine = await startEngine()
  await using server = await startApi({ engine: dockerAt(engine.socketPath) })
  let text = ''
  const stream = await open(
    server.socketPath,
    'GET',
    '/events?filters={"type":["container","service"]}',
  )
  stream.on('data', (chunk: Buffer) => (text += chunk.toString()))
  const received = (count: number) =>
    waitFor('the event arrives', () => typesIn(text).length >= count)
  engine.emit(Date.now() + 1)
  await received(1)
  engine.server.closeAllConnections()
  await server.call('POST', '/services/create', webSpec)
  await received(2)
  engine.emit(Date.now() + 2)
  await received(3)
  assert.deepEqual(typesIn(text), ['container', 'service', 'container'])
})

test('forwards a request for an explanation to the leader', async () => {
  await using leader = await startApi()
  leader.mesh.pendingServices.set('web', 'no suitable node')
  const Placement = { Constraints: ['node.role==worker'] }
  const spec = { ...webSpec, TaskTemplate: { ...webSpec.TaskTemplate, Placement } }
  const { ID } = (await leader.call('POST', '/services/create', spec)).json as { ID: string }
  const relay = createServer((req, res) => {
    leader.api.request({ kind: 'peer', node: leader.mesh.self }, req, res)
  })
  await using cleanup = new AsyncDisposableStack()
  cleanup.defer(() => new Promise((resolve) => relay.close(() => resolve())))
  cleanup.defer(() => relay.closeAllConnections())
  await new Promise<void>((resolve) => relay.listen(0, '127.0.0.1', resolve))
  const agent = new Agent()
  const target = `http://127.0.0.1:${(relay.address() as AddressInfo).port}`
  await using follower = await startApi({ dialApi: () => ({ target, agent }) })
  follower.mesh.putService(ID, { Name: 'web', TaskTemplate: webSpec.TaskTemplate })
  follower.mesh.leaderId = follower.mesh.nodeIds[1] ?? null
  const { status, json, text } = await follower.call('GET', '/services/web/explanation')
  assert.equal(status, 200, text)
  const { Lines, Hint } = json as { Lines: string[]; Hint: string }
  assert.match(Lines.join(), /node\.role==worker/)
  assert.notEqual(Hint, '')
})

test('a locked manager still passes calls and upgrades to its engine', async (t) => {
  await using fake = await startEngine()
  const engine = new LocalEngine(fake.socketPath, systemClock)
  const server = createServer(
    inactiveApi({ ...lockedNode(() => false), runtime: 'docker', engine }),
  )
  const socketPath = `${fake.socketPath}.locked`
  await once(
    server
      .on('upgrade', inactiveUpgrade({ ...lockedNode(() => false), engine }))
      .listen(socketPath),
    'listening',
  )
  t.after(() => server.close())
  const get = (path: string) => callApi(socketPath, { method: 'GET', path })
  assert.equal((await get('/containers/json')).status, 200)
  assert.match((await get('/info')).text, /overlay2.*"locked"/)
  assert.equal((await get('/services')).status, 503)
  for (const path of ['/containers/prune', '/v1.41/volumes/prune']) {
    assert.equal((await callApi(socketPath, { method: 'POST', path })).status, 503, path)
  }
  assert.match(
    await rawRequest(socketPath, upgradeOf('/containers/missing/attach')),
    /^HTTP\/1\.1 404 /,
  )
})
