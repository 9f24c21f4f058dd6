import assert from 'node:assert/strict'
import { once } from 'node:events'
import type { IncomingMessage } from 'node:http'
import { createServer as createHttpsServer } from 'node:https'
import { connect, type AddressInfo, type Socket } from 'node:net'
import { test } from 'node:test'
import { hashSync } from 'bcryptjs'
import type { BasicAuthMiddleware, ForwardAuthMiddleware } from '#model/edge/middleware.ts'
import { PasswordVerifier } from '#ingress/middleware/password-verifier.ts'
import { systemClock } from '#platform/runtime/system-clock.ts'
import { eventually } from '#test/support/eventually.ts'
import { testCertificate } from '../entry-point/test-certificate.ts'
import { httpRoute } from '../router/edge-table.ts'
import { TestEdge, type RequestSpec } from '../router/test-edge.ts'

const edge = await TestEdge.open('127.0.71.5')

const password = 'pä:ss'
const bcrypt = hashSync(password, 4)
/** The MD5 and SHA hashes are from `openssl passwd` and `openssl sha1`. */
const accepted = {
  apr1: '$apr1$saltsalt$F5yPPOd14zFcpbP8a8Fla.',
  md5: '$1$saltsalt$qW538FrsTUAbIasQ6IC7H.',
  sha: '{SHA}bGkQtTTkOUsshX+8+f+zizTHrUw=',
  ...Object.fromEntries(['2a', '2b', '2y'].map((id) => [id, `$${id}${bcrypt.slice(3)}`])),
}
const refused = {
  plain: password,
  sha256: '$5$saltsalt$rMjrKtdMl8vEyOemzoXQlMYH8osSYC0SQwUfd8Jf2m5',
}
const basicAuth: BasicAuthMiddleware = {
  kind: 'basic-auth',
  realm: 'traefik',
  removesHeader: false,
  users: Object.entries({ ...accepted, ...refused }),
}
const basic = (user: string, secret = password): string =>
  `Basic ${Buffer.from(`${user}:${secret}`).toString('base64')}`
const as = (authorization: string | string[]): RequestSpec => ({ headers: { authorization } })

test("basicauth takes Traefik's hash formats, and forwards the body and the field", async () => {
  edge.use([basicAuth])
  for (const user of Object.keys(accepted)) {
    const seen = await edge.seen('/', { ...as(basic(user)), method: 'POST', body: user })
    assert.deepEqual([seen.body, seen.headers.authorization], [user, basic(user)])
    assert.equal(await edge.statusOf('/', as(basic(user, 'wrong'))), 401, user)
  }
})

test('basicauth challenges everything else', async () => {
  edge.use([basicAuth])
  const { status, headers } = await edge.send('/')
  assert.deepEqual([status, headers['www-authenticate']], [401, 'Basic realm="traefik"'])
  const unknown = [
    basic('unknown'),
    basic('unknown'),
    ...Object.keys(refused).map((user) => basic(user)),
  ]
  for (const value of [
    ...unknown,
    'Basic',
    'Basic !',
    'Bearer x',
    [basic('sha'), basic('admin')],
  ]) {
    assert.equal(await edge.statusOf('/', as(value)), 401, String(value))
  }
})

test("basicauth can replace the field by the user's name, and forgets a changed password", async () => {
  edge.use([{ ...basicAuth, removesHeader: true, userHeader: 'X-User' }])
  const { headers } = await edge.seen('/', {
    headers: { authorization: basic('sha'), 'x-user': 'root', 'x.user': 'root' },
  })
  assert.equal(headers['x.user'], undefined)
  assert.deepEqual([headers.authorization, headers['x-user']], [undefined, 'sha'])
  edge.use([{ ...basicAuth, users: [['sha', hashSync('new', 4)]] }])
  assert.equal(await edge.statusOf('/', as(basic('sha'))), 401)
})

