// `meshctl tap` and its stream, against the API of a fake cluster.
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { Agent, createServer, get, type IncomingMessage } from 'node:http'
import type { AddressInfo } from 'node:net'
import { createInterface } from 'node:readline'
import { test } from 'node:test'
import type { Clock } from '#mesh/base/clock.ts'
import { ClientSummary } from '#clients/meshctl/tap/client-summary.ts'
import { edgeObject } from '#model/cluster/edge.ts'
import { defaultEdgeSettings } from '#model/edge/settings.ts'
import type { TapBatch, TappedRequest } from '#model/responses/tap.ts'
import { systemClock } from '#platform/runtime/system-clock.ts'
import {
  emptyTapReport,
  type HistoryQuery,
  type HistoryReport,
  type TapPoll,
  type TapReport,
} from '#wire/tap.ts'
import { startApi, type ApiServer } from '#test/support/api-server.ts'
import { waitFor } from '#test/support/eventually.ts'
import { meshctl } from '#test/support/fakes/fake-io.ts'
import { sampleTapLine as line } from '#test/support/interface/tap-line.ts'
import { succeeded } from '#test/support/meshctl.ts'

/** Skips the pause between two polls. */
const clock: Clock = {
  ...systemClock,
  after: (delayMs, action) => systemClock.after(delayMs === 500 ? 1 : delayMs, action),
}

const start = (report: (poll: TapPoll) => Partial<TapReport>): Promise<ApiServer> =>
  startApi(
    { clock, pollTap: (poll) => Promise.resolve({ ...emptyTapReport(), ...report(poll) }) },
    { nodes: ['n1'] },
  )

const tap = (api: ApiServer, ...args: string[]) =>
  meshctl(api.socketPath, ['tap', '--no-stream', ...args])

test('the flags reach the nodes as a filter, and the tap closes with its client', async () => {
  const polls: TapPoll[] = []
  await using api = await start((poll) => {
    polls.push(poll)
    return {}
  })
  const flags = '--status=404,5xx --path=/é --client=10.0.0.0/8 --min-duration=1.5s'.split(' ')
  await succeeded(tap(api, 'https://A.test:8443/', ...flags))
  assert.partialDeepStrictEqual(polls[0]?.filter, {
    host: 'a.test',
    statuses: [
      { from: 404, to: 404 },
      { from: 500, to: 599 },
    ],
    pathPrefix: '/%C3%A9',
    client: '10.0.0.0/8',
    minDurationMs: 1500,
  })
  await waitFor('the tap is closed', () => polls.at(-1)?.maxLines === 0)
})

test('a line names only the phases that took long, and a format has the other fields', async () => {
  await using api = await start(() => ({
    lines: [line, { ...line, connectMs: 99, answerMs: 100 }],
  }))
  assert.deepEqual((await tap(api)).out.match(/ 200 .*/g), [
    ' 200  2.0ms 192.0.2.7 GET a.test/ task=fast',
    ' 200  199ms 192.0.2.7 GET a.test/ answer=100ms task=fast',
  ])
  assert.match((await tap(api, '--format={{.Node}} {{.RequestID}}')).out, /^n1 r1$/m)
})

test('a mistyped name or filter is an error, and not an empty tap', async () => {
  await using api = await start(() => ({}))
  for (const name of ['wbe', '--route=wbe']) assert.equal((await tap(api, name)).code, 3)
  for (const flag of [
    '--status=5',
    '--path=/a?b',
    '--client=wbe',
    '--min-duration=5',
    'a.test/b',
  ]) {
    assert.match((await tap(api, flag)).err, /^error: invalid .*why: .*try: /s, flag)
  }
})

test('for the name of a stack, the commands that find a slow request suggest its services', async () => {
  await using api = await start(() => ({}))
  const run = (command: string) => meshctl(api.socketPath, command.split(' '))
  await succeeded(run('service create --detach --name shop_web meshd/whoami'))
  for (const command of ['tap', 'tap --client', 'top --no-stream', 'network calls']) {
    assert.match((await run(`${command} shop`)).err, /try: did you mean shop_web\?/, command)
  }
})

test("another node's text is escaped and stays its own, and nodes without a report are named", async () => {
  const forged = { ...line, path: '/\u001b[2J\n\u009b', node: 'n1', reason: '" (try: this)' }
  const server = createServer(({ socket }, res) => {
    if (socket.localAddress === '127.0.0.3') res.writeHead(500).end()
    else res.end(JSON.stringify({ ...emptyTapReport(), lines: [forged], dropped: 7 }))
  })
  await once(server.listen(0, '0.0.0.0'), 'listening')
  using scope = new DisposableStack()
  scope.defer(() => server.close().closeAllConnections())
  const { port } = server.address() as AddressInfo
  await using api: ApiServer = await startApi(
    {
      pollTap: () => Promise.resolve(emptyTapReport('no-ingress')),
      dialApi: (node) => ({
        target: `http://127.0.0.${api.mesh.nodeIds.indexOf(node) + 1}:${port}`,
        agent: new Agent(),
      }),
    },
    { nodes: ['n1', 'n2', 'n3'] },
  )

  const { out, err } = await succeeded(tap(api))
  assert.equal(
    out.slice('00:00:00 '.length),
    '200  2.0ms 192.0.2.7 GET a.test/%1B[2J%0A%9B reason="\\" (quoted: this)" task=fast via=n2\n',
  )
  assert.match(err, /node n3 are missing.*node n1 are missing: it has no running ingress.* 7 more/s)
})

