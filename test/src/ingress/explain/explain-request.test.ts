// The predictions of `route explain`, against the answers of a real worker with the same table.
import assert from 'node:assert/strict'
import { hash } from 'node:crypto'
import type { Socket } from 'node:net'
import { test } from 'node:test'
import { nodeId } from '#mesh/base/ids.ts'
import { parseQuestion } from '#ingress/explain/dry-request.ts'
import { explainRequest } from '#ingress/explain/explain-request.ts'
import type { Middleware } from '#model/edge/middleware.ts'
import { closedHandshake, type HttpRoute, type Matcher } from '#model/edge/route-model.ts'
import type { RouteExplanation, RouteQuestion } from '#model/responses/route-explanation.ts'
import type { RouteTable } from '#wire/tables/route-table.ts'
import { EntryFixture } from '../entry-point/entry-fixture.ts'
import { entryTable, hostRoute, tcpRoute, type EntryTableSpec } from '../entry-point/entry-table.ts'
import { testCertificate, testCredentials } from '../entry-point/test-certificate.ts'

const host = (name: string): Matcher => ({ kind: 'host', name })
const onSite = (matcher: Matcher): Matcher => ({ kind: 'and', operands: [host('a.test'), matcher] })
const below = (path: string): Matcher => onSite({ kind: 'path-prefix', path })
const route = (name: string, matcher: Matcher, ...middlewares: Middleware[]): HttpRoute => ({
  ...hostRoute(name, 'app'),
  name,
  matcher,
  middlewares,
})

const password: Middleware = {
  kind: 'basic-auth',
  users: [['ann', `{SHA}${hash('sha1', 'right', 'base64')}`]],
  realm: 'staff',
  removesHeader: false,
}
const office: Middleware = { kind: 'ip-allow-list', ranges: ['10.0.0.0/8'], rejectStatus: 403 }
const page: Middleware = {
  kind: 'error-page',
  statuses: [[403, 403]],
  rewrites: [[[403, 403], 410]],
  upstream: 'other',
  target: '/',
}
const strip: Middleware = { kind: 'strip-prefix', prefixes: ['/api'] }

const http: HttpRoute[] = [
  {
    ...hostRoute('post', 'other'),
    name: 'post',
    matcher: onSite({ kind: 'method', method: 'POST' }),
  },
  route('admin', below('/admin'), password, strip),
  route('api', below('/api'), strip),
  route('office', below('/office'), { ...office, ipStrategy: { depth: 1, excludedRanges: [] } }),
  route('page', below('/page'), page, office),
  route('invalid', below('/invalid'), strip, { ...office, ranges: ['nonsense'] }),
  { ...route('closed', below('/closed')), action: { kind: 'respond', status: 503 } },
  route('site', host('a.test')),
  {
    ...route('redirect', host('a.test'), {
      kind: 'redirect-scheme',
      scheme: 'https',
      isPermanent: true,
    }),
    isTls: false,
  },
  { ...hostRoute('raw.test', 'app'), keepsPath: true },
  { ...hostRoute('mutual.test', 'app'), tlsOptions: 'mutual' },
  hostRoute('mutual.test', 'app', false),
  hostRoute('gone.test', 'gone'),
]
const tcp = [
  tcpRoute('pass.test', 'passthrough', 'tls'),
  tcpRoute('tcp.test', 'terminate', 'other'),
  { ...tcpRoute('private.test', 'terminate', 'other'), allowLists: [['10.0.0.0/8']] },
]
const tlsOptions = [{ name: 'mutual', ...closedHandshake }]

function explain(table: RouteTable, question: RouteQuestion): RouteExplanation {
  const request = parseQuestion(question)
  if (typeof request === 'string') assert.fail(request)
  return explainRequest(table, request)
}

/** Returns a task that answers with its name and the target that it has got. */
const echo =
  (name: string) =>
  (socket: Socket): void => {
    socket.once('data', (head) => {
      const seen = `${name} ${String(head).split(' ')[1]}`
      socket.end(
        `HTTP/1.1 200 OK\r\nSeen: ${seen}\r\nConnection: close\r\nContent-Length: 0\r\n\r\n`,
      )
    })
  }

