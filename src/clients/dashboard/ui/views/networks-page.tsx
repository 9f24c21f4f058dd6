// The overlay networks, each with its members and its address usage.
import type { JSX } from 'preact'
import { useState } from 'preact/hooks'
import type { NetworkSummary } from '#model/cluster/watch.ts'
import { countOf, formatNumber } from '../logic/format.ts'
import { membersOfNetwork, type ServiceOnNetwork } from '../logic/network-members.ts'
import { nameOfNode, networks, services, tasksByServiceId } from '../store.ts'
import { Bar, Empty, PageHeader, Panel, ShowMore, Table, type TableColumn } from './elements.tsx'
import { ServiceLink } from './service-table.tsx'

const networksPerPage = 20
const maxListedAddresses = 8

export function NetworksPage(): JSX.Element {
  const [limit, setLimit] = useState(networksPerPage)
  const all = networks.value
  return (
    <>
      <PageHeader title="Networks" note={countOf(all.length, 'overlay network')} />
      {all.length === 0 && (
        <div class="card">
          <Empty title="No overlay networks">
            A stack creates its own, or run <code>meshctl network create -d overlay NAME</code>.
          </Empty>
        </div>
      )}
      {all.slice(0, limit).map((network) => (
        <NetworkPanel key={network.ID} network={network} />
      ))}
      <ShowMore remaining={all.length - limit} onClick={() => setLimit(limit + networksPerPage)} />
    </>
  )
}

const columns: TableColumn<ServiceOnNetwork>[] = [
  { title: 'Service', cell: ({ service }) => <ServiceLink id={service.ID} name={service.Name} /> },
  { title: 'Virtual IP', cell: ({ virtualIp }) => virtualIp ?? '–' },
  { title: 'Tasks', class: 'wide', cell: ({ addresses }) => formatNumber(addresses.length) },
  {
    title: 'Task addresses',
    class: 'wrap',
    cell: ({ addresses }) => (
      <span class="note">
        {addresses.slice(0, maxListedAddresses).join(', ') || '–'}
        {addresses.length > maxListedAddresses &&
          ` and ${formatNumber(addresses.length - maxListedAddresses)} more`}
      </span>
    ),
  },
]

function NetworkPanel({ network }: { network: NetworkSummary }): JSX.Element {
  const { Name, Subnet, Capacity, Containers } = network
  const { members, usedAddresses } = membersOfNetwork(
    network,
    services.value,
    tasksByServiceId.value,
  )

  const facts = (
    <>
      {network.Internal && <span class="badge">internal</span>}
      {network.Attachable && <span class="badge">attachable</span>}
      <code>{Subnet}</code>
      <Bar share={usedAddresses / Capacity} />
      <span>
        {formatNumber(usedAddresses)} of {formatNumber(Capacity)} addresses
      </span>
    </>
  )

  return (
    <Panel title={Name} aside={facts}>
      {members.length > 0 && (
        <Table
          label={`Members of ${Name}`}
          class="members"
          columns={columns}
          rows={members}
          keyOf={({ service }) => service.ID}
        />
      )}
      {Containers.length > 0 && (
        <Table
          label={`Containers on ${Name}`}
          class="members"
          rows={Containers}
          keyOf={({ Name, NodeID }) => `${NodeID} ${Name}`}
          columns={[
            { title: 'Container', cell: ({ Name }) => <b>{Name}</b> },
            { title: 'Node', cell: ({ NodeID }) => nameOfNode(NodeID) },
          ]}
        />
      )}
      {members.length + Containers.length === 0 && (
        <Empty title="No members">No service or container is attached to this network.</Empty>
      )}
    </Panel>
  )
}