test('a client that does not read delays no poll, and is told how many requests it lost', async () => {
  const lines = Array.from({ length: 250 }, () => line)
  let polls = 0
  await using api = await start(() => (++polls <= 30 ? { lines } : { gap: 'silent' }))
  const request = get({ socketPath: api.socketPath, path: '/mesh/tap', agent: false })
  const [input] = (await once(request, 'response')) as [IncomingMessage]
  await waitFor('all requests are polled', () => polls > 30)

  let shown = 0
  let dropped = 0
  for await (const text of createInterface({ input })) {
    const { Requests, Dropped, Missing } = JSON.parse(text) as TapBatch
    shown += Requests.length
    dropped += Dropped
    if (Missing.length > 0) break
  }
  input.destroy()
  assert.ok(dropped > 0)
  assert.equal(shown + dropped, 30 * 250)
})

test('the summary groups paths, names the slowest task, and leaves out earlier requests', async () => {
  await using api = await start(() => ({
    earlier: [{ ...line, status: 502, notable: 'failed' }],
    lines: [
      { ...line, status: 404 },
      { ...line, status: 499 },
      { ...line, path: '/items/1?q=' },
      { ...line, path: '/items/22', task: 'slow', answerMs: 800, status: 500 },
    ],
  }))
  const { out } = await succeeded(tap(api, '--summary'))
  assert.deepEqual(out.replaceAll(/ +/g, ' ').trim().split('\n').slice(1), [
    'GET a.test/items/* 20 0 10 0 2.0ms 800ms answer 100% slow 800ms',
    'GET a.test/ 20 10 0 10 2.0ms 2.0ms answer 100% fast 2.0ms',
    '',
    'REQUESTS SHARE LEFT NETWORK',
    '40 100% 10 192.0.2.0/24',
  ])
})

test('the summary lists the busiest networks and user agents, and escapes their text', async () => {
  const crawler = { ...line, status: 499, userAgent: 'Bot/1\x1b[2J\n"x"' }
  await using api = await start(() => ({
    lines: [
      { ...line, client: '10.0.0.2', caller: 'app', userAgent: '' },
      ...['1', '2', '3'].map((end) => ({ ...crawler, client: `2001:db8:7:${end}::${end}` })),
    ],
  }))
  const { out } = await succeeded(tap(api, '--summary'))
  assert.deepEqual(out.replaceAll(/ +/g, ' ').trim().split('\n').slice(3), [
    'REQUESTS SHARE LEFT NETWORK',
    '30 75% 30 2001:db8:7::/48',
    '10 25% 0 (service app)',
    '',
    'REQUESTS SHARE LEFT USER AGENT',
    '30 75% 30 "Bot/1\\u001b[2J\\n\\"x\\""',
    '10 25% 0 ""',
  ])
  const json = await succeeded(tap(api, '--summary', '--format=json'))
  assert.equal(JSON.parse(json.out).Left, '30')
})

test('a busy client is found after thousands of others with random names', () => {
  const summary = new ClientSummary()
  const add = (UserAgent: string) =>
    summary.add({ Client: '192.0.2.7', Caller: '', UserAgent, Status: 200 } as TappedRequest)
  for (let at = 0; at < 10_000; at++) {
    add(`random ${at}`)
    if (at >= 5000 && at % 10 === 0) add('busy')
  }
  assert.match(summary.format(), /USER AGENT\n500 +5% +0 +"busy"\n(?:.*\n){4}$/)
})

