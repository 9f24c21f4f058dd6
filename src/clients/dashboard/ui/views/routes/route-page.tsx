// The page of one route.
import type { JSX } from 'preact'
import type { ApiRouter, EdgeSummary } from '#model/responses/extensions.ts'
import type { TappedRequest } from '#model/responses/tap.ts'
import { formatLatency } from '../../logic/format.ts'
import { medianOf } from '../../logic/latency.ts'
import { isServed, routeLink } from '../../logic/links.ts'
import { routeHref, routeSearchHref } from '../../logic/location.ts'
import {
  currentFailureOf,
  hasFailedInMiddleware,
  timesOf,
  type RouteTimes,
} from '../../logic/routes/recent-requests.ts'
import type { RouteRow } from '../../logic/routes/route-list.ts'
import { usePolled } from '../../polling.ts'
import { servicesById } from '../../store.ts'
import { Empty, Endpoint, Health, Loaded, Notice, PageHeader, WithCode } from '../elements.tsx'
import { OutlierNotices } from '../service-problems.tsx'
import { StatsNotice, useRouting } from '../service-table.tsx'
import { FailedRequests, LiveRequests, useTap } from './live-requests.tsx'
import { RouteCharts } from './route-charts.tsx'
import { RouteFlow } from './route-flow.tsx'
import { currentRowsOf, RouterLink, RouterOwner } from './route-table.tsx'

/** Most notices of one kind. */
const maxNotices = 3

/** The page of the route with this name, which starts with `tcp/` or `udp/` for those protocols. */
export function RoutePage({ name }: { name: string }): JSX.Element {
  const { routers, edge } = useRouting()
  const isThis = (router?: Pick<ApiRouter, 'Name' | 'Protocol'>): boolean =>
    routeHref(router?.Name ?? '', router?.Protocol) === routeHref(name)
  return (
    <Loaded from={routers} what="the route">
      {(all) => {
        const [row] = currentRowsOf(all.filter(isThis))
        const shadowed = all.filter(({ ShadowedBy }) => isThis(ShadowedBy))
        if (row !== undefined) {
          return <ExistingRoute key={name} row={row} shadowed={shadowed} edge={edge} />
        }
        return (
          <Empty level="h1" title={`There is no route ${name}`}>
            It may have been removed. <a href="#/routes">See all routes</a>.
          </Empty>
        )
      }}
    </Loaded>
  )
}

function ExistingRoute(props: {
  row: RouteRow
  shadowed: readonly ApiRouter[]
  edge: EdgeSummary | undefined
}): JSX.Element {
  const { name, router, traffic, health } = props.row
  const { Protocol: protocol = 'http' } = router
  const hasRequests = protocol === 'http' && isServed(router)
  const details = usePolled(3000, 'GET /mesh/routes/inspect', { query: { name, protocol } })
  const tap = useTap(hasRequests ? name : null)
  const times = timesOf(tap.recent)
  const failure = currentFailureOf(tap.recent, traffic?.Serving)
  const outliers = traffic?.Outliers ?? []
  const isTarget = (task: string) => details.data?.Targets.some(({ Name }) => Name === task)
  const link = routeLink(router, props.edge)

  const facts = (
    <div class="facts">
      <Health of={health} />
      <span>{protocol.toUpperCase()} route</span>
      <RouterOwner {...router} />
      {link.href !== undefined && <Endpoint link={link} />}
    </div>
  )
  return (
    <>
      <PageHeader title={name} note={facts}>
        {link.href !== undefined && (
          <a class="button" href={routeSearchHref(link.href)}>
            Explain its URL
          </a>
        )}
      </PageHeader>
      <RouteProblems router={router} shadowed={props.shadowed} />
      {failure && <LatestFailure {...failure} />}
      <OutlierNotices outliers={outliers.filter(({ Name }) => !times.slowTasks.includes(Name))} />
      <SlowParts {...times} slowTasks={times.slowTasks.filter(isTarget)} />
      <StatsNotice />
      <Loaded from={details} what="the middlewares and tasks">
        {(data) => (
          <RouteFlow
            router={router}
            details={data}
            edge={props.edge}
            {...{ times, failure, outliers }}
          />
        )}
      </Loaded>
      {hasRequests && <RouteCharts name={name} current={traffic} />}
      {hasRequests && <LiveRequests {...tap} />}
      {hasRequests && <FailedRequests route={name} />}
      {hasRequests && <OtherRequests {...router} />}
    </>
  )
}

/** Says where to find the requests that reach the route's service by a published port. */
function OtherRequests({ ServiceID, ServiceName }: ApiRouter): JSX.Element | null {
  const ports = servicesById.value.get(ServiceID)?.Ports.filter(({ Mode }) => Mode === 'http') ?? []
  if (ports.length === 0) return null
  return (
    <p class="note">
      Requests to port {ports.map(({ PublishedPort }) => PublishedPort).join(', ')} do not pass this
      route. <code>meshctl tap {ServiceName}</code> shows them too.
    </p>
  )
}

const problemTitles = {
  active: 'This route has problems.',
  closed: 'This route is closed: it could not be built, so it refuses every client.',
  inactive: 'This route is inactive, so that another route stays in effect.',
  off: 'This route is off.',
}

function RouteProblems({
  router,
  shadowed,
}: {
  router: ApiRouter
  shadowed: readonly ApiRouter[]
}): JSX.Element {
  const { ShadowedBy, Problems, State = 'off' } = router
  return (
    <>
      {ShadowedBy && (
        <Notice tone="warn" title="This route is shadowed.">
          Route <RouterLink to={ShadowedBy} /> comes first with priority {ShadowedBy.Priority}, and
          gets its requests
          {ShadowedBy.IsPartial && ' for some of its hosts'}. Give this route a higher priority, or
          narrow the other rule.
        </Notice>
      )}
      {shadowed.slice(0, maxNotices).map((other) => (
        <Notice tone="warn" title="This route shadows another.">
          It comes before <RouterLink to={other} />, which has priority {other.Priority}, and gets
          its requests.
        </Notice>
      ))}
      {Problems.length > 0 && (
        <Notice tone={State === 'closed' ? 'bad' : 'warn'} title={problemTitles[State]}>
          <ul>
            {Problems.slice(-maxNotices).map((problem) => (
              <li>
                <WithCode text={problem} />
              </li>
            ))}
          </ul>
        </Notice>
      )}
    </>
  )
}

function LatestFailure(request: TappedRequest): JSX.Element {
  const { Middleware, Task, Status, Reason } = request
  const title = hasFailedInMiddleware(request)
    ? `Middleware ${Middleware} fails.`
    : 'Clients get errors.'
  return (
    <Notice tone="bad" title={title}>
      The latest failed request had status {Status}
      {Task && ` at ${Task}`}
      {Reason && `: ${Reason}`}.
    </Notice>
  )
}

const SlowParts = ({ slowGuards, slowTasks, guardsMs, tasksMs }: RouteTimes): JSX.Element => (
  <>
    {slowGuards.slice(0, maxNotices).map((name) => (
      <Notice tone="warn" title={`Middleware ${name} is slow.`}>
        Recent requests waited {formatLatency(guardsMs.get(name))} for it, before any task got them.
      </Notice>
    ))}
    {slowTasks.slice(0, maxNotices).map((name) => (
      <Notice tone="warn" title={`${name} is slower than the other replicas.`}>
        It took {formatLatency(tasksMs.get(name))} to answer, and a typical replica{' '}
        {formatLatency(medianOf([...tasksMs.values()]))}.
      </Notice>
    ))}
  </>
)
