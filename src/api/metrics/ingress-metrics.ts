import { nodeId } from '../../../mesh/base/ids.ts'
import { nodeById } from '../../model/node.ts'
import type { ClusterView } from '../../model/observed.ts'
import { serviceById } from '../../model/service.ts'
import { taskById } from '../../model/task.ts'
import {
  failureKinds,
  latencyBoundsMs,
  othersId,
  parseListenerKey,
  type DrainCount,
  type DrainCounts,
  type HttpCount,
  type IngressCounts,
  type PeerCount,
  type FailoverCounts,
  type TrafficCount,
} from '../../wire/ingress-counts.ts'
import { histogram, type MetricLabels, type Metric, type Sample } from './exposition.ts'

interface IngressStats {
  readonly counts: IngressCounts
  readonly drains: DrainCounts
  readonly failover: FailoverCounts
}

/**
 * Converts the counters of this node's ingress to metrics. Ids become names where the view has
 * them.
 */
export function ingressMetrics(stats: IngressStats, view: ClusterView): Metric[] {
  const { counts, drains, failover } = stats
  const resolver = new LabelResolver(view)
  const ports = counts.ports.map(({ id, ...count }) => ({ labels: resolver.listener(id), count }))
  const tasks = counts.tasks.map(({ id, ...count }) => ({ labels: resolver.task(id), count }))
  const http = counts.http.map(({ id, ...count }) => ({ labels: resolver.listener(id), count }))
  const httpTasks = counts.httpTasks.map(({ id, ...count }) => ({
    labels: resolver.listener(id),
    count,
  }))
  const peers = counts.peers.map(({ id, ...count }) => ({ labels: resolver.peer(id), count }))
  return [
    ...metricsOf('meshd_ingress_', trafficSpecs, ports),
    ...metricsOf('meshd_task_', trafficSpecs, tasks),
    ...metricsOf('meshd_http_', httpSpecs, http),
    ...metricsOf('meshd_http_task_', httpSpecs, httpTasks),
    ...metricsOf('meshd_tunnel_', peerSpecs, peers),
    tunnelUpMetric(view, resolver),
    ...drainMetrics(drains, resolver),
    ...failoverMetrics(failover),
  ]
}

interface MetricSpec<Count> {
  readonly name: string
  readonly type: Metric['type']
  readonly help: string
  readonly samples: (count: Count, labels: MetricLabels) => Sample[]
}

interface Labelled<Count> {
  readonly labels: MetricLabels
  readonly count: Count
}

const metricsOf = <Count>(
  prefix: string,
  specs: readonly MetricSpec<Count>[],
  counted: readonly Labelled<Count>[],
): Metric[] =>
  specs.map(({ name, type, help, samples }) => ({
    name: `${prefix}${name}`,
    type,
    help,
    samples: counted.flatMap(({ count, labels }) => samples(count, labels)),
  }))

const singleSample =
  <Count>(read: (count: Count) => number) =>
  (count: Count, labels: MetricLabels): Sample[] => [{ labels, value: read(count) }]

const counter = <Count>(
  name: string,
  help: string,
  read: (count: Count) => number,
): MetricSpec<Count> => ({
  name: `${name}_total`,
  type: 'counter',
  help,
  samples: singleSample(read),
})

const gauge = <Count>(
  name: string,
  help: string,
  read: (count: Count) => number,
): MetricSpec<Count> => ({
  name,
  type: 'gauge',
  help,
  samples: singleSample(read),
})

const trafficSpecs: readonly MetricSpec<TrafficCount>[] = [
  counter('connections', 'TCP connections and UDP flows opened.', ({ opened }) => opened),
  gauge('open_connections', 'TCP connections and UDP flows currently open.', ({ open }) => open),
  counter('failed_connections', 'Connections that never reached a task.', ({ failed }) => failed),
  counter('received_bytes', 'Bytes from clients towards tasks.', ({ bytesIn }) => bytesIn),
  counter('sent_bytes', 'Bytes from tasks towards clients.', ({ bytesOut }) => bytesOut),
  counter(
    'dropped_datagrams',
    'Datagrams dropped because a buffer or limit was full.',
    ({ dropped }) => dropped,
  ),
]