/** Sends a request, and describes the answer as `predicted` does. */
function answerTo(socket: Socket, lines: readonly string[]): Promise<string> {
  const { promise, resolve } = Promise.withResolvers<string>()
  socket.once('close', () => resolve('close')).once('end', () => resolve('close'))
  socket.once('data', (bytes) => {
    const head = String(bytes)
    const status = head.slice(9, 12)
    const seen = status === '200' ? /^Seen: (.*)/m.exec(head)?.[1] : undefined
    resolve(seen ?? `${status} ${/^Location: (.*)/m.exec(head)?.[1] ?? ''}`)
  })
  socket.write(`${lines.join('\r\n')}\r\n\r\n`)
  return promise.finally(() => socket.destroy())
}

/** Describes what a client without a certificate is predicted to get. */
function predicted({ Outcome, Upstream, Conditions }: RouteExplanation, target: string): string {
  if (Conditions.includes('client-certificate')) return 'close'
  if (Outcome.Kind === 'respond') return `${Outcome.Status} ${Outcome.Location ?? ''}`
  if (Outcome.Kind === 'forward') return `${Upstream?.Key} ${Outcome.Target}`
  return Outcome.Kind === 'relay' ? `${Upstream?.Key} ${target}` : Outcome.Kind
}

interface Probe extends Omit<RouteQuestion, 'URL'> {
  readonly name: string
  readonly target: string
}

const targets =
  '/ /admin /ADMIN /x/../admin /%61dmin /x%2F..%2Fadmin /%zz /api/v1?q=1 /api../x /page /invalid /closed /ping'
const probes: Probe[] = [
  ...targets.split(' ').map((target) => ({ name: 'a.test', target })),
  ...['raw', 'mutual', 'gone', 'pass', 'tcp', 'private', 'unknown'].map((label) => ({
    name: `${label}.test`,
    target: '/a//b',
  })),
  { name: 'unknown.test', target: '/ping' },
  { name: 'a.test', target: '/', Method: 'POST' },
  { name: 'a.test', target: '/', Method: 'get' },
  { name: 'a.test', target: '/', Method: 'OPTIONS', Headers: [['Max-Forwards', '0']] },
  { name: 'a.test', target: '/', Headers: [['Host', 'mutual.test']] },
  { name: 'a.test', target: '/', Headers: [['X-Forwarded-Proto', 'https']] },
  { name: 'a.test', target: '/office', Headers: [['X-Forwarded-For', '10.1.1.1']] },
]

test('route explain predicts what a real ingress answers', async (t) => {
  const entry = await EntryFixture.open(t)
  const { port, node } = entry
  entry.setCredentials(testCredentials())
  const tasks = {
    app: await entry.tasks.serve(echo('app')),
    other: await entry.tasks.serve(echo('other')),
    tls: await entry.tlsTask(testCertificate('task', 'pass.test'), echo('tls')),
  }
  const fallback = {
    cleartext: hostRoute('*', 'other', false),
    tls: tcpRoute('*', 'passthrough', 'tls'),
  }
  const setups: Partial<EntryTableSpec>[] = [
    {},
    { options: { trust: ['127.0.0.0/8'] }, fallback, ownHosts: ['a.test'] },
    { tcp: [tcpRoute('*', 'none', 'other'), tcpRoute('*', 'passthrough', 'tls')] },
  ]

  const kinds = new Set<string>()
  for (const [at, setup] of setups.entries()) {
    const spec = { http, tcp, tlsOptions, tasks, port, ...setup }
    await entry.route(spec)
    const table = entryTable(node.id, spec)

    for (const { name, target, Method = 'GET', Headers = [] } of probes) {
      const fields = new Map([['Host', `${name}:${port}`], ...Headers])
      const lines = [`${Method} ${target} HTTP/1.1`, ...[...fields].map((one) => one.join(': '))]
      for (const scheme of ['http', 'https']) {
        const socket = scheme === 'http' ? entry.plain() : await entry.tls(name).catch(() => null)
        const answer = socket === null ? 'close' : await answerTo(socket, lines)
        const URL = `${scheme}://${name}:${port}${target}`
        const explanation = explain(table, { URL, Method, Headers, Client: '127.0.0.1' })
        assert.equal(predicted(explanation, target), answer, `${at} ${scheme} ${lines.join()}`)
        kinds.add(answer.replace(/ .*/, ''))
      }
    }
  }
  assert.equal(
    [...kinds].sort().join(' '),
    '200 301 308 400 401 403 404 410 421 503 app close other tls',
  )
})

