import assert from 'node:assert/strict'
import { once } from 'node:events'
import { afterEach, beforeEach, test } from 'node:test'
import { eventually } from '#test/support/eventually.ts'
import { readToEnd, get, ok, RawTask, sendRaw, statusOf } from '../raw-task.ts'
import { TestHttpListener, readUntil } from '../test-listener.ts'

/** Cases of request smuggling and header confusion. Tests of the same topic share a number. */
let proxy: TestHttpListener

beforeEach(async () => {
  proxy = await TestHttpListener.open()
})

afterEach(() => proxy.close())

/** Asserts that the request is rejected with `status`, and that the task receives none of it. */
async function assertRejected(status: number, text: string): Promise<void> {
  const task = await RawTask.serve(proxy)
  const response = await sendRaw(proxy, text)
  assert.equal(statusOf(response), status, `${JSON.stringify(text)} → ${response}`)
  assert.match(response, /\(request [0-9a-f-]+\)\n$/)
  assert.match(response, /Connection: close\r\n/)
  assert.equal(response.split(/HTTP\/1\.1 \d/).length, 2, 'only one response is sent')
  assert.equal(task.allReceived, '')
}

/** Asserts that the request is forwarded, and returns what the task received. */
async function forwardRequest(text: string, response = ok): Promise<string> {
  const task = await RawTask.serve(proxy, response)
  const result = await sendRaw(proxy, text)
  assert.equal(statusOf(result), 200, result)
  assert.equal(task.requests, 1)
  return task.allReceived
}

/** Returns what the client receives when the task sends this response. */
async function forwardResponse(response: string, request = get(), closes = false): Promise<string> {
  await RawTask.serve(proxy, (socket) => {
    if (closes) socket.end(response, 'latin1')
    else socket.write(response, 'latin1')
  })
  return sendRaw(proxy, request)
}

const body = 'Content-Length: 5'
const chunked = 'Transfer-Encoding: chunked'
const chunks = '5\r\nhello\r\n0\r\n\r\n'

test('1: rejects Content-Length together with Transfer-Encoding', () =>
  assertRejected(400, `${get('POST / HTTP/1.1', body, chunked)}${chunks}`))

for (const value of [
  '5\r\nContent-Length: 5',
  '5\r\nContent-Length: 6',
  '5, 5',
  '+5',
  '0x5',
  '-1',
]) {
  test(`2: rejects Content-Length: ${JSON.stringify(value)}`, () =>
    assertRejected(400, `${get('POST / HTTP/1.1', `Content-Length: ${value}`)}hello`))
}
for (const value of ['', '5 5', '5;', '9007199254740993', '5\u00a0']) {
  test(`2: rejects Content-Length: ${JSON.stringify(value)}`, () =>
    assertRejected(400, `${get('POST / HTTP/1.1', `Content-Length: ${value}`)}hello`))
}

for (const value of [
  'xchunked',
  'chunked, identity',
  'chunked\r\nTransfer-Encoding: chunked',
  'chunked\r\nTransfer-Encoding: identity',
  '"chunked"',
  'chunked;q=1',
  'identity',
  '',
]) {
  test(`3: rejects Transfer-Encoding: ${JSON.stringify(value)}`, () =>
    assertRejected(400, `${get('POST / HTTP/1.1', `Transfer-Encoding: ${value}`)}${chunks}`))
}

test('4: rejects an unsupported transfer coding with 501', () =>
  assertRejected(501, `${get('POST / HTTP/1.1', 'Transfer-Encoding: gzip, chunked')}${chunks}`))

test('5: rejects Transfer-Encoding in HTTP/1.0', () =>
  assertRejected(400, `${get('POST / HTTP/1.0', chunked)}${chunks}`))

test('6: rejects a duplicate, missing, empty or invalid Host', async () => {
  await assertRejected(400, get('GET / HTTP/1.1', 'Host: other'))
  await assertRejected(400, 'GET / HTTP/1.1\r\n\r\n')
  for (const host of ['', 'a b', 'a/b', 'user@a', 'a,b', 'a"b']) {
    await assertRejected(400, `GET / HTTP/1.1\r\nHost: ${host}\r\n\r\n`)
  }
})

