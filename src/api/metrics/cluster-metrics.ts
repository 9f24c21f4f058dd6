import { nodeId } from '#mesh/base/ids.ts'
import { diskFaultOf } from '#model/cluster/disk-fault.ts'
import { diskPressureOf } from '#model/disk/pressure.ts'
import { isJob } from '#model/jobs/job.ts'
import type { ClusterView } from '#model/observed.ts'
import { nodeNameOf } from '../cluster/node-role.ts'
import { listObjects } from '../server/lookup.ts'
import { countServiceTasks, isDaemonUp } from '../server/render.ts'
import { gaugeOver, type Metric } from '../server/exposition.ts'

/**
 * Returns gauges for the state of all nodes and services, as this manager sees it. Workers lack the
 * data.
 */
export function clusterMetrics(view: ClusterView): Metric[] {
  const services = listObjects(view.catalog, 'service')
    .filter(({ body }) => !isJob(body.Spec.Mode))
    .map((one) => ({ labels: { service: one.body.Spec.Name }, ...countServiceTasks(one, view) }))
  const byService = gaugeOver(services)
  const byNode = gaugeOver(
    listObjects(view.catalog, 'node').map((node) => ({
      id: nodeId(node.id),
      isUp: isDaemonUp(node, view),
      labels: { node: nodeNameOf(node), node_id: node.id, role: node.body.Spec.Role },
    })),
  )

  return [
    byNode('meshd_node_up', 'Whether the daemon of a node is reachable.', (it) => Number(it.isUp)),
    byNode(
      'meshd_node_disk_fault',
      'Whether the disk of the data directory of a node is full, hangs or rejects writes.',
      ({ id }) => Number(diskFaultOf(view.observed, id) !== undefined),
    ),
    byNode(
      'meshd_node_disk_pressure',
      'How full the fullest disk of a node is: 0 not, 1 filling up, 2 nearly full.',
      ({ id }) => pressureValues[diskPressureOf(view.observed, id)?.level ?? 'none'],
    ),
    byService(
      'meshd_service_desired_tasks',
      'Tasks that a service should have.',
      (it) => it.DesiredTasks,
    ),
    byService(
      'meshd_service_running_tasks',
      'Running tasks of a service.',
      (it) => it.RunningTasks,
    ),
  ]
}

const pressureValues = { none: 0, high: 1, critical: 2 }
