// The notices with which the page of a broken service opens.
import type { JSX } from 'preact'
import { isId } from '#mesh/base/ids.ts'
import type { ServiceSummary, TaskSummary } from '#model/cluster/watch.ts'
import type { ReplicaOutlier } from '#model/stats/stats-api.ts'
import { showNodeError } from '#model/node-errors.ts'
import { countOf } from '../logic/format.ts'
import { hasEnded, isWanted } from '../logic/health.ts'
import { taskLogHref } from '../logic/location.ts'
import { groupCrashes } from '../logic/task-failures.ts'
import { usePolled } from '../polling.ts'
import { nameOfNode, nodesById } from '../store.ts'
import { Notice, RelativeTime, WithCode } from './elements.tsx'
import { WithServices } from './service-table.tsx'
import type { ServiceTasksProps } from './service-tasks.tsx'

const maxListed = 5

function listNames(all: readonly string[]): string {
  const names = [...new Set(all)].sort()
  const more = names.length > maxListed ? ` and ${names.length - maxListed} more` : ''
  return names.slice(0, maxListed).join(', ') + more
}

const nodesOf = (tasks: readonly TaskSummary[]): string =>
  listNames(tasks.map(({ NodeID = '' }) => nameOfNode(NodeID)))

/** A notice with the errors of the service's crashed tasks, grouped by cause. */
export function WhyFailing({ service, tasks }: ServiceTasksProps): JSX.Element | null {
  const { FailingTasks = [], CrashedTasks = [], Name } = service
  const groups = groupCrashes(service, tasks)
  if (groups.length === 0) return null
  const isRetried = tasks.some((it) => FailingTasks.includes(it.ID) && !hasEnded(it))
  const title =
    FailingTasks.length === 0
      ? `${countOf(CrashedTasks.length, 'task')} crashed.`
      : `${countOf(FailingTasks.length, 'task')} ${isRetried ? 'failing' : 'failed'}.`
  return (
    <Notice tone={FailingTasks.length === 0 ? 'warn' : 'bad'} title={title}>
      <ul>
        {groups.slice(0, maxListed).map(([cause, failed]) => (
          <li>
            <WithCode text={cause} />{' '}
            <span class="note">
              on {nodesOf(failed)}, <RelativeTime atMs={failed[0]?.UpdatedAtMs ?? 0} />
            </span>{' '}
            <a href={taskLogHref(Name, failed[0]?.ID ?? '')}>See its log</a>
          </li>
        ))}
      </ul>
    </Notice>
  )
}

/** The link to the log of the task that the message of an update names, if it names one. */
export function FailedTaskLink({
  service,
}: Pick<ServiceTasksProps, 'service'>): JSX.Element | null {
  const taskId = failedTaskOf(service)
  return taskId ? <a href={taskLogHref(service.Name, taskId)}>See the log of that task</a> : null
}

const failedTaskOf = ({ UpdateStatus }: ServiceSummary): string | undefined =>
  UpdateStatus?.Message.split(/\W+/).find(isId)

/** A notice about the service's last rollback, with the cause if an update has failed. */
export function WhyRolledBack({ service, tasks }: ServiceTasksProps): JSX.Element | null {
  const { UpdateStatus: status, IsManualRollback } = service
  if (status?.State !== 'rollback_started' && status?.State !== 'rollback_completed') return null
  const time = <RelativeTime atMs={Date.parse(status.CompletedAt ?? status.StartedAt)} />
  if (IsManualRollback) {
    if (status.State === 'rollback_started') return null
    return (
      <Notice tone="idle" title="Rolled back on request,">
        {time}.
      </Notice>
    )
  }

  // For a task that has ended by itself, the message has the id, but not the error.
  const { Message } = status
  const taskId = failedTaskOf(service)
  const error = tasks.find(({ ID }) => ID === taskId)?.Err ?? ''
  return (
    <Notice tone="warn" title="The last update failed, and was rolled back">
      {time}.
      <ul>
        <li>
          <WithServices text={Message} />
        </li>
        {!Message.includes(error) && (
          <li>
            <WithCode text={error} />
          </li>
        )}
      </ul>
      <FailedTaskLink service={service} />
    </Notice>
  )
}

const causeOf = (task: TaskSummary): string | undefined => {
  if (!isWanted(task) || hasEnded(task) || task.State === 'pending') return undefined
  return nodesById.value.get(task.NodeID ?? '')?.State === 'down' ? 'the node is down' : task.Err
}

/**
 * A notice about the scheduled tasks whose node is down or that report an error, except for the
 * tasks that `WhyFailing` shows.
 */
export function WhyStuck({ service, tasks }: ServiceTasksProps): JSX.Element | null {
  const failing = new Set(service.FailingTasks)
  const stuck = tasks.filter((task) => causeOf(task) !== undefined && !failing.has(task.ID))
  if (stuck.length === 0) return null
  return (
    <Notice tone="warn" title={`${countOf(stuck.length, 'task')} with a problem.`}>
      <ul>
        {[...Map.groupBy(stuck, causeOf)].slice(0, maxListed).map(([cause, same]) => (
          <li>
            <WithCode text={cause ?? ''} /> <span class="note">on {nodesOf(same)}</span>
          </li>
        ))}
      </ul>
    </Notice>
  )
}

/** A notice about the service's published ports that a node cannot open. */
export function PortProblems({ service }: Pick<ServiceTasksProps, 'service'>): JSX.Element | null {
  const { data = [] } = usePolled(10_000, 'GET /mesh/ingress')
  const problems = data.flatMap(({ NodeName, Ports }) =>
    Ports.filter((port) => port.ServiceID === service.ID && port.Remedy).map((port) => ({
      NodeName,
      text: `${port.Port}/${port.Protocol}: ${showNodeError(port.Warnings[0] ?? '', port.Remedy)}`,
    })),
  )
  if (problems.length === 0) return null
  return (
    <Notice tone="warn" title="Port problems:">
      <ul>
        {[...Map.groupBy(problems, ({ text }) => text)].slice(0, maxListed).map(([text, same]) => (
          <li>
            <WithCode text={text} />{' '}
            <span class="note">on {listNames(same.map(({ NodeName }) => NodeName))}</span>
          </li>
        ))}
      </ul>
    </Notice>
  )
}

/** A notice for each replica that is slow or fails while its peers work. */
export const OutlierNotices = ({
  outliers = [],
}: {
  outliers: readonly ReplicaOutlier[] | undefined
}): JSX.Element => (
  <>
    {outliers.slice(0, maxListed).map(({ Name, Kind }) =>
      Kind === 'slow' ? (
        <Notice tone="warn" title={`${Name} is slower than the other replicas.`}>
          In the last 2 minutes, most of its answers took several times as long.
        </Notice>
      ) : (
        <Notice tone="warn" title={`${Name} fails, while other replicas work.`}>
          In the last 2 minutes, it could not be reached or answered with errors.
        </Notice>
      ),
    )}
  </>
)
