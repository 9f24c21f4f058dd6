import { diskFaultOf } from '#model/cluster/disk-fault.ts'
import { diskPressureOf } from '#model/disk/pressure.ts'
import { isJob } from '#model/jobs/job.ts'
import { nodesOf, type NodeView } from '#model/node.ts'
import type { ClusterView } from '#model/observed.ts'
import type { ApiServiceStatus } from '#model/responses/objects.ts'
import { listObjects } from '../server/lookup.ts'
import { countServiceTasks, isDaemonUp } from '../server/render.ts'
import type { Metric } from '../server/exposition.ts'

/** The state of all nodes and services, as this manager sees it. Workers lack the data. */
export function clusterMetrics(view: ClusterView): Metric[] {
  const services = listObjects(view.catalog, 'service')
    .filter(({ body }) => !isJob(body.Spec.Mode))
    .map((service) => ({ name: service.body.Spec.Name, status: countServiceTasks(service, view) }))
  const byService = (name: string, help: string, field: keyof ApiServiceStatus): Metric => ({
    name,
    help,
    type: 'gauge',
    samples: services.map(({ name: service, status }) => ({
      labels: { service },
      value: status[field] ?? 0,
    })),
  })
  const upIds = new Set(
    listObjects(view.catalog, 'node')
      .filter((node) => isDaemonUp(node, view))
      .map(({ id }) => id),
  )
  return [
    {
      name: 'meshd_node_up',
      help: 'Whether the daemon of a node is reachable.',
      type: 'gauge',
      samples: nodesOf(view.catalog).map((node) => ({
        labels: labelsOf(node),
        value: Number(upIds.has(node.id)),
      })),
    },
    {
      name: 'meshd_node_disk_fault',
      help: 'Whether the disk of the data directory of a node is full, hangs or rejects writes.',
      type: 'gauge',
      samples: nodesOf(view.catalog).map((node) => ({
        labels: labelsOf(node),
        value: Number(diskFaultOf(view.observed, node.id) !== undefined),
      })),
    },
    {
      name: 'meshd_node_disk_pressure',
      help: 'How full the fullest disk of a node is: 0 not, 1 filling up, 2 nearly full.',
      type: 'gauge',
      samples: nodesOf(view.catalog).map((node) => ({
        labels: labelsOf(node),
        value: pressureValues[diskPressureOf(view.observed, node.id)?.level ?? 'none'],
      })),
    },
    byService('meshd_service_desired_tasks', 'Tasks that a service should have.', 'DesiredTasks'),
    byService('meshd_service_running_tasks', 'Running tasks of a service.', 'RunningTasks'),
  ]
}

const pressureValues = { none: 0, high: 1, critical: 2 }

const labelsOf = ({ id, name, role }: NodeView) => ({ node: name, node_id: id, role })