test('bounds the passwords that wait, and still admits a known one', async (t) => {
  const verifier = new PasswordVerifier(systemClock, {
    maxQueued: 3,
    maxQueuedPerRoute: 3,
    maxQueuedPerSource: 2,
  })
  t.after(() => verifier.stop())
  const verify = (text: string, source: string) =>
    verifier.verify('u', { password: text, hash }, { source, route: 'r' })
  const hash = hashSync('right', 4)
  assert.equal(await verify('right', 'a'), true)
  const results = [
    ...['1', '2', '2', '3'].map((text) => verify(text, 'a')),
    ...['4', '5', 'right'].map((text) => verify(text, 'b')),
  ]
  const settled = await Promise.all(results.map(async (result) => result))
  assert.deepEqual(settled, [false, false, false, 'busy', false, 'busy', true])
})

test('gives each route a share of the password queue, and a turn', async (t) => {
  const limits = { maxQueued: 9, maxQueuedPerRoute: 3, maxQueuedPerSource: 9 }
  const verifier = new PasswordVerifier(systemClock, limits)
  t.after(() => verifier.stop())
  const order: string[] = []
  const checks = ['a1', 'a2', 'a3', 'a4', 'b1'].map(async (password) => {
    const origin = { source: 's', route: password.charAt(0) }
    order.push(`${password} ${await verifier.verify('u', { password, hash: '' }, origin)}`)
  })
  await Promise.all(checks)
  assert.deepEqual(order, ['a4 busy', 'a1 false', 'b1 false', 'a2 false', 'a3 false'])
})

const authRequests: IncomingMessage[] = []
const authServer = await edge.serve((request, response) => {
  authRequests.push(request)
  const { cookie } = request.headers
  if (cookie === 'stall') return
  if (cookie?.startsWith('raw ')) return void request.socket.write(atob(cookie.slice(4)), 'latin1')
  if (cookie === 'close') return void request.socket.destroy()
  if (cookie === 'user') response.setHeader('x-user', 'ann').setHeader('x-auth-role', ['a', 'b'])
  if (cookie === undefined) response.statusCode = 302
  response.setHeader('location', 'https://login.test/').setHeader('set-cookie', ['s=1', 't=2'])
  response.end('from auth')
})

const respondWith = (text: string): RequestSpec => ({
  headers: { cookie: `raw ${btoa(text)}` },
})

/** Sends a request that the server admits or refuses with this two-digit number, and checks the result. */
const ask = async (at: number): Promise<void> => {
  const status = at % 3 === 0 ? 403 : 200
  const answer = `HTTP/1.1 ${status} X\r\nX-User: u${at}\r\nConnection: close\r\nContent-Length: 2\r\n\r\n${at}`
  const { body } = await edge.send('/', respondWith(answer))
  assert.match(String(body), new RegExp(status === 403 ? `^${at}$` : `"x-user":"u${at}"`))
}

