// Ports and routes on each node, certificates, and the problems of labels.
import type { JSX } from 'preact'
import type { ApiIngress, ApiIngressPort, ApiRouter } from '#model/responses/extensions.ts'
import type { CertificateReport } from '#model/certificates/certificate-report.ts'
import { showPortWarning } from '#model/node-errors.ts'
import { countOf, formatNumber } from '../logic/format.ts'
import { healthOfCertificate, type HealthLabel } from '../logic/health.ts'
import { listLabelProblems } from '../logic/label-problems.ts'
import { routeLink } from '../logic/links.ts'
import { usePolled } from '../polling.ts'
import { nodes } from '../store.ts'
import { AddressPanel } from './address-panel.tsx'
import {
  Empty,
  Endpoint,
  Health,
  Loaded,
  Notice,
  PageHeader,
  Panel,
  RelativeTime,
  Status,
  Table,
  type TableColumn,
} from './elements.tsx'
import { ServiceLink, useRouting, type PolledRouting } from './service-table.tsx'

export function IngressPage(): JSX.Element {
  const ingress = usePolled(3000, 'GET /mesh/ingress')
  const certificates = usePolled(10_000, 'GET /mesh/certificates')
  const routing = useRouting()

  const reports = nodes.value.flatMap(
    ({ ID }) => ingress.data?.find(({ NodeID }) => NodeID === ID) ?? [],
  )
  const unreachable = reports.filter(({ Error }) => Error !== undefined)
  const constraints = (routing.edge?.Enabled && routing.edge.Constraints?.join(' and ')) || ''
  const served =
    constraints === ''
      ? 'Every node serves these ports and routes.'
      : `Every node serves the published ports, and nodes with ${constraints} serve the edge.`

  return (
    <>
      <PageHeader
        title="Edge and published ports"
        note={`${served} Host-mode ports bypass the ingress.`}
      />
      {unreachable.length > 0 && (
        <Notice tone="warn" title="Some nodes did not report:">
          {unreachable.map(({ NodeName, Error }) => `${NodeName}: ${Error}`).join('; ')}
        </Notice>
      )}
      <LabelProblems routers={routing.routers.data ?? []} />
      <AddressPanel />
      <Panel title="Ports">
        <Loaded from={ingress} what="the ports">
          {() => <Ports reports={reports} hasEdgeNodes={constraints !== ''} />}
        </Loaded>
      </Panel>
      <Panel title="Routes" aside="Requests by node, since its ingress started">
        <Loaded from={routing.routers} what="the routes">
          {(routers) => <Routes routers={routers} edge={routing.edge} reports={reports} />}
        </Loaded>
      </Panel>
      <Panel title="Certificates">
        <Loaded from={certificates} what="the certificates">
          {(rows) => <Certificates rows={rows} />}
        </Loaded>
      </Panel>
    </>
  )
}

const serviceColumn: TableColumn<{ ServiceID: string; ServiceName: string }> = {
  title: 'Service',
  cell: ({ ServiceID, ServiceName }) =>
    ServiceID === '' ? (
      <span class="note">{ServiceName}</span>
    ) : (
      <ServiceLink id={ServiceID} name={ServiceName} />
    ),
}

function LabelProblems({ routers }: { routers: readonly ApiRouter[] }): JSX.Element | null {
  const rows = listLabelProblems(routers)
  if (rows.length === 0) return null
  return (
    <Panel
      title="Label problems"
      aside={<Status tone="warn">{countOf(rows.length, 'problem')}</Status>}
    >
      <Table
        label="Label problems"
        rows={rows}
        keyOf={({ ServiceName, text }) => `${ServiceName} ${text}`}
        columns={[
          serviceColumn,
          { title: 'Routes', class: 'wrap wide', cell: ({ routes }) => routes.join(', ') || '–' },
          { title: 'Problem', class: 'wrap', cell: ({ text }) => text },
        ]}
      />
    </Panel>
  )
}

const keyOfPort = ({ Port, Protocol }: ApiIngressPort): string => `${Port}/${Protocol}`

