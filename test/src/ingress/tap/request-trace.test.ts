// What a tap says about real requests through a worker.
import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { TapLine } from '#wire/tap.ts'
import { eventually } from '#test/support/eventually.ts'
import { httpRoute } from '../router/edge-table.ts'
import { TestEdge } from '../router/test-edge.ts'

const edge = await TestEdge.open('127.0.82.1')

function poll(): TapLine[] {
  edge.node.worker.receive({ kind: 'tap-poll', id: 1, poll: { tap: 'a', filter: {}, maxLines: 9 } })
  return edge.node.messages.findLast((it) => it.kind === 'tap-report')?.report.lines ?? []
}

async function tapped(send: () => Promise<unknown>): Promise<TapLine> {
  poll()
  await send()
  const lines: TapLine[] = []
  await eventually(() => assert.equal(lines.push(...poll()), 1))
  return lines[0] ?? assert.fail()
}

test("a line has the client's path, the task's request id, and the times to answer and to send", async () => {
  const response = Promise.withResolvers<() => void>()
  let requestId: unknown
  const task = await edge.serve((req, res) => {
    requestId = req.headers['x-request-id']
    setTimeout(() => res.write('a'), 60)
    response.resolve(() => res.end())
  })
  edge.use([{ kind: 'add-prefix', path: '/hidden' }], task)

  const line = await tapped(async () => {
    const body = await edge.begin('/a/../b?q=1')
    setTimeout(await response.promise, 60)
    await body.toArray()
  })
  const expected = { requestId, path: '/b?q=', status: 200, service: 'site', task: `task-${task}` }
  assert.partialDeepStrictEqual(line, { ...expected, stoppedAt: null, reason: '', waitMs: 0 })
  assert.ok(line.answerMs >= 50 && line.sendMs >= 50 && line.connectMs > 0, JSON.stringify(line))
})

test('a refusal names its middleware, and the next request inherits nothing', async () => {
  edge.use([
    { kind: 'ip-allow-list', ranges: ['192.0.2.0/24'], rejectStatus: 403 },
    { kind: 'add-prefix', path: '/a' },
  ])
  assert.partialDeepStrictEqual(await tapped(() => edge.send('/')), {
    status: 403,
    stoppedAt: { kind: 'ip-allow-list', fromEnd: 2 },
    reason: 'this address is not allowed',
  })
  const unrouted = await tapped(() => edge.send('/', { host: 'b.test' }))
  assert.partialDeepStrictEqual(unrouted, { status: 404, stoppedAt: null, route: '', service: '' })
})

test('a tap names the private route that a stranger has missed, and the response does not', async () => {
  const http = [{ ...httpRoute('a.test', 'none'), entryPoints: ['lan'] }]
  const entryPoints = [
    { name: 'web', protocol: 'tcp', port: edge.port },
    { name: 'lan', protocol: 'tcp', port: edge.port + 1, privacy: { listen: ['wg9'] } },
  ] as const
  edge.route({ entryPoints, http, upstreams: { none: { tasks: {} } } })

  const { reason } = await tapped(async () => {
    const { status, headers, body } = await edge.send('/')
    assert.equal(status, 404)
    assert.doesNotMatch(JSON.stringify(headers) + String(body), /private|\blan\b/)
  })
  assert.match(
    reason,
    /^no route matches .* \(route a\.test serves HTTP on lan, which is private: /,
  )
})

test('a request without a task spends its time waiting', async () => {
  edge.route({ http: [httpRoute('a.test', 'none')], upstreams: { none: { tasks: {} } } })
  const line = await tapped(() => edge.send('/'))
  assert.partialDeepStrictEqual(line, { status: 503, service: 'none', task: '', answerMs: 0 })
  assert.ok(line.waitMs >= 900)
})

test('an incomplete response says which side ended it', async () => {
  const task = await edge.serve(({ url }, res) => {
    res.write('a', () => url === '/broken' && res.destroy())
  })
  edge.use([], task)
  const broken = await tapped(() => assert.rejects(edge.send('/broken')))
  assert.deepEqual([broken.reason, broken.notable], ['the task broke off the response', 'failed'])
  const left = await tapped(async () => {
    const response = await edge.begin('/')
    response.on('error', () => {}).socket.resetAndDestroy()
  })
  assert.equal(left.reason, 'the client left')
})

test("the wait for a login counts for the route's latency, but not for the task's", async () => {
  const login = await edge.serve((_req, res) => void setTimeout(() => res.end(), 100))
  const guard = {
    kind: 'forward-auth',
    url: `http://${login}/`,
    trustsForwardHeaders: false,
    skipsVerification: false,
    requestHeaders: [],
    responseHeaders: [],
    responseCookies: [],
  } as const
  edge.route({
    http: [httpRoute('crm.test', 'crm', { middlewares: [guard] })],
    upstreams: { crm: { tasks: { guarded: edge.app } } },
  })
  await edge.seen('/', { host: 'crm.test' })

  edge.node.worker.reportCounters()
  const { counts } = edge.node.messages.findLast((it) => it.kind === 'counters') ?? assert.fail()
  const route = counts.routes?.find(({ id }) => id === 'crm.test') ?? assert.fail()
  const task = counts.httpTasks.find(({ id }) => id.endsWith('guarded')) ?? assert.fail()
  assert.ok(route.latencySumMs - task.latencySumMs >= 90)
})

test('the path of an unlogged route stays hidden if a request misses that route', async () => {
  const secure = { isUnlogged: true, isTls: true, entryPoints: ['websecure'] } as const
  edge.route({
    http: [
      httpRoute('own.test', 'app', { isUnlogged: true }),
      httpRoute('port.test', 'app', { isUnlogged: true, entryPoints: ['other'] }),
      httpRoute('tls.test', 'app', secure),
      httpRoute('moved.test', 'app', secure),
      httpRoute('moved.test', 'app', { name: 'cleartext' }),
      httpRoute('logged.test', 'app'),
    ],
  })
  const shown = async (site: string, path = '/token'): Promise<string> =>
    (await tapped(() => edge.send(path, { host: `${site}.test` }))).path

  for (const site of ['own', 'port', 'tls', 'moved']) assert.equal(await shown(site), '', site)
  assert.equal(await shown('own', '/token%zz'), '')
  for (const site of ['logged', 'unknown']) assert.equal(await shown(site), '/token', site)
})
