// Turns the statistics into the rows of `meshctl top`.
import {
  nameOfUser,
  unroutedName,
  type ClusterStats,
  type NodeStats,
  type RouteStats,
  type ServiceStats,
  type TrafficRates,
  type UsageStats,
} from '#model/stats/stats-api.ts'
import { humanBytes } from '#model/formats/units.ts'
import { formatTable } from '../output/format.ts'
import { printListing, type ListingRow } from '../output/listing.ts'
import type { CliIo } from '../session/session.ts'
import type { TopSortKey } from './flags.ts'

/** What the rows of the table are. */
export type TopView = 'services' | 'tasks' | 'nodes' | 'routes'

/** The rows, the order and the format of the table of `meshctl top`. */
export interface TopLayout {
  readonly view: TopView
  readonly sort: TopSortKey
  readonly format: string
  /** Narrows the columns of the default table, so that more of them fit a terminal. */
  readonly isCompact?: boolean
}

const loadColumns = {
  CPU: 'CPU %',
  Memory: 'MEMORY',
  Connections: 'CONNS',
  Requests: 'REQ/S',
  P95: 'P95',
  Errors: 'ERRORS',
  Received: 'IN/S',
  Sent: 'OUT/S',
}

const columnsOf = {
  services: { Name: 'SERVICE', Tasks: 'TASKS', ...loadColumns },
  tasks: { Name: 'TASK', Node: 'NODE', ...loadColumns },
  nodes: { Name: 'NODE', CPU: 'CPU %', CPUs: 'CPUS', Memory: 'MEMORY', TotalMemory: 'TOTAL' },
  routes: {
    Name: 'ROUTE',
    Requests: 'REQ/S',
    P95: 'P95',
    Errors: 'ERRORS',
    Status2xx: '2XX',
    Status3xx: '3XX',
    Status4xx: '4XX',
    Status5xx: '5XX',
    Left: 'LEFT',
  },
} as const

interface TopEntry {
  readonly Name: string
  readonly Usage: UsageStats | null
  readonly Traffic?: Partial<TrafficRates> | null
  readonly OverlayConnections?: number
  readonly fields: Readonly<Record<string, string>>
}

/** Returns the open connections of the ingress and of other containers together. */
const connectionsOf = ({ Traffic, OverlayConnections }: TopEntry): number | undefined =>
  Traffic?.Connections === undefined
    ? OverlayConnections
    : Traffic.Connections + (OverlayConnections ?? 0)

const sortValues: Record<TopSortKey, (entry: TopEntry) => number | null | undefined> = {
  cpu: ({ Usage }) => Usage?.Cpus,
  memory: ({ Usage }) => Usage?.MemoryBytes,
  open: connectionsOf,
  requests: ({ Traffic }) => Traffic?.Http?.RequestsPerSecond,
  p95: ({ Traffic }) => Traffic?.Http?.P95Ms,
  errors: ({ Traffic }) => Traffic?.Http?.ErrorRate,
  name: () => 0,
}

const byName = new Intl.Collator('en', { numeric: true })

/** Formats the table. Figures sort from high to low, and a figure that is not known shows as `-`. */
export function formatTop(io: CliIo, stats: ClusterStats, layout: TopLayout): string {
  const valueOf = (entry: TopEntry): number => sortValues[layout.sort](entry) ?? -1
  const rows = entriesOf(stats, layout.view)
    .sort((left, right) => valueOf(right) - valueOf(left) || byName.compare(left.Name, right.Name))
    .map(rowOf)
  if (layout.isCompact === true && layout.format === 'table') {
    const columns = columnsOf[layout.view]
    const cells = rows.map(({ fields }) => Object.keys(columns).map((name) => fields[name] ?? ''))
    return formatTable([Object.values(columns), ...cells], { minWidth: 7, gap: 2 })
  }
  let text = ''
  const capture = { ...io, out: (part: string) => void (text += part) }
  printListing(capture, columnsOf[layout.view], rows, { format: layout.format })
  return text
}

