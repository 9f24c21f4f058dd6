// The checks, limits and shutdown of client connections. Each limit is lowered, so inputs are small.
import assert from 'node:assert/strict'
import { once } from 'node:events'
import type { IncomingMessage, ServerResponse } from 'node:http'
import { createServer } from 'node:net'
import { describe, test, type TestContext } from 'node:test'
import { ChunkQueue } from '#ingress/http/h2/chunk-queue.ts'
import { errorCodes, frameFlags, frameTypes, maxInt31, settingIds } from '#ingress/http/h2/frame.ts'
import type { Http2Limits } from '#ingress/http/h2/limits.ts'
import type { IngressOptions } from '#model/labels/ingress-options.ts'
import { eventually } from '#test/support/eventually.ts'
import { testCapacity } from '../../test-load.ts'
import { Http2Fixture, send } from './h2-fixture.ts'
import {
  dataFrame,
  frame,
  headersFrame,
  literals,
  RawHttp2Peer,
  requestFields,
  settingsFrame,
  uint32,
  type FieldPairs,
} from './raw-peer.ts'

interface Site {
  readonly fixture: Http2Fixture
  readonly client: RawHttp2Peer
  /** The requests that the task has received completely. */
  readonly requests: IncomingMessage[]
  /** The responses to `/hold`, which the task has not sent. */
  readonly held: ServerResponse[]
}

async function open(
  t: TestContext,
  limits: Partial<Http2Limits> = {},
  options: Partial<IngressOptions> = {},
): Promise<Site> {
  const fixture = await Http2Fixture.open(t, limits)
  const requests: IncomingMessage[] = []
  const held: ServerResponse[] = []
  const task = await fixture.task('http', (request, response) => {
    if (request.url === '/hold') return void held.push(response)
    if (request.url === '/early') return void response.end('early')
    request.resume().on('end', () => {
      requests.push(request)
      response.end('0123456789')
    })
  })
  fixture.route({ a: task }, { options })
  return { fixture, client: new RawHttp2Peer(fixture.listener.client(), 'client'), requests, held }
}

const get = (...fields: FieldPairs): FieldPairs => [...requestFields(), ...fields]
const post = (...fields: FieldPairs): FieldPairs => [...requestFields('POST'), ...fields]
const hold = requestFields('GET', '/hold')
const replace = (name: string, value: string): FieldPairs =>
  requestFields().map((pair) => (pair[0] === name ? [name, value] : pair))
const cancel = (id: number): Buffer => frame(frameTypes.rstStream, 0, id, uint32(errorCodes.cancel))
const malformed = `reset ${errorCodes.protocolError}`
const repeat = (count: number, build: (streamId: number) => Buffer[]): Buffer[] =>
  Array.from({ length: count }, (_, at) => build(2 * at + 1)).flat()