const tableOf = (spec: Partial<EntryTableSpec>): RouteTable =>
  entryTable(nodeId('n'.repeat(25)), { port: 443, tasks: { app: '127.0.0.1:1' }, ...spec })

test('an explanation says why each other route of the host loses', () => {
  const table = tableOf({
    tcp: [tcpRoute('*', 'passthrough', 'app')],
    http: [
      route('public', onSite({ kind: 'not', operand: { kind: 'path-prefix', path: '/admin' } })),
      route('admin', below('/admin'), password),
      route('site', host('a.test')),
      route('lan', onSite({ kind: 'client-ip', range: '10.0.0.0/8' })),
      { ...route('plain', host('a.test')), isTls: false },
      { ...route('internal', host('a.test')), entryPoints: ['internal'] },
      route('unrelated', host('b.test')),
    ],
  })
  const reasons = (path: string): string[] =>
    explain(table, { URL: `https://a.test${path}` }).OtherRoutes.map(
      ({ Name, Reason, Unmet = [] }) => [Name, Reason, ...Unmet].join(' '),
    )

  assert.deepEqual(reasons('/admin'), [
    '* passthrough preempted',
    'site precedence',
    'plain needs-cleartext',
    'internal entry-point',
    'public rule path',
    'lan rule client',
  ])
  assert.ok(reasons('/ADMIN').includes('public path-guard'))

  const { OtherRoutes } = explain(tableOf({ http }), { URL: 'https://a.test/ADMIN' })
  assert.equal(OtherRoutes.find(({ Name }) => Name === 'site')?.Reason, 'path-guard')
})

test('an explanation checks no password, asks no login server, and has no value of a field', () => {
  const login: Middleware = {
    kind: 'forward-auth',
    url: 'http://auth/?key=secret',
    upstream: 'app',
    trustsForwardHeaders: false,
    skipsVerification: false,
    requestHeaders: [],
    responseHeaders: [],
    responseCookies: [],
  }
  const token: Middleware = {
    kind: 'headers',
    request: [['X-Token', 'secret']],
    response: [],
    tlsResponse: [],
  }
  const table = tableOf({ http: [route('site', host('a.test'), password, login, token)] })
  const as = (credentials: string): RouteExplanation =>
    explain(table, {
      URL: 'https://a.test',
      Headers: [['Authorization', `Basic ${btoa(credentials)}`]],
    })

  const right = as('ann:right')
  assert.deepEqual(as('ann:wrong'), right)
  assert.deepEqual(as('nobody:right'), right)
  assert.deepEqual(right.Conditions, ['basic-auth', 'forward-auth'])
  assert.deepEqual(right.Middlewares[2], { Kind: 'headers', Effect: 'passes', Fields: ['X-Token'] })
  assert.doesNotMatch(JSON.stringify(right), /secret|SHA|ann|Basic/)
})

test('a request reaches a sleeping service, but no service without tasks', () => {
  const sleep = { isAsleep: true, timeoutMs: 1000, ignoredPaths: ['/health'] }
  const idle = tableOf({ http, upstream: { endpoints: [] } })
  const asleep = tableOf({
    http,
    upstream: { endpoints: [], control: { serviceId: 'app', sleep } },
  })
  assert.equal(predicted(explain(idle, { URL: 'https://a.test' }), ''), '503 ')
  assert.equal(predicted(explain(asleep, { URL: 'https://a.test' }), ''), 'app /')
  assert.equal(predicted(explain(asleep, { URL: 'https://a.test/health' }), ''), '200 ')
})