function Ports(props: { reports: readonly ApiIngress[]; hasEdgeNodes: boolean }): JSX.Element {
  const { reports, hasEdgeNodes } = props
  const indexOf = (ports: readonly ApiIngressPort[]) =>
    new Map(ports.map((port) => [keyOfPort(port), port]))
  const rows = [...indexOf(reports.flatMap(({ Ports }) => Ports)).values()]
  if (rows.length === 0) {
    return (
      <Empty title="No published ports">
        Publish one with <code>meshctl service update --publish-add 8080:80 SERVICE</code>.
      </Empty>
    )
  }

  const byNode = reports.map(({ NodeName, Ports, Error }) => ({
    name: NodeName,
    ports: indexOf(Ports),
    isLeftOut: hasEdgeNodes && !Error && Ports.every(({ ServiceID }) => ServiceID !== ''),
  }))

  /**
   * Renders a line for each state of a port, with the nodes in that state. A column for each node
   * would fit neither a phone nor a large cluster.
   */
  const statesOf = (row: ApiIngressPort): JSX.Element[] => {
    const states = byNode
      .filter(({ isLeftOut }) => !isLeftOut || row.ServiceID !== '')
      .map(({ name, ports }) => ({ name, ...portState(ports.get(keyOfPort(row))) }))
    return [...Map.groupBy(states, ({ text, note }) => text + note).values()].flatMap((same) => {
      const names =
        same.length === byNode.length ? 'every node' : same.map(({ name }) => name).join(', ')
      return same.slice(0, 1).map(({ tone, text, note }) => (
        <div>
          <Status tone={tone}>{`${text} on ${names}`}</Status>
          <div class="note">{note}</div>
        </div>
      ))
    })
  }

  const columns: TableColumn<ApiIngressPort>[] = [
    { title: 'Port', cell: (port) => <b>{keyOfPort(port)}</b> },
    serviceColumn,
    { title: 'Mode', class: 'wide', cell: ({ Mode }) => <span class="badge">{Mode}</span> },
    { title: 'State', class: 'wrap', cell: statesOf },
  ]
  rows.sort((a, b) => a.Port - b.Port)
  return <Table label="Ports" columns={columns} rows={rows} keyOf={keyOfPort} />
}

function portState(port: ApiIngressPort | undefined): HealthLabel & { note: string } {
  if (port === undefined) return { tone: 'idle', text: 'unknown', note: '' }
  const note = port.Warnings.map(showPortWarning).join('; ')
  if (!port.Bound) return { tone: 'bad', text: 'closed', note }
  return { tone: note === '' ? 'good' : 'warn', text: 'listening', note }
}

const routeStates = {
  active: { tone: 'good', text: 'active' },
  closed: { tone: 'bad', text: 'closed' },
  inactive: { tone: 'warn', text: 'inactive' },
  off: { tone: 'idle', text: 'not served' },
} as const

const keyOfRouter = ({ ServiceID, Protocol, Name }: ApiRouter) => `${ServiceID} ${Protocol} ${Name}`

function Routes(props: {
  routers: readonly ApiRouter[]
  edge: PolledRouting['edge']
  reports: readonly ApiIngress[]
}): JSX.Element {
  const rows = props.routers.filter(({ Name }) => Name !== undefined)
  if (rows.length === 0) {
    return (
      <Empty title={props.edge?.Enabled === false ? 'The edge is off' : 'No routes'}>
        After <code>meshctl edge enable</code>, a <code>mesh.route</code> label or Traefik's labels
        route a host name to a service.
      </Empty>
    )
  }

  const byNode = props.reports.map(({ NodeName, Routes = [], Error }): TableColumn<ApiRouter> => {
    const requests = new Map(Routes.map(({ Name, Requests }) => [Name, Requests]))
    const cell = ({ Name = '', Protocol }: ApiRouter): string =>
      formatNumber(Error === undefined && Protocol === 'http' ? (requests.get(Name) ?? 0) : null)
    return { title: NodeName, class: 'number', cell }
  })

  const columns: TableColumn<ApiRouter>[] = [
    {
      title: 'Route',
      cell: (router) => (
        <span title={`${router.Name}: ${router.Rule}`}>
          <Endpoint link={routeLink(router, props.edge)} />
        </span>
      ),
    },
    { title: 'State', cell: ({ State = 'off' }) => <Health of={routeStates[State]} /> },
    serviceColumn,
    { title: 'Entry points', cell: ({ EntryPoints }) => EntryPoints?.join(', ') },
    { title: 'TLS', cell: ({ TLS }) => TLS },
    { title: 'Tasks', class: 'number', cell: ({ Tasks }) => Tasks },
    ...byNode,
  ]
  return <Table label="Routes by node" columns={columns} rows={rows} keyOf={keyOfRouter} />
}

const timeCell = (time?: string) => (time ? <RelativeTime atMs={Date.parse(time)} /> : '–')

const keyOfCertificate = ({ ID, Names }: CertificateReport): string => ID || Names.join()

function Certificates({ rows }: { rows: readonly CertificateReport[] }): JSX.Element {
  if (rows.length === 0) {
    return (
      <Empty title="No certificates">
        Routes with TLS get theirs by ACME, or from <code>meshctl cert add</code>.
      </Empty>
    )
  }
  const columns: TableColumn<CertificateReport>[] = [
    { title: 'Names', class: 'wrap', cell: ({ Names }) => <b>{Names.join(', ')}</b> },
    {
      title: 'State',
      class: 'wrap',
      cell: (it) => <Health of={healthOfCertificate(it, Date.now())} note={it.LastError} />,
    },
    { title: 'Expires', cell: ({ NotAfter }) => timeCell(NotAfter) },
    { title: 'Renews', cell: ({ RenewAt, NextAttemptAt }) => timeCell(NextAttemptAt ?? RenewAt) },
    { title: 'Source', cell: ({ Source }) => Source },
    { title: 'Issuer', class: 'wrap wide', cell: ({ Issuer }) => Issuer ?? '–' },
  ]
  return <Table label="Certificates" columns={columns} rows={rows} keyOf={keyOfCertificate} />
}
