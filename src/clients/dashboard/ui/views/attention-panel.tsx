// The part of the first page that names the routes and calls with a problem.
import type { JSX } from 'preact'
import type { ApiRouter } from '#model/responses/extensions.ts'
import { bySeverity, isProblem } from '../logic/health.ts'
import { mapHref, routeHref } from '../logic/location.ts'
import { currentCalls } from '../logic/map/graph.ts'
import { usePolled } from '../polling.ts'
import { Health, Panel, Table } from './elements.tsx'
import { causeOfState, currentRowsOf, siteOf } from './routes/route-table.tsx'

/** Long, because every node reads its calls from the kernel for a request. */
const callsRefreshMs = 30_000

/** Lists the amber and red routes and the refused calls, the worst first. Without any, it is absent. */
export function AttentionPanel({ routers }: { routers: readonly ApiRouter[] }): JSX.Element | null {
  const report = usePolled(callsRefreshMs, 'GET /mesh/calls').data
  const refusals = (report ? currentCalls(report) : [])
    .filter(({ WasRefused }) => WasRefused)
    .map(({ From, To, Port, Protocol, Network }) => ({
      key: [From, To, Port, Protocol, Network].join(),
      link: <a href={mapHref(To)}>{`${From} → ${To}`}</a>,
      health: { tone: 'bad', text: 'Call refused' } as const,
      cause: `port ${Port}/${Protocol} on network ${Network}`,
    }))

  const routes = currentRowsOf(routers)
    .filter(({ health }) => isProblem(health))
    .map((row) => ({
      key: routeHref(row.name, row.router.Protocol),
      link: <a href={routeHref(row.name, row.router.Protocol)}>{siteOf(row.router)}</a>,
      health: row.health,
      cause: causeOfState(row),
    }))

  const rows = [...routes, ...refusals].sort((a, b) => bySeverity(a.health, b.health))
  if (rows.length === 0) return null
  return (
    <Panel title="Need attention" aside={<a href="#/routes">All routes</a>}>
      <Table
        label="Need attention"
        rows={rows}
        keyOf={({ key }) => key}
        pageSize={6}
        columns={[
          { title: 'Route or call', class: 'wrap', cell: ({ link }) => link },
          { title: 'State', cell: ({ health }) => <Health of={health} /> },
          { title: 'Details', class: 'wrap wide', cell: ({ cause }) => cause },
        ]}
      />
    </Panel>
  )
}
