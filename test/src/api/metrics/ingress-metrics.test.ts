import assert from 'node:assert/strict'
import { test } from 'node:test'
import { formatMetrics } from '#api/server/exposition.ts'
import { ingressMetrics } from '#api/metrics/ingress-metrics.ts'
import { systemClock } from '#platform/runtime/system-clock.ts'
import { ingressCountsSchema, type HttpCount, type IngressCounts } from '#wire/ingress-counts.ts'
import { failureKinds, latencyBoundsMs, maxSeries, noDatagramDrops } from '#wire/ingress-series.ts'
import { FakeMesh } from '#test/support/fakes/fake-mesh.ts'

const traffic = {
  opened: 5,
  open: 2,
  failed: 1,
  bytesIn: 10,
  bytesOut: 20,
  dropped: 0,
  drops: noDatagramDrops,
}
const http: HttpCount = {
  requests: 7,
  inFlight: 1,
  retries: 2,
  ejections: 1,
  latencySumMs: 1500,
  statusClasses: [3, 0, 5, 0, 1, 0],
  latencies: [...latencyBoundsMs.map((_, at) => (at === 0 ? 4 : 0)), 2],
  failures: failureKinds.map((kind) => (kind === 'connect' ? 1 : 0)),
}
const mesh = new FakeMesh(systemClock)
const counts: IngressCounts = {
  ports: [
    { id: 's1/tcp/80', ...traffic },
    { id: 's1/udp/53', ...traffic, dropped: 3, drops: [0, 3, 0, 0, 0, 0] },
  ],
  tasks: [
    { id: 't1', ...traffic },
    { id: 'others', ...traffic },
  ],
  http: [{ id: 's1/tcp/80', ...http }],
  networks: [
    {
      id: 'front',
      packetsIn: 1,
      packetsOut: 2,
      bytesIn: 3,
      bytesOut: 4,
      drops: [0, 0, 0, 0, 5, 0, 0, 0, 0, 0],
    },
  ],
  httpTasks: [{ id: 's1/tcp/80/t1', ...http }],
  peers: [
    {
      id: mesh.nodeIds[1] ?? '',
      opened: 9,
      open: 1,
      gone: 1,
      bytesIn: 1,
      bytesOut: 2,
      pings: 3,
      latePings: 1,
      pongs: 6,
      roundTripSumMs: 12,
      packetBytesIn: 0,
      packetBytesOut: 0,
      lateDatagrams: 0,
    },
  ],
}
const drains = { inProgress: 1, byService: new Map([['s1', { started: 4, overdue: 1 }]]) }
const failovers = 3
const text = [...formatMetrics(ingressMetrics({ counts, drains, failovers }, mesh.view()))].join('')
const lines = text.split('\n')

const assertLine = (line: string): void => assert.ok(lines.includes(line), `${line}\n---\n${text}`)

test('exports connections, bytes and datagrams by listener and by task', () => {
  assertLine('meshd_ingress_connections_total{service="s1",port="80",protocol="tcp"} 5')
  assertLine('meshd_ingress_open_connections{service="s1",port="80",protocol="tcp"} 2')
  assertLine(
    'meshd_ingress_dropped_datagrams_total{service="s1",port="53",protocol="udp",reason="queue-full"} 3',
  )
  assertLine('meshd_task_received_bytes_total{service="",task="t1"} 10')
  assertLine('meshd_task_sent_bytes_total{service="others",task="others"} 20')
})

test('exports overlay packets by network, and drops by reason', () => {
  assertLine('meshd_network_received_packets_total{network="front"} 1')
  assertLine('meshd_network_sent_bytes_total{network="front"} 4')
  assertLine('meshd_network_dropped_packets_total{network="front",reason="wrong-source"} 5')
})

test('exports HTTP requests by listener and by task', () => {
  const entry = 'service="s1",port="80",protocol="tcp"'
  assertLine(`meshd_http_requests_total{${entry}} 7`)
  assertLine(`meshd_http_requests_in_flight{${entry}} 1`)
  assertLine(`meshd_http_responses_total{${entry},code="2xx"} 5`)
  assertLine(`meshd_http_responses_total{${entry},code="4xx"} 1`)
  assertLine(`meshd_http_responses_total{${entry},code="499"} 3`)
  assertLine(`meshd_http_failures_total{${entry},reason="connect"} 1`)
  assertLine(`meshd_http_retries_total{${entry}} 2`)
  assertLine(`meshd_http_ejections_total{${entry}} 1`)
  assertLine(`meshd_http_latency_seconds_bucket{${entry},le="0.001"} 4`)
  assertLine(`meshd_http_latency_seconds_bucket{${entry},le="+Inf"} 6`)
  assertLine(`meshd_http_latency_seconds_sum{${entry}} 1.5`)
  assertLine(`meshd_http_task_requests_total{${entry},task="t1"} 7`)
})

test("labels tunnels with the peer's name, and drains with the service", () => {
  assertLine('meshd_tunnel_streams_total{peer="n2"} 9')
  assertLine('meshd_tunnel_late_pings_total{peer="n2"} 1')
  assertLine('meshd_ingress_drains_total{service="s1"} 4')
  assertLine('meshd_ingress_overdue_drains_total{service="s1"} 1')
  assertLine('meshd_ingress_draining_tasks 1')
})

test('exports take-overs', () => {
  assertLine('meshd_ingress_take_overs_total 3')
})

test('declares each metric once, with the suffix that its type requires', () => {
  const declared = lines.flatMap((line) => /^# TYPE (\S+) (\S+)$/.exec(line)?.slice(1) ?? [])
  const names = declared.filter((_, at) => at % 2 === 0)
  assert.equal(new Set(names).size, names.length)
  names.forEach((name, at) => {
    const type = declared[2 * at + 1]
    assert.equal(name.endsWith('_total'), type === 'counter', name)
    assert.equal(name.endsWith('_seconds'), type === 'histogram', name)
  })
})

const overLimit = <Count extends { readonly id: string }>(limit: number, count: Count): Count[] =>
  Array.from({ length: limit + 1 }, (_, at) => ({ ...count, id: `s${at}/tcp/80` }))

test('bounds the number of series when all counters are at their limits', () => {
  const port = counts.ports[0]
  const httpCount = counts.http[0]
  const peer = counts.peers[0]
  assert.ok(port !== undefined && httpCount !== undefined && peer !== undefined)
  const maxCounts = {
    ports: overLimit(maxSeries.ports, port),
    tasks: overLimit(maxSeries.tasks, port),
    http: overLimit(maxSeries.http, httpCount),
    httpTasks: overLimit(maxSeries.httpTasks, httpCount),
    peers: overLimit(maxSeries.peers, peer),
  }
  assert.deepEqual(ingressCountsSchema.parse(maxCounts), maxCounts)
  const series = [
    ...formatMetrics(ingressMetrics({ counts: maxCounts, drains, failovers }, mesh.view())),
  ]
    .join('')
    .split('\n')
    .filter((line) => line !== '' && !line.startsWith('#'))
  assert.ok(series.length < 26_000, String(series.length))
})
