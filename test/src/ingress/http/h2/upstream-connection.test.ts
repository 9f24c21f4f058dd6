import assert from 'node:assert/strict'
import { once } from 'node:events'
import {
  createServer as createHttp2Server,
  type ServerHttp2Session,
  type ServerHttp2Stream,
} from 'node:http2'
import { createServer } from 'node:net'
import { test } from 'node:test'
import { errorCodes, frameFlags, frameTypes } from '#ingress/http/h2/frame.ts'
import { eventually } from '#test/support/eventually.ts'
import { Http2Fixture, replyOf, send } from './h2-fixture.ts'
import {
  dataFrame,
  frame,
  headersFrame,
  RawHttp2Peer,
  requestFields,
  uint32,
  type FieldPairs,
} from './raw-peer.ts'

const h2c = { scheme: 'h2c' } as const
const ok: FieldPairs = [[':status', '200']]
const reset = (id: number, code: number): Buffer => frame(frameTypes.rstStream, 0, id, uint32(code))

/** Routes to a task that answers each complete request with the frames that `respond` returns. */
async function routeToRawTask(
  fixture: Http2Fixture,
  respond: (streamId: number, body: string) => Buffer[],
): Promise<void> {
  const server = createServer((socket) => {
    const peer: RawHttp2Peer = new RawHttp2Peer(socket, 'server', ({ type, flags, streamId }) => {
      const isEnd = type <= frameTypes.headers && (flags & frameFlags.endStream) !== 0
      if (isEnd) peer.send(...respond(streamId, peer.dataOf(streamId)))
    })
  })
  fixture.route({ a: await fixture.listen(server) }, h2c)
}

/** Starts a task that echoes bodies, except that it never answers `/hold`. */
async function echoTask(fixture: Http2Fixture, maxConcurrentStreams = 100) {
  const sessions: ServerHttp2Session[] = []
  const server = createHttp2Server({ settings: { maxConcurrentStreams } }, (request, response) => {
    if (request.url !== '/hold') request.pipe(response)
  })
  server.on('session', (session) => sessions.push(session))
  return { server, sessions, address: await fixture.listen(server) }
}

test('sends a burst of requests from several clients over one connection', async (t) => {
  const fixture = await Http2Fixture.open(t)
  const { address, sessions } = await echoTask(fixture)
  fixture.route({ a: address }, h2c)
  const clients = [fixture.connect(), fixture.connect()]
  const bodies = Array.from({ length: 20 }, (_, at) => `body ${at}`)
  const replies = clients.flatMap((client) => bodies.map((body) => send(client, {}, body)))
  const echoed = (await Promise.all(replies)).map(({ body }) => String(body))
  assert.deepEqual(echoed, [...bodies, ...bodies])
  assert.equal(sessions.length, 1)
})

test('keeps a dial for the other requests when the first one is cancelled', async (t) => {
  const fixture = await Http2Fixture.open(t)
  const { address, sessions } = await echoTask(fixture)
  fixture.route({ a: address }, h2c)
  const client = new RawHttp2Peer(fixture.listener.client(), 'client')
  const requests = [1, 3].map((id) => headersFrame(id, requestFields()))
  client.send(...requests, reset(1, errorCodes.cancel))
  assert.deepEqual([await client.outcome(3), sessions.length], ['200', 1])
})

test('moves all requests that wait for a failed dial to another task', async (t) => {
  const fixture = await Http2Fixture.open(t)
  const { address } = await echoTask(fixture)
  fixture.route({ a: address, dead: '127.0.0.1:1' }, h2c)
  const client = fixture.connect()
  const replies = await Promise.all(Array.from({ length: 20 }, () => send(client, {}, 'body')))
  assert.ok(replies.every(({ body }) => String(body) === 'body'))
})

test('serves a burst although the task allows one stream at a time', async (t) => {
  const fixture = await Http2Fixture.open(t)
  fixture.route({ a: (await echoTask(fixture, 1)).address }, h2c)
  const client = fixture.connect()
  const replies = await Promise.all(Array.from({ length: 10 }, () => send(client, {}, 'body')))
  assert.ok(replies.every(({ body }) => String(body) === 'body'))
})

test("opens another connection at the task's limit on streams", async (t) => {
  const fixture = await Http2Fixture.open(t)
  const { address, sessions, server } = await echoTask(fixture, 1)
  fixture.route({ a: address }, h2c)
  const client = fixture.connect()
  await send(client)
  client.request({ ':path': '/hold' }).on('error', () => {})
  await once(server, 'request')
  assert.equal(String((await send(client, {}, 'second')).body), 'second')
  assert.equal(sessions.length, 2)
})

test('replaces a connection on which many streams were cancelled', async (t) => {
  const fixture = await Http2Fixture.open(t)
  const { address, sessions, server } = await echoTask(fixture)
  fixture.route({ a: address }, h2c)
  const client = fixture.connect()
  for (let count = 0; count < 100; count++) {
    const stream = client.request({ ':path': '/hold' }).on('error', () => {})
    await once(server, 'request')
    stream.close(errorCodes.cancel)
  }
  await eventually(() => assert.ok(sessions[0]?.destroyed))
  assert.equal((await send(client)).headers[':status'], 200)
})

