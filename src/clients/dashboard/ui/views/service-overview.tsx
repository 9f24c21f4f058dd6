// The first tab of a service's page: its problems, its current figures and its log.
import type { JSX } from 'preact'
import type { ServiceSummary, TaskSummary } from '#model/cluster/watch.ts'
import type { ApiRouter } from '#model/responses/extensions.ts'
import {
  countOf,
  formatCpus,
  formatLatency,
  formatNumber,
  formatSize,
  formatThroughput,
} from '../logic/format.ts'
import { hasRollout, isWanted, labelOf } from '../logic/health.ts'
import { serviceHref, stackHref } from '../logic/location.ts'
import { usePolled } from '../polling.ts'
import { statsByServiceId } from '../store.ts'
import { Bar, Figure, Notice, WithCode } from './elements.tsx'
import { RefusedCalls } from './service-access.tsx'
import { ServiceLogs } from './service-logs.tsx'
import {
  FailedTaskLink,
  OutlierNotices,
  PortProblems,
  WhyFailing,
  WhyRolledBack,
  WhyStuck,
} from './service-problems.tsx'
import { ErrorRate, StatsNotice, WithServices } from './service-table.tsx'
import type { ServiceTasksProps } from './service-tasks.tsx'
import { StuckReleases } from './stack-page.tsx'

/** What each tab of a service's page gets. `routers` are those of the whole cluster. */
export interface ServiceTabProps extends ServiceTasksProps {
  readonly routers: readonly ApiRouter[]
}

/** Shows whether a service is well, and gives the rest of the window to its log. */
export const ServiceOverview = (props: ServiceTabProps): JSX.Element => (
  <>
    <Notices {...props} />
    <Figures service={props.service} />
    <ServiceLogs {...props} />
  </>
)

function Notices({ service, tasks, routers }: ServiceTabProps): JSX.Element {
  const health = labelOf(service.Health)
  const pending = tasks.filter((task) => task.State === 'pending' && isWanted(task))
  // The notices about crashes, waits and updates say more than the finding does.
  const hasOwnNotice =
    service.Job === undefined &&
    (service.CrashedTasks !== undefined ||
      pending.length > 0 ||
      (service.UpdateStatus?.State ?? 'completed') !== 'completed')
  const problems = routers
    .filter(({ ServiceID }) => ServiceID === service.ID)
    .flatMap(({ Problems }) => Problems)
  const calls = usePolled(10_000, 'GET /mesh/calls', { query: { service: service.ID } })

  return (
    <>
      {service.Stack !== undefined && <StuckReleases stack={service.Stack} />}
      {service.Inactive !== undefined && (
        <Notice tone="idle" title={`Stopped, because ${service.Inactive}.`}>
          It has no route and no published port. It starts when{' '}
          <a href={stackHref(service.Stack ?? '')}>a release of its stack</a> names it.
        </Notice>
      )}
      <WhyFailing service={service} tasks={tasks} />
      <WhyRolledBack service={service} tasks={tasks} />
      <OutlierNotices outliers={statsByServiceId.value.get(service.ID)?.Outliers} />
      <WhyStuck service={service} tasks={tasks} />
      {hasRollout(service) && service.Traffic?.CanaryPercent === undefined && (
        <Rollout service={service} />
      )}
      {service.Traffic?.CanaryPercent !== undefined && (
        <Notice tone={health.tone} title="An update is on trial.">
          <a href={serviceHref(service.Name, 'traffic')}>Compare the canary with the old version</a>
          .
        </Notice>
      )}
      {service.Health.Remedy !== undefined && !hasOwnNotice && (
        <Notice tone={health.tone} title={`${health.text}:`}>
          {service.Health.Problem}. Try: <WithCode text={service.Health.Remedy} />
        </Notice>
      )}
      {pending.length > 0 && <WhyPending service={service} pending={pending} />}
      {service.Ports.some(({ Mode }) => Mode !== 'host') && <PortProblems service={service} />}
      {problems.length > 0 && (
        <Notice tone="warn" title="Route problems:">
          <ul>
            {[...new Set(problems)].slice(0, 5).map((problem) => (
              <li>
                <WithCode text={problem} />
              </li>
            ))}
          </ul>
        </Notice>
      )}
      <RefusedCalls calls={calls.data?.Calls} />
      <StatsNotice />
    </>
  )
}

function Figures({ service }: { service: ServiceSummary }): JSX.Element {
  const { Traffic, Usage } = statsByServiceId.value.get(service.ID) ?? {}
  const charts = (
    <a class="inline-link" href={serviceHref(service.Name, 'tasks')}>
      Last 24 hours
    </a>
  )
  return (
    <div class="card service-figures">
      {Traffic?.Http && (
        <>
          <Figure label="Requests/s" value={formatNumber(Traffic.Http.RequestsPerSecond)} />
          <Figure label="p95 latency" value={formatLatency(Traffic.Http.P95Ms)} />
          <Figure label="Error rate" value={<ErrorRate share={Traffic.Http.ErrorRate} />} />
        </>
      )}
      {Traffic?.Http === null && (
        <>
          <Figure label="Connections" value={formatNumber(Traffic.Connections)} />
          <Figure label="Received" value={formatThroughput(Traffic.ReceivedBytesPerSecond)} />
          <Figure label="Sent" value={formatThroughput(Traffic.SentBytesPerSecond)} />
        </>
      )}
      <Figure label="CPU" value={formatCpus(Usage?.Cpus)} note={charts} />
      <Figure label="Memory" value={formatSize(Usage?.MemoryBytes)} note={charts} />
    </div>
  )
}

function Rollout({ service }: { service: ServiceSummary }): JSX.Element {
  const { UpToDateTasks: done, DesiredTasks: desired, UpdateStatus } = service
  const isPaused = UpdateStatus?.State.endsWith('paused') === true
  const kind = UpdateStatus?.State.startsWith('rollback') ? 'Rollback' : 'Update'
  const tone = isPaused ? 'warn' : 'busy'
  return (
    <Notice tone={tone} title={`${kind} ${isPaused ? 'paused' : 'in progress'}.`}>
      {done} of {countOf(desired, 'task')} up to date.{' '}
      {isPaused && (
        <>
          <WithServices text={UpdateStatus?.Message ?? ''} />. <FailedTaskLink service={service} />
        </>
      )}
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
          <li>
            <WithCode text={line} />
          </li>
        ))}
      </ul>
      {data?.Hint && (
        <p>
          Try: <WithCode text={data.Hint} />
        </p>
      )}
    </Notice>
  )
}
