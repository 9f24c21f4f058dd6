import assert from 'node:assert/strict'
import { once } from 'node:events'
import { connect } from 'node:net'
import { test } from 'node:test'
import type { JsonObject } from '#mesh/base/json.ts'
import type { CorsPolicy, HeadersMiddleware, Middleware } from '#model/edge/middleware.ts'
import { BucketTable } from '#ingress/middleware/bucket-table.ts'
import { readUntil } from '../http/test-listener.ts'
import { httpRoute } from '../router/edge-table.ts'
import { TestEdge, type RequestSpec } from '../router/test-edge.ts'
import { stepsOf } from './steps-of.ts'

const edge = await TestEdge.open('127.0.71.3')
const headers = (edits: Partial<HeadersMiddleware>): Middleware => ({
  kind: 'headers',
  request: [],
  response: [],
  tlsResponse: [],
  ...edits,
})

async function redirectOf(path: string, spec?: RequestSpec): Promise<string> {
  const reply = await edge.send(path, spec)
  return `${reply.status} ${reply.headers.location}`
}

test('redirectscheme keeps the method of requests other than GET', async () => {
  for (const [isPermanent, statuses] of [
    [false, [302, 307, 307]],
    [true, [301, 308, 308]],
  ] as const) {
    edge.use([{ kind: 'redirect-scheme', scheme: 'https', isPermanent }])
    for (const [at, method] of ['GET', 'HEAD', 'POST'].entries()) {
      const redirect = await redirectOf('/p?q=1', { host: 'a.test:8000', method })
      assert.equal(redirect, `${statuses[at]} https://a.test/p?q=1`)
    }
  }
})

test('redirectscheme passes a request that has the scheme and the port', async () => {
  const https = headers({ request: [['X-Forwarded-Proto', 'https']] })
  edge.use([https, { kind: 'redirect-scheme', scheme: 'https', isPermanent: false }])
  assert.equal(await edge.statusOf('/', { host: 'a.test:443' }), 200)
  edge.use([https, { kind: 'redirect-scheme', scheme: 'https', port: 8443, isPermanent: false }])
  assert.equal(await redirectOf('/'), '302 https://a.test:8443/')
})

for (const [proto, isTrusted, isSecure] of [
  ['https', true, true],
  ['wss', true, true],
  ['WSS', true, true],
  ['ws', true, false],
  ['wss', false, false],
] as const) {
  test(`${proto} from a ${isTrusted ? 'trusted proxy' : 'client'} means ${isSecure ? 'TLS' : 'cleartext'}`, async () => {
    const spec = { headers: { 'x-forwarded-proto': proto } }
    const options = { trust: isTrusted ? ['127.0.0.0/8'] : [] }
    const sendThrough = async (middlewares: readonly Middleware[], redirect = {}) => {
      const entryPoints = [{ name: 'web', protocol: 'tcp', port: edge.port, ...redirect }] as const
      edge.route({ entryPoints, http: [httpRoute('a.test', 'app', { middlewares })], options })
      return (await edge.send('/live', spec)).headers
    }

    const replies = [
      await sendThrough([], { redirectToHttpsPort: 443 }),
      await sendThrough(stepsOf({ redirectScheme: { scheme: 'https' } })),
      await sendThrough(stepsOf({ headers: { sslRedirect: true, sslHost: 'b.test:8443' } })),
    ]
    const redirects = ['https://a.test/live', 'https://a.test/live', 'https://b.test:8443/live']
    assert.deepEqual(
      replies.flatMap(({ location }) => location ?? []),
      isSecure ? [] : redirects,
    )

    const sts = { stsSeconds: 1, sslProxyHeaders: { 'X-Forwarded-Proto': 'https' } }
    const marked = await sendThrough(stepsOf({ headers: sts }))
    assert.equal('strict-transport-security' in marked, isSecure)
    assert.equal((await edge.seen('/', spec)).headers['x-forwarded-port'], isSecure ? '443' : '80')
  })
}

