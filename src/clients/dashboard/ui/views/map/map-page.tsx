// The map: from the outside, through hosts and ports, to services and the services that they call.
import type { JSX } from 'preact'
import { useLayoutEffect, useMemo, useRef, useState } from 'preact/hooks'
import type { ApiServiceCall } from '#model/responses/calls.ts'
import { countOf, formatNumber } from '../../logic/format.ts'
import { bySeverity } from '../../logic/health.ts'
import { mapHref, serviceHref } from '../../logic/location.ts'
import { overviewDiagrams, selectionDiagrams, type MapDiagram } from '../../logic/map/diagrams.ts'
import { MapFigures } from '../../logic/map/figures.ts'
import {
  buildGraph,
  hasRefusal,
  type MapGraph,
  type WorkloadVertex,
} from '../../logic/map/graph.ts'
import { usePolled, type Polled } from '../../polling.ts'
import { useSearch } from '../../search.ts'
import { currentHealthOf, page, services, stats } from '../../store.ts'
import {
  Empty,
  Loading,
  Notice,
  PageHeader,
  Panel,
  RelativeTime,
  ShowMore,
  Status,
  Table,
  type TableColumn,
} from '../elements.tsx'
import { currentRowsOf } from '../routes/route-table.tsx'
import { NoServices, StatsNotice } from '../service-table.tsx'
import { Diagram, fullNameOf, hrefOf, MapIcon } from './diagram.tsx'

/** Longer than for rates, because every node reads its calls from the kernel for a request. */
const refreshMs = 10_000
const diagramsPerPage = 20
const maxProblemLinks = 6

const isSettled = ({ data, error }: Polled<unknown>): boolean => (data ?? error) !== undefined

/** The whole map, or the surroundings of the workload that the address names. */
export function MapPage(): JSX.Element {
  const name = page.value?.name
  const access = usePolled(refreshMs, 'GET /mesh/access')
  const calls = usePolled(refreshMs, 'GET /mesh/calls')
  const routers = usePolled(refreshMs, 'GET /mesh/routes')
  const [search, setSearch] = useSearch('map')

  const graph = useMemo(
    () => buildGraph(services.value, access.data?.Ways ?? [], calls.data, routers.data ?? []),
    [services.value, access.data, calls.data, routers.data],
  )
  const selected = [...graph.workloads.values()].find((it) => it.name === name)
  const diagrams = useMemo(() => {
    if (name === undefined) return overviewDiagrams(graph, search)
    return selected === undefined ? [] : selectionDiagrams(graph, selected)
  }, [graph, name, search])

  // With only some of the responses, the map would be rearranged a moment later.
  const sources = [access, calls, routers]
  if (!sources.every(isSettled)) return <Loading what="the map" />
  const gaps = [...sources.flatMap(({ error }) => error ?? []), ...(calls.data?.Warnings ?? [])]
  const figures = new MapFigures(stats.value, currentHealthOf, currentRowsOf(routers.data ?? []))
  return (
    <>
      <PageHeader
        title={name === undefined ? 'Map' : `Map of ${name}`}
        note={
          name === undefined ? <Summary /> : 'Its routes and ports, its callers, and what it calls'
        }
      >
        {name === undefined ? (
          <input
            type="search"
            aria-label="Search the map"
            placeholder="Service, stack or host"
            value={search}
            onInput={(event) => setSearch(event.currentTarget.value)}
          />
        ) : (
          <div class="facts">
            <a href="#/map">Whole map</a>
            {selected?.service && <a href={serviceHref(name)}>Open the service</a>}
          </div>
        )}
      </PageHeader>
      {graph.workloads.size === 0 ? (
        <NoServices />
      ) : (
        <div class="card map">
          <div class="map-bar">
            <Problems graph={graph} figures={figures} isIncomplete={gaps.length > 0} />
            <Legend />
          </div>
          <Diagrams diagrams={diagrams} figures={figures} selected={selected} />
          {diagrams.length === 0 && (
            <Empty title="Nothing matches">The map has no “{name ?? search}”.</Empty>
          )}
        </div>
      )}
      <RefusedCalls graph={graph} name={name} />
      {gaps.length > 0 && (
        <Notice tone="warn" title="The map may be incomplete:">
          {gaps.join('; ')}
        </Notice>
      )}
      <StatsNotice />
    </>
  )
}