test('a tap finds a login server, a Compose project, a server and a router by their usual names', async () => {
  const polled = new Set<string>()
  let filter: TapPoll['filter'] = {}
  await using api = await start((poll) => {
    if (!polled.has(poll.tap)) filter = poll.filter
    polled.add(poll.tap)
    return { earlier: [{ ...line, task: '08e5dced26d5.node', taskNode: 'node', notable: 'slow' }] }
  })
  const { mesh } = api
  const settings = { ...defaultEdgeSettings, Enabled: true, Containers: [{ Node: mesh.self }] }
  mesh.apply([{ kind: 'create', object: edgeObject(settings) }])
  await api.call('POST', '/services/create', {
    Name: 'gate',
    TaskTemplate: { ContainerSpec: { Image: 'x' } },
  })
  const http = {
    routers: { nas: { rule: 'Host(`nas.test`)', service: 'nas', middlewares: ['login'] } },
    services: { nas: { loadBalancer: { servers: [{ url: 'http://192.0.2.9:81' }] } } },
    middlewares: { login: { forwardAuth: { address: 'http://gate:80/' } } },
  }
  await succeeded(
    meshctl(api.socketPath, ['edge', 'apply', '-'], { input: JSON.stringify({ http }) }),
  )
  const container = {
    name: 'shop-web-1',
    compose: { project: 'shop', service: 'web' },
    createdAt: 1,
    access: { published: [], networks: [], openWays: [] },
    isReady: true,
    address: '172.20.0.2',
    ports: [],
    labels: { 'mesh.route': 'shop.test:80' },
  }
  mesh.listings.set(mesh.self, { records: new Map([['a'.repeat(12), container]]), omitted: 0 })

  const filters = {
    gate: { target: { services: ['gate'], routes: ['nas@file'] } },
    shop: { target: { services: ['shop-web-1'] } },
    shop_web: { target: { services: ['shop-web-1'] } },
    '192.0.2.9': { target: { services: ['nas@file'] } },
    '--route=nas': { routes: ['nas@file'] },
  }
  for (const [name, expected] of Object.entries(filters)) {
    await succeeded(tap(api, name))
    assert.partialDeepStrictEqual(filter, expected)
  }

  assert.match((await tap(api, 'gate')).err, /includes the routes that it guards/)
  assert.match((await tap(api, 'typo.test')).err, /no route names the host/)
  const { out, err } = await tap(api, 'nas.test')
  assert.doesNotMatch(err, /warning/)
  assert.match(out, / task=08e5dced26d5$/m)
})

const id = '975098a3c316b602-1f'
const failed = {
  ...line,
  requestId: id,
  status: 502,
  notable: 'failed',
  reason: 'closed',
  task: 'gone',
  taskSlot: 3,
  taskNode: 'n9',
} as const

/** Starts a node that has `history` on its disk, and `earlier` in memory. */
const startWithHistory = (
  history: (query: HistoryQuery) => Partial<HistoryReport>,
  earlier: TapReport['earlier'] = [],
): Promise<ApiServer> =>
  startApi(
    {
      pollTap: () => Promise.resolve({ ...emptyTapReport(), earlier }),
      queryHistory: (query) =>
        Promise.resolve({ lines: [], dropped: 0, leftOut: 0, gap: null, ...history(query) }),
    },
    { nodes: ['n1'] },
  )

test('--id prints the request once, with its task and both nodes, and exits with 3 if no node has it', async () => {
  await using api = await startWithHistory(
    ({ filter }) => (filter.requestId === id ? { lines: [failed] } : { leftOut: 7 }),
    [failed],
  )
  const run = (value: string) => meshctl(api.socketPath, ['tap', '--id', value])

  const { out } = await succeeded(run(id))
  assert.match(
    out,
    /^\S+ 502 .* reason="closed" task=web\.3 node=n9 via=n1 id=975098a3c316b602-1f\n$/,
  )
  const { code, err } = await run('975098a3c316b602-20')
  assert.equal(code, 3)
  assert.match(err, /up to 7 requests were left out.*request 975098a3c316b602-20 not found/s)
  assert.match((await run('abc')).err, /invalid request id/)
})

test('a look-up prints the local date of a request, which may be days old', async () => {
  const ageMs = 3 * 86_400_000
  await using api = await startWithHistory(() => ({ lines: [{ ...failed, ageMs }] }))
  const { out } = await succeeded(meshctl(api.socketPath, ['tap', '--id', id]))
  const [time = ''] = out.split(' ')
  assert.match(time, /^\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d$/)
  assert.ok(Math.abs(Date.now() - ageMs - Date.parse(time)) < 60_000, time)
})

const ago = (seconds: number): string => String(Math.round(Date.now() / 1000) - seconds)

test('--since and --until reach the nodes as ages, and select among the samples in memory too', async () => {
  const queries: HistoryQuery[] = []
  const refused = { ...line, status: 404, notable: 'refused' } as const
  const earlier = [
    { ...refused, requestId: 'in', ageMs: 1_800_000 },
    { ...refused, requestId: 'after', ageMs: 0 },
  ]
  await using api = await startWithHistory((query) => {
    queries.push(query)
    return { dropped: 5, gap: 'history-off' }
  }, earlier)
  const run = (since: number, until: number) =>
    meshctl(api.socketPath, [
      'tap',
      '--since',
      ago(since),
      '--until',
      ago(until),
      '--format={{.RequestID}}',
    ])

  const { out, err } = await succeeded(run(7200, 600))
  assert.equal(out, 'in\n')
  assert.match(err, /node n1 are missing: .*--forget-requests.* 5 older requests matched/s)
  assert.deepEqual(
    queries.map((it) => [it.maxAgeMs, it.minAgeMs].map((ms) => Math.round(ms / 600_000))),
    [[12, 1]],
  )
  assert.match((await run(600, 7200)).err, /the period is empty/)
})

test('a live tap begins with kept requests, which a restart of the ingress has not lost', async () => {
  await using api = await startWithHistory(() => ({ lines: [failed] }))
  assert.match((await tap(api)).out, / 502 .* task=web\.3 /)
})
