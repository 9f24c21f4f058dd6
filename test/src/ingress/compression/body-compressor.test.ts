import assert from 'node:assert/strict'
import { randomBytes, randomUUID } from 'node:crypto'
import { once } from 'node:events'
import type { RequestListener, ServerResponse } from 'node:http'
import { connect } from 'node:http2'
import { buffer } from 'node:stream/consumers'
import { test } from 'node:test'
import { brotliDecompressSync, gunzipSync, zstdDecompressSync } from 'node:zlib'
import type { CompressMiddleware, ForwardAuthMiddleware } from '#model/edge/middleware.ts'
import { maxCodecInputBytes } from '#platform/kernel/codecs.ts'
import { httpRoute } from '../router/edge-table.ts'
import { TestEdge } from '../router/test-edge.ts'

type Fields = Record<string, string>

const edge = await TestEdge.open('127.0.71.44')
const decoders = { gzip: gunzipSync, br: brotliDecompressSync, zstd: zstdDecompressSync }
const compress: CompressMiddleware = {
  kind: 'compress',
  encodings: ['zstd', 'gzip', 'br'],
  minBytes: 1024,
  includedTypes: [],
  excludedTypes: [],
}

let respond: RequestListener
const task = await edge.serve((request, response) => respond(request, response))
const forwardAuth: ForwardAuthMiddleware = {
  kind: 'forward-auth',
  url: `http://${edge.app}/`,
  trustsForwardHeaders: false,
  skipsVerification: false,
  requestHeaders: [],
  responseHeaders: [],
  responseCookies: [],
}
edge.route({
  http: [
    httpRoute('a.test', 'site', { middlewares: [compress] }),
    httpRoute('b.test', 'site', { middlewares: [compress] }),
    httpRoute('login.test', 'site', { middlewares: [compress, forwardAuth] }),
  ],
  upstreams: { site: { tasks: { task } } },
})

/**
 * Requests a file twice, and returns whether the second response had the output of the first. The
 * first body comes in two parts, so its output has a flush that a new compression would lack.
 */
async function isOutputReused(fields: Fields, headers: Fields = {}, host = 'a.test') {
  const file = Buffer.from(randomUUID().repeat(600))
  const head = { etag: `"${randomUUID()}"`, 'content-length': file.length, ...fields }
  const spec = { headers: { 'accept-encoding': 'gzip', ...headers } }

  const begun = Promise.withResolvers<ServerResponse>()
  respond = (_request, response) => {
    response.writeHead(200, head).write(file.subarray(0, 77))
    begun.resolve(response)
  }
  const first = await edge.begin('/', spec)
  await once(first, 'readable')
  const rest = await begun.promise
  rest.end(file.subarray(77))
  const output = await buffer(first)

  respond = (_request, response) => response.writeHead(200, head).end(file)
  const { body } = await edge.send('/', { ...spec, host })
  assert.ok(gunzipSync(body).equals(file))
  return body.equals(output)
}

test('keeps bodies apart that end together, at each size around the limit of one call', async () => {
  const sizes = [0, 1, 3000, maxCodecInputBytes - 1, maxCodecInputBytes, maxCodecInputBytes + 1]
  const bodies = sizes.map((size) => randomBytes(size))
  respond = ({ url = '' }, response) => response.writeHead(200).end(bodies[Number(url.slice(1))])

  const checks = Object.entries(decoders).flatMap(([coding, decode]) =>
    bodies.map(async (sent, index) => {
      const { body } = await edge.send(`/${index}`, { headers: { 'accept-encoding': coding } })
      assert.ok(decode(body).equals(sent), `${coding}, ${sent.length} bytes`)
    }),
  )
  await Promise.all(checks)
})

test('reuses the output for a static file, but not on another route', async () => {
  assert.equal(await isOutputReused({}), true)
  assert.equal(await isOutputReused({}, {}, 'b.test'), false)
})

test('caches nothing of a private response', async () => {
  const login = { authorization: 'Bearer token' }
  assert.equal(await isOutputReused({ 'cache-control': 'max-age=5, private' }), false)
  assert.equal(await isOutputReused({ 'cache-control': 'no-store' }), false)
  assert.equal(await isOutputReused({ 'set-cookie': 'a=b' }), false)
  assert.equal(await isOutputReused({ vary: 'Cookie' }), false)
  assert.equal(await isOutputReused({}, login), false)
  assert.equal(await isOutputReused({}, { host: 'login.test' }), false)
  assert.equal(await isOutputReused({ 'cache-control': 'public' }, login), true)
})

test('sends a large file that changes under the same ETag, over HTTP/1.1 and HTTP/2', async (t) => {
  const file = randomBytes(3 * 1024 * 1024)
  respond = (_request, response) => response.setHeader('etag', '"same"').end(file)
  const headers = { 'accept-encoding': 'zstd' }
  const clients = [
    async () => (await edge.send('/', { headers })).body,
    () => {
      // Each request opens its session, because the edge closes a session that waits for too long.
      const session = connect(`http://${edge.node.address}:${edge.port}`)
      t.after(() => session.destroy())
      return buffer(session.request({ ':authority': 'a.test', ...headers }))
    },
  ]

  for (const get of clients) {
    for (const changedAt of [0, file.length - 1]) {
      file.writeUInt8(file.readUInt8(changedAt) ^ 1, changedAt)
      for (const step of ['finds the change', 'fills the cache', 'reads the cache']) {
        assert.ok(zstdDecompressSync(await get()).equals(file), step)
      }
    }
  }
})

test('does not complete a cached file that the task breaks off', async () => {
  const file = Buffer.alloc(50_000, 'a')
  const head = { etag: '"cut"', 'content-length': file.length }
  const spec = { headers: { 'accept-encoding': 'gzip' } }
  respond = (_request, response) => response.writeHead(200, head).end(file)
  await edge.send('/', spec)

  respond = (_request, response) =>
    response.writeHead(200, head).write(file.subarray(1), () => response.destroy())
  await assert.rejects(edge.send('/', spec))
})

test('goes on compressing while clients do not read cached files', async (t) => {
  const file = randomBytes(200_000)
  const headers = { 'accept-encoding': 'zstd' }
  respond = (_request, response) => response.setHeader('etag', '"unread"').end(file)
  await edge.send('/', { headers })

  for (let client = 0; client < 30; client++) {
    const settings = { initialWindowSize: 0 }
    const session = connect(`http://${edge.node.address}:${edge.port}`, { settings })
    t.after(() => session.destroy())
    for (let count = 0; count < 10; count++) {
      const stream = session.request({ ':authority': 'a.test', ...headers })
      const [head] = (await once(stream, 'response')) as [Fields]
      assert.equal(head['content-encoding'], 'zstd')
    }
  }
})
