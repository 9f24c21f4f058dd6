import { invalidValue } from '../session/command-error.ts'
import { parseTimestamp } from '../flags/value-parsers.ts'
import { printListing, withDashes, type ListingOptions } from '../output/listing.ts'
import type { Session } from '../session/session.ts'

interface AuditFlags extends ListingOptions {
  readonly since?: string
  readonly tail: string
}

const columns = {
  Time: 'TIME',
  User: 'USER',
  Address: 'FROM',
  Node: 'NODE',
  Request: 'REQUEST',
  Status: 'STATUS',
  Changes: 'CHANGES',
}

/** `audit`: the latest writes on all nodes, oldest first. */
export async function showAudit({ io, client }: Session, flags: AuditFlags): Promise<void> {
  const tail = Number(flags.tail)
  if (!Number.isInteger(tail) || tail < 1 || tail > 5000) {
    throw invalidValue('--tail', flags.tail, 'use a number from 1 to 5000')
  }
  const sinceMs = Math.floor(Number(parseTimestamp(io, 'since', flags.since) ?? 0) * 1000)

  const reports = await client.call('GET /mesh/audit', {
    query: { since: Math.max(0, sinceMs), tail },
  })
  for (const { NodeName, Error: reason } of reports) {
    if (reason !== undefined) io.err(`warning: node ${NodeName} ${reason}\n`)
  }

  const rows = reports
    .flatMap(({ NodeName, Entries }) => Entries.map((entry) => ({ ...entry, Node: NodeName })))
    .sort((left, right) => Date.parse(left.Time) - Date.parse(right.Time))
    .slice(-tail)
    .map(({ Address = '', Status = '', Changes = [], ...entry }) => {
      const Request = `${entry.Method} ${entry.Path}`
      const fields = {
        ...entry,
        Address,
        Request,
        Status: String(Status),
        Changes: Changes.join(', '),
      }
      return withDashes(fields, ['Address', 'Status'])
    })
  printListing(io, columns, rows, flags)
}
