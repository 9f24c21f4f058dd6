// The ports on each node, floating addresses and certificates.
import type { JSX } from 'preact'
import type { ApiIngress, ApiIngressPort } from '#model/responses/extensions.ts'
import type { JudgedCertificate } from '#model/certificates/certificate-report.ts'
import { showPortWarnings } from '#model/node-errors.ts'
import { labelOf, type HealthLabel } from '../logic/health.ts'
import { usePolled } from '../polling.ts'
import { nodes } from '../store.ts'
import { AddressPanel } from './address-panel.tsx'
import {
  DueTime,
  Empty,
  Health,
  Loaded,
  Notice,
  PageHeader,
  Panel,
  RelativeTime,
  RowName,
  Status,
  Table,
  WithCode,
  type TableColumn,
} from './elements.tsx'
import { ServiceLink } from './service-table.tsx'

export function IngressPage(): JSX.Element {
  const ingress = usePolled(3000, 'GET /mesh/ingress')
  const certificates = usePolled(10_000, 'GET /mesh/certificates')
  const edge = usePolled(15_000, 'GET /mesh/edge').data

  const reports = nodes.value.flatMap(
    ({ ID }) => ingress.data?.find(({ NodeID }) => NodeID === ID) ?? [],
  )
  const unreachable = reports.filter(({ Error }) => Error !== undefined)
  const constraints = (edge?.Enabled && edge.Constraints?.join(' and ')) || ''
  const served =
    constraints === ''
      ? 'Every node serves these ports.'
      : `Every node serves the published ports, and nodes with ${constraints} serve the edge.`

  return (
    <>
      <PageHeader
        title="Edge and published ports"
        note={`${served} Host-mode ports bypass the ingress.`}
      />
      {edge?.Enabled === false && (
        <Notice tone="idle" title="The edge is off.">
          It serves no route until you run <code>meshctl edge enable</code>.
        </Notice>
      )}
      {unreachable.length > 0 && (
        <Notice tone="warn" title="Some nodes did not report:">
          {unreachable.map(({ NodeName, Error }) => `${NodeName}: ${Error}`).join('; ')}
        </Notice>
      )}
      <AddressPanel />
      <Panel title="Ports">
        <Loaded from={ingress} what="the ports">
          {() => <Ports reports={reports} hasEdgeNodes={constraints !== ''} />}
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
  const note = showPortWarnings(port)
  if (!port.Bound) return { tone: 'bad', text: 'closed', note }
  return { tone: note === '' ? 'good' : 'warn', text: 'listening', note }
}

const timeCell = (time?: string) => (time ? <RelativeTime atMs={Date.parse(time)} /> : '–')

const dueCell = (time?: string) => (time ? <DueTime atMs={Date.parse(time)} /> : '–')

/** The state of a certificate, with the doctor's finding, the last error of its order, and the remedy. */
function CertificateState({ Health: health, LastError }: JudgedCertificate): JSX.Element {
  const { Problem = '', Remedy } = health
  const error = LastError === undefined || Problem.includes(LastError) ? '' : LastError
  const note = [Problem, error].filter(Boolean).join(': ')
  return (
    <>
      <Health of={labelOf(health)} note={note && <WithCode text={note} />} />
      {Remedy !== undefined && (
        <div class="note">
          Try: <WithCode text={Remedy} />
        </div>
      )}
    </>
  )
}

const keyOfCertificate = ({ ID, Names }: JudgedCertificate): string => ID || Names.join()

function Certificates({ rows }: { rows: readonly JudgedCertificate[] }): JSX.Element {
  if (rows.length === 0) {
    return (
      <Empty title="No certificates">
        Routes with TLS get theirs by ACME, or from <code>meshctl cert add</code>.
      </Empty>
    )
  }
  const columns: TableColumn<JudgedCertificate>[] = [
    {
      title: 'Names',
      class: 'wrap',
      cell: ({ Names }) => <RowName text={Names.join(', ')} />,
    },
    {
      title: 'State',
      class: 'wrap prose',
      cell: (it) => <CertificateState {...it} />,
    },
    { title: 'Expires', cell: ({ NotAfter }) => timeCell(NotAfter) },
    { title: 'Renews', cell: ({ RenewAt, NextAttemptAt }) => dueCell(NextAttemptAt ?? RenewAt) },
    { title: 'Source', class: 'wide', cell: ({ Source }) => Source },
    { title: 'Issuer', class: 'wrap wide', cell: ({ Issuer }) => Issuer ?? '–' },
  ]
  return <Table label="Certificates" columns={columns} rows={rows} keyOf={keyOfCertificate} />
}
