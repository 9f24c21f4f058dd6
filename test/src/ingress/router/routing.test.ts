import assert from 'node:assert/strict'
import { hostname } from 'node:os'
import { test } from 'node:test'
import type { Matcher } from '#model/edge/route-model.ts'
import { httpRoute } from './edge-table.ts'
import { TestEdge, type RequestSpec } from './test-edge.ts'

const edge = await TestEdge.open('127.0.71.1')
const other = { tasks: { other: await edge.echo('other') } }

test('routes two hosts on one connection, and answers 404 for a third', async () => {
  edge.route({
    http: [httpRoute('a.test', 'app'), httpRoute('b.test', 'other')],
    upstreams: { other },
  })
  assert.equal((await edge.seen('/')).task, 'app')
  assert.equal((await edge.seen('/', { host: 'b.test' })).task, 'other')
  assert.equal(await edge.statusOf('/', { host: 'c.test' }), 404)
  assert.equal((await edge.seen('/', { method: 'POST', body: 'data' })).body, 'data')
})

const host = (name: string): Matcher => ({ kind: 'host', name })
const prefix = (path: string): Matcher => ({ kind: 'path-prefix', path })
type Probe = string | (RequestSpec & { readonly path?: string })
const hosts = (...names: string[]): Probe[] => names.map((name) => ({ host: name }))

/** A rule, requests that it matches, and requests that it does not. */
const rules: readonly (readonly [Matcher, readonly Probe[], readonly Probe[]])[] = [
  [host('app.test'), hosts('APP.test:8443', 'app.test.', 'app.test.:80'), hosts('xapp.test')],
  [host('app.test:80'), [], hosts('app.test:80', 'app.test')],
  [host('::1'), hosts('[::1]', '[::1]:80'), hosts('[::2]')],
  [host('*.w.test'), hosts('x.w.test', 'X.W.test.'), hosts('y.x.w.test', 'w.test', '.w.test')],
  [host('*'), hosts('any.test'), []],
  [{ kind: 'host-regexp', pattern: 'w\\.test$' }, hosts('X.W.test:80'), hosts('w.test.')],
  [
    prefix('/api'),
    ['/api', '/apix', '/%61pi', '/x/../api'],
    ['/API', '/ap', '/api/../x', '/?/api'],
  ],
  [prefix('/a/b'), ['/a//b'], ['/a%2fb']],
  [{ kind: 'path-segments', path: '/api' }, ['/api', '/api/x', '/api?x'], ['/apix', '/api%2Fx']],
  [{ kind: 'path', path: '/é x' }, ['/%c3%a9%20x', '/%C3%A9%20x?y'], ['/%C3%A9%20x/']],
  [{ kind: 'path-regexp', pattern: '^/é/\\d+$' }, ['/%C3%A9/12?x'], ['/%C3%A9%2F12']],
  [{ kind: 'method', method: 'POST' }, [{ method: 'POST' }], ['/']],
  [
    { kind: 'header', name: 'X-Key', value: 'v' },
    [{ headers: { 'x-key': ['w', 'v'] } }],
    [{ headers: { 'x-key': 'V' } }, { headers: { 'x-key': 'v', connection: 'x-key' } }],
  ],
  [
    { kind: 'header-regexp', name: 'X-Real-Ip', pattern: '^127\\.' },
    [{ headers: { 'x-real-ip': '10.0.0.1' } }],
    [],
  ],
  [{ kind: 'query', name: 'a', value: 'x y' }, ['/?b=1&a=x+y'], ['/?a=x', '/']],
  [{ kind: 'query-regexp', name: 'a', pattern: '^\\d$' }, ['/?a=x&a=1'], ['/?b=1']],
  [{ kind: 'client-ip', range: '127.0.0.0/8' }, ['/'], []],
  [{ kind: 'client-ip', range: '10.0.0.1' }, [], [{ headers: { 'x-forwarded-for': '10.0.0.1' } }]],
  [{ kind: 'not', operand: host('a.test') }, hosts('b.test'), ['/']],
  [{ kind: 'or', operands: [host('b.test'), prefix('/x')] }, ['/x', { host: 'b.test' }], ['/']],
  [
    {
      kind: 'or',
      operands: [host('a.test'), { kind: 'and', operands: [prefix('/x'), host('b')] }],
    },
    ['/', { host: 'b', path: '/x' }],
    hosts('b'),
  ],
]