test('6: rejects an invalid authority in Host and in an absolute target', async () => {
  const invalid = [
    ...['a:abc', 'a:80:80', 'a:65536', 'a:-1', ':80', '::1', 'a%zz', 'a%4', 'a]', 'a[b]'],
    ...['[::1', '[::1]x', '[::1]:x', '[]', '[a]', '[1.2.3.4]', '[1::2::3]', '[[::1]]'],
  ]
  for (const host of invalid) {
    await assertRejected(400, `GET / HTTP/1.1\r\nHost: ${host}\r\n\r\n`)
    await assertRejected(400, get(`GET http://${host}/ HTTP/1.1`))
  }
})

test('6: forwards every valid form of authority', async () => {
  const valid = [
    'a',
    'a_b.c.:80',
    'a:',
    'a%41',
    '10.0.0.1:65535',
    '[::1]',
    '[::1]:80',
    '[::1.2.3.4]',
  ]
  for (const host of valid) {
    const received = await forwardRequest(
      `GET / HTTP/1.1\r\nHost: ${host}\r\nConnection: close\r\n\r\n`,
    )
    assert.ok(received.includes(`\r\nHost: ${host}\r\n`), host)
  }
})

test('7: takes the host from an absolute target', async () => {
  const received = await forwardRequest(get('GET http://real:8080/a?b HTTP/1.1'))
  assert.match(received, /^GET \/a\?b HTTP\/1\.1\r\nHost: real:8080\r\n/)
  assert.match(received, /X-Forwarded-Host: real:8080\r\n/)
  assert.doesNotMatch(received, /Host: web/)
  assert.match(
    await forwardRequest(get('GET http://real?b HTTP/1.1')),
    /^GET \/\?b HTTP\/1\.1\r\nHost: real/,
  )
  assert.match(
    await forwardRequest(get('GET http://real HTTP/1.1')),
    /^GET \/ HTTP\/1\.1\r\nHost: real/,
  )
  await assertRejected(400, get('GET https://real/ HTTP/1.1'))
  await assertRejected(400, get('GET http:///a HTTP/1.1'))
  await assertRejected(400, get('GET http://user@real/ HTTP/1.1'))
})

for (const [name, text] of [
  ['a space before a colon', 'GET / HTTP/1.1\r\nHost : web\r\n\r\n'],
  ['a folded line', 'GET / HTTP/1.1\r\nHost: web\r\nA: b\r\n c\r\n\r\n'],
  ['a folded first field', 'GET / HTTP/1.1\r\n Host: web\r\n\r\n'],
  ['a bare LF after a field', 'GET / HTTP/1.1\r\nHost: web\nA: b\r\n\r\n'],
  ['bare LFs throughout', 'GET / HTTP/1.1\nHost: web\n\n'],
  ['a bare CR', 'GET / HTTP/1.1\r\nHost: web\r\nA: b\rc\r\n\r\n'],
  ['CR CR LF', 'GET / HTTP/1.1\r\nHost: web\r\r\n\r\n'],
  ['NUL', 'GET / HTTP/1.1\r\nHost: web\r\nA: b\0c\r\n\r\n'],
  ['a vertical tab before chunked', get('POST / HTTP/1.1', 'Transfer-Encoding: \vchunked')],
  ['an empty field name', 'GET / HTTP/1.1\r\nHost: web\r\n: b\r\n\r\n'],
  ['a field without a colon', 'GET / HTTP/1.1\r\nHost: web\r\nabc\r\n\r\n'],
  ['an invalid byte in a field name', 'GET / HTTP/1.1\r\nHost: web\r\nA{: b\r\n\r\n'],
  ['a tab in the start line', 'GET\t/ HTTP/1.1\r\nHost: web\r\n\r\n'],
  ['two spaces in the start line', 'GET  / HTTP/1.1\r\nHost: web\r\n\r\n'],
  ['a space in the target', 'GET /a b HTTP/1.1\r\nHost: web\r\n\r\n'],
  ['a lower-case version', 'GET / http/1.1\r\nHost: web\r\n\r\n'],
  ['a missing version', 'GET /\r\n'],
  ['a lower-case method', 'head / HTTP/1.1\r\nHost: web\r\n\r\n'],
  ['a missing method', ' / HTTP/1.1\r\nHost: web\r\n\r\n'],
  ['a TLS ClientHello', '\x16\x03\x01\x02\x00\x01\x00'],
] as const) {
  test(`8: rejects ${name}`, () => assertRejected(400, text))
}