const refusals = {
  REFUSED_STREAM: (id: number) => reset(id, errorCodes.refusedStream),
  GOAWAY: (id: number) => frame(frameTypes.goAway, 0, 0, uint32(id - 2, errorCodes.noError)),
}
for (const [name, refuse] of Object.entries(refusals)) {
  test(`sends a POST again after ${name}`, async (t) => {
    const fixture = await Http2Fixture.open(t)
    const bodies: string[] = []
    await routeToRawTask(fixture, (id, body) =>
      bodies.push(body) === 2 ? [refuse(id)] : [headersFrame(id, ok, false), dataFrame(id, body)],
    )
    const client = fixture.connect()
    await send(client, {}, 'first')
    assert.equal(String((await send(client, {}, 'second')).body), 'second')
    assert.deepEqual(bodies, ['first', 'second', 'second'])
  })
}

test('does not send a POST again that the task may have processed', async (t) => {
  const fixture = await Http2Fixture.open(t)
  let requests = 0
  await routeToRawTask(fixture, (id) =>
    ++requests === 2 ? [reset(id, errorCodes.internalError)] : [headersFrame(id, ok)],
  )
  const client = fixture.connect()
  await send(client)
  assert.equal((await send(client, {}, 'once')).headers[':status'], 502)
  assert.equal(requests, 2)
})

test('answers 502 to a malformed response', async (t) => {
  const fixture = await Http2Fixture.open(t)
  const responses: ((id: number) => Buffer)[] = [
    (id) => headersFrame(id, [['x-a', 'no status']]),
    (id) => headersFrame(id, [[':status', '200 OK']]),
    (id) => headersFrame(id, [[':status', '101']], false),
    (id) => headersFrame(id, [[':status', '103']]),
    (id) => headersFrame(id, [...ok, ['x-a', 'b\r\nx-b: c']]),
    (id) => headersFrame(id, [...ok, ['content-length', '5']]),
    (id) => dataFrame(id, 'no head'),
    () => Buffer.from('HTTP/1.1 400 Bad Request\r\n\r\n'),
  ]
  const client = fixture.connect()
  for (const respond of responses) {
    fixture.route({})
    await routeToRawTask(fixture, (id) => [respond(id)])
    const { body } = await send(client)
    assert.match(String(body), /^502 .* invalid response/, respond.toString())
  }
})

test('drops the fields of a response that HTTP/2 does not allow', async (t) => {
  const fixture = await Http2Fixture.open(t)
  const head: FieldPairs = [...ok, ['transfer-encoding', 'chunked'], ['connection', 'close']]
  await routeToRawTask(fixture, (id) => [headersFrame(id, head, false), dataFrame(id, 'ok')])
  assert.equal(String((await send(fixture.connect())).body), 'ok')
})

test('resets the client if the body does not have the declared length', async (t) => {
  const fixture = await Http2Fixture.open(t)
  const head: FieldPairs = [...ok, ['content-length', '5']]
  await routeToRawTask(fixture, (id, body) => [headersFrame(id, head, false), dataFrame(id, body)])
  const client = fixture.connect()
  assert.equal(String((await send(client, {}, 'exact')).body), 'exact')
  await assert.rejects(send(client, {}, 'four'))
  await assert.rejects(send(client, {}, 'too long'))
})

test('delivers a complete response although the task stops the upload', async (t) => {
  const fixture = await Http2Fixture.open(t)
  const server = createHttp2Server().on('stream', (stream: ServerHttp2Stream) => {
    stream.respond({ ':status': 403 })
    stream.end('no', () => stream.close())
  })
  fixture.route({ a: await fixture.listen(server) }, h2c)
  const upload = fixture.connect().request({ ':method': 'POST' })
  const response = once(upload, 'response')
  assert.equal(String(await once(upload, 'data')), 'no')
  assert.equal(((await response)[0] as Record<string, unknown>)[':status'], 403)
})

test('fails no request while tasks are replaced, and closes the connections to old ones', async (t) => {
  const fixture = await Http2Fixture.open(t)
  let task = await echoTask(fixture)
  fixture.route({ 'task-0': task.address }, h2c)
  const client = fixture.connect()
  let isUpdating = true
  let completed = 0
  const load = Array.from({ length: 8 }, async (_, worker) => {
    while (isUpdating) {
      const body = `request ${completed++} of ${worker}`
      const stream = client.request({ ':method': 'POST' })
      stream.end(body)
      assert.equal(String((await replyOf(stream)).body), body)
    }
  })
  const progress = (): Promise<void> => {
    const target = completed + 30
    return Promise.race([eventually(() => assert.ok(completed > target), undefined, 1), ...load])
  }
  for (let round = 1; round <= 4; round++) {
    const old = task
    task = await echoTask(fixture)
    const next = { [`task-${round}`]: task.address }
    fixture.route({ [`task-${round - 1}`]: old.address, ...next }, h2c)
    await progress()
    // Every second task sends GOAWAY while it is still in the table.
    if (round % 2 === 0) for (const session of old.sessions) session.close()
    await progress()
    fixture.route(next, h2c)
    await eventually(() => assert.ok(old.sessions.every((session) => session.destroyed)))
  }
  isUpdating = false
  await Promise.all(load)
})
