// The table of `route ls --traffic`.
import type { ApiRouteTraffic } from '#model/responses/extensions.ts'
import type { Session } from '../session/session.ts'
import { printListing, type ListingOptions, type ListingRow } from './listing.ts'

const routeColumns = {
  Route: 'ROUTE',
  Requests: 'REQUESTS',
  InFlight: 'IN FLIGHT',
  Status2xx: '2XX',
  Status3xx: '3XX',
  Status4xx: '4XX',
  Status5xx: '5XX',
  Retries: 'RETRIES',
  Latency: 'MEAN LATENCY',
}

/** Prints one row for each route of the edge that has had a request on any node. */
export async function listRouteTraffic(
  session: Session,
  flags: ListingOptions,
  isSelected: (name: string) => boolean,
): Promise<void> {
  const nodes = await session.client.call('GET /mesh/ingress')
  for (const { NodeName, Error: reason } of nodes) {
    if (reason !== undefined) session.io.err(`warning: node ${NodeName} ${reason}\n`)
  }
  const byName = Map.groupBy(
    nodes.flatMap(({ Routes = [] }) => Routes),
    ({ Name }) => Name,
  )
  const rows = [...byName.keys()]
    .filter(isSelected)
    .sort()
    .map((name) => routeRow(name, byName.get(name) ?? []))
  printListing(session.io, routeColumns, rows, flags)
}

function routeRow(name: string, ofNodes: readonly ApiRouteTraffic[]): ListingRow {
  const sum = (valueOf: (traffic: ApiRouteTraffic) => number): number =>
    ofNodes.reduce((total, traffic) => total + valueOf(traffic), 0)
  const statusCount = (digit: number): number => sum(({ Responses }) => Responses[digit - 1] ?? 0)
  const responses = [1, 2, 3, 4, 5].reduce((total, digit) => total + statusCount(digit), 0)
  const latencyMs = sum(({ LatencySumMs }) => LatencySumMs) / Math.max(1, responses)
  const fields = {
    ID: name,
    Route: name,
    Requests: String(sum(({ Requests }) => Requests)),
    InFlight: String(sum(({ InFlight }) => InFlight)),
    Status2xx: String(statusCount(2)),
    Status3xx: String(statusCount(3)),
    Status4xx: String(statusCount(4)),
    Status5xx: String(statusCount(5)),
    Retries: String(sum(({ Retries }) => Retries)),
    Latency: `${latencyMs.toFixed(1)}ms`,
  }
  return { fields }
}