test('sslhost passes an HTTPS request on any host and port', async () => {
  const https = headers({ request: [['X-Forwarded-Proto', 'https']] })
  edge.use([https, ...stepsOf({ headers: { sslRedirect: true, sslHost: 'b.test' } })])
  assert.equal(await edge.statusOf('/', { host: 'a.test:8443' }), 200)
})

test('redirectregex rewrites the whole URL, and passes what does not match', async () => {
  const pattern = '^http://a.test:(?P<port>\\d+)/old/(.*)'
  edge.use([
    {
      kind: 'redirect-regex',
      pattern,
      replacement: 'https://b.test/${2}&$port$$$3',
      isPermanent: false,
    },
  ])
  const host = 'a.test:81'
  assert.equal(await redirectOf('/old/x?q', { host }), '302 https://b.test/x?q&81$')
  assert.equal(await edge.statusOf('/old/', { host, method: 'POST' }), 307)
  assert.equal(await edge.statusOf('/new', { host }), 200)
})

test('a redirect to an overlong address gets 414', async () => {
  const replacement = '${1}'.repeat(70)
  edge.use([{ kind: 'redirect-regex', pattern: '^(.*)$', replacement, isPermanent: false }])
  assert.equal(await edge.statusOf('/short'), 302)
  assert.equal(await edge.statusOf(`/${'a'.repeat(1000)}`), 414)
})

test('stripprefix and stripprefixregex tell the task the prefix', async () => {
  for (const middleware of [
    { kind: 'strip-prefix', prefixes: ['/v1', '/api'] },
    { kind: 'strip-prefix-regex', patterns: ['/v1', '/a[a-z]i'] },
  ] as const) {
    edge.use([middleware])
    const stripped = { '/api/x?q': '/x?q', '/api': '/', '/apix': '/x', '/api/%2f%20': '/%2F%20' }
    for (const [path, url] of Object.entries(stripped)) {
      const seen = await edge.seen(path)
      assert.deepEqual([seen.url, seen.headers['x-forwarded-prefix']], [url, '/api'])
    }
    const other = await edge.seen('/other/api')
    assert.deepEqual([other.url, other.headers['x-forwarded-prefix']], ['/other/api', undefined])
    assert.equal(await edge.statusOf('/api../x'), 400)
  }
})

const rewrite = async (middleware: Middleware, path: string): Promise<unknown[]> => {
  edge.use([middleware])
  const seen = await edge.seen(path)
  return [seen.url, seen.headers['x-replaced-path']]
}

test('addprefix, replacepath and replacepathregex keep the query', async () => {
  const regex = {
    kind: 'replace-path-regex',
    pattern: '^/old/(.*)',
    replacement: '/new/$1',
  } as const
  assert.deepEqual(await rewrite(regex, '/old/a%20%3F?q'), ['/new/a%20%3F?q', '/old/a%20%3F'])
  assert.deepEqual(await rewrite(regex, '/x'), ['/x', undefined])
  assert.deepEqual(await rewrite({ kind: 'replace-path', path: '/a b' }, '/x?q'), [
    '/a%20b?q',
    '/x',
  ])
  assert.deepEqual(await rewrite({ kind: 'add-prefix', path: '/v1' }, '/../x?q'), [
    '/v1/x?q',
    undefined,
  ])
})

test('rejects a head that the middlewares have made too large', async () => {
  edge.use(Array.from({ length: 150 }, () => ({ kind: 'add-prefix', path: '/b' })))
  assert.equal(await edge.statusOf(`/${'a'.repeat(1000)}`), 431)
  assert.equal(await edge.statusOf('/a'), 200)
})

test('closes a route whose fields would not fit a response head', async () => {
  const large = headers({ response: [['X-Large', 'x'.repeat(30_000)]] })
  edge.use([large, large])
  assert.equal(await edge.statusOf('/'), 503)
})

