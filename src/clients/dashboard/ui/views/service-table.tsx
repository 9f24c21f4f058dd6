// The table of services, and the parts of it that a service's page shows too.
import type { JSX } from 'preact'
import type { ApiRouter, EdgeSummary } from '#model/responses/extensions.ts'
import type { ServiceSummary } from '#model/cluster/watch.ts'
import { formatLatency, formatNumber, formatPercent, formatThroughput } from '../logic/format.ts'
import { hasRollout, isJobService } from '../logic/health.ts'
import { isServed, portLink, routeLink } from '../logic/links.ts'
import { serviceHref } from '../logic/location.ts'
import { describeImages } from '../logic/service-images.ts'
import { usePolled, type Polled } from '../polling.ts'
import {
  colors,
  connectionError,
  currentHealthOf,
  nodes,
  nodesById,
  servicesByName,
  stats,
  statsByServiceId,
  statsError,
  tasksByServiceId,
} from '../store.ts'
import { Bar, Breakable, Empty, Endpoint, Health, Notice, Sparkline, Table } from './elements.tsx'
import type { TableColumn } from './elements.tsx'

/** The edge's routers and settings, from which links are built. */
export interface PolledRouting {
  readonly routers: Polled<readonly ApiRouter[]>
  readonly edge: EdgeSummary | undefined
}

/** Polls the routing of the edge. */
export const useRouting = (): PolledRouting => ({
  routers: usePolled(5000, 'GET /mesh/routes'),
  edge: usePolled(15_000, 'GET /mesh/edge').data,
})

/** A row for each service, with its state and its traffic. */
export function ServiceTable(props: {
  label: string
  services: readonly ServiceSummary[]
  routing: PolledRouting
}): JSX.Element {
  const statsOf = statsByServiceId.value
  const colorOf = colors.value
  const trafficOf = ({ ID }: ServiceSummary) => statsOf.get(ID)?.Traffic

  const columns: TableColumn<ServiceSummary>[] = [
    {
      title: 'Service',
      cell: (service) => (
        <>
          <ServiceLink id={service.ID} name={service.Name} />{' '}
          <span class="note wide">
            {describeImages(service, tasksByServiceId.value.get(service.ID) ?? [])}
          </span>
        </>
      ),
    },
    { title: 'State', cell: (service) => <ServiceState service={service} /> },
    { title: 'Replicas', cell: (service) => <Replicas service={service} /> },
    {
      title: 'Ports and routes',
      class: 'wide',
      cell: (service) => <Endpoints service={service} routing={props.routing} max={3} />,
    },
    {
      title: 'Traffic',
      class: 'number',
      cell: (service) => {
        const traffic = trafficOf(service)
        if (!traffic) return <span class="note">–</span>
        return (
          <span class={`traffic ${colorOf.get(service.ID)}`}>
            <Sparkline values={statsOf.get(service.ID)?.Trend} />
            <span>
              <b>{formatNumber(traffic.Http?.RequestsPerSecond ?? traffic.Connections)}</b>{' '}
              <span class="note">{traffic.Http === null ? 'conn.' : 'req/s'}</span>
            </span>
          </span>
        )
      },
    },
    rate('Received', (service) => formatThroughput(trafficOf(service)?.ReceivedBytesPerSecond)),
    rate('Sent', (service) => formatThroughput(trafficOf(service)?.SentBytesPerSecond)),
    rate('p95', (service) => formatLatency(trafficOf(service)?.Http?.P95Ms)),
    rate('Errors', (service) => <ErrorRate share={trafficOf(service)?.Http?.ErrorRate} />),
  ]

  const { label, services } = props
  return <Table label={label} class="services" columns={columns} rows={services} keyOf={idOf} />
}

const idOf = ({ ID }: ServiceSummary): string => ID

const rate = (
  title: string,
  cell: TableColumn<ServiceSummary>['cell'],
): TableColumn<ServiceSummary> => ({ title, class: 'number wide', cell })

/** An error rate, in red from 1 %. */
export const ErrorRate = ({ share }: { share: number | null | undefined }): JSX.Element => (
  <span class={(share ?? 0) >= 0.01 ? 'problem' : undefined}>{formatPercent(share)}</span>
)

