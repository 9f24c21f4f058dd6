import assert from 'node:assert/strict'
import { once } from 'node:events'
import { Agent, createServer, request, type Server } from 'node:http'
import type { AddressInfo } from 'node:net'
import { afterEach, beforeEach, test } from 'node:test'
import { formatMetrics } from '#api/server/exposition.ts'
import { StatsAggregator } from '#ingress/stats/stats-aggregator.ts'
import { ingressMetrics } from '#api/metrics/ingress-metrics.ts'
import { systemClock } from '#platform/runtime/system-clock.ts'
import { TestCluster } from '#test/mesh/identity/test-cluster.ts'
import { eventually } from '#test/support/eventually.ts'
import { FakeMesh } from '#test/support/fakes/fake-mesh.ts'
import { TestNode } from './test-node.ts'
import { endpointOf, taskAt } from './test-routes.ts'
import { openTwoNodes, waitForTunnels } from './two-nodes.ts'

const cluster = new TestCluster()
const addresses = ['127.0.53.21', '127.0.53.22'] as const
const [entry] = addresses
const options = { protocol: 'http' } as const
let first: TestNode
let second: TestNode
let port: number
let server: Server
let agent: Agent

/** The service's only task runs on the second node, and clients connect to the first. */
beforeEach(async () => {
  ;({ first, second, port } = await openTwoNodes(cluster, addresses))
  agent = new Agent({ keepAlive: true, maxSockets: 1 })
  server = createServer((req, res) => {
    res.statusCode = req.url === '/absent' ? 404 : 200
    res.end('answer')
  })
  server.listen(0, '127.0.0.1')
  await once(server, 'listening')
  const endpoints = [endpointOf('b', second.id)]
  const address = `127.0.0.1:${(server.address() as AddressInfo).port}`
  first.route({ port, endpoints, options, peers: [second.peer] })
  const localTasks = [taskAt('b', address)]
  second.route({ port, endpoints, options, peers: [first.peer], localTasks })
  await waitForTunnels({ first, second })
})

afterEach(() => {
  agent.destroy()
  server.close()
  server.closeAllConnections()
  first.worker.stop()
  second.worker.stop()
})

/** Sends a GET over the shared keep-alive connection, and returns the status. */
async function getStatus(path: string): Promise<number> {
  const req = request({ host: entry, port, agent, path }).end()
  const [res] = await once(req, 'response')
  res.resume()
  await once(res, 'end')
  return res.statusCode as number
}

/** Returns the node's Prometheus samples, by series. */
function scrape(node: TestNode): Map<string, number> {
  const aggregator = new StatsAggregator()
  const last = node.messages.findLast((message) => message.kind === 'counters')
  if (last !== undefined) aggregator.report(node, last.counts)
  const view = new FakeMesh(systemClock).view()
  const drains = { inProgress: 0, byService: new Map() }
  const failovers = 0
  const lines = [
    ...formatMetrics(ingressMetrics({ counts: aggregator.sum(), drains, failovers }, view)),
  ]
    .join('')
    .split('\n')
  const series = lines.filter((line) => line !== '' && !line.startsWith('#'))
  return new Map(
    series.map((line) => {
      const at = line.lastIndexOf(' ')
      return [line.slice(0, at), Number(line.slice(at + 1))]
    }),
  )
}

test('counts requests, connections and tunnel traffic exactly, on both nodes', async () => {
  for (let at = 0; at < 15; at++) assert.equal(await getStatus('/'), 200)
  for (let at = 0; at < 5; at++) assert.equal(await getStatus('/absent'), 404)
  const labels = `service="service-web",port="${port}",protocol="tcp"`
  await eventually(() => {
    const entrySamples = scrape(first)
    const sample = (name: string, extraLabels = ''): number | undefined =>
      entrySamples.get(`meshd_${name}{${labels}${extraLabels}}`)
    assert.equal(sample('http_requests_total'), 20)
    assert.equal(sample('http_requests_in_flight'), 0)
    assert.equal(sample('http_responses_total', ',code="2xx"'), 15)
    assert.equal(sample('http_responses_total', ',code="4xx"'), 5)
    assert.equal(sample('http_latency_seconds_count'), 20)
    assert.equal(sample('http_latency_seconds_bucket', ',le="+Inf"'), 20)
    assert.equal(sample('http_task_requests_total', ',task="b"'), 20)
    assert.equal(sample('http_task_responses_total', ',task="b",code="4xx"'), 5)
    assert.equal(sample('http_retries_total'), 0)
    assert.equal(sample('ingress_connections_total'), 1)
    assert.equal(sample('ingress_open_connections'), 1)
    assert.equal(sample('ingress_failed_connections_total'), 0)
    assert.equal(entrySamples.get(`meshd_tunnel_streams_total{peer="${second.id}"}`), 1)
    assert.equal(entrySamples.get(`meshd_tunnel_open_streams{peer="${second.id}"}`), 1)
    assert.equal(entrySamples.get(`meshd_tunnel_gone_total{peer="${second.id}"}`), 0)
  })
  await eventually(() => {
    const remoteSamples = scrape(second)
    const task = '{service="",task="b"}'
    assert.equal(remoteSamples.get(`meshd_task_connections_total${task}`), 1)
    assert.equal(remoteSamples.get(`meshd_tunnel_streams_total{peer="${first.id}"}`), 1)
    assert.ok(
      (remoteSamples.get(`meshd_task_sent_bytes_total${task}`) ?? 0) >= 20 * 'answer'.length,
    )
    // The requests went through the tunnel, so its byte counter includes them.
    const sent = scrape(first).get(`meshd_tunnel_sent_bytes_total{peer="${second.id}"}`) ?? 0
    assert.ok(sent > 20 * 'GET / HTTP/1.1'.length, String(sent))
  })
})

test('counts a failed request with its reason', async () => {
  second.worker.receive({ kind: 'drain', task: 'b' })
  first.route({ port, endpoints: [], options, peers: [second.peer] })
  assert.equal(await getStatus('/'), 503)
  await eventually(() => {
    const labels = `service="service-web",port="${port}",protocol="tcp",reason="no-task"`
    assert.equal(scrape(first).get(`meshd_http_failures_total{${labels}}`), 1)
  })
})