test('headers sets and removes request fields, but not the framing', async () => {
  const request = [
    ['X-Set', 'ours'],
    ['X-Gone', ''],
    ['X-Forwarded-Proto', 'https'],
    ['Host', 'b.test'],
    ['Content-Length', '1'],
  ] as const
  edge.use([headers({ request })])
  const sent = { 'x-set': 'theirs', x_set: 'theirs', 'x-gone': '1', connection: 'x-set' }
  const seen = await edge.seen('/', { method: 'POST', headers: sent, body: 'data' })
  const expected = { 'x-set': 'ours', 'x-forwarded-proto': 'https', host: 'b.test' }
  assert.partialDeepStrictEqual(seen, { body: 'data', headers: expected })
  assert.deepEqual([seen.headers['x_set'], seen.headers['x-gone']], [undefined, undefined])
})

test('headers edits responses in reverse order, also those of later middlewares', async () => {
  edge.use([
    headers({
      response: [
        ['X-Order', 'outer'],
        ['Date', ''],
      ],
      tlsResponse: [['Strict-Transport-Security', 'max-age=1']],
    }),
    headers({ response: [['X-Order', 'inner']] }),
    { kind: 'redirect-regex', pattern: '/old', replacement: '/new', isPermanent: false },
    headers({ response: [['X-Last', 'yes']] }),
  ])
  const pick = async (path: string): Promise<unknown[]> => {
    const reply = await edge.send(path)
    return ['x-order', 'x-last', 'date', 'strict-transport-security'].map(
      (name) => reply.headers[name],
    )
  }
  assert.deepEqual(await pick('/'), ['outer', 'yes', undefined, undefined])
  assert.deepEqual(await pick('/old'), ['outer', undefined, undefined, undefined])
})

test('headers answers a CORS preflight, and allows only the listed origins', async () => {
  const cors: CorsPolicy = {
    origins: ['https://x.test'],
    originPatterns: ['^https://.+\\.y\\.test$'],
    addsVary: true,
    methods: ['GET', 'PUT'],
    headers: ['X-A'],
    exposedHeaders: ['X-B'],
    maxAgeSeconds: 9,
    allowsCredentials: true,
  }
  edge.use([headers({ cors })])
  const preflight = { origin: 'https://x.test', 'access-control-request-method': 'PUT' }
  assert.partialDeepStrictEqual(
    (await edge.send('/', { method: 'OPTIONS', headers: preflight })).headers,
    {
      'access-control-allow-origin': 'https://x.test',
      'access-control-allow-methods': 'GET,PUT',
      'access-control-allow-headers': 'X-A',
      'access-control-allow-credentials': 'true',
      'access-control-max-age': '9',
      'content-length': '0',
    },
  )
  const from = async (origin: string) => (await edge.send('/', { headers: { origin } })).headers
  assert.partialDeepStrictEqual(await from('https://a.y.test'), {
    'access-control-allow-origin': 'https://a.y.test',
    'access-control-expose-headers': 'X-B',
    vary: 'Origin',
  })
  assert.equal((await from('https://z.test'))['access-control-allow-origin'], undefined)
})

/** Returns the CORS fields of the answer to a preflight, without `access-control-` in their names. */
async function preflightOf(
  options: JsonObject,
  sent: RequestSpec['headers'] = {},
): Promise<Record<string, unknown>> {
  edge.use(stepsOf({ headers: { accessControlAllowOriginList: ['https://x.test'], ...options } }))
  const preflight = { origin: 'https://x.test', 'access-control-request-method': 'PATCH', ...sent }
  const reply = await edge.send('/', { method: 'OPTIONS', headers: preflight })
  const prefix = 'access-control-'
  const fields = Object.entries(reply.headers).filter(([name]) => name.startsWith(prefix))
  return Object.fromEntries(fields.map(([name, value]) => [name.slice(prefix.length), value]))
}

async function allowedListsOf(options: JsonObject, names: string[]): Promise<unknown[]> {
  const fields = await preflightOf(options, { 'access-control-request-headers': names })
  return [fields['allow-methods'], fields['allow-headers']]
}