test('8: rejects unsupported HTTP versions with 505', async () => {
  await assertRejected(505, 'GET / HTTP/1.2\r\nHost: web\r\n\r\n')
  await assertRejected(505, 'GET / HTTP/2.0\r\nHost: web\r\n\r\n')
  await assertRejected(505, 'PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n')
})

test('8: rejects a malformed HEAD request without a body', async () => {
  await RawTask.serve(proxy)
  assert.match(
    await sendRaw(proxy, get('HEAD / HTTP/1.1', 'A : b')),
    /^HTTP\/1\.1 400 .*\r\n\r\n$/s,
  )
})

test('9: strips chunk extensions', async () => {
  const text = get('POST / HTTP/1.1', chunked)
  const received = await forwardRequest(`${text}5;a=b;c="d"\r\nhello\r\n0;last\r\n\r\n`)
  assert.match(received, /Transfer-Encoding: chunked\r\n/)
  assert.ok(received.endsWith(`\r\n\r\n${chunks}`), received)
})

for (const malformed of [
  '5;a\nb\r\nhello\r\n0\r\n\r\n',
  '5\nhello\r\n0\r\n\r\n',
  '0x5\r\nhello\r\n0\r\n\r\n',
  '5 \r\nhello\r\n0\r\n\r\n',
  ' 5\r\nhello\r\n0\r\n\r\n',
  '+5\r\nhello\r\n0\r\n\r\n',
  '\r\nhello\r\n0\r\n\r\n',
  '5\r\nhelloX\r\n0\r\n\r\n',
  '5\r\nhello\n0\r\n\r\n',
  '10000000000000000\r\nhello\r\n0\r\n\r\n',
  '0\r\nX\r\n\r\n',
  `5;${'a'.repeat(5000)}\r\nhello\r\n0\r\n\r\n`,
]) {
  test(`9: rejects the malformed chunk ${JSON.stringify(malformed.slice(0, 24))}`, async () => {
    const task = await RawTask.serve(proxy, () => {})
    const response = await sendRaw(proxy, `${get('POST / HTTP/1.1', chunked)}${malformed}`)
    assert.equal(statusOf(response), 400)
    assert.ok(!task.allReceived.endsWith('0\r\n\r\n'), 'the task must not receive a complete body')
  })
}

test('10: strips request trailers, and rejects those that affect framing or routing', async () => {
  const text = get('POST / HTTP/1.1', chunked, 'Trailer: X-Sum')
  const received = await forwardRequest(`${text}5\r\nhello\r\n0\r\nX-Sum: 1\r\n\r\n`)
  assert.ok(received.endsWith(`\r\n\r\n${chunks}`), received)
  assert.doesNotMatch(received, /Trailer|X-Sum/)
  for (const trailer of ['Content-Length: 5', 'Transfer-Encoding: chunked', 'Host: x', 'a b: c']) {
    const task = await RawTask.serve(proxy, () => {})
    const response = await sendRaw(proxy, `${text}5\r\nhello\r\n0\r\n${trailer}\r\n\r\n`)
    assert.equal(statusOf(response), 400)
    assert.ok(!task.allReceived.endsWith('0\r\n\r\n'))
  }
})

test('10: forwards response trailers and their announcement, except to HTTP/1.0', async () => {
  const response = `HTTP/1.1 200 OK\r\n${chunked}\r\nTrailer: X-Sum\r\n\r\n5\r\nhello\r\n0\r\nX-Sum: 1\r\nX_Forwarded_For: x\r\n\r\n`
  assert.ok((await forwardResponse(response, get('GET / HTTP/1.0'))).endsWith('\r\n\r\nhello'))
  const wanted = await forwardResponse(response)
  assert.match(wanted, /\r\nTrailer: X-Sum\r\n/)
  assert.ok(wanted.endsWith('5\r\nhello\r\n0\r\nX-Sum: 1\r\n\r\n'), wanted)
})

