// The page of one node: its load, its links to the other nodes, and its tasks.
import type { JSX } from 'preact'
import type { NodeSummary } from '#model/cluster/watch.ts'
import type { ApiNodeLink, NodeLinks } from '#model/responses/links.ts'
import { sortByName } from '../logic/cluster-state.ts'
import {
  countOf,
  formatCpus,
  formatLatency,
  formatNumber,
  formatSize,
  formatThroughput,
} from '../logic/format.ts'
import { hasEnded, healthOfNode, healthOfTask } from '../logic/health.ts'
import { nodeHref, serviceHref } from '../logic/location.ts'
import { healthOfPath } from '../logic/node-links.ts'
import { bySlotThenNewest } from '../logic/tiles.ts'
import { usePolled } from '../polling.ts'
import { colors, nodesById, services, stats, tasksByServiceId } from '../store.ts'
import {
  Breakable,
  Empty,
  Figure,
  Health,
  Loaded,
  Notice,
  PageHeader,
  Panel,
  RelativeTime,
  Table,
  WithCode,
  type TableColumn,
} from './elements.tsx'
import { ErrorRate } from './service-table.tsx'
import { nameOfTask } from './service-tasks.tsx'
import { UsageCharts } from './usage-charts.tsx'

const refreshMs = 3000

/** The page of the node with this id. */
export function NodePage({ id }: { id: string }): JSX.Element {
  const node = nodesById.value.get(id)
  if (node !== undefined) return <NodeDetails key={id} node={node} />
  return (
    <Empty level="h1" title={`There is no node ${id}`}>
      It may have been removed. <a href="#/">See all nodes</a>.
    </Empty>
  )
}

function NodeDetails({ node }: { node: NodeSummary }): JSX.Element {
  const links = usePolled(refreshMs, 'GET /mesh/stats/nodes/{}', node.ID)
  const facts = (
    <div class="facts">
      <Health of={healthOfNode(node)} />
      <span>{node.ManagerStatus === 'leader' ? 'leader' : node.Role}</span>
      <span>{node.Addr}</span>
      <span>meshd {node.Version ?? 'unknown'}</span>
      <span>
        {node.Runtime} {node.EngineVersion}
      </span>
    </div>
  )
  return (
    <>
      <PageHeader title={node.Name} note={facts} />
      {[node.Message ?? [], node.Problems].flat().map((problem) => (
        <p class={`notice ${node.State === 'down' ? 'bad' : 'warn'}`}>
          <WithCode text={problem} />
        </p>
      ))}
      <Totals node={node} links={links.error ? [] : (links.data?.Links ?? [])} />
      <UsageCharts of="nodes" id={node.ID} current={statsOf(node)?.Usage} />
      <Panel title="Links to other nodes">
        <Loaded from={links} what="the links">
          {(report) => <Links name={node.Name} report={report} />}
        </Loaded>
      </Panel>
      <Tasks node={node} />
    </>
  )
}

const statsOf = ({ ID }: NodeSummary) => stats.value?.Nodes.find(({ NodeID }) => NodeID === ID)

function Totals({ node, links }: { node: NodeSummary; links: readonly ApiNodeLink[] }) {
  const { Usage, Capacity } = statsOf(node) ?? {}
  const cpus = Capacity?.Cpus ?? node.NanoCPUs / 1e9
  const measured = links.flatMap(({ Figures }) => Figures ?? [])
  const totalOf = (field: 'SentBytesPerSecond' | 'ReceivedBytesPerSecond'): string =>
    formatThroughput(
      measured.length === 0 ? null : measured.reduce((sum, it) => sum + it[field], 0),
    )
  return (
    <div class="card figures totals node-totals">
      <Figure label="CPU" value={formatCpus(Usage?.Cpus)} note={`of ${countOf(cpus, 'CPU')}`} />
      <Figure
        label="Memory"
        value={formatSize(Usage?.MemoryBytes)}
        note={`of ${formatSize(Capacity?.MemoryBytes ?? node.MemoryBytes)}`}
      />
      <Figure label="Sent" value={totalOf('SentBytesPerSecond')} note="to other nodes" />
      <Figure label="Received" value={totalOf('ReceivedBytesPerSecond')} note="from other nodes" />
    </div>
  )
}

