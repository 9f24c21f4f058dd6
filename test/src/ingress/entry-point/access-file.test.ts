import assert from 'node:assert/strict'
import { once } from 'node:events'
import { test } from 'node:test'
import { LineQueue } from '#ingress/process/line-queue.ts'
import { readMiddleware } from '#model/edge/read/traefik/middlewares.ts'
import { eventually } from '#test/support/eventually.ts'
import { FakeClock } from '#test/support/fakes/fake-clock.ts'
import { maxAccessTextLength, type AccessText } from '#wire/access-text.ts'
import {
  accessLinesOf,
  addressOf,
  clients,
  dynamicFile,
  openHttp2,
  startEdge,
  TlsClient,
} from './client-certificate-cases.ts'
import { hostRoute } from './entry-table.ts'

const basic = (user: string) => ({
  authorization: `Basic ${Buffer.from(`${user}:x`).toString('base64')}`,
})

test('writes the common format, in which no byte of a client ends a field', async (t) => {
  const edge = await startEdge(t, dynamicFile(), 'common')
  using client = new TlsClient(addressOf(edge), 'open.test')
  await client.get('open.test', '/a//b/../%63?q="1"', {
    referer: 'http://r/',
    'user-agent': 'a "b" \\ \u00e9',
  })
  const refused = await client.get('login.test', '/', basic('a b"\nü'))
  const missing = await client.get('none.test', `/${'x'.repeat(5000)}`)
  await openHttp2(t, addressOf(edge), 'open.test').statusOf('open.test')
  const lines = await accessLinesOf(edge, 4)
  const time = /\[\d\d\/[A-Z][a-z]{2}\/\d{4}(?::\d\d){3} \+0000\]/
  assert.deepEqual(
    lines.map((line) =>
      line
        .replace(/^127\S+/, 'IP')
        .replace(time, 'TIME')
        .replace(/(:\d+)?" \d+ms$/, '"'),
    ),
    [
      String.raw`IP - - TIME "GET /a/c?q=\x221\x22 HTTP/1.1" 200 2 "http://r/" "a \x22b\x22 \x5C \xE9" 1 "open@file" "http://127.0.0.1"`,
      `IP - a%20b%22%0A%C3%BC TIME "GET / HTTP/1.1" 401 ${refused.body.length} "-" "-" 2 "login@file" "-"`,
      `IP - - TIME "GET /${'x'.repeat(4095)} HTTP/1.1" 404 ${missing.body.length} "-" "-" 3 "-" "-"`,
      'IP - - TIME "GET / HTTP/2.0" 200 2 "-" "-" 4 "open@file" "http://127.0.0.1"',
    ],
  )
})

test("writes the JSON format, with the client's certificate", async (t) => {
  const edge = await startEdge(t, dynamicFile(), 'json')
  using client = new TlsClient(addressOf(edge), 'strict.test', clients.bob)
  await client.get('strict.test:8443', '/?q', {
    'user-agent': Buffer.from('"é"').toString('latin1'),
  })
  const [line = ''] = await accessLinesOf(edge, 1)
  assert.partialDeepStrictEqual(JSON.parse(line), {
    ClientAddr: `${client.socket.localAddress}:${client.socket.localPort}`,
    DownstreamStatus: 200,
    RequestHost: 'strict.test',
    RequestPath: '/?q',
    RequestPort: '8443',
    RouterName: 'strict@file',
    ServiceName: 'app@file',
    TLSCipher: 'TLS_AES_128_GCM_SHA256',
    TLSClientSubject: 'CN=bob,O=O1',
    TLSVersion: '1.3',
    'request_User-Agent': '"é"',
  })
  assert.match(line, /"StartUTC":"\d{4}-\d\d-\d\dT[\d:]{8}\.\d{3}Z"/)
})

test('the JSON format has the id and the reason of an error page', async (t) => {
  const edge = await startEdge(t, dynamicFile(), 'json')
  using client = new TlsClient(addressOf(edge), 'open.test')
  const { body } = await client.get('none.test', '/')
  const [line = ''] = await accessLinesOf(edge, 1)
  assert.partialDeepStrictEqual(JSON.parse(line), {
    'request_X-Request-Id': /\(request (\S+)\)/.exec(body)?.[1] ?? assert.fail(body),
    Reason: 'no route matches this request',
  })
})

test("logs a trusted proxy's client, a client that has left, and any route as NAME@PROVIDER", async (t) => {
  const edge = await startEdge(t)
  const arrived = Promise.withResolvers<void>()
  const tasks = {
    t1: await edge.tasks.serve((socket) => socket.once('data', () => arrived.resolve())),
  }
  const http = [{ ...hostRoute('a.test', 't1', false), name: '*.a.test/x@mesh' }]
  await edge.route({ http, tasks, accessLog: 'common', options: { trust: ['127.0.0.0/8'] } })
  const socket = edge.plain()
  socket.write('GET / HTTP/1.0\r\nHost: a.test\r\nX-Forwarded-For: 2001:db8::1\r\n\r\n')
  await arrived.promise
  socket.resetAndDestroy()
  const [line = ''] = await accessLinesOf(edge, 1)
  assert.match(line, /^2001:db8::1 - - .* HTTP\/1.0" 499 0 .* "-.a.test-x@mesh" "http:\/\/t1:\d+" /)
})

test('logs the user that the headerField of forwardauth names', async (t) => {
  const edge = await startEdge(t)
  const refusal = 'HTTP/1.1 403 Forbidden\r\nx-user: ann\r\nContent-Length: 0\r\n\r\n'
  const auth = await edge.tasks.serve((socket) => socket.once('data', () => socket.end(refusal)))
  const { definition } = readMiddleware('http', 'sso@file', [
    ['forwardauth.address', `http://${auth}/`],
    ['forwardauth.headerfield', 'X-User'],
  ])
  assert.ok(definition.kind === 'steps')
  const http = [{ ...hostRoute('a.test', 't1', false), middlewares: definition.steps }]
  await edge.route({ http, tasks: { t1: auth }, accessLog: 'common' })
  edge.plain().write('GET / HTTP/1.0\r\nHost: a.test\r\n\r\n')
  const [line = ''] = await accessLinesOf(edge, 1)
  assert.match(line, / - ann .*" 403 /)
})

test('logs the refused requests that Traefik logs, without the password of a target', async (t) => {
  const edge = await startEdge(t, dynamicFile(), 'common')
  for (const start of ['GET nothing', 'CONNECT a.test:443', 'get /', 'GET http://u:p@a.test/x']) {
    const socket = edge.plain()
    socket.write(`${start} HTTP/1.1\r\nHost: a.test\r\n\r\n`)
    await once(socket, 'data')
  }
  assert.deepEqual(
    (await accessLinesOf(edge, 3)).map((line) =>
      /"(.*) HTTP\/1.1" (\d+)/.exec(line)?.slice(1).join(),
    ),
    ['CONNECT a.test:443,501', 'get /,400', 'GET http://a.test/x,400'],
  )
})

test('serves requests while no line is taken', async (t) => {
  const edge = await startEdge(t, dynamicFile(), 'common')
  const batches = () => edge.node.messages.filter(({ kind }) => kind === 'access-text').length
  using client = new TlsClient(addressOf(edge), 'open.test')
  await client.get('open.test')
  await eventually(() => assert.equal(batches(), 1))
  for (let count = 0; count < 20; count++) assert.equal((await client.get('open.test')).status, 200)
  assert.equal(batches(), 1)
})

test('a queue has one batch in flight, repeats it for a new receiver, and counts what exceeds its bound', async () => {
  const clock = new FakeClock()
  const sent: AccessText[] = []
  const queue = new LineQueue(clock, (batch) => sent.push(batch), 4)
  queue.add('a\n')
  clock.advance(100)
  for (const text of ['b\n', 'c\n', 'd\ne\n']) queue.add(text, 1)
  clock.advance(1000)
  queue.resend()
  const drained = queue.drain()
  queue.acknowledge()
  queue.acknowledge()
  await drained
  const first = { text: 'a\n', dropped: 0 }
  assert.deepEqual(sent, [first, first, { text: 'b\nc\n', dropped: 5 }])
})

test('a queue sends a backlog at once, in batches that the daemon accepts', () => {
  const lengths: number[] = []
  const queue = new LineQueue(new FakeClock(), ({ text }) => lengths.push(text.length))
  for (let count = 0; count < 4; count++) queue.add('x'.repeat(maxAccessTextLength / 2))
  for (let count = 0; count < 3; count++) queue.acknowledge()
  assert.deepEqual(
    lengths.map((length) => length / maxAccessTextLength),
    [0.5, 1, 0.5],
  )
})