for (const method of ['GET', 'DELETE', 'OPTIONS', 'POST', 'REPORT']) {
  test(`11: keeps the body and the framing of a ${method} request`, async () => {
    const counted = await forwardRequest(`${get(`${method} / HTTP/1.1`, body)}hello`)
    assert.match(counted, /Content-Length: 5\r\n/)
    assert.ok(counted.endsWith('\r\n\r\nhello'))
    const inChunks = await forwardRequest(`${get(`${method} / HTTP/1.1`, chunked)}${chunks}`)
    assert.match(inChunks, /Transfer-Encoding: chunked\r\n/)
    assert.ok(inChunks.endsWith(`\r\n\r\n${chunks}`))
    assert.match(
      await forwardRequest(get(`${method} / HTTP/1.1`, 'Content-Length: 0')),
      /Content-Length: 0/,
    )
  })
}

test('12: strips the fields that Connection lists, in both directions', async () => {
  const received = await forwardRequest(
    get('GET / HTTP/1.1', 'X-Secret: a', 'Connection: x-secret,,Keep-Alive , other', 'X-Kept: b'),
  )
  assert.doesNotMatch(received, /secret|other/i)
  assert.match(received, /X-Kept: b\r\n/)
  const response = await forwardResponse(
    'HTTP/1.1 200 OK\r\nConnection: X-Secret\r\nX-Secret: a\r\nX-Kept: b\r\nContent-Length: 0\r\n\r\n',
  )
  assert.doesNotMatch(response, /secret/i)
  assert.match(response, /X-Kept: b\r\n/)
  await assertRejected(400, get('GET / HTTP/1.1', 'Connection: a b'))
})

test('13: strips hop-by-hop fields in both directions', async () => {
  const received = await forwardRequest(
    get(
      'GET / HTTP/1.1',
      'Keep-Alive: timeout=5',
      'Proxy-Connection: keep-alive',
      'TE: gzip',
      'Upgrade: h2c',
      'HTTP2-Settings: AAMAAABk',
      'Trailer: a',
      'Proxy-Authorization: Basic x',
      'Proxy: http://evil/',
    ),
  )
  assert.doesNotMatch(received, /keep-alive|proxy|^TE:|upgrade|http2|trailer/im)
  const response = await forwardResponse(
    'HTTP/1.1 200 OK\r\nKeep-Alive: timeout=1\r\nProxy-Authenticate: x\r\nUpgrade: h2c\r\nTrailer: a\r\nContent-Length: 0\r\n\r\n',
  )
  assert.doesNotMatch(response, /timeout=1|proxy|upgrade|trailer/i)
  const trailers = await forwardRequest(get('GET / HTTP/1.1', 'TE: gzip, trailers'))
  assert.match(trailers, /Connection: TE\r\nTE: trailers\r\n/)
})

test('14: does not let Connection remove the fields that the proxy sets', async () => {
  const received = await forwardRequest(
    get(
      'GET / HTTP/1.1',
      'Connection: close, X-Forwarded-For, Forwarded, Via, Host, Content-Length',
    ),
  )
  for (const name of ['X-Forwarded-For', 'Forwarded', 'Via', 'Host']) {
    assert.match(received, new RegExp(`^${name}: \\S`, 'm'))
  }
})

const offering = (list: string) => get('GET / HTTP/1.1', 'Connection: Upgrade', `Upgrade: ${list}`)

test('15: upgrades only to an offered protocol, never to h2c, and rejects CONNECT', async () => {
  await assertRejected(501, 'CONNECT web:80 HTTP/1.1\r\nHost: web\r\n\r\n')
  assert.match(await forwardRequest(offering('H2C, foo/1,bar')), /\r\nUpgrade: foo\/1, bar\r\n/)
  for (const list of ['h2c', 'HTTP/2.0', 'TLS/1.2', 'foo bar']) {
    assert.doesNotMatch(await forwardRequest(offering(list)), /upgrade/i)
  }
  const unexpected =
    'HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: foo\r\n\r\n'
  const toH2c = unexpected.replace('foo', 'h2c')
  assert.equal(statusOf(await forwardResponse(toH2c, offering('foo, h2c'))), 502)
  assert.equal(statusOf(await forwardResponse(unexpected.replace('foo', 'websocket'), get())), 502)
  const requested = get('GET / HTTP/1.1', 'Connection: Upgrade', 'Upgrade: websocket')
  assert.equal(statusOf(await forwardResponse(unexpected, requested)), 502)
})

