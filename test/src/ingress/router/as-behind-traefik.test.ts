// What tasks and clients see at the edge. The long tier compares the same with Traefik itself.
import assert from 'node:assert/strict'
import { hash } from 'node:crypto'
import { once } from 'node:events'
import { connect as connectHttp2, createServer as createHttp2Server } from 'node:http2'
import { connect, type AddressInfo } from 'node:net'
import { buffer } from 'node:stream/consumers'
import { test } from 'node:test'
import { gunzipSync } from 'node:zlib'
import { compileLabels } from '#test/src/model/edge/compile-labels.ts'
import { readToEnd } from '../http/raw-task.ts'
import { httpRoute } from './edge-table.ts'
import { TestEdge } from './test-edge.ts'

const edge = await TestEdge.open('127.0.71.31')
let seen: string[] = []
const task = await edge.serve((request, response) => {
  seen = request.rawHeaders
  response.sendDate = false
  response.writeHead(200, { ETag: '"1"', 'x-lower': '1', trailer: 'x-sum' })
  response.addTrailers({ 'x-sum': '1' })
  response.end('ok')
})
const assertSeen = (...texts: string[]): void =>
  assert.deepEqual(
    texts.filter((text) => !seen.includes(text)),
    [],
    seen.join(),
  )

test('each word of a name has one capital, in both directions', async () => {
  const edits = [['x-ADDED', '1']] as const
  edge.use([{ kind: 'headers', request: edits, response: edits, tlsResponse: [] }], task)
  const headers = { authorization: 'a', SOAPAction: 'a', api_key: 'a', 'sec-websocket-key': 'a' }
  const response = await edge.begin('/', { headers })
  await buffer(response)
  assertSeen('Authorization', 'Soapaction', 'Api_key', 'Sec-WebSocket-Key', 'X-Added')
  seen = response.rawHeaders
  assertSeen('Etag', 'X-Lower', 'X-Added', 'Trailer', 'Date')
  assert.deepEqual(response.rawTrailers, ['X-Sum', '1'])
})

test('a task gets those names from an HTTP/2 client too', async (t) => {
  edge.use([], task)
  const client = connectHttp2(`http://${edge.node.address}:${edge.port}`)
  t.after(() => client.destroy())
  const headers = { authorization: 'a', 'x-api-key': 'a', cookie: 'a=1', te: 'trailers' }
  await buffer(client.request({ ':authority': 'a.test', ...headers }))
  assertSeen('Authorization', 'X-Api-Key', 'Cookie', 'Te')
})

test('an entry point deletes or rejects the headers with other punctuation than a dash', async (t) => {
  const client = connectHttp2(`http://${edge.node.address}:${edge.port}`)
  t.after(() => client.destroy())
  const use = (ambiguousHeaders: 'delete' | 'reject'): void => {
    const web = { name: 'web', protocol: 'tcp', port: edge.port, ambiguousHeaders } as const
    const upstreams = { site: { tasks: { task } } }
    edge.route({ http: [httpRoute('a.test', 'site')], entryPoints: [web], upstreams })
  }

  use('delete')
  const headers = { x_note: 'alias', 'x-note2': 'plain', 'x.note': 'alias', 'x~note': 'alias' }
  const overHttp2 = () => buffer(client.request({ ':authority': 'a.test', ...headers }))
  for (const send of [() => edge.send('/', { headers }), overHttp2]) {
    seen = []
    await send()
    assert.deepEqual([seen.includes('plain'), seen.includes('alias')], [true, false])
  }

  use('reject')
  const statusWith = async (name: string) =>
    (await edge.send('/', { headers: { [name]: 'a' } })).status
  assert.equal(await statusWith('x-note2'), 200)
  for (const name of ['x.note', 'x_forwarded_for']) assert.equal(await statusWith(name), 400)
})

test('the field with the user of basicauth keeps its configured spelling', async (t) => {
  const users = [['u', `{SHA}${hash('sha1', 'p', 'base64')}`]] as const
  const login = { kind: 'basic-auth', realm: 'r', removesHeader: true, users } as const
  edge.use([{ ...login, userHeader: 'X-WebAuth-User' }], task)
  const headers = { authorization: `Basic ${btoa('u:p')}`, 'x-webauth-user': 'root' }
  const client = connectHttp2(`http://${edge.node.address}:${edge.port}`)
  t.after(() => client.destroy())
  const overHttp2 = () => buffer(client.request({ ':authority': 'a.test', ...headers }))
  for (const send of [() => edge.send('/', { headers }), overHttp2]) {
    seen = []
    await send()
    assertSeen('X-WebAuth-User', 'u')
    assert.ok(!seen.includes('root'))
  }
})

test('an HTTP/1.1 client gets those names and a reason from an HTTP/2 task', async (t) => {
  const server = createHttp2Server((_, response) => {
    response.addTrailers({ 'x-sum': '1', 'content-length': '2' })
    response.setHeader('x-lower', '1')
    response.end('ok')
  })
  server.on('session', (session) => t.after(() => session.destroy()))
  await once(server.listen(0, '127.0.0.1').unref(), 'listening')
  const tasks = { h2: `127.0.0.1:${(server.address() as AddressInfo).port}` }
  edge.route({ http: [httpRoute('a.test', 'h2')], upstreams: { h2: { tasks, scheme: 'h2c' } } })
  const response = await edge.begin('/')
  await buffer(response)
  assert.deepEqual([response.statusMessage, response.rawTrailers], ['OK', ['X-Sum', '1']])
  assert.ok(response.rawHeaders.includes('X-Lower'))
})

test('a POST without a length gets one', async () => {
  edge.use([], task)
  const socket = connect(edge.port, edge.node.address)
  socket.write('POST / HTTP/1.1\r\nHost: a.test\r\nConnection: close\r\n\r\n')
  await readToEnd(socket)
  assertSeen('Content-Length', '0')
})

test('a compressed response keeps its trailers', async () => {
  const types = { includedTypes: [], excludedTypes: [] }
  edge.use([{ kind: 'compress', encodings: ['gzip'], minBytes: 0, ...types }], task)
  const response = await edge.begin('/', { headers: { 'accept-encoding': 'gzip' } })
  assert.equal(String(gunzipSync(await buffer(response))), 'ok')
  assert.deepEqual(response.rawTrailers, ['X-Sum', '1'])
})

test('a buffered response keeps trailers that it has not announced', async () => {
  const unannounced = await edge.serve((_, response) => {
    response.addTrailers({ 'x-sum': '1' })
    response.write('ok', () => response.end())
  })
  const { routes } = compileLabels({
    a: {
      'r.a.rule': 'Host(`a.test`)',
      'r.a.middlewares': 'b',
      'm.b.buffering.maxrequestbodybytes': '9',
    },
  })
  edge.use(routes.http[0]?.middlewares ?? assert.fail(), unannounced)
  const response = await edge.begin('/')
  assert.deepEqual([String(await buffer(response)), response.rawTrailers], ['ok', ['X-Sum', '1']])
})

test('a redirect escapes each raw byte of a query once', async () => {
  edge.use([{ kind: 'redirect-scheme', scheme: 'https', isPermanent: false }])
  const { headers } = await edge.send('/?a=\xc3\xa4\xff')
  assert.equal(headers.location, 'https://a.test/?a=%C3%A4%FF')
})