function entriesOf(stats: ClusterStats, view: TopView): TopEntry[] {
  const { Services, Tasks, Others = [], Nodes, Routes = [] } = stats
  if (view === 'routes') return Routes.map(routeEntry)
  if (view === 'nodes') return Nodes.map((node) => ({ ...node, fields: nodeFields(node) }))
  if (view === 'services') {
    const services = Services.map((service) => ({
      ...service,
      fields: { ID: service.ServiceID, Tasks: formatTaskCount(service) },
    }))
    return [...services, ...edgeEntries(stats)]
  }
  const nodeNames = new Map(Nodes.map(({ NodeID, Name }) => [NodeID, Name]))
  const fieldsOf = (ID: string, node: string) => ({ ID, Node: nodeNames.get(node) ?? node })
  return [
    ...Tasks.map((task) => ({ ...task, fields: fieldsOf(task.TaskID, task.NodeID) })),
    ...Others.map((other) => ({
      Name: nameOfUser(other),
      Usage: other.Usage,
      Traffic: null,
      fields: fieldsOf('', other.NodeID),
    })),
  ]
}

/** Formats the number of running tasks. `?` stands for the tasks of a silent node. */
function formatTaskCount({ RunningTasks, UnknownTasks }: ServiceStats): string {
  if (UnknownTasks === undefined) return String(RunningTasks)
  return RunningTasks === 0 ? '?' : `${RunningTasks}+?`
}

/** Returns the rows of the edge's traffic that reaches no service. */
function edgeEntries({ Backends = [], Routes = [] }: ClusterStats): TopEntry[] {
  const backends = Backends.map(({ Name, Kind, Traffic }) => ({
    Name: `${Name} (${Kind})`,
    Usage: null,
    Traffic: Kind === 'server' ? { Http: Traffic?.Http ?? null } : Traffic,
    fields: { ID: '', Tasks: '-' },
  }))
  const Http = Routes.find(({ Name }) => Name === unroutedName)
  if (Http === undefined) return backends
  return [
    ...backends,
    { Name: '(no route)', Usage: null, Traffic: { Http }, fields: { ID: '', Tasks: '-' } },
  ]
}

function routeEntry(route: RouteStats): TopEntry {
  const counts = (['2xx', '3xx', '4xx', '5xx'] as const).map(
    (status) => [`Status${status}`, String(route.Recent.Statuses[status])] as const,
  )
  return {
    Name: route.Name === unroutedName ? '(no route)' : route.Name,
    Usage: null,
    Traffic: { Http: route },
    fields: {
      ID: route.Name,
      ...Object.fromEntries(counts),
      Left: String(route.Recent.Statuses.None),
    },
  }
}

const nodeFields = ({ NodeID, Capacity }: NodeStats): TopEntry['fields'] => ({
  ID: NodeID,
  CPUs: show(Capacity?.Cpus, String),
  TotalMemory: show(Capacity?.MemoryBytes, humanBytes),
})

function rowOf(entry: TopEntry): ListingRow {
  const { Name, Usage, Traffic, fields } = entry
  const traffic = Traffic !== undefined && {
    Connections: show(connectionsOf(entry), String),
    Requests: show(Traffic?.Http?.RequestsPerSecond, decimal),
    P95: show(Traffic?.Http?.P95Ms, (ms) =>
      ms < 1000 ? `${decimal(ms)}ms` : `${decimal(ms / 1000)}s`,
    ),
    Errors: show(Traffic?.Http?.ErrorRate, percent),
    Received: show(Traffic?.ReceivedBytesPerSecond, wholeBytes),
    Sent: show(Traffic?.SentBytesPerSecond, wholeBytes),
  }
  const usage = { CPU: show(Usage?.Cpus, percent), Memory: show(Usage?.MemoryBytes, humanBytes) }
  return { fields: { ...fields, Name, ...usage, ...traffic } }
}

const show = (value: number | null | undefined, format: (value: number) => string): string =>
  value === null || value === undefined ? '-' : format(value)

const decimal = (value: number): string => value.toFixed(value < 100 ? 1 : 0)
const percent = (share: number): string => `${(share * 100).toFixed(1)}%`
const wholeBytes = (bytes: number): string => humanBytes(Math.round(bytes))