test('16: forwards interim responses, and sends no body with 204, 304 or HEAD', async () => {
  const early = 'HTTP/1.1 103 Early Hints\r\nLink: </a>\r\nConnection: x\r\nX: y\r\n\r\n'
  const hinted = await forwardResponse(`HTTP/1.1 100 Continue\r\n\r\n${early}${ok}`)
  assert.match(
    hinted,
    /^HTTP\/1\.1 100 Continue\r\n\r\nHTTP\/1\.1 103 Early Hints\r\nLink: <\/a>\r\n\r\n/,
  )
  assert.ok(hinted.endsWith('ok'))
  const none = await forwardResponse(`HTTP/1.1 204 No Content\r\n${chunked}\r\n\r\n`)
  assert.doesNotMatch(none, /transfer-encoding|content-length/i)
  const same = await forwardResponse('HTTP/1.1 304 Not Modified\r\nContent-Length: 9\r\n\r\n')
  assert.ok(same.endsWith('\r\n\r\n') && same.includes('Content-Length: 9\r\n'))
  const head = await forwardResponse(
    'HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\n',
    get('HEAD / HTTP/1.1'),
  )
  assert.ok(head.endsWith('\r\n\r\n') && head.includes('Content-Length: 9\r\n'))
  const old = await forwardResponse(`HTTP/1.1 100 Continue\r\n\r\n${ok}`, get('GET / HTTP/1.0'))
  assert.doesNotMatch(old, /100 Continue/)
})

test('17: relays 100-continue between client and task, and rejects other expectations', async () => {
  await assertRejected(417, `${get('POST / HTTP/1.1', body, 'Expect: 200-ok')}hello`)
  const task = await RawTask.serve(proxy, (socket, received) => {
    if (received.endsWith('hello')) socket.write(ok)
    else socket.write('HTTP/1.1 100 Continue\r\n\r\n')
  })
  const socket = proxy.client()
  socket.write(get('POST / HTTP/1.1', body, 'Expect: 100-continue'))
  const [first] = (await once(socket, 'data')) as [Buffer]
  assert.equal(first.toString(), 'HTTP/1.1 100 Continue\r\n\r\n')
  assert.match(task.allReceived, /Expect: 100-continue\r\n/)
  socket.write('hello')
  assert.ok((await readToEnd(socket)).endsWith('ok'))
})

test('17: closes the connection after a final response in place of 100 Continue', async () => {
  const no = 'HTTP/1.1 401 Unauthorized\r\nContent-Length: 0\r\n\r\n'
  await RawTask.serve(proxy, no)
  const expecting = `POST / HTTP/1.1\r\nHost: web\r\n${body}\r\nExpect: 100-continue\r\n\r\n`
  assert.match(await sendRaw(proxy, expecting), /^HTTP\/1\.1 401 [\s\S]*Connection: close\r\n/)
})

for (const [name, response] of [
  ['a body shorter than its Content-Length', 'HTTP/1.1 200 OK\r\nContent-Length: 10\r\n\r\nhello'],
  ['a missing last chunk', `HTTP/1.1 200 OK\r\n${chunked}\r\n\r\n5\r\nhello\r\n`],
  ['a malformed chunk', `HTTP/1.1 200 OK\r\n${chunked}\r\n\r\n5\r\nhelloX\r\n0\r\n\r\n`],
] as const) {
  test(`18: resets the client after ${name}`, async () => {
    const received = await forwardResponse(response, get(), true)
    assert.ok(received.endsWith('reset'), received)
  })
}