function Summary(): JSX.Element {
  const stacks = new Set(services.value.flatMap(({ Stack }) => Stack ?? []))
  const rate = formatNumber(stats.value?.Totals?.Clients.RequestsPerSecond)
  const parts = [countOf(services.value.length, 'service'), countOf(stacks.size, 'stack')]
  return (
    <>
      {parts.join(' · ')} · {rate} req/s from clients
    </>
  )
}

function Diagrams(props: {
  diagrams: readonly MapDiagram[]
  figures: MapFigures
  selected: WorkloadVertex | undefined
}) {
  const { diagrams, selected } = props
  const [limit, setLimit] = useState(diagramsPerPage)
  const [width, setWidth] = useState(Infinity)
  const container = useRef<HTMLDivElement>(null)
  useLayoutEffect(() => {
    const element = container.current as HTMLElement
    const measure = (): void => setWidth(element.clientWidth - 1)
    measure()
    addEventListener('resize', measure)
    return () => removeEventListener('resize', measure)
  }, [diagrams])

  return (
    <div ref={container}>
      {diagrams.slice(0, limit).map((diagram) => (
        <Diagram
          key={diagram.title}
          diagram={diagram}
          figures={props.figures}
          availableWidth={width}
          selected={selected}
        />
      ))}
      <ShowMore
        remaining={diagrams.length - limit}
        onClick={() => setLimit(limit + diagramsPerPage)}
      />
    </div>
  )
}

/** Links to what is red or amber on the map, which may be far down the page. */
function Problems({
  graph,
  figures,
  isIncomplete,
}: {
  graph: MapGraph
  figures: MapFigures
  isIncomplete: boolean
}): JSX.Element {
  const refusals = graph.calls
    .filter(hasRefusal)
    .flatMap(({ calls: [call] }) =>
      call
        ? { href: mapHref(call.To), tone: 'bad' as const, text: `${call.To} refuses ${call.From}` }
        : [],
    )
  const entries = new Map([...graph.entries.values()].flat().map((it) => [it.id, it]))
  const failures = figures
    .problemsOf([...entries.values(), ...graph.workloads.values()])
    .map(({ vertex, health }) => ({
      href: hrefOf(vertex),
      tone: health.tone,
      text: `${fullNameOf(vertex)}: ${health.text}`,
    }))

  const all = [...failures, ...refusals].sort(bySeverity)
  return (
    <div class="map-problems">
      {isIncomplete && <Status tone="warn">May be incomplete; see below</Status>}
      {all.slice(0, maxProblemLinks).map(({ href, tone, text }) => (
        <a key={href + text} class={tone} href={href}>
          {text}
        </a>
      ))}
      {all.length > maxProblemLinks && `and ${all.length - maxProblemLinks} more`}
      {all.length === 0 && !isIncomplete && 'Select a service to see its callers.'}
    </div>
  )
}

const Legend = (): JSX.Element => (
  <div class="map-legend wide" aria-hidden="true">
    <span>
      <i class="busy" />
      traffic, p95
    </span>
    <span>
      <i class="quiet" />
      call
    </span>
    <span>
      <i class="bad" />
      refused
    </span>
    <span>
      <MapIcon name="lock" />
      guarded
    </span>
  </div>
)

const refusalColumns: readonly TableColumn<ApiServiceCall>[] = [
  { title: 'Caller', cell: ({ From }) => <a href={mapHref(From)}>{From}</a> },
  { title: 'Refused by', cell: ({ To }) => <a href={mapHref(To)}>{To}</a> },
  { title: 'Port', cell: ({ Port, Protocol }) => `${Port}/${Protocol}` },
  { title: 'Network', class: 'wide', cell: ({ Network }) => Network },
  { title: 'Tries', class: 'number wide', cell: ({ Tries }) => formatNumber(Tries) },
  {
    title: 'Last',
    class: 'number',
    cell: ({ LastAt }) => <RelativeTime atMs={Date.parse(LastAt)} />,
  },
]

function RefusedCalls({ graph, name }: { graph: MapGraph; name: string | undefined }) {
  const rows = graph.calls
    .flatMap(({ calls }) => calls)
    .filter(({ WasRefused, From, To }) => WasRefused && [undefined, From, To].includes(name))
  if (rows.length === 0) return null
  return (
    <Panel
      title="Refused calls"
      aside={
        <span>
          A service's label <code>mesh.callers</code> lists all callers that it admits.
        </span>
      }
    >
      <Table
        label="Refused calls"
        columns={refusalColumns}
        rows={rows}
        pageSize={10}
        keyOf={(it) => [it.From, it.To, it.Network, it.Port, it.Protocol].join()}
      />
    </Panel>
  )
}