test('with credentials, a * in the lists of a preflight becomes what was requested', async () => {
  const any = { accessControlAllowMethods: ['GET', '*'], accessControlAllowHeaders: ['*'] }
  const withLogin = { ...any, accessControlAllowCredentials: true }

  assert.deepEqual(await allowedListsOf(any, ['x-a']), ['GET,*', '*'])
  assert.deepEqual(await allowedListsOf(withLogin, ['x-a', 'x-b']), ['PATCH', 'x-a,x-b'])
  assert.deepEqual(await allowedListsOf(withLogin, []), ['PATCH', undefined])
  assert.deepEqual(await allowedListsOf(withLogin, ['x'.repeat(9000)]), ['PATCH', undefined])
  const listed = { ...withLogin, accessControlAllowHeaders: ['X-B'] }
  assert.deepEqual(await allowedListsOf(listed, ['x-a']), ['PATCH', 'X-B'])
})

test('with credentials, only a listed origin is repeated', async () => {
  const options = {
    accessControlAllowOriginList: ['*', 'https://x.test'],
    accessControlAllowCredentials: true,
  }
  assert.equal((await preflightOf(options))['allow-origin'], 'https://x.test')
  assert.equal((await preflightOf(options, { origin: 'https://z.test' }))['allow-origin'], '*')
})

test('a preflight has an age only if the age is set', async () => {
  assert.deepEqual(await preflightOf({}), { 'allow-origin': 'https://x.test' })
  assert.equal((await preflightOf({ accessControlMaxAge: 0 }))['max-age'], '0')
})

test('answers a preflight although the same middleware removes Origin', async () => {
  const fields = await preflightOf({ customRequestHeaders: { Origin: '' } })
  assert.equal(fields['allow-origin'], 'https://x.test')
})

const proxiedStatus = (
  middleware: Middleware,
  trust: string[],
  hops = '192.0.2.1, 10.0.0.1',
): Promise<number> => {
  edge.route({
    http: [httpRoute('a.test', 'app', { middlewares: [middleware] })],
    options: { trust },
  })
  return edge.statusOf('/', { headers: { 'x-forwarded-for': hops } })
}

test('ipallowlist believes X-Forwarded-For only with a strategy and from a trusted proxy', async () => {
  const list = { kind: 'ip-allow-list', ranges: ['192.0.2.0/24'], rejectStatus: 403 } as const
  const depth = (value: number): Middleware => ({
    ...list,
    ipStrategy: { depth: value, excludedRanges: [] },
  })
  const excluding = { ...list, ipStrategy: { depth: 0, excludedRanges: ['10.0.0.0/8'] } }
  const proxy = ['127.0.0.0/8']
  assert.equal(await proxiedStatus({ ...list, ranges: proxy }, []), 200)
  assert.equal(await proxiedStatus(list, proxy), 403)
  assert.equal(await proxiedStatus(depth(2), []), 403)
  assert.equal(await proxiedStatus(depth(1), proxy), 403)
  assert.equal(await proxiedStatus(depth(2), proxy), 200)
  assert.equal(await proxiedStatus(depth(3), proxy), 403)
  assert.equal(await proxiedStatus(excluding, proxy), 200)
  assert.equal(await proxiedStatus(excluding, proxy, '192.0.2.1:50123, 10.0.0.1:443'), 200)
})

test('ratelimit answers 429 after the burst of each source, also after a new table', async () => {
  const source = { kind: 'header', name: 'X-Key' } as const
  const limit = { kind: 'rate-limit', id: 'm', requestsPerSecond: 0.001, burst: 2, source } as const
  const statuses: number[] = []
  for (const key of ['a', 'a', 'a', 'b']) {
    edge.use([limit])
    statuses.push(await edge.statusOf('/', { headers: { 'x-key': key } }))
  }
  assert.deepEqual(statuses, [200, 200, 429, 200])
  const seconds = Number(
    (await edge.send('/', { headers: { 'x-key': 'a' } })).headers['retry-after'],
  )
  assert.ok(seconds > 800 && seconds <= 1000, String(seconds))
  edge.route({ http: [httpRoute('b.test', 'app', { middlewares: [limit] })] })
  assert.equal(await edge.statusOf('/', { host: 'b.test', headers: { 'x-key': 'a' } }), 200)
})

