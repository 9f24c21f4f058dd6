// What a canary counts for each way in which a request can end.
import assert from 'node:assert/strict'
import { once } from 'node:events'
import type { RequestListener, ServerResponse } from 'node:http'
import { connect } from 'node:net'
import { describe, test, type TestContext } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { listSingleClients, outcomesOf } from '#manager/traffic/canary-outcomes.ts'
import { giveUpGapMs } from '#model/stats/client-left.ts'
import { clientGroupOf, clientRowOf } from '#model/traffic/client-groups.ts'
import { compareFigures, toVersionFigures } from '#model/traffic/figures.ts'
import { eventually } from '#test/support/eventually.ts'
import { Http2Fixture, send } from './h2/h2-fixture.ts'
import { host } from './test-listener.ts'

async function open(t: TestContext, isHttp2: boolean, task: RequestListener, isH2c = false) {
  const fixture = await Http2Fixture.open(t, isHttp2 ? {} : null)
  const scheme = isH2c ? 'h2c' : 'http'
  const received = Promise.withResolvers<void>()
  const address = await fixture.task(scheme, (request, response) => {
    received.resolve()
    task(request, response)
  })
  fixture.route({ a: address }, { scheme, canaryId: 'svc/1' })
  const count = () => fixture.listener.routes.controlStats.counts().versions?.[1] ?? assert.fail()
  const expect = (pattern: RegExp) =>
    eventually(() => {
      const figures = toVersionFigures(count())
      assert.match(compareFigures(figures, figures), pattern)
    }, 10_000)
  /** Resolves once the task has the request, with a function that abandons it. */
  async function request(head = 'GET / HTTP/1.1'): Promise<() => void> {
    const client = isHttp2
      ? fixture.connect().request()
      : connect(fixture.listener.port, host).setNoDelay()
    client.on('error', () => {}).resume()
    if (!isHttp2) client.write(`${head}\r\nHost: a.test\r\n\r\n`)
    t.after(() => client.destroy())
    await received.promise
    return () => client.destroy()
  }
  return { fixture, count, expect, request }
}

const silent = /^new: 1 request, 100% without a response;/
const served = /^new: 1 request, 0% errors, p90/
const unfinished = /^new: 1 request, 100% unfinished, p90/
const failed = /^new: 1 request, 100% errors;/

const withPart =
  (headers: Record<string, string>, then: 'waits' | 'breaks'): RequestListener =>
  (_request, response) =>
    response.writeHead(200, headers).write('part', () => then === 'breaks' && response.destroy())

const resetsPosts: RequestListener = ({ method }, response) =>
  method === 'GET' ? response.end() : response.destroy(new Error('failed'))

const trickles: RequestListener = (_request, response) => {
  response.writeHead(200, { 'content-length': '100000' })
  const timer = setInterval(() => response.write('x'), 100)
  response.on('close', () => clearInterval(timer))
}

const events = { 'content-type': 'text/event-stream' }

const cases: readonly (readonly [string, RequestListener, RegExp])[] = [
  ['no response', () => {}, silent],
  ['a body that never ends', withPart({ 'content-length': '9' }, 'waits'), silent],
  ['a broken body', withPart({ 'content-length': '9' }, 'breaks'), failed],
  ['a silent event stream', withPart(events, 'waits'), unfinished],
  ['a body that trickles', trickles, unfinished],
  ['a redirect', (_, it) => it.writeHead(301, { location: '/' }).end(), /100% redirected/],
  ['a 304', (_request, response) => response.writeHead(304).end(), served],
  ['a broken event stream', withPart(events, 'breaks'), failed],
  ['a 404', (_request, response) => response.writeHead(404).end(), /1 request, 100% with 4xx/],
]

