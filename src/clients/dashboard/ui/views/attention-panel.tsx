// The part of the first page that names the routes, services and calls with a problem.
import type { JSX } from 'preact'
import { useEffect } from 'preact/hooks'
import type { ServiceSummary } from '#model/cluster/watch.ts'
import type { ReportedFinding } from '#model/diagnosis/report.ts'
import { doctorReport, runDoctor } from '../doctor-report.ts'
import { bySeverity, isProblem, labelOf } from '../logic/health.ts'
import { mapHref, routeHref, serviceHref } from '../logic/location.ts'
import { currentCalls } from '../logic/map/graph.ts'
import { describeTrouble } from '../logic/task-failures.ts'
import { usePolled } from '../polling.ts'
import { currentHealthOf, services, servicesById, tasksByServiceId } from '../store.ts'
import { Health, Panel, Table, WithCode } from './elements.tsx'
import { causeOfState, currentRowsOf, RouterOwner, siteOf } from './routes/route-table.tsx'
import type { PolledRouting } from './service-table.tsx'

/** Long, because every node reads its calls from the kernel for a request. */
const callsRefreshMs = 30_000

/** Returns the doctor's finding about the sites of an edge that is off. The API lists no routes then. */
function useDeadSites(isEdgeOff: boolean): ReportedFinding | undefined {
  const { Checks = [], Findings = [] } = doctorReport.value.data ?? {}
  const finding = Findings.find(({ Topic }) => Topic === 'disabled-edge')
  // Without that finding, the doctor skips the routes of an edge that is off.
  const hasCheckedRoutes = Checks.some(
    ({ Name, Status, IsPartial }) => Name === 'routes' && (Status !== 'skipped' || IsPartial),
  )
  const isOutdated = isEdgeOff && hasCheckedRoutes && finding === undefined
  useEffect(() => {
    if (isOutdated) void runDoctor()
  }, [isOutdated])
  return isEdgeOff ? finding : undefined
}

/** Lists the amber and red routes and services, and the refused calls, the worst first. Without any, it is absent. */
export function AttentionPanel({ routing }: { routing: PolledRouting }): JSX.Element | null {
  const deadSites = useDeadSites(routing.edge?.Enabled === false)
  const edge = (deadSites ? [deadSites] : []).map(({ Problem, Remedy }) => ({
    key: 'edge',
    link: (
      <>
        <a href="#/ingress">Edge</a>
        <div class="note">{Problem}</div>
      </>
    ),
    health: { tone: 'bad', text: 'Off' } as const,
    cause: <WithCode text={Remedy} />,
  }))

  const report = usePolled(callsRefreshMs, 'GET /mesh/calls').data
  const refusals = (report ? currentCalls(report) : [])
    .filter(({ WasRefused }) => WasRefused)
    .map(({ From, To, Port, Protocol, Network }) => ({
      key: [From, To, Port, Protocol, Network].join(),
      link: <a href={mapHref(To)}>{`${From} → ${To}`}</a>,
      health: { tone: 'bad', text: 'Call refused' } as const,
      cause: `port ${Port}/${Protocol} on network ${Network}`,
    }))

  const troubled = currentRowsOf(routing.routers.data ?? []).filter(({ health }) =>
    isProblem(health),
  )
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
    cause: (
      <>
        {causeOfState(row)}
        <OwnerTrouble id={row.router.ServiceID} />
      </>
    ),
  }))

  // A service needs no row of its own if one of its routes is as bad.
  const routesByOwner = Map.groupBy(troubled, ({ router }) => router.ServiceID)
  const unhealthy = services.value.flatMap((service) => {
    const { ID, Name } = service
    const health = currentHealthOf(service)
    const isListed = routesByOwner.get(ID)?.some((route) => bySeverity(route.health, health) <= 0)
    if (!isProblem(health) || isListed) return []
    const link = <a href={serviceHref(Name)}>{Name}</a>
    return { key: ID, link, health, cause: <Trouble service={service} /> }
  })

  const rows = [...edge, ...routes, ...unhealthy, ...refusals].sort((a, b) =>
    bySeverity(a.health, b.health),
  )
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
          { title: 'Details', class: 'wrap prose', cell: ({ cause }) => cause },
        ]}
      />
    </Panel>
  )
}

function Trouble({ service }: { service: ServiceSummary }): JSX.Element {
  const text = describeTrouble(service, tasksByServiceId.value.get(service.ID) ?? [])
  return (
    <span class="clamped" title={text}>
      <WithCode text={text} />
    </span>
  )
}

/** The trouble of the service that declares a route, if it has any. */
function OwnerTrouble({ id }: { id: string }): JSX.Element | null {
  const service = servicesById.value.get(id)
  return service && isProblem(labelOf(service.Health)) ? <Trouble service={service} /> : null
}
