// The first page: the cluster's totals, its nodes with their tasks, and its busiest services.
import type { JSX } from 'preact'
import type { ServiceSummary } from '#model/cluster/watch.ts'
import { countOf, formatNumber, formatThroughput } from '../logic/format.ts'
import { bySeverity, idleStateOf, isJobService, isProblem } from '../logic/health.ts'
import { searchHref, unhealthySearch } from '../logic/location.ts'
import { describeErrors } from '../logic/traffic.ts'
import { cluster, currentHealthOf, nodes, services, stats, statsByServiceId } from '../store.ts'
import { AttentionPanel } from './attention-panel.tsx'
import { BackupNotices } from './backup-panel.tsx'
import { Figure, PageHeader, Panel, Sparkline, Status } from './elements.tsx'
import { NodeGrid } from './node-grid.tsx'
import { ReceiverNotices } from './notify-panel.tsx'
import {
  ErrorRate,
  NoServices,
  ServiceTable,
  StatsNotice,
  useRouting,
  type PolledRouting,
} from './service-table.tsx'
import { StuckReleases } from './stack-page.tsx'

const maxListedServices = 8

/**
 * The overview page: the cluster's totals, its nodes and its busiest services. Its parts read their
 * own signals, so new rates do not render the tiles again.
 */
export function ClusterPage(): JSX.Element {
  const managers = nodes.value.filter(({ Role }) => Role === 'manager').length
  const workers = nodes.value.length - managers
  const parts = [countOf(managers, 'manager'), countOf(workers, 'worker')]
  return (
    <>
      <PageHeader title="Cluster" note={`${parts.join(' · ')} · meshd ${cluster.value?.Version}`} />
      <StuckReleases />
      <Totals />
      <StatsNotice />
      <BackupNotices />
      <ReceiverNotices />
      <WithRouting>
        <NodeGrid />
      </WithRouting>
    </>
  )
}

/** Puts the two panels that need the routes around `children`, which a poll does not render again. */
function WithRouting({ children }: { children: JSX.Element }): JSX.Element {
  const routing = useRouting()
  return (
    <>
      <AttentionPanel routing={routing} />
      {children}
      <TopServices routing={routing} />
    </>
  )
}

function Totals(): JSX.Element {
  const ready = nodes.value.filter(({ State }) => State === 'ready').length
  const notReady = nodes.value.length - ready

  const lasting = services.value.filter((service) => !isJobService(service))
  const running = lasting.reduce((sum, { ConfirmedTasks }) => sum + ConfirmedTasks, 0)
  const desired = lasting.reduce((sum, { DesiredTasks }) => sum + DesiredTasks, 0)
  const problems = services.value.map(currentHealthOf).filter(isProblem).sort(bySeverity)

  const totals = stats.value?.Totals
  const errors = totals && describeErrors(totals.Clients.Recent)

  return (
    <div class="card figures totals">
      <Figure
        label="Nodes"
        value={`${ready} / ${nodes.value.length}`}
        note={
          <Status tone={notReady > 0 ? 'bad' : 'good'}>
            {notReady > 0 ? `${notReady} not ready` : 'All ready'}
          </Status>
        }
      />
      <Figure
        label="Tasks"
        value={`${formatNumber(running)} / ${formatNumber(desired)}`}
        note={
          <Status tone={problems[0]?.tone ?? 'good'}>
            {problems.length > 0 ? (
              <a href={searchHref('services', unhealthySearch)}>
                {countOf(problems.length, 'service')} to check
              </a>
            ) : (
              countOf(services.value.length, 'service')
            )}
          </Status>
        }
      />
      <Figure
        label="Requests per second"
        value={formatNumber(totals?.Clients.RequestsPerSecond)}
        note={`${formatThroughput(totals?.BytesPerSecond)} in and out`}
      >
        <Sparkline values={totals?.Clients.Trend ?? []} />
      </Figure>
      <Figure
        label="Error rate"
        value={<ErrorRate share={errors?.share} />}
        note={errors?.note ?? 'Not known'}
      />
    </div>
  )
}

/** Ranks by the requests of 5 minutes, because current rates would make the rows jump. */
const rankOf = (service: ServiceSummary): number => {
  if (idleStateOf(service)) return -2
  const { Traffic, Trend = [] } = statsByServiceId.value.get(service.ID) ?? {}
  if (!Traffic) return -1
  return Traffic.Http
    ? Trend.reduce((mean, rate) => mean + rate / Trend.length, 0)
    : Traffic.Connections
}

function TopServices({ routing }: { routing: PolledRouting }): JSX.Element {
  const isCutOff = services.value.length > maxListedServices
  const ranked = services.value
    .map((service) => ({
      service,
      health: currentHealthOf(service),
      rank: isCutOff ? rankOf(service) : 0,
    }))
    .sort((a, b) => bySeverity(a.health, b.health) || b.rank - a.rank)
  if (ranked.length === 0) return <NoServices />
  return (
    <Panel
      title={isCutOff ? 'Unhealthy and busiest services' : 'Services'}
      aside={<a href="#/services">All {countOf(ranked.length, 'service')}</a>}
    >
      <ServiceTable
        label="Services"
        services={ranked.slice(0, maxListedServices).map(({ service }) => service)}
        routing={routing}
      />
    </Panel>
  )
}