for (const [matcher, matching, others] of rules) {
  test(`matches ${JSON.stringify(matcher)}`, async () => {
    edge.route({ http: [httpRoute('rule', 'app', { matcher })] })
    for (const probe of [...matching, ...others]) {
      const spec = typeof probe === 'string' ? { path: probe } : probe
      const expected = matching.includes(probe) ? 200 : 404
      assert.equal(await edge.statusOf(spec.path ?? '/', spec), expected, JSON.stringify(probe))
    }
  })
}

test('uses the first route that matches, whether it names a host, a wildcard or neither', async () => {
  const matchers = [host('a.test'), host('*.test'), prefix('/')]
  for (const first of matchers) {
    const rest = matchers.filter((matcher) => matcher !== first)
    const later = rest.map((matcher, at) => httpRoute(`later-${at}`, 'app', { matcher }))
    const http = [httpRoute('first', 'other', { matcher: first }), ...later]
    edge.route({ http, upstreams: { other } })
    assert.equal((await edge.seen('/')).task, 'other')
  }
})

test('ignores the routes of TLS and of other entry points', async () => {
  const http = [{ isTls: true }, { entryPoints: ['x'] }].map((rest) =>
    httpRoute('a.test', 'app', rest),
  )
  edge.route({ http })
  assert.equal(await edge.statusOf('/'), 404)
})

test('forwards the path that it has matched, and leaves the query alone', async () => {
  edge.use([])
  const forwarded = {
    '/a//b/../c': '/a/c',
    '/a/./b/.': '/a/b',
    '/a/b/': '/a/b/',
    '/a/b/..': '/a',
    '/../../a/..': '/',
    '/a/%2e%2E/b': '/b',
    '/.a/..b/...': '/.a/..b/...',
    '/%61pi': '/api',
    '/x%7Ey': '/x~y',
    '/a%2fb': '/a%2Fb',
    '/x%c3%a9': '/x%C3%A9',
    '/%20%23%25%3B%3F%5C': '/%20%23%25%3B%3F%5C',
    '/a\\b|': '/a%5Cb%7C',
    '/?a=1;b=2': '/?a=1;b=2',
    '//x?/../%61//%': '/x?/../%61//%',
    'http://a.test?q': '/?q',
  }
  for (const [path, url] of Object.entries(forwarded)) {
    assert.equal((await edge.seen(path)).url, url, path)
  }
  for (const path of ['/%', '/%4', '/%4?1', '/%zz']) assert.equal(await edge.statusOf(path), 400)
})

const claims = {
  'x-forwarded-for': '192.0.2.1',
  'x-forwarded-host': 'front.test',
  'x-forwarded-proto': 'https',
  'x-forwarded-prefix': '/p',
  'x-real-ip': '192.0.2.1',
  'x-request-id': 'id',
  forwarded: 'for=192.0.2.1',
}

test("replaces an untrusted client's forwarded fields with Traefik's", async () => {
  edge.use([])
  const headers = { ...claims, x_real_ip: '192.0.2.1' }
  const seen = await edge.seen('/', { host: 'A.test:8000', headers })
  const { 'x-request-id': requestId, ...rest } = seen.headers
  assert.match(String(requestId), /^[0-9a-f]{16}-[0-9a-f]+$/)
  assert.deepEqual(rest, {
    host: 'A.test:8000',
    'x-forwarded-for': '127.0.0.1',
    'x-forwarded-host': 'A.test:8000',
    'x-forwarded-port': '8000',
    'x-forwarded-proto': 'http',
    'x-forwarded-server': hostname(),
    'x-real-ip': '127.0.0.1',
  })
})

test('keeps the forwarded fields of a trusted proxy', async () => {
  edge.route({ http: [httpRoute('a.test', 'app')], options: { trust: ['127.0.0.0/8'] } })
  assert.deepEqual((await edge.seen('/', { headers: claims })).headers, {
    ...claims,
    host: 'a.test',
    'x-forwarded-for': '192.0.2.1, 127.0.0.1',
    'x-forwarded-port': '443',
    'x-forwarded-server': hostname(),
  })
})
