// The table of routes, and the parts of it that a route's page shows too.
import type { ComponentChildren, JSX } from 'preact'
import type { ApiRouter } from '#model/responses/extensions.ts'
import type { RouteStats } from '#model/stats/stats-api.ts'
import { countOf, formatLatency, formatNumber } from '../../logic/format.ts'
import { isProblem } from '../../logic/health.ts'
import { slowMs } from '../../logic/latency.ts'
import { routeLink } from '../../logic/links.ts'
import { routeHref } from '../../logic/location.ts'
import {
  healthOfRoute,
  idleStateOfTargets,
  isUnguarded,
  type RouteRow,
} from '../../logic/routes/route-list.ts'
import { describeErrors } from '../../logic/traffic.ts'
import { servicesById, servicesByName, stats } from '../../store.ts'
import { Guards, Health, Sparkline, Table, WithCode, type TableColumn } from '../elements.tsx'
import { ErrorRate, ServiceLink } from '../service-table.tsx'

/** Returns the host and path of a router, or else its rule. */
export const siteOf = (router: ApiRouter): string => routeLink(router, undefined).text

const collator = new Intl.Collator('en', { numeric: true })

/** Adds the current traffic and state to routers, and orders them by host and path. */
export function currentRowsOf(routers: readonly ApiRouter[]): RouteRow[] {
  const trafficByName = new Map(stats.value?.Routes?.map((it) => [it.Name, it]))
  const rows = routers.flatMap((router) => {
    const { Name: name, Protocol, IsDuplicate } = router
    if (name === undefined || IsDuplicate) return []
    const traffic = Protocol === 'http' ? trafficByName.get(name) : undefined
    return {
      name,
      router,
      traffic,
      health: healthOfRoute(router, traffic, idleStateOfTargets(router, servicesByName.value)),
      site: siteOf(router),
    }
  })
  return rows.sort((a, b) => collator.compare(a.site, b.site))
}

/** A router's name, as a link to its page. */
export const RouterLink = ({
  to: { Name = '', Protocol },
}: {
  to: Pick<ApiRouter, 'Name' | 'Protocol'>
}): JSX.Element => (
  <a class="inline-link" href={routeHref(Name, Protocol)}>
    {Name}
  </a>
)

/** The service, container or file that declares a router. */
export function RouterOwner({
  ServiceID,
  ServiceName,
}: Pick<ApiRouter, 'ServiceID' | 'ServiceName'>): JSX.Element {
  if (servicesById.value.has(ServiceID)) return <ServiceLink id={ServiceID} name={ServiceName} />
  return <span>{ServiceName}</span>
}

/** The guards of a router, or that it has none. */
export function RouterGuards({ router }: { router: ApiRouter }): JSX.Element {
  if (router.Guards?.length) return <Guards texts={router.Guards} />
  if (router.IsRedirect) return <span class="note">only redirects</span>
  return <span class="note">{isUnguarded(router) ? 'no guard' : '–'}</span>
}

/** Returns the detail behind a route's state, or null if nothing is wrong. */
export function causeOfState({ router, traffic, health }: RouteRow): ComponentChildren {
  if (router.ShadowedBy) {
    return (
      <>
        by <RouterLink to={router.ShadowedBy} />
      </>
    )
  }
  const text = router.Problems.at(-1) ?? (traffic && isProblem(health) && describeTrouble(traffic))
  return text ? (
    <span class="clamped" title={text}>
      <WithCode text={text} />
    </span>
  ) : null
}

function describeTrouble({ Outliers, Serving, Recent, P95Ms }: RouteStats): string {
  if (Serving === 'unanswered') return `${countOf(Recent.Statuses.None, 'client')} in 5 min`
  if (Serving === 'failing' || Serving === 'degraded') return describeErrors(Recent).note
  if (Outliers) return Outliers.map(({ Name }) => Name).join(', ')
  return (P95Ms ?? 0) >= slowMs ? `p95 ${formatLatency(P95Ms)}` : ''
}

const columnsWith = (winner: ApiRouter | undefined): TableColumn<RouteRow>[] => [
  {
    title: 'Route',
    class: 'wrap',
    cell: ({ name, router }) => (
      <>
        <a class="route-link" href={routeHref(name, router.Protocol)} title={router.Rule}>
          {siteOf(router)}
        </a>
        {name === winner?.Name && router.Protocol === winner.Protocol && (
          <>
            {' '}
            <span class="badge accent">gets this URL</span>
          </>
        )}
        <div class="note">
          {name}
          <span class="wide"> · {router.EntryPoints?.join(', ')}</span>
        </div>
        <div class="narrow">
          <Guards texts={router.Guards ?? []} />
        </div>
      </>
    ),
  },
  {
    title: 'State',
    class: 'wrap',
    cell: (row) => <Health of={row.health} note={causeOfState(row)} />,
  },
  { title: 'Guards', class: 'wrap wide', cell: ({ router }) => <RouterGuards router={router} /> },
  {
    title: 'Declared by',
    class: 'wrap wide',
    cell: ({ router }) => <RouterOwner {...router} />,
  },
  {
    title: 'Requests/s',
    class: 'number wide',
    cell: ({ traffic }) => (
      <span class="traffic">
        <Sparkline values={traffic?.Trend} />
        <span>{formatNumber(traffic?.RequestsPerSecond)}</span>
      </span>
    ),
  },
  { title: 'p95', class: 'number wide', cell: ({ traffic }) => formatLatency(traffic?.P95Ms) },
  {
    title: 'Errors',
    class: 'number wide',
    cell: ({ traffic }) => <ErrorRate share={traffic?.ErrorRate} />,
  },
]

const keyOfRow = ({ name, router }: RouteRow): string => `${router.Protocol} ${name}`

/** A row for each route, with its state, its guards and its traffic. `winner` gets the URL of a search. */
export const RouteTable = ({
  rows,
  winner,
}: {
  rows: readonly RouteRow[]
  winner?: ApiRouter | undefined
}): JSX.Element => (
  <Table label="Routes" class="routes" columns={columnsWith(winner)} rows={rows} keyOf={keyOfRow} />
)
