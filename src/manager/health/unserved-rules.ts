// The doctor's rule for published ports and routes that no task can serve.
import {
  nodesOfServices,
  observedNodes,
  unservedOf,
  type Examination,
} from '#model/diagnosis/observations.ts'
import { listOf, withCause, type Finding } from '#model/diagnosis/report.ts'
import { formatPortList } from '#model/port-list.ts'
import { listTasks } from './check.ts'
import { describeListeners, failingServices, judgeClosedPorts } from './service-rules.ts'

/**
 * Reports the ports and routes of a service in one finding with their cause, once for the cluster,
 * because every node routes to the same tasks. A service that is stopped or asleep is left out.
 *
 * @param kind - `port` selects the findings with a published port, and `route` the others.
 */
export function unservedFindings(
  examination: Examination,
  hasOutage: boolean,
  kind: 'port' | 'route',
): Finding[] {
  const containers = examination.routes?.unserved?.filter((it) => it.isContainer) ?? []
  const active = new Set([...examination.activeServices, ...containers.map((it) => it.service)])
  // No port of a task on a rootless engine seems open.
  const hasRootless = observedNodes(examination).some(
    ({ observation }) => observation.engine?.defect === 'rootless',
  )
  const unserved = unservedOf(examination).filter(
    ({ service, closedTarget }) => active.has(service) && !(hasRootless && closedTarget !== null),
  )
  const failures = unserved.length > 0 ? failingServices(examination) : []

  // The services that an outage has hit share a finding.
  const groups = Map.groupBy(unserved, ({ service, closedTarget }) =>
    hasOutage && closedTarget === null ? '' : service,
  )
  return [...groups].flatMap(([service, group]): Finding | [] => {
    if (group.some((it) => 'port' in it) !== (kind === 'port')) return []
    const portsAndRoutes = group.map((it) => ('port' in it ? it.port : `route ${it.route}`))
    const what = `nothing serves ${listOf(portsAndRoutes)}`

    const closed = formatPortList(group.flatMap(({ closedTarget }) => closedTarget ?? []))
    if (closed !== '') {
      const instead = describeListeners(examination.view, service)
      const why = `the tasks of ${service} do not listen on port ${closed}${instead && `; ${instead}`}`
      return { what, why, ...judgeClosedPorts(closed) }
    }
    if (containers.some((it) => it.service === service)) {
      const hint = 'see why in `docker ps` and `docker logs` on its node'
      return { severity: 'error', what, why: `container ${service} is not ready`, hint }
    }

    const names = group.map((it) => it.service)
    const failure = failures.find(({ subject }) => subject === service)
    const why = failure
      ? withCause(failure.what, failure.why)
      : `there is no ready task of ${listOf(names)}`
    const look = `${hasOutage ? 'bring the missing nodes back, or ' : ''}see why in ${listTasks(names[0] ?? '')}`
    const nodes = nodesOfServices(examination, names)
    return { severity: 'error', nodes, what, why, hint: failure?.hint ?? look, followsOutage: true }
  })
}