describe('the outcomes of a canary', { concurrency: true }, () => {
  for (const isHttp2 of [false, true]) {
    const version = isHttp2 ? 'HTTP/2' : 'HTTP/1.1'

    for (const [name, task, pattern] of cases) {
      test(`${version}: ${name}`, async (t) => {
        const { request, expect } = await open(t, isHttp2, task)
        await request()
        await expect(pattern)
      })
    }

    test(`${version}: a late response replaces the missing one`, async (t) => {
      const waiting: ServerResponse[] = []
      const { request, expect } = await open(t, isHttp2, (_, it) => waiting.push(it))
      await request()
      await expect(silent)
      waiting[0]?.end()
      await expect(served)
    })

    for (const end of ['its task', 'its client']) {
      test(`${version}: an event stream without a byte is ended by ${end}`, async (t) => {
        const waiting: ServerResponse[] = []
        const { request, expect, count } = await open(t, isHttp2, (_, response) => {
          response.writeHead(200, events).flushHeaders()
          waiting.push(response)
        })
        const abandon = await request()
        await expect(unfinished)
        if (end === 'its task') waiting[0]?.end('data: 1\n\n')
        else abandon()
        await (end === 'its task'
          ? expect(served)
          : eventually(() => assert.equal(count().empty, 1)))
      })
    }

    test(`${version}: a response after its client has left does not count`, async (t) => {
      const waiting: ServerResponse[] = []
      const opened = await open(t, isHttp2, (_, it) => waiting.push(it))
      const abandon = await opened.request()
      // A client that leaves at once is not counted.
      await sleep(giveUpGapMs + 20)
      abandon()
      const split = opened.fixture.listener.routes.controlStats.ofSplit('svc/1')
      await eventually(() => assert.equal(split.open.size, 0))
      waiting[0]?.end()
      await opened.expect(silent)
    })
  }

  test('a client that does not send its body counts against no task', async (t) => {
    const { request, count, fixture } = await open(t, false, () => {})
    const abandon = await request('POST / HTTP/1.1\r\nContent-Length: 9')
    await sleep(giveUpGapMs + 20)
    abandon()
    const split = fixture.listener.routes.controlStats.ofSplit('svc/1')
    await eventually(() => assert.equal(split.open.size, 0))
    assert.deepEqual([count().requests, count().noResponse], [0, 0])
  })

  test('a stream that the task resets on a shared connection is an error', async (t) => {
    const { fixture, expect } = await open(t, true, resetsPosts, true)
    const session = fixture.connect()
    await send(session)
    await send(session, {}, 'body')
    await expect(/^new: 2 requests, 50% errors/)
  })

  test('a call of gRPC-Web fails by its last frame, and one of gRPC without a status', async (t) => {
    const trailers = '\x80\0\0\0\x10grpc-status:14\r\n'
    const { fixture, expect } = await open(t, true, (_, it) => it.end(trailers, 'latin1'))
    const session = fixture.connect()
    await send(session, { 'content-type': 'application/grpc-web+proto' }, '')
    await send(session, { 'content-type': 'application/grpc', te: 'trailers' }, '')
    await send(session)
    await expect(/^new: 3 requests, 66.7% errors/)
  })

  test("a request counts for its client's address, and apart if a cookie chose the version", async (t) => {
    const { fixture, count } = await open(t, true, (_, response) => response.end())
    const session = fixture.connect()
    await once(session, 'connect')
    for (const cookie of ['mesh-canary=3', 'mesh-canary=4', 'a=b']) await send(session, { cookie })
    const group = clientGroupOf(session.socket.localAddress ?? '')
    const without = (isPinned: boolean) => outcomesOf(count(), [clientRowOf(group, isPinned)])
    assert.deepEqual([without(true).responses, without(false).responses], [1, 2])
  })
})

test('on an internal port, only a request that chose its version can be left out', async (t) => {
  const fixture = await Http2Fixture.open(t, null)
  const address = await fixture.task('http', (_, response) => response.end())
  fixture.route({ a: address }, { canaryId: 'svc/1', isInternal: true })
  for (const cookie of ['mesh-canary=3', 'a=b', 'a=c']) {
    await fetch(fixture.url, { headers: { cookie } })
  }

  const [stable, canary] = fixture.listener.routes.controlStats.counts().versions ?? []
  assert.ok(stable && canary)
  const allClients = listSingleClients({ stable, canary }, false).flat()
  assert.deepEqual([outcomesOf(canary).responses, outcomesOf(canary, allClients).responses], [3, 2])
})