for (const [where, target] of Object.entries({
  'a URL': { url: `http://${authServer}/verify?a=1` },
  'a service': { url: 'http://auth:9091/verify?a=1', upstream: 'auth' },
})) {
  const use = (rest: Partial<ForwardAuthMiddleware> = {}): void => {
    const middleware: ForwardAuthMiddleware = {
      kind: 'forward-auth',
      trustsForwardHeaders: true,
      skipsVerification: false,
      requestHeaders: [],
      responseHeaders: ['X-User'],
      responseCookies: ['s'],
      responseHeaderPattern: '^X-Auth-',
      ...target,
      ...rest,
    }
    const http = [httpRoute('a.test', 'app', { middlewares: [middleware] })]
    edge.route({ http, upstreams: { auth: { tasks: { auth: authServer } } } })
  }

  test(`forwardauth sends ${where} a GET with the client's fields`, async () => {
    use()
    const headers = { cookie: 'user', 'x-user': 'root', 'x-forwarded-uri': '/public' }
    const seen = await edge.seen('/a/../b?c', { method: 'POST', headers, body: 'data' })
    const copied = { 'x-user': 'ann', 'x-auth-role': 'a, b' }
    assert.partialDeepStrictEqual(seen, { body: 'data', headers: copied })
    const received = authRequests.at(-1)
    assert.deepEqual([received?.method, received?.url], ['GET', '/verify?a=1'])
    assert.equal(received?.headers['content-length'], undefined)
    assert.partialDeepStrictEqual(received?.headers, {
      host: new URL(target.url).host,
      cookie: 'user',
      'x-forwarded-for': '127.0.0.1',
      'x-forwarded-host': 'a.test',
      'x-forwarded-method': 'POST',
      'x-forwarded-proto': 'http',
      'x-forwarded-uri': '/b?c',
    })
  })

  test(`forwardauth to ${where} removes claimed fields, and passes on chosen cookies`, async () => {
    use({ requestHeaders: ['Cookie'] })
    const claimed = { 'x-user': 'root', x_user: 'root', 'x.user': 'root', x_auth_role: 'root' }
    const { body, headers } = await edge.send('/', { headers: { cookie: 'guest', ...claimed } })
    assert.match(String(body), /"cookie":"guest"/)
    assert.doesNotMatch(String(body) + JSON.stringify(authRequests.at(-1)?.headers), /root/)
    assert.deepEqual(headers['set-cookie'], ['s=1'])
  })

  test(`forwardauth relays the refusal of ${where}, and answers 500 without one`, async () => {
    use()
    const { status, headers, body } = await edge.send('/')
    assert.deepEqual(
      [status, headers.location, headers['set-cookie'], String(body)],
      [302, 'https://login.test/', ['s=1', 't=2'], 'from auth'],
    )
    assert.equal(await edge.statusOf('/', { headers: { cookie: 'close' } }), 500)
    use({ url: 'http://127.0.0.1:1/', ...('upstream' in target && { upstream: 'missing' }) })
    assert.equal(await edge.statusOf('/', { headers: { cookie: 'user' } }), 500)
  })

  test(`forwardauth takes from ${where} the responses that it takes from a task`, async () => {
    use({ responseHeaders: ['X-Forwarded-User'] })
    const sloppy =
      'HTTP/1.1 103 Hints\r\n\r\nHTTP/1.1 200 O\x01K\nX-Forwarded-User : ann\r\n lee\r\n' +
      'Content-Length: 0\r\nContent-Length: 0\r\n\r\n'
    const sockets = new Set<Socket | undefined>()
    for (let at = 0; at < 2; at++) {
      const { headers } = await edge.seen('/', respondWith(sloppy))
      assert.equal(headers['x-forwarded-user'], 'ann lee')
      sockets.add(authRequests.at(-1)?.socket)
    }
    assert.equal(sockets.size, 2)
    const chunked = 'HTTP/1.1 403 No\r\nTransfer-Encoding: chunked\r\n\r\n2 \r\nno\r\n0\r\n\r\n'
    assert.equal(String((await edge.send('/', respondWith(chunked))).body), 'no')
    const ambiguous = 'HTTP/1.1 200 OK\r\nContent-Length: 0\r\nContent-Length: 1\r\n\r\n'
    assert.equal(await edge.statusOf('/', respondWith(ambiguous)), 500)
  })

  test(`forwardauth reuses its connection to ${where}, and asks again if that was closed`, async () => {
    use()
    const user = { headers: { cookie: 'user' } }
    await edge.seen('/', user)
    await edge.seen('/', user)
    const [first, second] = authRequests.slice(-2).map(({ socket }) => socket)
    assert.ok(first === second)
    second?.prependOnceListener('data', () => second.destroy())
    await edge.seen('/', user)
    assert.ok(second?.destroyed)
  })

  test(`forwardauth keeps the answers of ${where} to concurrent clients apart`, async () => {
    use()
    for (const first of [10, 30]) {
      await Promise.all(Array.from({ length: 20 }, (_, at) => ask(first + at)))
    }
  })

  test(`forwardauth stops waiting for ${where} when the client leaves`, async () => {
    use()
    const socket = connect(edge.port, edge.node.address)
    socket.write('GET / HTTP/1.1\r\nHost: a.test\r\nCookie: stall\r\n\r\n')
    await eventually(() => assert.equal(authRequests.at(-1)?.headers.cookie, 'stall'))
    socket.resetAndDestroy()
    await assert.rejects(once(authRequests.at(-1) ?? socket, 'close'), /aborted/)
    assert.equal((await edge.seen('/next', { headers: { cookie: 'user' } })).url, '/next')
  })
}