function Links({ name, report }: { name: string; report: NodeLinks }): JSX.Element {
  if (report.Links.length === 0) {
    return (
      <Empty title="No other nodes">
        Add a machine with <code>meshctl node add</code>.
      </Empty>
    )
  }
  const columns: TableColumn<ApiNodeLink>[] = [
    { title: 'Node', cell: (link) => <PeerName link={link} /> },
    { title: `From ${name}`, cell: ({ Outbound }) => <Health of={healthOfPath(Outbound)} /> },
    { title: `To ${name}`, cell: ({ Inbound }) => <Health of={healthOfPath(Inbound)} /> },
    { title: 'Round trip', class: 'number', cell: (it) => formatLatency(it.Figures?.RoundTripMs) },
    {
      title: 'Sent',
      class: 'number',
      cell: (it) => formatThroughput(it.Figures?.SentBytesPerSecond),
    },
    {
      title: 'Received',
      class: 'number',
      cell: (it) => formatThroughput(it.Figures?.ReceivedBytesPerSecond),
    },
  ]
  return (
    <>
      {report.Error !== undefined && (
        <Notice tone="warn" title="Round trips and traffic are not known:">
          {name} {report.Error}.
        </Notice>
      )}
      <Table
        label="Links"
        class="node-links"
        columns={columns}
        rows={sortByName(report.Links)}
        keyOf={(it) => it.NodeID}
        pageSize={20}
      />
    </>
  )
}

const PeerName = ({ link: { NodeID, Name } }: { link: ApiNodeLink }): JSX.Element => (
  <>
    <a href={nodeHref(NodeID)}>{Name}</a>{' '}
    {nodesById.value.get(NodeID)?.State === 'down' && <span class="badge">down</span>}
  </>
)

function Tasks({ node }: { node: NodeSummary }): JSX.Element {
  const { data, error } = usePolled(refreshMs, 'GET /mesh/stats', { query: { tasks: true } })
  const loads = new Map(error ? [] : data?.Tasks.map((it) => [it.TaskID, it]))
  const rows = services.value.flatMap((service) =>
    (tasksByServiceId.value.get(service.ID) ?? [])
      .filter((task) => task.NodeID === node.ID && !hasEnded(task))
      .sort(bySlotThenNewest)
      .map((task) => {
        const { Usage: usage, Traffic } = loads.get(task.ID) ?? {}
        return { service, task, usage, http: Traffic?.Http }
      }),
  )

  const columns: TableColumn<(typeof rows)[number]>[] = [
    {
      title: 'Task',
      cell: ({ service, task }) => (
        <a class={`service-link ${colors.value.get(service.ID)}`} href={serviceHref(service.Name)}>
          <Breakable text={nameOfTask(service, task)} />
        </a>
      ),
    },
    {
      title: 'State',
      class: 'wrap prose',
      cell: ({ task }) => {
        const detail = task.Err ?? task.Message
        return <Health of={healthOfTask(task, node)} note={detail && <WithCode text={detail} />} />
      },
    },
    {
      title: 'Requests/s',
      class: 'number wide',
      cell: ({ http }) => formatNumber(http?.RequestsPerSecond),
    },
    { title: 'p95', class: 'number wide', cell: ({ http }) => formatLatency(http?.P95Ms) },
    {
      title: 'Errors',
      class: 'number wide',
      cell: ({ http }) => <ErrorRate share={http?.ErrorRate} />,
    },
    { title: 'CPU', class: 'number', cell: ({ usage }) => formatCpus(usage?.Cpus) },
    { title: 'Memory', class: 'number', cell: ({ usage }) => formatSize(usage?.MemoryBytes) },
    {
      title: 'Created',
      class: 'number wide',
      cell: ({ task }) => <RelativeTime atMs={task.CreatedAtMs} />,
    },
  ]
  return (
    <Panel title="Tasks" aside={countOf(rows.length, 'task')}>
      {rows.length === 0 ? (
        <Empty title="No tasks">No task runs on this node.</Empty>
      ) : (
        <Table
          label="Tasks"
          class="node-tasks"
          columns={columns}
          rows={rows}
          keyOf={({ task }) => task.ID}
        />
      )}
    </Panel>
  )
}
