import { nodeById } from '#model/node.ts'
import type { ClusterView } from '#model/observed.ts'
import { serviceById } from '#model/service.ts'
import { clientClosedRequest } from '#model/stats/client-left.ts'
import { taskById } from '#model/task.ts'
import type {
  DownstreamCount,
  DrainCount,
  DrainCounts,
  HttpCount,
  IngressCounts,
  NetworkCount,
  PeerCount,
  PendingCount,
  TrafficCount,
} from '#wire/ingress-counts.ts'
import type { ErrorTable } from '#wire/ingress-errors.ts'
import {
  dnsResults,
  datagramDropReasons,
  dropReasons,
  failureKinds,
  latencyBoundsMs,
  othersId,
  parseListenerKey,
  refusalReasons,
} from '#wire/ingress-series.ts'
import {
  histogram,
  scalar,
  type MetricLabels,
  type Metric,
  type Sample,
} from '../server/exposition.ts'

interface IngressStats {
  readonly counts: IngressCounts
  readonly drains: DrainCounts
  readonly failovers: number
  readonly errors?: ErrorTable
}

/** Converts the counters of this node's ingress to metrics, with names in place of ids. */
export function ingressMetrics(stats: IngressStats, view: ClusterView): Metric[] {
  const { counts, drains, failovers } = stats
  const labels = labelResolver(view)
  const tunnels = [...view.observed.dataPath].map(([id, isUp]) => ({ id, up: Number(isUp) }))
  const drained = [...drains.byService].map(([id, count]) => ({ id, ...count }))
  return [
    ...metricsOf('meshd_ingress_', trafficSpecs, counts.ports, labels.listener),
    ...metricsOf('meshd_task_', trafficSpecs, counts.tasks, labels.task),
    ...metricsOf('meshd_http_', httpSpecs, counts.http, labels.listener),
    ...metricsOf('meshd_http_task_', httpSpecs, counts.httpTasks, labels.listener),
    ...metricsOf(
      'meshd_route_',
      downstreamSpecs('to the edge, by route'),
      counts.routes ?? [],
      (route) => ({ route }),
    ),
    ...metricsOf(
      'meshd_port_',
      downstreamSpecs('to a published port'),
      counts.httpPorts ?? [],
      labels.listener,
    ),
    ...metricsOf('meshd_tunnel_', peerSpecs, counts.peers, labels.peer),
    ...metricsOf('meshd_tunnel_', tunnelSpecs, tunnels, labels.peer),
    ...metricsOf('meshd_network_', networkSpecs, counts.networks ?? [], (network) => ({ network })),
    scalar(
      'gauge',
      'meshd_ingress_draining_tasks',
      'Tasks of this node that are being drained.',
      drains.inProgress,
    ),
    ...metricsOf('meshd_ingress_', drainSpecs, drained, labels.service),
    ...metricsOf('meshd_ingress_', pendingSpecs, counts.pending ?? [], labels.service),
    ...failoverMetrics(failovers),
    dnsMetric(counts),
    ...loadMetrics(counts),
    ...bouncerMetrics(counts),
    handshakeMetric(stats),
  ]
}

function handshakeMetric({ errors }: IngressStats): Metric {
  const failed = errors?.rows.filter(({ Status }) => Status === 'TLS') ?? []
  return {
    name: 'meshd_ingress_failed_handshakes_total',
    type: 'counter',
    help: 'TLS handshakes of clients that failed, by reason.',
    samples: [...Map.groupBy(failed, ({ Reason }) => Reason)].map(([reason, rows]) => ({
      labels: { reason },
      value: rows.reduce((sum, { Count }) => sum + Count, 0),
    })),
  }
}

function loadMetrics({ load }: IngressCounts): Metric[] {
  const { slots = 0, maxSlots = 0, headBytes = 0, refusals = [] } = load ?? {}
  return [
    scalar('gauge', 'meshd_ingress_slots', 'Sockets and requests that the ingress holds.', slots),
    scalar('gauge', 'meshd_ingress_max_slots', 'Sockets and requests that it can hold.', maxSlots),
    scalar('gauge', 'meshd_ingress_header_bytes', 'Memory for large request heads.', headBytes),
    {
      name: 'meshd_ingress_refusals_total',
      type: 'counter',
      help: 'Connections, flows and requests that a limit refused, by reason.',
      samples: refusalReasons.map((reason) => ({
        labels: { reason },
        value: refusals.find((each) => each.reason === reason)?.count ?? 0,
      })),
    },
  ]
}