/** A service's colour and name, as a link to its page. */
export const ServiceLink = ({ id, name }: { id: string; name: string }): JSX.Element => (
  <a class={`service-link ${colors.value.get(id) ?? ''}`} href={serviceHref(name)}>
    <Breakable text={name} />
  </a>
)

/** A plain text in which the name of each service leads to its page. */
export const WithServices = ({ text }: { text: string }): JSX.Element => (
  <>
    {text.split(/([\w-]+)/).map((word) =>
      // Only the name of a stack's service cannot be taken for a word of the sentence.
      word.includes('_') && servicesByName.value.has(word) ? (
        <a class="inline-link" href={serviceHref(word)}>
          {word}
        </a>
      ) : (
        word
      ),
    )}
  </>
)

/** The state of a service. One that a release has stopped says so. */
const ServiceState = ({ service }: { service: ServiceSummary }): JSX.Element => (
  <Health
    of={currentHealthOf(service)}
    note={service.Inactive && <span class="reason">{service.Inactive}</span>}
  />
)

function Replicas({ service }: { service: ServiceSummary }): JSX.Element {
  if (isJobService(service)) {
    const text = `${formatNumber(service.CompletedTasks ?? 0)} completed`
    return <span class={service.Job?.State === 'failed' ? 'problem' : undefined}>{text}</span>
  }
  const isRollout = hasRollout(service)
  const count = isRollout ? service.UpToDateTasks : service.ConfirmedTasks
  return (
    <span class="replicas">
      <Bar share={count / service.DesiredTasks} tone={currentHealthOf(service).tone} />
      {count}/{service.DesiredTasks}
      {isRollout && <span class="note">updated</span>}
      {!isRollout && service.Mode === 'global' && <span class="note wide">global</span>}
    </span>
  )
}

/** The routes and published ports of a service, at most `max`. */
export function Endpoints(props: { service: ServiceSummary; routing: PolledRouting; max: number }) {
  const { service, routing, max } = props
  const ready = nodes.value.filter(({ State }) => State === 'ready')
  // A browser is unlikely to reach a node that other nodes cannot dial.
  const anyNode = ready.find(({ Paths }) => Paths === undefined) ?? ready[0]
  const taskNode = (): string | undefined => {
    const task = tasksByServiceId.value.get(service.ID)?.find(({ State }) => State === 'running')
    return nodesById.value.get(task?.NodeID ?? '')?.PublishAddr
  }

  const all = [
    ...(routing.routers.data ?? [])
      .filter(
        (router) =>
          router.ServiceID === service.ID && router.Name !== undefined && isServed(router),
      )
      .sort((a, b) => Number(a.State === 'closed') - Number(b.State === 'closed'))
      .map((router) => routeLink(router, routing.edge)),
    ...service.Ports.map((port) =>
      portLink(port, port.Mode === 'host' ? taskNode() : anyNode?.PublishAddr),
    ),
  ]

  // Traefik's labels often declare one router for HTTP and one for HTTPS.
  const links = [...Map.groupBy(all, ({ text }) => text).values()].flatMap(
    (same) => same.find(({ href }) => href?.startsWith('https:')) ?? same.slice(0, 1),
  )

  return (
    <span class="endpoints">
      {links.slice(0, max).map((link) => (
        <Endpoint key={link.text} link={link} />
      ))}
      {(routing.routers.data ?? routing.routers.error) === undefined && <span class="note">…</span>}
      {links.length > max && <span class="note">+{links.length - max}</span>}
    </span>
  )
}

/** Says why rates are missing or incomplete. */
export function StatsNotice(): JSX.Element | null {
  if (connectionError.value !== null) return null
  if (statsError.value !== null) {
    return (
      <Notice tone="warn" title="Cannot load traffic and resource usage.">
        {statsError.value}
      </Notice>
    )
  }
  const missing = stats.value?.Missing ?? []
  if (missing.length === 0) return null
  return (
    <Notice tone="warn" title="Some nodes are missing from the figures:">
      {missing.map(({ Name, Error }) => `${Name} ${Error}`).join('; ')}.
    </Notice>
  )
}

/** The empty state of a list of services. */
export const NoServices = (): JSX.Element => (
  <div class="card">
    <Empty title="No services yet">
      Deploy a stack with <code>meshctl stack deploy -c compose.yaml NAME</code>, or try{' '}
      <code>meshctl service create --name web --publish 8080:80 meshd/whoami</code>.
    </Empty>
  </div>
)
