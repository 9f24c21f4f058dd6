// The page of one service: its header and its tabs.
import type { JSX } from 'preact'
import type { ServiceSummary, TaskSummary } from '#model/cluster/watch.ts'
import { parseEventEntries } from '../logic/activity.ts'
import { isJobService } from '../logic/health.ts'
import { serviceHref, serviceTabs, stackHref, type ServiceTab } from '../logic/location.ts'
import { describeImages } from '../logic/service-images.ts'
import { getText } from '../api.ts'
import { usePolled, useRepeated } from '../polling.ts'
import { colors, currentHealthOf, services, statsByServiceId, tasksByServiceId } from '../store.ts'
import { DueTime, Empty, EventList, Health, Loaded, PageHeader, Panel } from './elements.tsx'
import { currentRowsOf, RouteTable } from './routes/route-table.tsx'
import { AccessPanel, CallPanels } from './service-access.tsx'
import { ServiceActions } from './service-actions.tsx'
import { ServiceCharts } from './service-charts.tsx'
import { ServiceLogs } from './service-logs.tsx'
import { ServiceOverview, type ServiceTabProps } from './service-overview.tsx'
import { SpecPanel } from './service-spec.tsx'
import { Endpoints, StatsNotice, useRouting } from './service-table.tsx'
import { CurrentTasks, TaskHistory } from './service-tasks.tsx'
import { ControlledTraffic } from './service-traffic.tsx'
import { UsageCharts } from './usage-charts.tsx'

/** The page of the service with this name. */
export function ServicePage({ name, tab }: { name: string; tab: ServiceTab }): JSX.Element {
  const service = services.value.find(({ Name }) => Name === name)
  if (service !== undefined) return <ServiceDetails key={service.ID} service={service} tab={tab} />
  return (
    <Empty level="h1" title={`There is no service ${name}`}>
      It may have been removed. <a href="#/services">See all services</a>.
    </Empty>
  )
}

const tabViews: Readonly<Record<ServiceTab, (props: ServiceTabProps) => JSX.Element>> = {
  overview: ServiceOverview,
  logs: ServiceLogs,
  traffic: TrafficTab,
  tasks: TasksTab,
  access: AccessTab,
  spec: ({ service }) => <SpecPanel id={service.ID} />,
}

function ServiceDetails({
  service,
  tab,
}: {
  service: ServiceSummary
  tab: ServiceTab
}): JSX.Element {
  const routing = useRouting()
  const tasks = tasksByServiceId.value.get(service.ID) ?? []
  const TabView = tabViews[tab]

  const facts = (
    <div class="facts">
      <Health of={currentHealthOf(service)} />
      <span>
        {isJobService(service)
          ? `${service.CompletedTasks ?? 0} completed`
          : `${service.ConfirmedTasks}/${service.DesiredTasks} running`}
      </span>
      <span>{service.Mode}</span>
      {service.Job?.NextExecution !== undefined && (
        <span>
          next run <DueTime atMs={Date.parse(service.Job.NextExecution)} />
        </span>
      )}
      {service.Stack !== undefined && (
        <a class="inline-link" href={stackHref(service.Stack)}>
          stack {service.Stack}
        </a>
      )}
      <span title={service.Image}>{describeImages(service, tasks)}</span>
      <Endpoints service={service} routing={routing} max={12} />
    </div>
  )
  const title = <span class={`service-link ${colors.value.get(service.ID)}`}>{service.Name}</span>

  return (
    <>
      <PageHeader title={title} note={facts}>
        <ServiceActions service={service} />
      </PageHeader>
      <nav class="tabs" aria-label="Service">
        {serviceTabs.map((each) => (
          <a
            href={serviceHref(service.Name, each.name)}
            aria-current={each.name === tab ? 'page' : undefined}
          >
            {each.title}
          </a>
        ))}
      </nav>
      <TabView service={service} tasks={tasks} routers={routing.routers.data ?? []} />
    </>
  )
}

function TrafficTab({ service, routers }: ServiceTabProps): JSX.Element {
  const Charts = service.Traffic === undefined ? ServiceCharts : ControlledTraffic
  const routes = currentRowsOf(
    routers.filter(
      ({ ServiceID, Targets = [] }) =>
        ServiceID === service.ID || Targets.some((it) => it.startsWith(`${service.Name}:`)),
    ),
  )

  return (
    <>
      <StatsNotice />
      <Charts id={service.ID} current={statsByServiceId.value.get(service.ID)} />
      {routes.length > 0 && (
        <Panel title="Routes">
          <RouteTable rows={routes} />
        </Panel>
      )}
    </>
  )
}

function TasksTab({ service, tasks }: ServiceTabProps): JSX.Element {
  const polled = usePolled(2000, 'GET /mesh/stats', { query: { service: service.ID } })
  const load = polled.error === undefined ? polled.data : undefined
  return (
    <>
      <StatsNotice />
      <UsageCharts of="services" id={service.ID} current={load?.Services[0]?.Usage} />
      <CurrentTasks service={service} tasks={tasks} load={load} />
      <div class="columns">
        <TaskHistory service={service} tasks={tasks} />
        <Events service={service} tasks={tasks} />
      </div>
    </>
  )
}

function AccessTab({ service }: ServiceTabProps): JSX.Element {
  const calls = usePolled(10_000, 'GET /mesh/calls', { query: { service: service.ID } })
  return (
    <>
      <AccessPanel service={service} />
      <CallPanels id={service.ID} calls={calls} />
    </>
  )
}

function Events({ service, tasks }: { service: ServiceSummary; tasks: readonly TaskSummary[] }) {
  // The response ends at `until`. That is the cluster's time of the latest change, because the
  // browser's clock may be ahead.
  const untilMs = tasks.reduce(
    (latest, { UpdatedAtMs }) => Math.max(latest, UpdatedAtMs),
    Date.parse(service.UpdatedAt),
  )
  const query = new URLSearchParams({
    until: new Date(untilMs + 1).toISOString(),
    filters: JSON.stringify({ scope: ['swarm'], service: [service.ID] }),
  })
  const events = useRepeated(3000, (signal) =>
    getText(`/events?${query}`, signal).then(parseEventEntries),
  )
  return (
    <Panel title="Events">
      <Loaded from={events} what="events">
        {(entries) =>
          entries.length === 0 ? (
            <Empty title="No events">The manager has no recent events of this service.</Empty>
          ) : (
            <EventList label="Events" entries={entries} />
          )
        }
      </Loaded>
    </Panel>
  )
}
