import type { ApiIngress, ApiIngressPort } from '#model/responses/extensions.ts'
import { showPortWarnings } from '#model/node-errors.ts'
import {
  printListing,
  withDashes,
  type ListingOptions,
  type ListingRow,
} from '../output/listing.ts'
import type { Session } from '../session/session.ts'

const columns = {
  Node: 'NODE',
  Port: 'PORT',
  Mode: 'MODE',
  Service: 'SERVICE',
  Tasks: 'TASKS',
  Bound: 'BOUND',
  Listening: 'LISTENING',
  ClientAddress: 'CLIENT ADDRESS',
  Warnings: 'WARNINGS',
}

/**
 * `ingress ls`: one row for each published port on each node, and one for each unreachable node.
 */
export async function listIngress(session: Session, flags: ListingOptions): Promise<void> {
  const nodes = [...(await session.client.call('GET /mesh/ingress'))].sort((left, right) =>
    left.NodeName < right.NodeName ? -1 : 1,
  )
  const ports = nodes.flatMap((node) => node.Ports.map((port) => ({ node, port })))
  // Sorted by port and then by node, which makes it easy to see where a port is missing.
  const sorted = ports.sort((left, right) => left.port.Port - right.port.Port)
  const rows = sorted.map(({ node, port }) => rowOf(node, port))
  const failed = nodes.filter(({ Error: reason }) => reason !== undefined)
  if (flags.quiet !== true) rows.push(...failed.map(failedRow))
  else for (const node of failed) session.io.err(`warning: node ${node.NodeName} ${node.Error}\n`)
  printListing(session.io, columns, rows, flags)
}

function rowOf({ NodeID, NodeName }: ApiIngress, port: ApiIngressPort): ListingRow {
  const name = `${port.Port}/${port.Protocol}`
  const fields = {
    ID: `${NodeID}/${name}`,
    Node: NodeName,
    NodeID,
    Port: name,
    Mode: port.Mode,
    Service: port.ServiceName,
    ServiceID: port.ServiceID,
    Tasks: String(port.Tasks),
    Bound: formatBound(port),
    Listening: port.Listening.join(','),
    ClientAddress: port.ClientAddress ?? '',
    Warnings: showPortWarnings(port),
  }
  return withDashes(fields, ['Listening', 'ClientAddress'])
}

const formatBound = ({ Bound, Listening }: ApiIngressPort): string => {
  if (Bound) return 'yes'
  return Listening.length > 0 ? 'partly' : 'no'
}

function failedRow({ NodeID, NodeName, Error: reason = '' }: ApiIngress): ListingRow {
  const fields = {
    ID: NodeID,
    Node: NodeName,
    NodeID,
    Port: '',
    Mode: '',
    Service: '',
    ServiceID: '',
    Tasks: '',
    Bound: 'unknown',
    Listening: '',
    ClientAddress: '',
    Warnings: reason,
  }
  return withDashes(fields, ['Port', 'Mode', 'Service', 'Tasks', 'Listening', 'ClientAddress'])
}
