import assert from 'node:assert/strict'
import { test } from 'node:test'
import { formatMetrics, histogram } from '#api/server/exposition.ts'
import { startApi } from '#test/support/api-server.ts'

test("serves the daemon's gauges in the Prometheus format", async () => {
  await using server = await startApi()
  const { status, headers, text } = await server.call('GET', '/metrics')
  assert.equal(status, 200)
  assert.match(headers['content-type'] ?? '', /^text\/plain; version=0\.0\.4/)
  const values = new Map(
    text
      .split('\n')
      .filter((line) => line !== '' && !line.startsWith('#'))
      .map((line) => line.split(' ') as [string, string]),
  )
  assert.equal(values.get('meshd_event_loop_delay_seconds'), '0.0125')
  assert.equal(values.get('meshd_raft_is_leader'), '1')
  assert.equal(values.get('meshd_raft_term'), String(server.mesh.leader().term))
  assert.equal(values.get('meshd_raft_applied_index'), String(server.mesh.view().catalog.index))
  for (const name of values.keys()) {
    assert.ok(text.includes(`# TYPE ${name.split('{')[0]} gauge\n`), name)
  }
})

test('a worker serves metrics too', async () => {
  await using server = await startApi()
  server.mesh.role = 'worker'
  assert.equal((await server.call('GET', '/metrics')).status, 200)
})

test('the metrics port serves nothing but /metrics', async () => {
  await using server = await startApi({}, { caller: { kind: 'scraper' } })
  assert.equal((await server.call('GET', '/metrics')).status, 200)
  const others = [
    '/info',
    '/_ping',
    '/services',
    '/containers/json',
    '/mesh/ingress/self',
    '/v1.44/nodes',
  ]
  for (const path of others) assert.equal((await server.call('GET', path)).status, 404, path)
  assert.equal((await server.call('POST', '/services/create', {})).status, 404)
  assert.equal((await server.call('POST', '/metrics')).status, 405)
})

test('escapes quotes, backslashes and newlines in label values', () => {
  const labels = { service: 'a"b\\c\nd' }
  const text = [
    ...formatMetrics([{ name: 'x', help: 'X.', type: 'gauge', samples: [{ labels, value: 1 }] }]),
  ].join('')
  assert.equal(text, '# HELP x X.\n# TYPE x gauge\nx{service="a\\"b\\\\c\\nd"} 1\n')
})

test('omits a metric without samples', () => {
  assert.equal(
    [...formatMetrics([{ name: 'x', help: 'X.', type: 'gauge', samples: [] }])].join(''),
    '',
  )
})

test('histogram buckets are cumulative and end with +Inf', () => {
  const samples = histogram({}, { bounds: [0.1, 1], counts: [3, 0, 2], sum: 7.5 })
  assert.equal(
    [...formatMetrics([{ name: 'x_seconds', help: 'X.', type: 'histogram', samples }])].join(''),
    [
      '# HELP x_seconds X.',
      '# TYPE x_seconds histogram',
      'x_seconds_bucket{le="0.1"} 3',
      'x_seconds_bucket{le="1"} 3',
      'x_seconds_bucket{le="+Inf"} 5',
      'x_seconds_sum 7.5',
      'x_seconds_count 5',
      '',
    ].join('\n'),
  )
})