test('threads share buckets, which refill, and a full table keeps the emptiest', () => {
  const memory = BucketTable.allocateMemory(1)
  const one = new BucketTable(memory)
  const other = new BucketTable(memory)
  const limit = { requestsPerSecond: 10, burst: 2 }
  const waits = [one, other, one].map((limiter) => limiter.take('key', limit, 1000))
  assert.deepEqual(waits, [0, 0, 100])
  for (let source = 0; source < 8; source++) one.take(String(source), limit, 1000)
  assert.deepEqual(
    [1040, 1060, 1100].map((nowMs) => other.take('key', limit, nowMs)),
    [60, 0, 100],
  )
})

test('buffering limits a declared and a chunked body', async () => {
  const buffering = { requestMemoryBytes: 4096, responseMemoryBytes: 4096, maxResponseBytes: 0 }
  edge.use([{ kind: 'body-limit', maxRequestBytes: 4, buffering }])
  const post = (body: string, extra = {}) =>
    edge.statusOf('/', { method: 'POST', body, headers: extra })
  assert.equal(await post('1234'), 200)
  assert.equal(await post('12345'), 413)
  assert.equal(await post('12345', { 'transfer-encoding': 'chunked' }), 413)
})

test('upgrades a WebSocket through middlewares', async () => {
  const task = await edge.serve(
    () => {},
    (server) =>
      server.on('upgrade', ({ url, headers: seen }, socket) => {
        socket.write(
          'HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n',
        )
        socket.write(`${url} ${String(seen['x-forwarded-proto'])} `)
        socket.on('error', () => {}).pipe(socket)
      }),
  )
  edge.use(
    [
      { kind: 'compress', encodings: ['gzip'], minBytes: 0, includedTypes: [], excludedTypes: [] },
      headers({ request: [['Connection', 'close']], response: [['X-Edge', 'yes']] }),
      { kind: 'strip-prefix', prefixes: ['/ws'] },
    ],
    task,
  )
  const socket = connect(edge.port, edge.node.address)
  socket.write(
    'GET /ws/chat HTTP/1.1\r\nHost: a.test\r\nAccept-Encoding: gzip\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n',
  )
  await once(socket, 'readable')
  socket.write('ping')
  assert.match(await readUntil(socket, 'ping'), /^HTTP\/1.1 101 .*X-Edge: yes.*\/chat http ping$/s)
})

test('a replacement that grows too long, or searches too often, gets 414', async () => {
  const path = `/${'a'.repeat(1000)}`
  const growing = { pattern: '^.*$', replacement: '$0'.repeat(40) }
  for (const middleware of [
    { kind: 'redirect-regex', ...growing, isPermanent: false },
    { kind: 'replace-path-regex', ...growing },
    { kind: 'replace-path-regex', pattern: 'a', replacement: 'b' },
  ] as const) {
    edge.use([middleware])
    assert.equal(await edge.statusOf(path), 414)
    assert.notEqual(await edge.statusOf('/aaa'), 414)
  }
})

test('the host pattern of a route with an allow list covers a trailing dot', async () => {
  const guarded = httpRoute('guarded', 'app', {
    matcher: { kind: 'host-regexp', pattern: '^a\\.test$' },
    middlewares: [{ kind: 'ip-allow-list', ranges: ['192.0.2.0/24'], rejectStatus: 403 }],
  })
  edge.route({ http: [guarded, httpRoute('a.test', 'app')] })
  assert.equal(await edge.statusOf('/', { host: 'a.test.' }), 403)
})
