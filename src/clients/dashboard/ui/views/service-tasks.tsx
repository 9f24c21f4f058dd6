// The tables of a service's current and former tasks.
import type { JSX } from 'preact'
import type { ServiceSummary, TaskSummary } from '#model/cluster/watch.ts'
import type { ClusterStats } from '#model/stats/stats-api.ts'
import {
  countOf,
  formatCpus,
  formatLatency,
  formatNumber,
  formatSize,
  formatThroughput,
} from '../logic/format.ts'
import { hasEnded, healthOfTask, isWanted } from '../logic/health.ts'
import { findSlowReplicas } from '../logic/latency.ts'
import { nodeHref, taskLogHref } from '../logic/location.ts'
import { bySlotThenNewest } from '../logic/tiles.ts'
import { activityOf } from '../logic/traffic.ts'
import { nameOfNode, nodesById } from '../store.ts'
import {
  Bar,
  Empty,
  Health,
  Panel,
  RelativeTime,
  Status,
  Table,
  WithCode,
  type TableColumn,
} from './elements.tsx'
import { ErrorRate } from './service-table.tsx'
import { abbreviateImage } from '#model/formats/image-reference.ts'

/** The properties of the components that show a service's tasks. */
export interface ServiceTasksProps {
  readonly service: ServiceSummary
  readonly tasks: readonly TaskSummary[]
}

/** Returns `web.1`, or `web.<node name>` for a global service. */
export const nameOfTask = ({ Name }: ServiceSummary, task: TaskSummary): string =>
  `${Name}.${slotOf(task)}`

/** Returns a task's replica number, or its node's name for a global service. */
export const slotOf = ({ Slot, NodeID = '' }: TaskSummary): number | string =>
  Slot ?? nameOfNode(NodeID)

const isCurrent = (task: TaskSummary): boolean => isWanted(task) && !hasEnded(task)
const idOf = ({ ID }: TaskSummary): string => ID

const identityColumns = (service: ServiceSummary): TableColumn<TaskSummary>[] => [
  {
    title: 'Task',
    cell: (task) => (
      <a href={taskLogHref(service.Name, task.ID)} title={`${task.ID}\n${task.Image}`}>
        <b>
          <span class="wide">{service.Name}.</span>
          {slotOf(task)}
        </b>
      </a>
    ),
  },
  {
    title: 'Node',
    cell: ({ NodeID }) =>
      NodeID === undefined ? (
        '–'
      ) : (
        <a class="node-name" href={nodeHref(NodeID)} title={nameOfNode(NodeID)}>
          {nameOfNode(NodeID)}
        </a>
      ),
  },
  { title: 'State', class: 'wrap', cell: (task) => <TaskState task={task} service={service} /> },
]

function TaskState({ task, service }: { task: TaskSummary; service: ServiceSummary }): JSX.Element {
  const detail = task.Err ?? (isCurrent(task) ? task.Message : undefined)
  return (
    <>
      <Health
        of={healthOfTask(task, nodesById.value.get(task.NodeID ?? ''))}
        note={detail && <WithCode text={detail} />}
      />
      {task.Image !== abbreviateImage(service.Image) && <div class="note">{task.Image}</div>}
    </>
  )
}

/** The tasks that should run, each with its traffic and resource usage. */
export function CurrentTasks(props: ServiceTasksProps & { load: ClusterStats | undefined }) {
  const { service, load } = props
  const rows = props.tasks.filter(isCurrent).sort(bySlotThenNewest)
  const columns: TableColumn<TaskSummary>[] = [
    ...identityColumns(service),
    ...versionColumns(service),
    ...loadColumns(load),
    {
      title: 'Created',
      class: 'number wide',
      cell: ({ CreatedAtMs }) => <RelativeTime atMs={CreatedAtMs} />,
    },
  ]
  return (
    <Panel title="Tasks" aside={countOf(rows.length, 'task')}>
      {rows.length === 0 ? (
        <Empty title="No tasks">No task of this service is meant to run now.</Empty>
      ) : (
        <Table
          label="Tasks"
          class="tasks"
          columns={columns}
          rows={rows}
          keyOf={idOf}
          pageSize={20}
        />
      )}
    </Panel>
  )
}

