import assert from 'node:assert/strict'
import { once } from 'node:events'
import { createServer, type ServerHttp2Stream } from 'node:http2'
import { test } from 'node:test'
import { systemClock } from '#platform/runtime/system-clock.ts'
import {
  allocatedBytesOf,
  allocatedBytesPerRequest,
} from '#test/src/ingress/request-allocations.ts'
import { Http2Fixture } from '#test/src/ingress/http/h2/h2-fixture.ts'
import { httpRoute } from '#test/src/ingress/router/edge-table.ts'
import { get, ok } from '#test/src/ingress/http/raw-task.ts'
import { TestHttpListener } from '#test/src/ingress/http/test-listener.ts'
import { testEngine } from '#test/support/io/test-loop.ts'

const clients = 8
/** This allows a few boxed doubles. One more closure, view or array per request would exceed it. */
const maxBytes = 100
const request = get().replace('Connection: close\r\n', '')
const responses = {
  'a response with Content-Length': ok,
  'a chunked response': 'HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nok\r\n0\r\n\r\n',
  'a response without a body': 'HTTP/1.1 304 Not Modified\r\n\r\n',
}

for (const [what, response] of Object.entries(responses)) {
  test(`allocates almost nothing for a request on kept-alive connections: ${what}`, async () => {
    const proxy = await TestHttpListener.open(systemClock, testEngine)
    const serve = (): Promise<string> =>
      proxy.tasks.serve((socket) => socket.on('data', () => socket.write(response)))
    proxy.route({ a: await serve(), b: await serve(), c: await serve() })
    const sockets = Array.from({ length: clients }, () => proxy.client())
    const minBytes = await allocatedBytesPerRequest(sockets, request, maxBytes)
    proxy.close()
    assert.ok(minBytes <= maxBytes, `${Math.round(minBytes)} bytes a request`)
  })
}

test('allocates almost nothing for an edge route with a headers middleware', async () => {
  const proxy = await TestHttpListener.open(systemClock, testEngine)
  const task = await proxy.tasks.serve((socket) => socket.on('data', () => socket.write(ok)))
  const edits = [['X-Edited', 'yes']] as const
  const middlewares = [
    { kind: 'headers', request: edits, response: edits, tlsResponse: [] },
  ] as const
  const http = [httpRoute('a.test', 'app', { middlewares })]
  proxy.routeEdge({ http, upstreams: { app: { tasks: { task } } } })
  const sockets = Array.from({ length: clients }, () => proxy.client())
  const routed = 'GET /a/../b?c HTTP/1.1\r\nHost: a.test\r\nAccept: */*\r\n\r\n'
  const minBytes = await allocatedBytesPerRequest(sockets, routed, maxBytes)
  const { statusClasses } = proxy.manager.context.edge.countersOf('a.test')
  proxy.close()
  assert.ok(Number(statusClasses[2]) >= 4000)
  assert.ok(minBytes <= maxBytes, `${Math.round(minBytes)} bytes a request`)
})

test('a gRPC call allocates no stream, no copy of its message and no trailers', async (t) => {
  const fixture = await Http2Fixture.open(t)
  const message = Buffer.alloc(105)
  const task = createServer().on('stream', (stream: ServerHttp2Stream) => {
    stream.once('wantTrailers', () => stream.sendTrailers({ 'grpc-status': '0' }))
    stream.respond({ 'content-type': 'application/grpc' }, { waitForTrailers: true })
    stream.resume().once('end', () => stream.end(message))
  })
  fixture.route({ a: await fixture.listen(task) }, { scheme: 'h2c' })
  const session = fixture.connect()
  const fields = { ':method': 'POST', 'content-type': 'application/grpc', te: 'trailers' }
  const call = async (times: number): Promise<void> => {
    for (let sent = 0; sent < times; sent++) {
      await once(session.request(fields).end(message).resume(), 'trailers')
    }
  }

  // A call takes about 380 bytes. One more typed array for each would exceed this.
  const maxCallBytes = 500
  const minBytes = await allocatedBytesOf(Array(32).fill(call), maxCallBytes)
  assert.ok(minBytes <= maxCallBytes, `${Math.round(minBytes)} bytes a call`)
})
