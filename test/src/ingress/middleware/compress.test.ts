import assert from 'node:assert/strict'
import { randomBytes } from 'node:crypto'
import { once } from 'node:events'
import type { ServerResponse } from 'node:http'
import { connect } from 'node:net'
import { buffer } from 'node:stream/consumers'
import { test } from 'node:test'
import { brotliDecompressSync, createGunzip, gunzipSync, zstdDecompressSync } from 'node:zlib'
import type { CompressMiddleware } from '#model/edge/middleware.ts'
import { TestEdge } from '../router/test-edge.ts'

const edge = await TestEdge.open('127.0.71.4')
const compress: CompressMiddleware = {
  kind: 'compress',
  encodings: ['gzip', 'br', 'zstd'],
  minBytes: 1024,
  includedTypes: [],
  excludedTypes: ['text/csv'],
}
const gzip = { headers: { 'accept-encoding': 'gzip' } }
/** The path is the size of the body, and the query holds the header fields. */
const sized = await edge.serve(({ url = '' }, response) => {
  const { pathname, searchParams } = new URL(url, 'http://task')
  for (const [name, value] of searchParams) response.setHeader(name, value)
  response.end('x'.repeat(Number(pathname.slice(1))))
})

/** Routes to a task that sends its head, and leaves the body to the test. */
async function openStream(type: string): Promise<() => ServerResponse> {
  let current: ServerResponse
  const task = await edge.serve((_request, response) => {
    current = response
    response.writeHead(200, { 'content-type': type }).flushHeaders()
  })
  edge.use([compress], task)
  return () => current
}

test('chooses the coding by weight, and then in the configured order', async () => {
  edge.use([compress], sized)
  const decoders = { gzip: gunzipSync, br: brotliDecompressSync, zstd: zstdDecompressSync }
  for (const [accepted, coding] of [
    ['zstd, br, deflate, gzip', 'gzip'],
    ['gzip;q=0.5, br', 'br'],
    ['ZSTD', 'zstd'],
    ['gzip;q=0, *', 'br'],
  ] as const) {
    const { headers, body } = await edge.send('/1024', { headers: { 'accept-encoding': accepted } })
    assert.deepEqual([headers['content-encoding'], headers.vary], [coding, 'Accept-Encoding'])
    assert.equal(String(decoders[coding](body)), 'x'.repeat(1024))
  }
})

test('leaves alone what is small, encoded, excluded, gRPC or not accepted', async () => {
  edge.use([compress], sized)
  for (const path of [
    '/1023',
    '/2000?content-encoding=identity',
    '/2000?content-type=text/csv;a=b',
    '/2000?content-type=image/JPEG',
    '/2000?content-type=font/woff2',
    '/2000?content-type=application/grpc%2Bproto',
    '/2000?cache-control=no-transform',
  ]) {
    assert.match(String((await edge.send(path, gzip)).body), /^x{1023,}$/, path)
  }
  for (const accepted of ['', 'deflate', 'gzip;q=0', 'gzip;q=0.1, identity']) {
    const { headers } = await edge.send('/2000', { headers: { 'accept-encoding': accepted } })
    assert.deepEqual([headers['content-length'], headers.vary], ['2000', 'Accept-Encoding'])
  }
  const { headers } = await edge.send('/2000?content-length=2000', { ...gzip, method: 'HEAD' })
  assert.deepEqual([headers['content-length'], headers['content-encoding']], ['2000', undefined])
})

test('compresses pictures that can shrink, and any type that is included by name', async () => {
  const codingOf = async (type: string) =>
    (await edge.send(`/2000?content-type=${type}`, gzip)).headers['content-encoding']

  edge.use([compress], sized)
  assert.equal(await codingOf('image/svg%2Bxml'), 'gzip')
  edge.use([{ ...compress, includedTypes: ['image/png'] }], sized)
  assert.equal(await codingOf('image/png'), 'gzip')
})

test('a 304 has the Vary of its 200, and no coding', async () => {
  const unchanged = await edge.serve(({ url = '' }, response) =>
    response.writeHead(304, url === '/' ? {} : { 'content-type': url.slice(1) }).end(),
  )
  edge.use([{ ...compress, includedTypes: ['text/html'] }], unchanged)
  for (const [path, vary] of [
    ['/', 'Accept-Encoding'],
    ['/text/html', 'Accept-Encoding'],
    ['/image/png', undefined],
  ] as const) {
    const { status, headers } = await edge.send(path, gzip)
    assert.deepEqual([status, headers.vary, headers['content-encoding']], [304, vary, undefined])
  }
})

test('takes a wildcard for gzip, whatever the order', async () => {
  edge.use([{ ...compress, encodings: ['zstd', 'gzip'] }], sized)
  const { headers } = await edge.send('/2000', { headers: { 'accept-encoding': '*' } })
  assert.equal(headers['content-encoding'], 'gzip')
})

test('sends no chunks to an HTTP/1.0 client', async () => {
  edge.use([compress], sized)
  const socket = connect(edge.port, edge.node.address)
  socket.write('GET /2000 HTTP/1.0\r\nHost: a.test\r\nAccept-Encoding: gzip\r\n\r\n')
  const bytes = await buffer(socket)
  assert.equal(gunzipSync(bytes.subarray(bytes.indexOf('\r\n\r\n') + 4)).length, 2000)
})

test('delivers each part of a stream at once, and events uncompressed', async () => {
  for (const type of ['text/plain', 'text/event-stream']) {
    const task = await openStream(type)
    const response = await edge.begin('/', gzip)
    const body = type === 'text/plain' ? response.pipe(createGunzip()) : response
    for (const part of ['data: 1\n\n', 'data: 2\n\n']) {
      task().write(part)
      assert.equal(String(await once(body, 'data')), part)
    }
    task().end()
    await once(body, 'end')
  }
})

test('stops reading from the task while the client does not read', async () => {
  const task = await openStream('text/plain')
  const response = await edge.begin('/', { headers: { 'accept-encoding': 'zstd' } })
  const block = randomBytes(256 * 1024)
  let blocks = 0
  for (let isDrained = true; isDrained; blocks++) {
    assert.ok(blocks < 512, 'the edge has taken 128 MiB')
    task().write(block)
    const signal = AbortSignal.timeout(300)
    isDrained = await once(task(), 'drain', { signal }).then(
      () => true,
      () => false,
    )
  }
  task().end()
  const body = zstdDecompressSync(await buffer(response))
  assert.ok(body.equals(Buffer.concat(Array.from({ length: blocks }, () => block))))
})

test('does not complete a body that the task has broken off', async () => {
  const task = await openStream('text/plain')
  const response = await edge.begin('/', gzip)
  task().write('part', () => task().destroy())
  await assert.rejects(buffer(response))
})

test('closes the connection to the task when the client leaves', async () => {
  const task = await openStream('text/plain')
  const response = await edge.begin('/', gzip)
  response.socket.resetAndDestroy()
  await once(task(), 'close')
})
