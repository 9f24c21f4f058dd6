// The page of one service.
import type { JSX } from 'preact'
import type { ServiceSummary, TaskSummary } from '#model/cluster/watch.ts'
import { parseEventEntries } from '../logic/activity.ts'
import { countOf, withoutDigest } from '../logic/format.ts'
import { hasRollout, isJobService, isOverdue, isWanted } from '../logic/health.ts'
import { getText } from '../api.ts'
import { usePolled, useRepeated } from '../polling.ts'
import { colors, currentHealthOf, services, statsByServiceId, tasksByServiceId } from '../store.ts'
import {
  Bar,
  Empty,
  EventList,
  Health,
  Loaded,
  Notice,
  PageHeader,
  Panel,
  RelativeTime,
} from './elements.tsx'
import { currentRowsOf, RouteTable } from './routes/route-table.tsx'
import { AccessPanel, CallPanels, RefusedCalls } from './service-access.tsx'
import { ServiceActions } from './service-actions.tsx'
import { ServiceCharts } from './service-charts.tsx'
import { ServiceLogs } from './service-logs.tsx'
import { OutlierNotices, PortProblems, WhyFailing, WhyStuck } from './service-problems.tsx'
import { SpecPanel } from './service-spec.tsx'
import { Endpoints, StatsNotice, useRouting } from './service-table.tsx'
import { CurrentTasks, TaskHistory } from './service-tasks.tsx'
import { ControlledTraffic } from './service-traffic.tsx'

/** The page of the service with this name. */
export function ServicePage({ name }: { name: string }): JSX.Element {
  const service = services.value.find(({ Name }) => Name === name)
  if (service !== undefined) return <ServiceDetails key={service.ID} service={service} />
  return (
    <Empty level="h1" title={`There is no service ${name}`}>
      It may have been removed. <a href="#/services">See all services</a>.
    </Empty>
  )
}

function ServiceDetails({ service }: { service: ServiceSummary }): JSX.Element {
  const routing = useRouting()
  const polled = usePolled(2000, 'GET /mesh/stats', { query: { service: service.ID } })
  const load = polled.error === undefined ? polled.data : undefined
  const tasks = tasksByServiceId.value.get(service.ID) ?? []
  const pending = tasks.filter((task) => task.State === 'pending' && isWanted(task))
  const problems = (routing.routers.data ?? [])
    .filter(({ ServiceID }) => ServiceID === service.ID)
    .flatMap(({ Problems }) => Problems)
  const calls = usePolled(10_000, 'GET /mesh/calls', { query: { service: service.ID } })
  const routes = currentRowsOf(
    (routing.routers.data ?? []).filter(
      ({ ServiceID, Targets = [] }) =>
        ServiceID === service.ID || Targets.some((it) => it.startsWith(`${service.Name}:`)),
    ),
  )

  const facts = (
    <div class="facts">
      <Health of={currentHealthOf(service)} />
      <span>
        {isJobService(service)
          ? `${service.CompletedTasks ?? 0} completed`
          : `${service.RunningTasks}/${service.DesiredTasks} running`}
      </span>
      <span>{service.Mode}</span>
      {service.Job?.NextExecution !== undefined && (
        <span>
          next run <RelativeTime atMs={Date.parse(service.Job.NextExecution)} />
        </span>
      )}
      {service.Stack !== undefined && <span>stack {service.Stack}</span>}
      <span title={service.Image}>{withoutDigest(service.Image)}</span>
      <Endpoints service={service} routing={routing} max={12} />
    </div>
  )
  const Charts = service.Traffic === undefined ? ServiceCharts : ControlledTraffic
  const title = <span class={`service-link ${colors.value.get(service.ID)}`}>{service.Name}</span>

  return (
    <>
      <PageHeader title={title} note={facts}>
        <ServiceActions service={service} />
      </PageHeader>
      <WhyFailing service={service} tasks={tasks} />
      <OutlierNotices outliers={statsByServiceId.value.get(service.ID)?.Outliers} />
      <WhyStuck service={service} tasks={tasks} />
      {hasRollout(service) && service.Traffic?.CanaryPercent === undefined && (
        <Rollout service={service} />
      )}
      {service.Job?.Failed !== undefined && (
        <Notice tone="bad" title="The job fails.">
          It {service.Job.Failed}
        </Notice>
      )}
      {isOverdue(service, Date.now()) && (
        <Notice tone="bad" title="The job is overdue.">
          Check the leader and the clocks with <code>meshctl doctor</code>.
        </Notice>
      )}
      {service.Job?.Skipped !== undefined && (
        <Notice tone="warn" title="The job skips runs.">
          It {service.Job.Skipped}.
        </Notice>
      )}
      {pending.length > 0 && <WhyPending service={service} pending={pending} />}
      {service.Ports.some(({ Mode }) => Mode !== 'host') && <PortProblems service={service} />}
      {problems.length > 0 && (
        <Notice tone="warn" title="Route problems:">
          <ul>
            {[...new Set(problems)].slice(0, 5).map((problem) => (
              <li>{problem}</li>
            ))}
          </ul>
        </Notice>
      )}
      <RefusedCalls calls={calls.data?.Calls} />
      <StatsNotice />
      <Charts id={service.ID} current={load?.Services[0]} />
      <CurrentTasks service={service} tasks={tasks} load={load} />
      {routes.length > 0 && (
        <Panel title="Routes">
          <RouteTable rows={routes} />
        </Panel>
      )}
      <AccessPanel service={service} />
      <CallPanels id={service.ID} calls={calls} />
      <ServiceLogs service={service} tasks={tasks} />
      <div class="columns">
        <TaskHistory service={service} tasks={tasks} />
        <Events service={service} tasks={tasks} />
      </div>
      <SpecPanel id={service.ID} />
    </>
  )
}

function Rollout({ service }: { service: ServiceSummary }): JSX.Element {
  const { UpToDateTasks: done, DesiredTasks: desired, UpdateStatus } = service
  const isPaused = UpdateStatus?.State.endsWith('paused') === true
  const kind = UpdateStatus?.State.startsWith('rollback') ? 'Rollback' : 'Update'
  const tone = isPaused ? 'warn' : 'busy'
  return (
    <Notice tone={tone} title={`${kind} ${isPaused ? 'paused' : 'in progress'}.`}>
      {done} of {countOf(desired, 'task')} up to date. {isPaused && UpdateStatus?.Message}
      <Bar share={done / desired} tone={tone} />
    </Notice>
  )
}

function WhyPending(props: { service: ServiceSummary; pending: readonly TaskSummary[] }) {
  const { service, pending } = props
  const { data } = usePolled(3000, 'GET /services/{}/explanation', service.ID)
  const reported = new Set(pending.flatMap(({ Err, Message }) => Err ?? Message ?? []))
  const lines = data?.Lines.length ? data.Lines : [...reported].slice(0, 5)
  return (
    <Notice tone="warn" title={`${countOf(pending.length, 'task')} pending.`}>
      <ul>
        {lines.map((line) => (
          <li>{line}</li>
        ))}
      </ul>
      {data?.Hint && <p>Try: {data.Hint}</p>}
    </Notice>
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