function bouncerMetrics({ bouncers = [] }: IngressCounts): Metric[] {
  return [
    {
      name: 'meshd_crowdsec_refusals_total',
      type: 'counter',
      help: "Requests that CrowdSec's bouncer refused: for a ban, by AppSec, or for lack of an answer.",
      samples: bouncers.flatMap((count) =>
        (['banned', 'blocked', 'unchecked'] as const).map((reason) => ({
          labels: { server: count.server, reason },
          value: count[reason],
        })),
      ),
    },
    {
      name: 'meshd_crowdsec_bans',
      type: 'gauge',
      help: 'Addresses and ranges in the ban list of the mode stream.',
      samples: bouncers.flatMap(({ server, list }) =>
        list ? { labels: { server }, value: list.size } : [],
      ),
    },
  ]
}

const dnsMetric = ({ dns }: IngressCounts): Metric => ({
  name: 'meshd_dns_queries_total',
  type: 'counter',
  help: "DNS queries from this node's containers, by result.",
  samples: dnsResults.map((result) => ({ labels: { result }, value: dns?.[result] ?? 0 })),
})

interface MetricSpec<Count> {
  readonly name: string
  readonly type: Metric['type']
  readonly help: string
  readonly samples: (count: Count, labels: MetricLabels) => Sample[]
}

/** Returns one metric for each spec, with the samples of all `counts`. */
function metricsOf<Count>(
  prefix: string,
  specs: readonly MetricSpec<Count>[],
  counts: readonly (Count & { readonly id: string })[],
  labelsOf: (id: string) => MetricLabels,
): Metric[] {
  const labelled = counts.map((count) => ({ count, labels: labelsOf(count.id) }))
  return specs.map(({ name, type, help, samples }) => ({
    name: `${prefix}${name}`,
    type,
    help,
    samples: {
      *[Symbol.iterator]() {
        for (const { count, labels } of labelled) yield* samples(count, labels)
      },
    },
  }))
}

/** The counters of an object that has at least the numeric field `Field`. */
type CountWith<Field extends string> = Readonly<Record<Field, number>>

function gauge<F extends string>(name: string, help: string, field: F): MetricSpec<CountWith<F>> {
  return {
    name,
    type: 'gauge',
    help,
    samples: (count, labels) => [{ labels, value: count[field] }],
  }
}

function counter<F extends string>(name: string, help: string, field: F): MetricSpec<CountWith<F>> {
  return { ...gauge(`${name}_total`, help, field), type: 'counter' }
}

const trafficSpecs: readonly MetricSpec<TrafficCount>[] = [
  counter('connections', 'TCP connections and UDP flows opened.', 'opened'),
  gauge('open_connections', 'TCP connections and UDP flows currently open.', 'open'),
  counter('failed_connections', 'Connections that never reached a task.', 'failed'),
  counter('received_bytes', 'Bytes from clients towards tasks.', 'bytesIn'),
  counter('sent_bytes', 'Bytes from tasks towards clients.', 'bytesOut'),
  {
    name: 'dropped_datagrams_total',
    type: 'counter',
    help: 'Datagrams of published UDP ports that were dropped, by reason.',
    // Most ports and tasks never see a datagram, and get no zeros.
    samples: ({ drops }, labels) =>
      datagramDropReasons
        .map((reason, index) => ({ labels: { ...labels, reason }, value: drops[index] ?? 0 }))
        .filter(({ value }) => value > 0 || labels['protocol'] === 'udp'),
  },
]