test('forwardauth ends a loop through its own route, also if it sends only chosen fields', async () => {
  const login: ForwardAuthMiddleware = {
    kind: 'forward-auth',
    url: `http://${edge.node.address}:${edge.port}/`,
    trustsForwardHeaders: false,
    skipsVerification: false,
    requestHeaders: ['Cookie'],
    responseHeaders: [],
    responseCookies: [],
  }
  edge.route({ http: [{ ...httpRoute('*', 'app', { middlewares: [login] }), name: 'loop' }] })
  assert.equal(await edge.statusOf('/'), 500)
  assert.match(JSON.stringify(edge.node.messages), /leads back to this route/)
})

test('forwardauth verifies an HTTPS server, also after another route has skipped that', async (t) => {
  const { chainPem: cert, keyPem: key } = testCertificate('auth', 'localhost')
  const server = createHttpsServer({ cert, key }, (_, response) => response.end())
  t.after(() => server.close().closeAllConnections())
  await once(server.listen(0, '127.0.0.1'), 'listening')
  const url = `https://localhost:${(server.address() as AddressInfo).port}/`
  const lists = { requestHeaders: [], responseHeaders: [], responseCookies: [] }
  for (const skipsVerification of [true, false]) {
    const switches = { trustsForwardHeaders: false, skipsVerification }
    edge.use([{ kind: 'forward-auth', url, ...lists, ...switches }])
    assert.equal(await edge.statusOf('/'), skipsVerification ? 200 : 500)
  }
  assert.match(JSON.stringify(edge.node.messages), /forwardauth to localhost[^"]*certificate/)
})

test('forwardauth avoids a name of the loopback, also after another route has used it', async (t) => {
  const { chainPem: cert, keyPem: key } = testCertificate('auth', 'localhost')
  const server = createHttpsServer({ cert, key }, (_, response) => response.end())
  t.after(() => server.close().closeAllConnections())
  await once(server.listen(0, '127.0.0.1'), 'listening')
  const url = `https://localhost:${(server.address() as AddressInfo).port}/`
  const lists = { requestHeaders: [], responseHeaders: [], responseCookies: [] }
  const login = { url, ...lists, trustsForwardHeaders: false, skipsVerification: true }
  edge.use([{ kind: 'forward-auth', ...login }])
  assert.equal(await edge.statusOf('/'), 200)
  edge.use([{ kind: 'forward-auth', ...login, avoidsLoopback: true }])
  assert.equal(await edge.statusOf('/'), 500)
})

test('forwardauth retries on more dead pooled connections than the retry budget allows', async () => {
  const used = new WeakSet<object>()
  const server = await edge.serve(({ socket }, response) => {
    if (used.has(socket)) socket.destroy()
    else response.end()
    used.add(socket)
  })
  const lists = { requestHeaders: [], responseHeaders: [], responseCookies: [] }
  const switches = { trustsForwardHeaders: false, skipsVerification: false }
  edge.use([{ kind: 'forward-auth', url: `http://${server}/`, ...lists, ...switches }])

  for (let count = 0; count < 300; count++) assert.equal(await edge.statusOf('/'), 200)
})