describe('request checks', () => {
  const cases: readonly (readonly [string, FieldPairs, string])[] = [
    ['a line break in a value', get(['x-a', 'b\r\nx-b: c']), malformed],
    ['a line break in the path', replace(':path', '/\r\n'), malformed],
    ['NUL in a value', get(['x-a', '\0']), malformed],
    ['a colon in a name', get(['x-a: b', 'c']), malformed],
    ['an empty name', get(['', 'c']), malformed],
    ['an upper-case name', get(['X-A', 'b']), malformed],
    ['transfer-encoding', get(['transfer-encoding', 'chunked']), malformed],
    ['connection', get(['connection', 'close']), malformed],
    ['te other than trailers', get(['te', 'gzip']), malformed],
    ['a second path', get([':path', '/b']), malformed],
    ['a pseudo-header after a field', [['x-a', 'b'], ...requestFields()], malformed],
    ['a missing method', requestFields().slice(1), malformed],
    ['an absolute path', replace(':path', 'http://b.test/'), malformed],
    ['a host that is not the authority', get(['host', 'b.test']), malformed],
    ['a length without a body', get(['content-length', '1']), malformed],
    ['a space in the path', replace(':path', '/a b'), '400'],
    ['a space in the method', replace(':method', 'GET /a'), '400'],
    ['a lower-case method', replace(':method', 'get'), '400'],
    ['user information in the authority', replace(':authority', 'u@a.test'), '400'],
    ['no authority', requestFields().toSpliced(2, 1), '400'],
    ['two lengths', get(['content-length', '0'], ['content-length', '0']), '400'],
    ['a signed length', get(['content-length', '+0']), '400'],
    ['an unknown expectation', get(['expect', 'x']), '417'],
    ['too many fields', get(...Array.from({ length: 130 }, () => ['a', 'b'] as const)), '431'],
  ]

  test('rejects invalid heads without the task, and keeps the connection', async (t) => {
    const { client, requests } = await open(t)
    for (const [at, [name, fields, expected]] of cases.entries()) {
      client.send(headersFrame(2 * at + 1, fields))
      assert.equal(await client.outcome(2 * at + 1), expected, name)
    }
    client.send(headersFrame(99, get(['host', 'A.test'])))
    assert.equal(await client.outcome(99), '200')
    assert.equal(requests.length, 1)
  })

  test('resets a stream whose DATA or trailers contradict its head', async (t) => {
    const { client, requests } = await open(t)
    client.send(
      ...[headersFrame(1, post(['content-length', '3']), false), dataFrame(1, 'four')],
      ...[headersFrame(3, post(['content-length', '3']), false), dataFrame(3, 'ab')],
      ...[headersFrame(5, post(), false), headersFrame(5, [['content-length', '1']])],
      ...[headersFrame(7, post(), false), dataFrame(7, 'ab', false), headersFrame(7, [['a', 'b']])],
    )
    const outcomes = await Promise.all([1, 3, 5, 7].map((id) => client.outcome(id)))
    assert.deepEqual(outcomes, [malformed, malformed, malformed, '200'])
    assert.equal(requests.length, 1)
  })

  test('joins cookies, and gives an empty POST a length', async (t) => {
    const { client, requests } = await open(t)
    client.send(headersFrame(1, post(['cookie', 'a=1'], ['x-a', 'b'], ['cookie', 'b=2'])))
    await client.outcome(1)
    const { cookie, 'x-a': other, 'content-length': length } = requests[0]?.headersDistinct ?? {}
    assert.deepEqual([cookie, other, length], [['a=1; b=2'], ['b'], ['0']])
  })

  test('applies max-body-size to a body of unknown length', async (t) => {
    const { client, requests } = await open(t, {}, { maxBodyBytes: 3 })
    client.send(headersFrame(1, post(), false), dataFrame(1, 'four'))
    assert.equal(await client.outcome(1), '413')
    client.send(headersFrame(3, get()))
    assert.equal(await client.outcome(3), '200')
    assert.equal(requests.length, 1)
  })

  test('does not send the reset of an upload together with its early response', async (t) => {
    const { client } = await open(t, {}, { maxBodyBytes: 10 })
    // The answer to this PING follows the response, which the proxy writes at once.
    const ping = frame(frameTypes.ping, 0, 0, Buffer.alloc(8))
    const tooLarge = post(['content-length', '11'])
    client.send(headersFrame(1, tooLarge, false), ping)
    await client.received(frameTypes.rstStream, 1)
    const types = client.frames.map(({ type }) => type)
    assert.equal(await client.outcome(1), '413')
    assert.deepEqual(types.slice(-2), [frameTypes.ping, frameTypes.rstStream])
  })

  test('sends that reset also if the client then ends its upload', async (t) => {
    const { client } = await open(t, {}, { maxBodyBytes: 10 })
    client.send(headersFrame(1, post(['content-length', '11']), false), dataFrame(1, 'short'))
    const reset = await client.received(frameTypes.rstStream, 1)
    assert.deepEqual([await client.outcome(1), reset.payload.readUInt32BE()], ['413', 0])
  })

  test('stops an upload after an early response, and ignores its frames in transit', async (t) => {
    const { client } = await open(t)
    client.send(headersFrame(1, requestFields('POST', '/early'), false))
    const reset = await client.received(frameTypes.rstStream, 1)
    assert.deepEqual([client.dataOf(1), reset.payload.readUInt32BE()], ['early', 0])
    client.send(dataFrame(1, 'late', false), headersFrame(1, [['a', 'b']]), headersFrame(3, get()))
    assert.equal(await client.outcome(3), '200')
    assert.equal(client.all(frameTypes.rstStream, 1).length, 1)
  })
})