const httpSpecs: readonly MetricSpec<HttpCount>[] = [
  counter('requests', 'HTTP requests routed to a task, including internal calls.', 'requests'),
  gauge('requests_in_flight', 'HTTP requests whose response is not complete.', 'inFlight'),
  {
    name: 'responses_total',
    type: 'counter',
    help: 'HTTP responses from tasks, by status class. 499: the client left first.',
    samples: ({ statusClasses }, labels) =>
      statusClasses.map((value, index) => ({
        labels: { ...labels, code: index === 0 ? `${clientClosedRequest}` : `${index}xx` },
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
  counter('retries', 'HTTP requests retried on another task.', 'retries'),
  counter('ejections', 'Times that outlier detection ejected a task.', 'ejections'),
  {
    name: 'latency_seconds',
    type: 'histogram',
    help: 'Time from the request headers to the response headers, or until the client left.',
    samples: ({ latencies, latencySumMs }, labels) =>
      histogram(labels, {
        bounds: latencyBoundsMs.map((ms) => ms / 1000),
        counts: latencies,
        sum: latencySumMs / 1000,
      }),
  },
]

/**
 * Returns the metrics of a route or a published port. They also count the requests that the ingress
 * itself answers, and have no tasks to eject.
 */
function downstreamSpecs(where: string): MetricSpec<DownstreamCount>[] {
  const help: Readonly<Record<string, string>> = {
    requests_total: `HTTP requests of clients ${where}.`,
    responses_total:
      'HTTP responses of tasks and of the ingress itself, by status class. 499: the client left first.',
  }
  return [
    ...httpSpecs
      .filter(({ name }) => name !== 'ejections_total')
      .map((spec) => ({ ...spec, help: help[spec.name] ?? spec.help })),
    {
      name: 'errors_total',
      type: 'counter',
      help: 'Valid HTTP requests with a 5xx response, or with one that the server broke off.',
      samples: ({ errors }, labels) => [{ labels, value: errors }],
    },
  ]
}

const peerSpecs: readonly MetricSpec<PeerCount>[] = [
  counter('streams', 'Tunnel streams opened to or from a peer.', 'opened'),
  gauge('open_streams', 'Tunnel streams currently open.', 'open'),
  counter('gone', 'Streams rejected because their task no longer exists.', 'gone'),
  counter('received_bytes', 'Plaintext bytes received from a peer.', 'bytesIn'),
  counter('sent_bytes', 'Plaintext bytes sent to a peer.', 'bytesOut'),
  counter('pings', 'Pings sent to a peer.', 'pings'),
  counter('late_pings', 'Pings without a timely reply.', 'latePings'),
  {
    name: 'dropped_datagrams_total',
    type: 'counter',
    help: 'Datagrams from a peer that were dropped, because their flow had ended.',
    samples: ({ lateDatagrams: value }, labels) => [
      { labels: { ...labels, reason: 'flow-closed' }, value },
    ],
  },
]

const networkSpecs: readonly MetricSpec<NetworkCount>[] = [
  counter('received_packets', 'Overlay packets received from other nodes.', 'packetsIn'),
  counter('sent_packets', 'Overlay packets sent to other nodes.', 'packetsOut'),
  counter('received_bytes', 'Bytes of overlay packets received from other nodes.', 'bytesIn'),
  counter('sent_bytes', 'Bytes of overlay packets sent to other nodes.', 'bytesOut'),
  {
    name: 'dropped_packets_total',
    type: 'counter',
    help: 'Overlay packets dropped, by reason.',
    samples: ({ drops }, labels) =>
      dropReasons.map((reason, index) => ({
        labels: { ...labels, reason },
        value: drops[index] ?? 0,
      })),
  },
]

const drainSpecs: readonly MetricSpec<DrainCount>[] = [
  counter('drains', 'Tasks of this node that were drained.', 'started'),
  counter('overdue_drains', 'Drains that reached their deadline with connections open.', 'overdue'),
]

const pendingSpecs: readonly MetricSpec<PendingCount>[] = [
  gauge('pending_requests', 'Requests and connections that wait for a task.', 'open'),
  counter('waits', 'Requests and connections that have waited for a task.', 'ended'),
  {
    name: 'wait_seconds_total',
    type: 'counter',
    help: 'Time that requests and connections have waited for a task.',
    samples: ({ waitSumMs }, labels) => [{ labels, value: waitSumMs / 1000 }],
  },
]

const tunnelSpecs = [
  gauge('up', 'Whether the data path of a peer is reachable from this node.', 'up'),
]

const failoverMetrics = (failovers: number): Metric[] => [
  {
    name: 'meshd_ingress_take_overs_total',
    type: 'counter',
    help: 'Times that a new process replaced the ingress process of this node.',
    samples: [{ value: failovers }],
  },
]

/** Builds labels from ids. An object that has been removed is labelled with its id. */
function labelResolver({ catalog }: ClusterView) {
  const service = (id: string): MetricLabels => ({ service: serviceById(catalog, id)?.name ?? id })
  const peer = (id: string): MetricLabels => ({ peer: nodeById(catalog, id)?.name ?? id })

  const listener = (id: string): MetricLabels => {
    const entry = parseListenerKey(id)
    if (entry === null) return { service: othersId, port: '', protocol: '' }
    const { serviceId, protocol, port, task } = entry
    const labels = { ...service(serviceId || 'edge'), port: String(port), protocol }
    return task === null ? labels : { ...labels, task }
  }

  const task = (id: string): MetricLabels => {
    if (id === othersId) return { service: othersId, task: id }
    return { ...service(taskById(catalog, id)?.serviceId ?? ''), task: id }
  }

  return { service, peer, listener, task }
}