/**
 * Returns the column that says which tasks have the new version, or no column unless a canary runs.
 */
function versionColumns({ Traffic }: ServiceSummary): TableColumn<TaskSummary>[] {
  const version = Traffic?.CanaryVersion
  if (version === undefined) return []
  const cell = ({ Canary }: TaskSummary) =>
    Canary === version ? <Status tone="busy">New</Status> : 'Old'
  return [{ title: 'Version', cell }]
}

const column = (title: string, cell: TableColumn<string>['cell']): TableColumn<TaskSummary> => ({
  title,
  class: 'number',
  cell: ({ ID }) => cell(ID),
})

function loadColumns(load: ClusterStats | undefined): TableColumn<TaskSummary>[] {
  const byId = new Map(load?.Tasks.map((each) => [each.TaskID, each]))
  const trafficOf = (id: string) => byId.get(id)?.Traffic
  const usage = [
    column('CPU', (id) => formatCpus(byId.get(id)?.Usage?.Cpus)),
    column('Memory', (id) => formatSize(byId.get(id)?.Usage?.MemoryBytes)),
  ]

  const total = load?.Services[0]?.Traffic
  if (!total) return usage
  const share = column(total.Http === null ? 'Connections' : 'Requests/s', (id) => {
    const traffic = trafficOf(id)
    return (
      <span class="traffic">
        <Bar share={traffic ? activityOf(traffic) / activityOf(total) : 0} tone="busy" />
        <b>{formatNumber(traffic && activityOf(traffic))}</b>
      </span>
    )
  })

  const slowIds = findSlowReplicas(
    new Map(
      load.Tasks.flatMap(({ TaskID, Traffic }) =>
        Traffic?.Http?.P95Ms ? [[TaskID, Traffic.Http.P95Ms]] : [],
      ),
    ),
  )
  const latency = column('p95', (id) => {
    const text = formatLatency(trafficOf(id)?.Http?.P95Ms)
    return slowIds.includes(id) ? <Status tone="warn">slow, {text}</Status> : text
  })

  const details =
    total.Http === null
      ? [
          column('Received', (id) => formatThroughput(trafficOf(id)?.ReceivedBytesPerSecond)),
          column('Sent', (id) => formatThroughput(trafficOf(id)?.SentBytesPerSecond)),
        ]
      : [latency, column('Errors', (id) => <ErrorRate share={trafficOf(id)?.Http?.ErrorRate} />)]
  // A phone has no room for the traffic.
  return [...[share, ...details].map((it) => ({ ...it, class: 'number wide' })), ...usage]
}

/** The tasks that have ended or are stopping, newest first. */
export function TaskHistory({ service, tasks }: ServiceTasksProps): JSX.Element {
  const rows = tasks
    .filter((task) => !isCurrent(task))
    .sort((a, b) => b.UpdatedAtMs - a.UpdatedAtMs)
  const columns: TableColumn<TaskSummary>[] = [
    ...identityColumns(service),
    { title: 'Exit code', class: 'number wide', cell: ({ ExitCode }) => ExitCode ?? '–' },
    { title: 'When', class: 'number', cell: (task) => <RelativeTime atMs={task.UpdatedAtMs} /> },
  ]
  return (
    <Panel title="Task history">
      {rows.length === 0 ? (
        <Empty title="No former tasks">Tasks that fail or are replaced appear here.</Empty>
      ) : (
        <Table
          label="Task history"
          class="tasks"
          columns={columns}
          rows={rows}
          keyOf={idOf}
          pageSize={8}
        />
      )}
    </Panel>
  )
}
