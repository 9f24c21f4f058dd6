import { X509Certificate } from 'node:crypto'
import { capacityOf } from '#manager/allocator/address-space.ts'
import { countUsedAddresses } from '#manager/allocator/usage.ts'
import { networksOf } from '#model/network.ts'
import type { ClusterView } from '#model/observed.ts'
import { mapInSlices } from '#platform/runtime/slices.ts'
import { backupMetrics } from '../backup/backup-metrics.ts'
import { certificateMetrics } from '../certificates/certificate-metrics.ts'
import type { ApiContext, ApiHandler } from '../server/api-context.ts'
import { decisionMetrics, versionMetrics } from '../traffic/traffic-metrics.ts'
import { volumeMetrics } from '../volumes/volume-status.ts'
import { clusterMetrics } from './cluster-metrics.ts'
import { jobMetrics } from './job-metrics.ts'
import {
  expositionContentType,
  formatMetrics,
  gaugeOver,
  scalar,
  type Metric,
} from '../server/exposition.ts'

/** `GET /metrics`: this node's Prometheus metrics. Every node serves it, also without a leader. */
export const getMetrics: ApiHandler<'GET /metrics'> = async (context, { res }) => {
  const text = await formatNodeMetrics(context)
  res.writeHead(200, {
    'content-type': expositionContentType,
    'content-length': Buffer.byteLength(text),
  })
  res.end(text)
}

/** Returns this node's metrics in Prometheus's text format. */
export async function formatNodeMetrics(context: ApiContext): Promise<string> {
  const lines = await mapInSlices(formatMetrics(nodeMetrics(context)), String)
  return lines.join('')
}

function* nodeMetrics(context: ApiContext): Generator<Metric> {
  yield* daemonGauges(context)
  yield* identityGauges(context)
  if (context.isManager) yield* managerMetrics(context.localView(), context.deps.clock.nowMs())
  yield* versionMetrics(context.localView().catalog, context.deps.meter.report())
  yield* addressGauges(context)
  yield* certificateMetrics(context.localView().catalog)
  yield* context.deps.ingressMetrics()
}

/** Returns the metrics of the whole cluster, for which only a manager has the data. */
export const managerMetrics = (view: ClusterView, nowMs: number): Metric[] => [
  ...clusterMetrics(view),
  ...jobMetrics(view.catalog, nowMs),
  ...volumeMetrics(view),
  ...backupMetrics(view.catalog, nowMs),
  ...decisionMetrics(view.catalog),
]

function daemonGauges(context: ApiContext): Metric[] {
  const { deps } = context
  const { catalog, observed } = context.localView()
  const { isSelf, term, leader } = deps.node.leader()
  const alive = [...observed.members.values()].filter(({ state }) => state === 'alive')
  const delayHelp = 'Largest event loop delay in the last minute.'

  return [
    gauge('meshd_event_loop_delay_seconds', delayHelp, deps.eventLoopDelayMs() / 1000),
    gauge('meshd_raft_term', 'Current Raft term known to this node.', term),
    gauge(
      'meshd_raft_applied_index',
      'Index of the last Raft log entry applied on this node.',
      catalog.index,
    ),
    gauge('meshd_raft_is_leader', 'Whether this node is the Raft leader.', Number(isSelf)),
    gauge('meshd_raft_has_leader', 'Whether this node knows a leader.', Number(leader !== null)),
    gauge(
      'meshd_members_alive',
      'Members that this node considers alive, including itself.',
      alive.length,
    ),
    gauge(
      'meshd_members_known',
      'Members known to this node, in any state.',
      observed.members.size,
    ),
    gauge(
      'meshd_task_records',
      'Gossiped task records held by this node.',
      [...observed.tasks.values()].reduce((sum, records) => sum + records.size, 0),
    ),
  ]
}

function identityGauges({ deps }: ApiContext): Metric[] {
  const pem = deps.node.identity?.certificatePem
  if (pem === undefined) return []
  return [
    gauge(
      'meshd_node_certificate_expiry_timestamp_seconds',
      'Unix time at which the certificate of this node expires.',
      new X509Certificate(pem).validToDate.getTime() / 1000,
    ),
  ]
}

function addressGauges(context: ApiContext): Metric[] {
  const { catalog } = context.localView()
  const networks = networksOf(catalog).filter(({ isIngress }) => !isIngress)
  if (networks.length === 0) return []
  const used = countUsedAddresses(catalog)
  const byNetwork = gaugeOver(networks.map((one) => ({ ...one, labels: { network: one.name } })))
  return [
    byNetwork(
      'meshd_network_addresses_used',
      'Addresses of an overlay network that tasks and virtual IPs hold.',
      ({ id }) => used.get(id) ?? 0,
    ),
    byNetwork(
      'meshd_network_addresses_capacity',
      'Addresses that an overlay network has for tasks and virtual IPs, used or free.',
      ({ body }) => capacityOf(body),
    ),
  ]
}

const gauge = scalar.bind(null, 'gauge')