for (const [name, response] of [
  ['two lengths', 'HTTP/1.1 200 OK\r\nContent-Length: 2\r\nContent-Length : 3\r\n\r\nok'],
  ['two codings', `HTTP/1.1 200 OK\r\n${chunked}\r\n${chunked}\r\n\r\n${chunks}`],
  ['an unknown coding', 'HTTP/1.1 200 OK\r\nTransfer-Encoding: gzip, chunked\r\n\r\n'],
  ['a folded status line', 'HTTP/1.1 200 OK\r\n A: b\r\n\r\n'],
  ['NUL in a field', 'HTTP/1.1 200 OK\r\nA: b\0\r\n\r\n'],
  ['a field after a bare CR in the reason', 'HTTP/1.1 200 OK\r\rContent-Length: 2\r\n\r\nok'],
  ['a bare CR', 'HTTP/1.1 200 OK\r\nA: b\rContent-Length: 2\r\n\r\nok'],
  [
    'two lengths separated by a bare LF',
    'HTTP/1.1 200 OK\r\nContent-Length: 2\nContent-Length: 3\n\nok',
  ],
  ['no status', 'HTTP/1.1 OK\r\n\r\n'],
  ['a status of four digits', 'HTTP/1.1 2000 OK\r\n\r\n'],
  ['a malformed version', 'HTTP/1.x 200 OK\r\n\r\n'],
  ['another protocol', 'SSH-2.0-x\r\n\r\n'],
  ['an oversized head', `HTTP/1.1 200 OK\r\nA: ${'b'.repeat(20_000)}`],
] as const) {
  test(`19: responds with 502 to a response with ${name}`, async () => {
    assert.equal(statusOf(await forwardResponse(response)), 502)
  })
}

test('19: accepts bare LF in a response head, and sends CRLF to the client', async () => {
  for (const head of [
    'HTTP/1.1 200 OK\nA: b\nC: d\nContent-Length: 3\n\n',
    'HTTP/1.1 200 OK\r\nA: b\nC: d\r\nContent-Length: 3\r\n\n',
    'HTTP/1.1 200 OK\r\nA: b\r\nC: d\nContent-Length: 3\n\r\n',
  ]) {
    assert.equal(
      await forwardResponse(`${head}\nok`),
      'HTTP/1.1 200 OK\r\nA: b\r\nC: d\r\nContent-Length: 3\r\nConnection: close\r\n\r\n\nok',
    )
  }
})

test('19: replaces a reason with a control character, and does not reuse its connection', async () => {
  for (const reason of ['Fine\0', 'Fine\r', 'Fi\x01ne', '\x7f']) {
    const task = await RawTask.serve(proxy, ok.replace('OK', reason))
    for (let at = 0; at < 2; at++) {
      assert.match(await sendRaw(proxy, get()), /^HTTP\/1.1 200 OK\r\nContent-Length: 2\r\n.*ok$/s)
    }
    assert.equal(task.received.length, 2)
  }
})

test('19: drops bytes after a response, and does not reuse their connection', async () => {
  const task = await RawTask.serve(proxy, `${ok}HTTP/1.1 200 OK\r\nContent-Length: 4\r\n\r\nevil`)
  for (let at = 0; at < 3; at++) assert.ok((await sendRaw(proxy, get())).endsWith('\r\n\r\nok'))
  assert.equal(task.received.length, 3)
})

test('20: rebuilds the head from validated fields, with normalised whitespace', async () => {
  const received = await forwardRequest(
    get('GET / HTTP/1.1', 'A:  b c\t ', 'Empty:', 'Utf8: \xc3\xa4'),
  )
  assert.match(received, /\r\nA: b c\r\nEmpty: \r\nUtf8: \xc3\xa4\r\n/)
  assert.equal(received.split('\r\n\r\n').length, 2)
})

test('21: strips fields that imitate a known name with underscores', async () => {
  const received = await forwardRequest(
    get('GET / HTTP/1.1', 'X_Forwarded_For: 6.6.6.6', 'Content_Length: 9', 'x-forwarded_proto: x'),
  )
  assert.doesNotMatch(received, /_/)
  assert.match(await forwardRequest(get('GET / HTTP/1.1', 'my_token: a')), /my_token: a\r\n/)
})

test('22: forwards valid targets unchanged, and rejects fragments and control bytes', async () => {
  for (const target of [
    '/a%2fb',
    '/a/..;/b',
    '//a',
    '/a\\b',
    '/a/../b',
    '/?a={b}|^',
    '/?\xc3\xa4#\xff',
  ]) {
    assert.ok(
      (await forwardRequest(get(`GET ${target} HTTP/1.1`))).startsWith(
        `GET ${target} HTTP/1.1\r\n`,
      ),
    )
  }
  for (const target of ['/a#b', '/a#?b', '/\x7f', '/?\x7f', '/\xc3\xa4?a', '/\xc3\xa4', 'a', '*']) {
    await assertRejected(400, get(`GET ${target} HTTP/1.1`))
  }
  assert.match(await forwardRequest(get('OPTIONS * HTTP/1.1')), /^OPTIONS \* HTTP/)
})

