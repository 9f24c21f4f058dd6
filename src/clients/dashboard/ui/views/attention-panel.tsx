// The part of the first page that names the routes, services and calls with a problem.
import type { JSX } from 'preact'
import type { ApiRouter } from '#model/responses/extensions.ts'
import { bySeverity, isProblem } from '../logic/health.ts'
import { mapHref, routeHref, serviceHref } from '../logic/location.ts'
import { currentCalls } from '../logic/map/graph.ts'
import { usePolled } from '../polling.ts'
import { currentHealthOf, services } from '../store.ts'
import { Health, Panel, Table } from './elements.tsx'
import { causeOfState, currentRowsOf, RouterOwner, siteOf } from './routes/route-table.tsx'

/** Long, because every node reads its calls from the kernel for a request. */
const callsRefreshMs = 30_000

/** Lists the amber and red routes and services, and the refused calls, the worst first. Without any, it is absent. */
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

  const troubled = currentRowsOf(routers).filter(({ health }) => isProblem(health))
  const routes = troubled.map((row) => ({
    key: routeHref(row.name, row.router.Protocol),
    link: (
      <>
        <a href={routeHref(row.name, row.router.Protocol)}>{siteOf(row.router)}</a>
        <div class="note">
          <RouterOwner {...row.router} />
        </div>
      </>
    ),
    health: row.health,
    cause: causeOfState(row),
  }))

  // A service needs no row of its own if one of its routes is as bad.
  const routesByOwner = Map.groupBy(troubled, ({ router }) => router.ServiceID)
  const unhealthy = services.value.flatMap((service) => {
    const { ID, Name, RunningTasks, DesiredTasks } = service
    const health = currentHealthOf(service)
    const isListed = routesByOwner.get(ID)?.some((route) => bySeverity(route.health, health) <= 0)
    if (!isProblem(health) || isListed) return []
    const cause = service.Job ? null : `${RunningTasks}/${DesiredTasks} running`
    return { key: ID, link: <a href={serviceHref(Name)}>{Name}</a>, health, cause }
  })

  const rows = [...routes, ...unhealthy, ...refusals].sort((a, b) => bySeverity(a.health, b.health))
  if (rows.length === 0) return null
  return (
    <Panel title="Need attention" aside={<a href="#/routes">All routes</a>}>
      <Table
        label="Need attention"
        class="attention"
        rows={rows}
        keyOf={({ key }) => key}
        pageSize={6}
        columns={[
          { title: 'Route, service or call', class: 'wrap', cell: ({ link }) => link },
          { title: 'State', cell: ({ health }) => <Health of={health} /> },
          { title: 'Details', class: 'wrap wide', cell: ({ cause }) => cause },
        ]}
      />
    </Panel>
  )
}
