import assert from 'node:assert/strict'
import { once } from 'node:events'
import { request, createServer, type RequestListener, type Server } from 'node:http'
import type { AddressInfo } from 'node:net'
import { afterEach, beforeEach, test } from 'node:test'
import { AccessLog, type AccessBatch, type AccessLine } from '#ingress/proxy/access-log.ts'
import { eventually } from '#test/support/eventually.ts'
import { FakeClock } from '#test/support/fakes/fake-clock.ts'
import { host, TestHttpListener, readUntil } from './test-listener.ts'

let proxy: TestHttpListener
let server: Server

beforeEach(async () => {
  proxy = await TestHttpListener.open()
})

afterEach(() => {
  proxy.close()
  server?.close()
  server?.closeAllConnections()
})

/** Starts a task, and logs one of `every` requests. */
async function serve(listener: RequestListener, every: number | null = 1): Promise<void> {
  server = createServer(listener).listen(0, '127.0.0.1')
  await once(server, 'listening')
  proxy.route({ a: addressOf(server) }, { accessLogEvery: every })
}

const addressOf = (tcp: Server): string => `127.0.0.1:${(tcp.address() as AddressInfo).port}`

/** Sends a request, and returns the response's X-Request-Id. */
async function send(path: string, body = ''): Promise<string | undefined> {
  const method = body === '' ? 'GET' : 'POST'
  const req = request({ host, port: proxy.port, path, method, agent: false }).end(body)
  const [res] = await once(req, 'response')
  res.resume()
  await once(res, 'close').catch(() => {})
  return res.headers['x-request-id'] as string | undefined
}

/** Waits until the access log has exactly `count` lines. */
const waitForLines = (count: number): Promise<readonly AccessLine[]> =>
  eventually(() => {
    assert.equal(proxy.accessLines.length, count)
    return proxy.accessLines
  })

for (const [hops, client] of Object.entries({
  '192.0.2.7': '192.0.2.7',
  '192.0.2.7:50123, 127.0.0.9:80': '192.0.2.7',
  '[2001:db8::7]:50123': '2001:db8::7',
  '[2001:db8::7]': '2001:db8::7',
  '2001:db8::7:80': '2001:db8::7:80',
})) {
  test(`logs the client that a trusted proxy reports as ${hops}`, async () => {
    await serve((_, res) => res.end())
    proxy.route({ a: addressOf(server) }, { accessLogEvery: 1, trust: ['127.0.0.0/8'] })
    const headers = { 'X-Forwarded-For': `6.6.6.6, ${hops}` }
    const [res] = await once(request({ host, port: proxy.port, headers }).end(), 'response')
    res.resume()
    const [line] = await waitForLines(1)
    assert.equal(line?.client, client)
  })
}

test('logs a request with its outcome and without its query', async () => {
  let seenId = ''
  await serve((req, res) => {
    seenId = String(req.headers['x-request-id'])
    req.resume().on('end', () => {
      res.statusCode = 201
      res.end('hello')
    })
  })
  await send('/orders/7?token=secret', 'four')
  const [line] = await waitForLines(1)
  assert.ok(line !== undefined)
  const { startedAtMs, durationMs, timeToHeadersMs, ...fields } = line
  assert.deepEqual(fields, {
    requestId: seenId,
    service: 'web',
    port: proxy.port,
    client: '127.0.0.1',
    method: 'POST',
    path: '/orders/7',
    status: 201,
    bytesIn: 4,
    bytesOut: 5,
    waitMs: 0,
    task: 'a',
    taskNode: 'here',
    isComplete: true,
  })
  assert.ok(durationMs >= (timeToHeadersMs ?? Infinity) && startedAtMs > 0)
  assert.ok(!JSON.stringify(proxy.accessLines).includes('secret'))
})

test('logs a local reply with its status and request id', async () => {
  server = createServer()
  proxy.route({}, { accessLogEvery: 1 })
  const requestId = await send('/')
  const [line] = await waitForLines(1)
  assert.equal(line?.status, 503)
  assert.equal(line?.requestId, requestId)
  assert.equal(line?.task, null)
})

test('logs a malformed request', async () => {
  await serve((_req, res) => res.end())
  const client = proxy.client()
  client.write('GET nonsense\r\n\r\n')
  await readUntil(client, 'request')
  const [line] = await waitForLines(1)
  assert.deepEqual([line?.status, line?.method, line?.path], [400, '', ''])
})

test('logs a truncated response as incomplete', async () => {
  await serve((_req, res) => {
    res.writeHead(200, { 'content-length': '100' })
    res.write('x', () => res.destroy())
  })
  const client = proxy.client()
  client.write('GET /cut HTTP/1.1\r\nHost: x\r\n\r\n')
  await readUntil(client, 'never').catch(() => {})
  const [line] = await waitForLines(1)
  assert.deepEqual([line?.status, line?.isComplete, line?.bytesOut], [200, false, 1])
})

test('logs pipelined requests separately, each with its task and size', async () => {
  await serve((req, res) => res.end(req.url))
  const client = proxy.client()
  client.write(
    'GET /a HTTP/1.1\r\nHost: x\r\n\r\nGET /bcd HTTP/1.1\r\nHost: x\r\n\r\nTRACE\r\n\r\n',
  )
  await readUntil(client, '400 Bad Request')
  const lines = await waitForLines(3)
  assert.deepEqual(
    lines.map(({ path, status, bytesOut, task }) => [path, status, bytesOut, task]),
    [
      ['/a', 200, 2, 'a'],
      ['/bcd', 200, 4, 'a'],
      ['', 400, 0, null],
    ],
  )
})

test('logs nothing by default, and a sample if the label asks for one', async () => {
  const clock = new FakeClock()
  proxy.close()
  proxy = await TestHttpListener.open(clock)
  await serve((_req, res) => res.end(), null)
  await send('/')
  const { port } = server.address() as AddressInfo
  proxy.route({ a: `127.0.0.1:${port}` }, { accessLogEvery: 4 })
  for (let at = 0; at < 200; at++) await send('/')
  assert.deepEqual(proxy.accessLines, [])
  clock.advance(1000)
  const count = proxy.accessLines.length
  assert.ok(count > 15 && count < 100, String(count))
})

test('bounds the queue while batches are not acknowledged, and counts the dropped lines', () => {
  const clock = new FakeClock()
  const batches: AccessBatch[] = []
  const log = new AccessLog(clock, (batch) => batches.push(batch))
  for (let at = 0; at < 5000; at++) log.add({} as AccessLine)
  clock.advance(1000)
  assert.deepEqual(
    batches.map(({ lines, dropped }) => [lines.length, dropped]),
    [[250, 3000]],
  )
  for (let at = 0; at < 8; at++) log.acknowledge()
  const lines = batches.reduce((sum, batch) => sum + batch.lines.length, 0)
  const dropped = batches.reduce((sum, batch) => sum + batch.dropped, 0)
  assert.deepEqual([lines, dropped, batches.length], [2000, 3000, 8])
  log.add({} as AccessLine)
  clock.advance(1000)
  assert.equal(batches.length, 9)
})