test('23: ignores bytes after a request with Connection: close', async () => {
  const task = await RawTask.serve(proxy)
  const response = await sendRaw(
    proxy,
    `${get('POST / HTTP/1.1', body)}helloGET /evil HTTP/1.1\r\n\r\n`,
  )
  assert.equal(response.split('HTTP/1.1 ').length, 2)
  assert.equal(task.requests, 1)
  assert.doesNotMatch(task.allReceived, /evil/)
})

test('24: retries only idempotent requests', async () => {
  const requested: string[] = []
  const response = (socket: import('node:net').Socket, received: string): void => {
    requested.push(received.split(' ')[0] ?? '')
    socket.destroy()
  }
  const dying = await RawTask.serve(proxy, response)
  const good = await RawTask.serve(proxy)
  proxy.route({ dying: dying.address })
  assert.equal(statusOf(await sendRaw(proxy, get('POST / HTTP/1.1', 'Content-Length: 0'))), 502)
  assert.equal(statusOf(await sendRaw(proxy, get('PATCH / HTTP/1.1', 'Content-Length: 0'))), 502)
  assert.deepEqual(requested, ['POST', 'PATCH'])
  proxy.route({ dying: dying.address, good: good.address }, { balance: 'round-robin' })
  for (let at = 0; at < 6; at++) assert.equal(statusOf(await sendRaw(proxy, get())), 200)
})

test('24: retries QUERY with its body, as it retries PUT', async () => {
  const dying = await RawTask.serve(proxy, (socket) => socket.destroy())
  const good = await RawTask.serve(proxy)

  for (const method of ['PUT', 'QUERY']) {
    // A new task id for each method, so that no ejection keeps the requests from the dying task.
    proxy.route(
      { [`dying-${method}`]: dying.address, good: good.address },
      { balance: 'round-robin' },
    )
    const request = `${get(`${method} / HTTP/1.1`, 'Content-Length: 3')}q=1`
    for (let at = 0; at < 2; at++) assert.equal(statusOf(await sendRaw(proxy, request)), 200)
    assert.match(dying.allReceived, new RegExp(`${method} /`))
  }
  assert.equal(good.allReceived.match(/\r\n\r\nq=1/g)?.length, 4)
})

test('25: appends to Via, and responds with 508 to a request that already has its entry', async () => {
  const received = await forwardRequest(get('GET / HTTP/1.1', 'Via: 1.0 fred', 'Via: 1.1 other'))
  const via = `1.1 mesh-svc1-${proxy.port}`
  assert.ok(received.includes(`Via: 1.0 fred, 1.1 other, ${via}\r\n`), received)
  assert.ok(
    (await forwardRequest(get('GET / HTTP/1.0'))).includes(`Via: ${via.replace('1.1', '1.0')}\r\n`),
  )
  await assertRejected(508, get('GET / HTTP/1.1', `Via: 1.1 a, ${via}`))
})

test('25: decrements Max-Forwards for OPTIONS and TRACE', async () => {
  const forwarded = await forwardRequest(get('OPTIONS / HTTP/1.1', 'Max-Forwards: 3'))
  assert.match(forwarded, /Max-Forwards: 2\r\n/)
  assert.match(
    await forwardRequest(get('GET / HTTP/1.1', 'Max-Forwards: 3')),
    /Max-Forwards: 3\r\n/,
  )
  const task = await RawTask.serve(proxy)
  assert.equal(statusOf(await sendRaw(proxy, get('OPTIONS / HTTP/1.1', 'Max-Forwards: 0'))), 200)
  assert.equal(task.allReceived, '')
  await assertRejected(400, get('TRACE / HTTP/1.1', 'Max-Forwards: -1'))
})

test('ends a forwarding loop in which the task calls the listener again', async () => {
  await RawTask.serve(proxy, (socket, received) => {
    const inner = proxy.client()
    inner.write(received)
    void readUntil(inner, '\r\n\r\n').then((response) => socket.write(response))
  })
  assert.equal(statusOf(await sendRaw(proxy, get())), 508)
  await eventually(() => assert.equal(proxy.manager.openConnections, 0))
})