describe('limits', () => {
  const few = { burst: 5, perSecond: 0 }
  const unfinished = frame(frameTypes.headers, 0, 1, literals(get()))
  const upload = headersFrame(1, hold, false)
  const control = [{ controlFrames: few }, 'too many control frames'] as const
  const resets = [{ resets: few }, 'too many streams were reset'] as const
  const floods: readonly (readonly [string, Partial<Http2Limits>, string, Buffer[]])[] = [
    ['cancelled streams', ...resets, repeat(6, (id) => [headersFrame(id, hold), cancel(id)])],
    [
      'streams that the proxy must reset',
      ...resets,
      repeat(6, (id) => [headersFrame(id, hold), dataFrame(id, 'x')]),
    ],
    ['malformed requests', ...resets, repeat(6, (id) => [headersFrame(id, get(['A', 'b']))])],
    ['PING frames', ...control, repeat(6, () => [frame(frameTypes.ping, 0, 0, Buffer.alloc(8))])],
    ['SETTINGS frames', ...control, repeat(6, () => [frame(frameTypes.settings, 0, 0)])],
    [
      'PRIORITY frames',
      ...control,
      repeat(6, (id) => [frame(frameTypes.priority, 0, id, Buffer.alloc(5))]),
    ],
    [
      'WINDOW_UPDATE frames',
      ...control,
      repeat(6, () => [frame(frameTypes.windowUpdate, 0, 0, uint32(1))]),
    ],
    ['unknown frames', ...control, repeat(6, () => [frame(0x77, 0, 0)])],
    ['empty DATA frames', ...control, [upload, ...repeat(6, () => [dataFrame(1, '', false)])]],
    [
      'CONTINUATION frames',
      { maxContinuationFrames: 2 },
      'too many CONTINUATION frames',
      [unfinished, ...repeat(3, () => [frame(frameTypes.continuation, 0, 1)])],
    ],
    [
      'bytes in a header block',
      { maxHeaderBlockBytes: 100 },
      'a header block is too large',
      [unfinished, frame(frameTypes.continuation, 0, 1, Buffer.alloc(60))],
    ],
  ]

  for (const [name, limits, reason, frames] of floods) {
    test(`ends a connection with too many ${name}, and no other`, async (t) => {
      const { fixture, client } = await open(t, limits)
      const other = fixture.connect()
      client.send(...frames)
      const goAway = await client.goAway()
      assert.deepEqual([goAway.code, goAway.reason], [errorCodes.enhanceYourCalm, reason])
      assert.equal(String((await send(other)).body), '0123456789')
      await eventually(() => assert.ok(client.isEnded))
      const inFlight = fixture.listener.manager.counts().http.map((count) => count.inFlight)
      assert.equal(Math.max(...inFlight), 0)
    })
  }

  test('allows resets and PING in proportion to completed requests', async (t) => {
    const { client } = await open(t, { resets: few, controlFrames: few })
    for (let id = 1; id < 60; id += 6) {
      client.send(
        headersFrame(id, hold),
        cancel(id),
        headersFrame(id + 2, get()),
        headersFrame(id + 4, get()),
      )
      await Promise.all([client.outcome(id + 2), client.outcome(id + 4)])
      await client.roundTrip()
    }
    assert.deepEqual(client.all(frameTypes.goAway), [])
  })

  test('does not allow more SETTINGS frames after completed requests', async (t) => {
    const { client } = await open(t, { settingsFrames: few })
    for (let id = 1; id < 20; id += 2) {
      client.send(headersFrame(id, get()))
      assert.equal(await client.outcome(id), '200')
    }

    // The preface has used one of the five frames.
    client.send(...repeat(4, () => [frame(frameTypes.settings, 0, 0)]), headersFrame(21, get()))
    assert.equal(await client.outcome(21), '200')
    client.send(frame(frameTypes.settings, 0, 0))
    const { code, reason } = await client.goAway()
    assert.deepEqual([code, reason], [errorCodes.enhanceYourCalm, 'too many SETTINGS frames'])
  })

  test('refuses streams beyond the announced number', async (t) => {
    const { client } = await open(t, { maxConcurrentStreams: 2 })
    client.send(...repeat(3, (id) => [headersFrame(id, hold)]), cancel(1), headersFrame(7, get()))
    assert.equal(await client.outcome(5), `reset ${errorCodes.refusedStream}`)
    assert.equal(await client.outcome(7), '200')
  })

  test('answers 431 to a block that expands beyond max-header-size, and keeps its table', async (t) => {
    const { client, requests } = await open(t, {}, { maxHeadBytes: 1024 })
    const indexed = literals([['x-a', 'v'.repeat(100)]]).fill(0x40, 0, 1)
    const flags = frameFlags.endHeaders | frameFlags.endStream
    const request = (id: number, ...parts: Buffer[]): Buffer =>
      frame(frameTypes.headers, flags, id, Buffer.concat([literals(get()), ...parts]))
    const newest = 0x80 | 62
    const added = literals([['x-b', 'late']]).fill(0x40, 0, 1)
    client.send(request(1, indexed, Buffer.alloc(12, newest), added), request(3, Buffer.of(newest)))
    assert.deepEqual([await client.outcome(1), await client.outcome(3)], ['431', '200'])
    assert.equal(requests[0]?.headers['x-b'], 'late')
  })

  test('serves other work between the requests of one read', async (t) => {
    const { fixture, client } = await open(t, { maxHeaderBlocksPerIteration: 2 })
    const { loop, manager } = fixture.listener
    const { context } = manager
    const next = context.nextRequestNumber.bind(context)
    const batches: number[] = []
    let started = 0
    t.mock.method(context, 'nextRequestNumber', () => {
      if (started++ === 0) loop.defer(() => batches.push(started))
      return next()
    })
    client.send(...repeat(7, (id) => [headersFrame(id, get())]))
    assert.equal(await client.outcome(13), '200')
    assert.ok(batches.length === 1 && batches.every((count) => count <= 2))
  })

  test('resets a stream whose window stays closed, although the client sends PING', async (t) => {
    const { client, held } = await open(t, {}, { bodyTimeoutMs: 200 })
    client.send(
      settingsFrame(settingIds.initialWindowSize, 4),
      headersFrame(1, get()),
      headersFrame(3, hold),
    )
    const response = await eventually(() => held[0] ?? assert.fail())
    response.write('0123456789')
    for (const id of [1, 3]) {
      await eventually(async () => {
        await client.roundTrip()
        assert.equal(client.all(frameTypes.rstStream, id).length, 1)
      })
      assert.equal(client.dataOf(id), '0123')
    }
    await eventually(() => assert.ok(response.destroyed))
  })

  test('resets further blocked streams while all streams hold too much', async (t) => {
    const { client } = await open(t, { blockedStreams: { thresholdBytes: 15, max: 1 } })
    client.send(settingsFrame(settingIds.initialWindowSize, 4))
    for (const id of [1, 3]) {
      client.send(headersFrame(id, get()))
      await eventually(() => assert.equal(client.dataOf(id), '0123'))
    }
    client.send(headersFrame(5, get()))
    await eventually(() => assert.equal(client.all(frameTypes.rstStream, 5).length, 1))
    client.send(settingsFrame(settingIds.initialWindowSize, 100))
    for (const id of [1, 3]) await eventually(() => assert.equal(client.dataOf(id), '0123456789'))
    assert.equal(ChunkQueue.totalBytes, 0)
  })

  test('sends as much as each change of the window allows', async (t) => {
    const { client } = await open(t)
    client.send(settingsFrame(settingIds.initialWindowSize, 2), headersFrame(1, get()))
    await eventually(() => assert.equal(client.dataOf(1), '01'))
    client.send(
      settingsFrame(settingIds.initialWindowSize, 0),
      frame(frameTypes.windowUpdate, 0, 1, uint32(3)),
    )
    await eventually(() => assert.equal(client.dataOf(1), '012'))
    client.send(settingsFrame(settingIds.initialWindowSize, 100))
    await eventually(() => assert.equal(client.dataOf(1), '0123456789'))
    assert.equal(client.all(frameTypes.data, 1).at(-1)?.flags, frameFlags.endStream)
  })

  test('ends a connection that sends more than its window', async (t) => {
    const { fixture, client } = await open(t, { connectionWindowBytes: 65_535 })
    // This task never opens its own window, so the proxy soon stops returning credit.
    fixture.route({ silent: await fixture.listen(createServer()) }, { scheme: 'h2c' })
    fixture.listener.manager.context.deps.load.setCapacity({ ...testCapacity, windowBytes: 0 })
    const data = dataFrame(1, 'x'.repeat(16_384), false)
    client.send(upload, ...repeat(20, () => [data]))
    assert.equal((await client.goAway()).code, errorCodes.flowControlError)
  })
})

