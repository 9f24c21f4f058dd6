import assert from 'node:assert/strict'
import { test } from 'node:test'
import { EdgeRequest } from '#ingress/http/message/edge-request.ts'
import { phases, type RequestTrace } from '#ingress/tap/request-trace.ts'
import { Taps } from '#ingress/tap/taps.ts'
import { FakeClock } from '#test/support/fakes/fake-clock.ts'
import { mergeTapReports, type HistoryRecord, type TapFilter } from '#wire/tap.ts'
import { httpRoute } from '../router/edge-table.ts'

function setUp() {
  const time = { ms: 0 }
  const clock = new FakeClock()
  const records: HistoryRecord[] = []
  const write = (text: string) => void records.push(JSON.parse(text) as HistoryRecord)
  const taps = new Taps({ nowMs: () => time.ms, formatRequestId: String }, { clock, write })
  let requests = 0
  const poll = (filter: TapFilter = {}, tap = 'a', maxLines = 20) =>
    taps.poll({ tap, filter, maxLines })
  const serve = (url: string, status = 200, during?: (trace: RequestTrace) => unknown): void => {
    const [host = ''] = url.split('/')
    const head = new EdgeRequest()
    head.loadGet({ host, pathname: url.slice(host.length), search: '' } as URL)
    const trace = taps.begin(++requests, '192.0.2.7', { call: null })
    trace.setRequest(head, httpRoute(host, 'web'), host === 'quiet')
    during?.(trace)
    trace.respond(status)
    taps.end(trace, { serviceId: 'id', serviceName: 'web' }, true)
  }
  return { time, clock, records, poll, serve }
}

test('each filter selects its requests, and none reads a hidden value', () => {
  const cases: readonly (readonly [TapFilter, number[]])[] = [
    [{}, [200, 404, 503]],
    [{ host: 'a.test' }, [200, 404]],
    [{ statuses: [{ from: 400, to: 499 }] }, [404]],
    [{ pathPrefix: '/api/' }, [200]],
    [{ pathPrefix: '/api/x?key=s' }, []],
    [{ pathPrefix: '/api', host: 'a.test.evil' }, [503]],
    [{ minDurationMs: 100 }, [404]],
    [{ client: '192.0.2.0/24' }, [200, 404]],
    [{ client: 'app' }, [503]],
    [{ client: 'ap' }, []],
    [{ routes: ['a.test'] }, [200]],
    [{ target: { services: ['web'], routes: [] } }, [200, 404, 503]],
    [{ target: { services: ['db'], routes: ['a.test'] } }, [200]],
  ]
  for (const [filter, expected] of cases) {
    const { time, poll, serve } = setUp()
    poll(filter)
    serve('a.test/api/x?key=secret')
    serve('A.Test.:8443/', 404, () => (time.ms += 100))
    serve('a.test.evil/api', 503, (trace) =>
      Object.assign(trace, { client: '10.0.0.2', caller: Buffer.from('app') }),
    )
    assert.deepEqual(
      poll(filter).lines.map(({ status }) => status),
      expected,
      JSON.stringify(filter),
    )
  }
})

test('a line has no value of a query or a parameter, and no path of an unlogged route', () => {
  const { poll, serve } = setUp()
  const shown = {
    'a/x?key=secret&page=2': '/x?key=&page=',
    'a/x?secret&c2VjcmV0MQ==&c2VjcmV0MTI=': '/x?*&*&*',
    'a/x;jsessionid=secret?a=b;c=secret': '/x;*?a=',
    'a/x#token=secret': '/x',
    [`a/x?key=${'secret'.repeat(99)}`]: '/x?key=...',
    'quiet/secret': '',
  }
  poll()
  for (const url of Object.keys(shown)) serve(url)
  assert.deepEqual(
    poll().lines.map(({ path }) => path),
    Object.values(shown),
  )
})

test('a tap counts what exceeds its bound, also across threads', () => {
  const { poll, serve } = setUp()
  poll()
  for (let count = 0; count < 50; count++) serve('a/')
  const report = poll()
  const merged = mergeTapReports([report, report], 20)
  assert.deepEqual(
    [report, merged, poll()].map(({ lines, dropped }) => `${lines.length}+${dropped}`),
    ['20+30', '20+80', '0+0'],
  )
})

test('taps are bounded, and free their place when they close or are not polled', () => {
  const { time, poll } = setUp()
  for (let tap = 0; tap < 32; tap++) assert.equal(poll({}, `${tap}`).gap, null)
  assert.equal(poll().gap, 'too-many-taps')
  poll({}, '0', 0)
  assert.equal(poll().gap, null)
  time.ms += 15_000
  assert.equal(poll({}, 'b').gap, null)
})

test("a new tap gets a route's failed and slow requests of the last hour, despite other errors", () => {
  const { time, poll, serve } = setUp()
  serve('a/failed', 502)
  serve('a/slow', 200, () => (time.ms += 500))
  serve('a/download', 200, (trace) => {
    trace.enter(phases.send)
    time.ms += 9000
  })
  for (let count = 0; count < 100; count++) {
    serve('a/scan', 404)
    serve('b/other', 503)
  }

  const paths = poll({ host: 'a' }).earlier.map(({ path }) => path)
  assert.equal(paths.join(''), `/failed${'/scan'.repeat(5)}/slow`)
  assert.deepEqual(poll({ host: 'a' }).earlier, [])
  time.ms += 3_600_001
  assert.deepEqual(poll({}, 'b').earlier, [])
})

test("a busy site's slow requests leave room for those of another site", () => {
  const { time, poll, serve } = setUp()
  serve('quieter/', 200, () => (time.ms += 500))
  for (let count = 0; count < 9; count++) serve('busy/', 200, () => (time.ms += 500))

  const hosts = mergeTapReports([poll()], 20).earlier.map(({ host }) => host)
  assert.deepEqual(hosts, ['busy', 'quieter', 'busy', 'busy', 'busy'])
})

test('the history gets the failed and the slow requests, as a tap shows them', () => {
  const { time, records, poll, serve } = setUp()
  serve('a/ok')
  serve('a/refused', 404)
  serve('a/failed?key=secret', 502)
  serve('quiet/secret', 200, () => (time.ms += 500))
  assert.deepEqual(
    records.map(({ notable, path }) => `${notable} ${path}`),
    ['failed /failed?key=', 'slow '],
  )
  assert.deepEqual(
    poll({ requestId: '2' }).earlier.map(({ path }) => path),
    ['/refused'],
  )
})

test('a flood gets a bounded number of records, which count the rest, and costs no other site its own', () => {
  const { clock, records, serve } = setUp()
  for (let count = 0; count < 30_000; count++) serve(`flood${count % 3}/`, 503)
  serve('shop/checkout', 502)
  clock.advance(500)

  assert.equal(records.length, 5004)
  assert.equal(
    records.reduce((sum, { leftOut }) => sum + 1 + (leftOut?.count ?? 0), 0),
    30_001,
  )
  assert.deepEqual(
    records
      .slice(-4)
      .map(({ requestId }) => requestId)
      .sort(),
    ['29998', '29999', '30000', '30001'],
  )
})
