import { diskFaultOf } from '#model/cluster/disk-fault.ts'
import { diskPressureOf } from '#model/disk/pressure.ts'
import { isJob } from '#model/jobs/job.ts'
import { nodesOf } from '#model/node.ts'
import type { ClusterView } from '#model/observed.ts'
import { listObjects } from '../server/lookup.ts'
import { countServiceTasks, isDaemonUp } from '../server/render.ts'
import { gaugeOver, type Metric } from '../server/exposition.ts'

/** The state of all nodes and services, as this manager sees it. Workers lack the data. */
export function clusterMetrics(view: ClusterView): Metric[] {
  const services = listObjects(view.catalog, 'service')
    .filter(({ body }) => !isJob(body.Spec.Mode))
    .map((one) => ({ labels: { service: one.body.Spec.Name }, ...countServiceTasks(one, view) }))
  const byService = gaugeOver(services)
  const byNode = gaugeOver(
    nodesOf(view.catalog).map(({ id, name, role }) => ({
      id,
      labels: { node: name, node_id: id, role },
    })),
  )
  const upIds = new Set(
    listObjects(view.catalog, 'node')
      .filter((node) => isDaemonUp(node, view))
      .map(({ id }) => id),
  )
  return [
    byNode('meshd_node_up', 'Whether the daemon of a node is reachable.', ({ id }) =>
      Number(upIds.has(id)),
    ),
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
