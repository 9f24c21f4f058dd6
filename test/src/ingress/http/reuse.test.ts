// What connections keep between requests: objects only while they are busy, and never a request's state.
import assert from 'node:assert/strict'
import { once } from 'node:events'
import * as http2 from 'node:http2'
import { text } from 'node:stream/consumers'
import { test, type TestContext } from 'node:test'
import { Http2UpstreamStream } from '#ingress/http/h2/upstream-stream.ts'
import { Exchange } from '#ingress/proxy/exchange.ts'
import { FakeClock } from '#test/support/fakes/fake-clock.ts'
import { Http2Fixture, send } from './h2/h2-fixture.ts'

/** Returns a function that opens no new connection, and sends one request after another. */
function clientOf(fixture: Http2Fixture, version: string): () => Promise<unknown> {
  if (version === 'HTTP/2') {
    const session = fixture.connect()
    return () => send(session)
  }
  const socket = fixture.listener.client()
  return () => {
    socket.write('GET / HTTP/1.1\r\nHost: a.test\r\n\r\n')
    return once(socket, 'data')
  }
}

for (const version of ['HTTP/1.1', 'HTTP/2']) {
  test(`${version}: only a busy connection keeps its exchange`, async (t) => {
    const clock = new FakeClock()
    const fixture = await Http2Fixture.open(t, version === 'HTTP/2' ? {} : null, clock)
    fixture.route({ a: await fixture.task('http', (_, response) => response.end('ok')) })
    const request = clientOf(fixture, version)
    const { mock } = t.mock.method(Exchange.prototype, 'onRequestHead')
    const seen = new Set<unknown>()
    const countNewExchanges = async (requests: number): Promise<number> => {
      const before = seen.size
      for (let sent = 0; sent < requests; sent++) await request()
      for (const call of mock.calls) seen.add(call.this)
      return seen.size - before
    }

    assert.equal(await countNewExchanges(3), 3)
    await countNewExchanges(40)
    assert.equal(await countNewExchanges(10), 0)
    clock.advance(500)
    assert.equal(await countNewExchanges(10), 0, 'a short pause is no rest')
    clock.advance(2500)
    assert.equal(await countNewExchanges(10), 1)
  })
}

/** Starts an h2c task that answers as the path says, and reports what it got in its trailers. */
async function openCalls(t: TestContext): Promise<Http2Fixture> {
  const fixture = await Http2Fixture.open(t)
  const refused = new Set<unknown>()
  const answer = async (stream: http2.ServerHttp2Stream, headers: http2.IncomingHttpHeaders) => {
    const { ':path': path, 'x-call': call } = headers
    stream.on('error', () => {})
    const body = await text(stream)
    if (path === '/refuse' && !refused.has(call)) {
      refused.add(call)
      return stream.close(http2.constants.NGHTTP2_REFUSED_STREAM)
    }
    if (path === '/no-body') return stream.respond({ 'grpc-status': '5' }, { endStream: true })
    if (path === '/hint') stream.additionalHeaders({ ':status': 103 })
    stream.respond({ 'x-user': headers['x-user'] ?? '' }, { waitForTrailers: path !== '/plain' })
    stream.on('wantTrailers', () => stream.sendTrailers({ 'x-call': call }))
    stream.end(body)
  }
  const server = http2
    .createServer()
    .on(
      'stream',
      (stream: http2.ServerHttp2Stream, headers: http2.IncomingHttpHeaders) =>
        void answer(stream, headers),
    )
  fixture.route({ a: await fixture.listen(server) }, { scheme: 'h2c' })
  return fixture
}

test('reused streams and buffers carry nothing from one call to the next', async (t) => {
  const session = (await openCalls(t)).connect()
  const { mock } = t.mock.method(Http2UpstreamStream.prototype, 'sendHead')
  // The lengths of the lists have no common factor, so each kind of call follows many others.
  const paths = ['/', '/no-body', '/refuse', '/plain', '/hint']
  const bodyBytes = [900, 3, 1024, 0, 5000, 1025, 40]
  const users = ['a'.repeat(2000), undefined, 'bob']

  for (let call = 0; call < 140; call++) {
    const path = paths[call % paths.length]
    const user = users[call % users.length]
    const body = `${call % 10}`.repeat(bodyBytes[call % bodyBytes.length] ?? 0)
    const fields = {
      ':path': path,
      te: 'trailers',
      'x-call': call,
      ...(user && { 'x-user': user }),
    }
    const { headers, body: answer, trailers } = await send(session, fields, body)

    const isEmpty = path === '/no-body'
    assert.deepEqual(
      [headers[':status'], headers['x-user'], String(answer), trailers['x-call']],
      [
        200,
        isEmpty ? undefined : (user ?? ''),
        isEmpty ? '' : body,
        isEmpty || path === '/plain' ? undefined : String(call),
      ],
    )
  }
  const streams = new Set(mock.calls.map((each) => each.this))
  assert.ok(streams.size < mock.callCount() * 0.75, `${streams.size} streams were created`)
})