describe('timeouts and shutdown', () => {
  test('answers 408 to a stalled body', async (t) => {
    const { client } = await open(t, {}, { bodyTimeoutMs: 100 })
    client.send(headersFrame(1, post(), false))
    assert.equal(await client.outcome(1), '408')
  })

  test('answers 504 to a slow task', async (t) => {
    const { client } = await open(t, {}, { responseTimeoutMs: 100 })
    client.send(headersFrame(1, hold))
    assert.equal(await client.outcome(1), '504')
  })

  test('closes a connection whose first header block stays incomplete', async (t) => {
    const { client } = await open(t, {}, { headTimeoutMs: 100 })
    client.send(frame(frameTypes.headers, 0, 1, literals(get())))
    assert.equal((await client.goAway()).code, errorCodes.noError)
    client.send(frame(frameTypes.ping, frameFlags.ack, 0, Buffer.alloc(8)))
    await eventually(() => assert.ok(client.isEnded))
  })

  test('closes an idle connection', async (t) => {
    const { fixture } = await open(t, {}, { keepAliveTimeoutMs: 100 })
    const session = fixture.connect()
    await send(session)
    await eventually(() => assert.ok(session.destroyed))
  })

  test('drains with two GOAWAY frames, and serves the requests in transit', async (t) => {
    const { fixture, client, held } = await open(t)
    client.send(headersFrame(1, hold))
    const response = await eventually(() => held[0] ?? assert.fail())
    // Time stands still, so that the second GOAWAY waits for the PING however slow the test is.
    const { context } = fixture.listener.manager
    const nowMs = context.nowMs()
    t.mock.method(context, 'nowMs', () => nowMs)
    fixture.listener.manager.drain()
    client.send(headersFrame(3, get()))
    assert.deepEqual(await client.goAway(), { lastStreamId: maxInt31, code: 0, reason: '' })
    const { payload } = await client.received(frameTypes.ping)
    client.send(frame(frameTypes.ping, frameFlags.ack, 0, payload), headersFrame(5, get()))
    assert.deepEqual(await client.goAway(1), { lastStreamId: 3, code: 0, reason: '' })
    assert.equal(await client.outcome(3), '200')
    assert.equal(await client.outcome(5), `reset ${errorCodes.refusedStream}`)
    assert.ok(!client.isEnded)
    response.end('last')
    await eventually(() => assert.ok(client.isEnded))
    assert.equal(client.dataOf(1), 'last')
    client.socket.end()
    await eventually(() => assert.equal(fixture.listener.manager.openConnections, 0))
  })
})

test('in a handover, a new connection gets GOAWAY only with its first request', async (t) => {
  const { fixture } = await open(t)
  fixture.listener.manager.drain({ keepsIdle: true })
  const session = fixture.connect()
  await once(session, 'localSettings')
  assert.equal(session.closed, false)

  assert.equal((await send(session)).headers[':status'], 200)
  assert.equal(session.closed, true)
})
