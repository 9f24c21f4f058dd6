// The table of `tap --errors`.
import { withCause } from '#model/formats/words.ts'
import { humanDuration } from '#model/formats/units.ts'
import type { ApiRouter } from '#model/responses/extensions.ts'
import { printListing, withDashes, type ListingOptions } from '../output/listing.ts'
import type { Session } from '../session/session.ts'

const errorColumns = {
  Last: 'LAST',
  Node: 'NODE',
  Count: 'COUNT',
  Status: 'STATUS',
  Destination: 'DESTINATION',
  Client: 'LAST CLIENT',
  Reason: 'REASON',
}
const maxErrorAgeMs = 86_400_000

/** `tap --errors`: one row for equal errors of one node, and a warning for each node without a list. */
export async function listErrors({ client, io }: Session, flags: ListingOptions): Promise<void> {
  const nodes = await client.call('GET /mesh/ingress', { query: { errors: true } })
  for (const { NodeName, Errors, Error: why = 'sent no list of errors' } of nodes) {
    if (Errors === undefined) io.err(`warning: node ${NodeName} ${why}\n`)
  }

  // The routes only add a detail, so the errors are listed without them too.
  const routers = await client.call('GET /mesh/routes').catch(() => [])
  const unserved = routers.filter(({ State }) => State === 'off' || State === 'inactive')

  const rows = nodes
    .flatMap(({ NodeName, Errors = [] }) => Errors.map((error) => ({ ...error, Node: NodeName })))
    .filter(({ LastAtMs }) => io.nowMs() - LastAtMs < maxErrorAgeMs)
    .sort((left, right) => right.LastAtMs - left.LastAtMs)
    .map(({ LastAtMs, Count, Reason, Code, Detail, Target, ...others }) => {
      const Last = `${humanDuration(io.nowMs() - LastAtMs)} ago`
      const cause = (Code === 'no-route' && explainMiss(Target, unserved)) || Detail
      const fields = { ...others, Last, Count: String(Count), Reason: withCause(Reason, cause) }
      return withDashes({ ...fields, Destination: Target }, ['Destination'])
    })
  printListing(io, errorColumns, rows, flags)
}

/** Names a route whose rule has the host of the URL `site`. The ingress does not know unserved routes. */
function explainMiss(site: string, unserved: readonly ApiRouter[]): string | undefined {
  const host = URL.parse(site)?.hostname
  const route = unserved.find(
    ({ Rule = '' }) =>
      host &&
      Rule.toLowerCase()
        .split(/[^\w.-]/)
        .includes(host),
  )
  return route && `route ${route.Name} is ${route.State}; \`meshctl route ls\` says why`
}