const httpSpecs: readonly MetricSpec<HttpCount>[] = [
  counter('requests', 'HTTP requests routed to a task.', ({ requests }) => requests),
  gauge(
    'requests_in_flight',
    'HTTP requests whose response is not complete.',
    (http) => http.inFlight,
  ),
  {
    name: 'responses_total',
    type: 'counter',
    help: 'HTTP responses from tasks, by status class.',
    samples: ({ statusClasses }, labels) =>
      statusClasses.slice(1).map((value, index) => ({
        labels: { ...labels, code: `${index + 1}xx` },
        value,
      })),
  },
  {
    name: 'failures_total',
    type: 'counter',
    help: 'HTTP requests without a complete response from a task, by reason.',
    samples: ({ failures }, labels) =>
      failureKinds.map((reason, index) => ({
        labels: { ...labels, reason },
        value: failures[index] ?? 0,
      })),
  },
  counter('retries', 'HTTP requests retried on another task.', ({ retries }) => retries),
  counter('ejections', 'Times that outlier detection ejected a task.', (http) => http.ejections),
  {
    name: 'latency_seconds',
    type: 'histogram',
    help: 'Time from the request headers to the response headers.',
    samples: ({ latencies, latencySumMs }, labels) =>
      histogram(labels, {
        bounds: latencyBoundsMs.map((ms) => ms / 1000),
        counts: latencies,
        sum: latencySumMs / 1000,
      }),
  },
]

const peerSpecs: readonly MetricSpec<PeerCount>[] = [
  counter('streams', 'Tunnel streams opened to or from a peer.', ({ opened }) => opened),
  gauge('open_streams', 'Tunnel streams currently open.', ({ open }) => open),
  counter('gone', 'Streams rejected because their task no longer exists.', ({ gone }) => gone),
  counter('received_bytes', 'Plaintext bytes received from a peer.', ({ bytesIn }) => bytesIn),
  counter('sent_bytes', 'Plaintext bytes sent to a peer.', ({ bytesOut }) => bytesOut),
  counter('pings', 'Pings sent to a peer.', ({ pings }) => pings),
  counter('late_pings', 'Pings without a timely reply.', ({ latePings }) => latePings),
]

const tunnelUpMetric = ({ observed }: ClusterView, resolver: LabelResolver): Metric => ({
  name: 'meshd_tunnel_up',
  type: 'gauge',
  help: 'Whether the data path of a peer is reachable from this node.',
  samples: [...observed.dataPath].map(([node, isUp]) => ({
    labels: resolver.peer(node),
    value: Number(isUp),
  })),
})

function drainMetrics({ inProgress, byService }: DrainCounts, resolver: LabelResolver): Metric[] {
  const drained = [...byService].map(([id, count]) => ({
    labels: { service: resolver.service(id) },
    count,
  }))
  const specs = [
    counter<DrainCount>(
      'drains',
      'Tasks of this node that were drained.',
      ({ started }) => started,
    ),
    counter<DrainCount>(
      'overdue_drains',
      'Drains that reached their deadline with connections open.',
      ({ overdue }) => overdue,
    ),
  ]
  const draining: Metric = {
    name: 'meshd_ingress_draining_tasks',
    type: 'gauge',
    help: 'Tasks of this node that are being drained.',
    samples: [{ value: inProgress }],
  }
  return [draining, ...metricsOf('meshd_ingress_', specs, drained)]
}

const failoverMetrics = ({ failovers, isStandbyReady }: FailoverCounts): Metric[] => [
  {
    name: 'meshd_ingress_take_overs_total',
    type: 'counter',
    help: 'Times that a standby replaced the ingress process of this node.',
    samples: [{ value: failovers }],
  },
  {
    name: 'meshd_ingress_spare_ready',
    type: 'gauge',
    help: 'Whether a standby ingress process is ready to take over.',
    samples: [{ value: Number(isStandbyReady) }],
  },
]

/** Builds labels from ids. An object that has been removed is labelled with its id. */
class LabelResolver {
  readonly #view: ClusterView

  constructor(view: ClusterView) {
    this.#view = view
  }

  service(id: string): string {
    return serviceById(this.#view.catalog, id)?.name ?? id
  }

  listener(id: string): MetricLabels {
    const entry = parseListenerKey(id)
    if (entry === null) return { service: othersId, port: '', protocol: '' }
    const { serviceId, protocol, port, task } = entry
    const labels = { service: this.service(serviceId), port: String(port), protocol }
    return task === null ? labels : { ...labels, task }
  }

  task(id: string): MetricLabels {
    const serviceId = taskById(this.#view.catalog, id)?.serviceId
    const service = serviceId === undefined ? '' : this.service(serviceId)
    return { service: id === othersId ? othersId : service, task: id }
  }

  peer(id: string): MetricLabels {
    return { peer: nodeById(this.#view.catalog, nodeId(id))?.name ?? id }
  }
}
