// How the listeners and codecs of one worker apply the limits. `test/long/edge/client-limits.test.ts`
// shows them on a real process.
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { connect as connectHttp2 } from 'node:http2'
import { connect, type Socket } from 'node:net'
import { test, type TestContext } from 'node:test'
import type { Middleware } from '#model/edge/middleware.ts'
import type { IngressOptions } from '#model/labels/ingress-options.ts'
import { eventually } from '#test/support/eventually.ts'
import { EntryFixture } from '../entry-point/entry-fixture.ts'
import { hostRoute, tcpRoute } from '../entry-point/entry-table.ts'
import { testCapacity } from '../test-load.ts'

const heavy = '127.0.51.1'
const light = '127.0.51.2'

/** An edge with the sites `a` and `b`. Their task begins each response, and never ends it. */
async function openEdge(
  t: TestContext,
  limits: Partial<IngressOptions>,
  middlewares: readonly Middleware[] = [],
) {
  const edge = await EntryFixture.open(t)
  const task = await edge.tasks.serve((socket) => {
    let tail = ''
    socket.on('data', (data) => {
      tail = (tail + String(data)).slice(-4)
      if (tail === '\r\n\r\n') socket.write('HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nx')
    })
  })
  const options = { maxHeadBytes: 2 ** 20, ...limits }
  const http = ['a', 'b'].map((site) => ({ ...hostRoute(site, site, false), middlewares }))
  await edge.route({ http, tasks: { a: task, b: task }, options, upstream: { options } })
  const sockets: Socket[] = []
  const closeAll = (): void => sockets.splice(0).forEach((socket) => socket.resetAndDestroy())
  t.after(closeAll)
  const open = (localAddress: string): Socket => {
    const socket = connect({ host: edge.node.address, port: edge.port, localAddress })
    sockets.push(socket)
    return socket.on('error', () => {})
  }
  /** Resolves with 0 if the connection ends without a response. */
  const send = (from: string, head = 'Host: a\r\n\r\n'): Promise<number> =>
    new Promise((resolve) => {
      const socket = open(from).on('close', () => resolve(0))
      socket.on('data', (data) => resolve(Number(String(data).split(' ')[1])))
      socket.write(`GET / HTTP/1.1\r\n${head}`)
    })
  const { load } = edge.node.worker
  /** Closes all clients, and waits until the worker holds nothing for them. */
  const drain = async (): Promise<void> => {
    closeAll()
    await eventually(() => assert.deepEqual([load.report().slots, load.report().headBytes], [0, 0]))
  }
  return { edge, task, load, open, send, drain }
}

const toB = 'Host: b\r\n\r\n'

test('max-requests-per-source counts HTTP/2 streams and HTTP/1.1 requests together', async (t) => {
  const { open, send, drain } = await openEdge(t, { maxRequestsPerSource: 10 })
  const session = connectHttp2('http://a', { createConnection: () => open(heavy) })
  session.on('error', () => {})
  const streams = Array.from({ length: 9 }, () => session.request().on('error', () => {}))
  await Promise.all(streams.map((stream) => once(stream, 'response')))
  assert.deepEqual([await send(heavy), await send(heavy, toB), await send(light)], [200, 429, 200])
  await drain()
  assert.equal(await send(heavy), 200)
})

test('inflightreq counts a request until its response has ended', async (t) => {
  const limit = { kind: 'in-flight', id: 'm', amount: 1, source: { kind: 'ip' } } as const
  const { send, drain } = await openEdge(t, {}, [limit])
  assert.deepEqual([await send(heavy), await send(heavy), await send(light)], [200, 429, 200])
  await drain()
  assert.equal(await send(heavy), 200)
})

test('inflightconn counts the connections of each source to a TCP route', async (t) => {
  const { edge, task, send, drain } = await openEdge(t, {})
  const tcp = [{ ...tcpRoute('*', 'none', 'a'), maxConnectionsPerSource: 1 }]
  await edge.route({ tcp, tasks: { a: task } })
  assert.deepEqual([await send(heavy), await send(heavy), await send(light)], [200, 0, 200])
  await drain()
  assert.equal(await send(heavy), 200)
})

const field = (bytes: number): string => `Host: a\r\nX-Large: ${'x'.repeat(bytes)}`

test('a large head holds memory from its first bytes until its response begins', async (t) => {
  const { load, open, send, drain } = await openEdge(t, { maxHeadMemoryBytes: 2 ** 20 })
  for (let at = 0; at < 3; at++) assert.equal(await send(heavy, `${field(300_000)}\r\n\r\n`), 200)
  open(heavy).write(`GET / HTTP/1.1\r\n${field(300_000)}`)
  await eventually(() => assert.ok(load.report().headBytes > 580_000))
  assert.equal(await send(heavy, field(300_000)), 429)
  assert.deepEqual([await send(light, `${field(50_000)}\r\n\r\n`), await send(heavy)], [200, 200])
  await drain()
})

test('a node that is nearly full refuses its heaviest source, and serves another', async (t) => {
  const { edge, load, send, drain } = await openEdge(t, {})
  load.setCapacity({ ...testCapacity, units: 100 })
  let admitted = 0
  while (admitted < 100 && (await send(heavy)) === 200) admitted += 1
  assert.equal(admitted, 35)
  assert.deepEqual([await send(light), await send(light, toB)], [200, 200])
  const refusals = load.report().refusals.map(({ reason, lastSource }) => [reason, lastSource])
  assert.deepEqual(refusals, [['source-share', heavy]])
  assert.ok(edge.node.warnings().some((text) => text.startsWith('a limit refuses clients')))
  await drain()
})
