// `meshctl network calls`.
import { humanDuration } from '#model/formats/units.ts'
import type { ApiServiceCall } from '#model/responses/calls.ts'
import { printListing, type ListingOptions, type ListingRow } from '../output/listing.ts'
import { usageError } from '../session/command-error.ts'
import { printWarnings, type Session } from '../session/session.ts'

interface CallsFlags extends ListingOptions {
  readonly refused?: boolean
  readonly suggest?: boolean
}

const callColumns = {
  From: 'FROM',
  To: 'TO',
  Port: 'PORT',
  Network: 'NETWORK',
  Last: 'LAST',
  State: 'STATE',
}
const labelColumns = { Service: 'SERVICE', Label: 'LABEL' }

/** Prints the calls that the nodes have seen, or the labels that admit them. */
export async function listCalls(
  session: Session,
  service: string | undefined,
  flags: CallsFlags,
): Promise<void> {
  const { refused = false, suggest = false } = flags
  if (refused && suggest) throw usageError('--refused and --suggest cannot be combined')
  const report = await session.client.call('GET /mesh/calls', { query: { service, suggest } })

  if (report.Suggestions) {
    const labels = report.Suggestions.toSorted((left, right) =>
      left.Service.localeCompare(right.Service),
    )
    printListing(
      session.io,
      labelColumns,
      labels.map((fields) => ({ fields })),
      flags,
    )
  } else {
    const calls = report.Calls.filter(({ WasRefused }) => WasRefused || !refused).sort(byEnds)
    printListing(
      session.io,
      callColumns,
      calls.map((call) => rowOf(call, report.At)),
      flags,
    )
  }

  session.io.err(describeWatch(report.WatchedSeconds))
  printWarnings(session, report)
}

/** Returns the lines that say which calls the record may lack. */
export const describeWatch = (seconds: number): string =>
  `Calls were watched for ${humanDuration(seconds * 1000)}; a rarer call may be missing.\n` +
  'UDP without replies, such as StatsD or syslog, is never seen: allow its senders yourself.\n'

const byEnds = (left: ApiServiceCall, right: ApiServiceCall): number =>
  left.To.localeCompare(right.To) ||
  left.From.localeCompare(right.From) ||
  left.Port - right.Port ||
  left.LastAt.localeCompare(right.LastAt)

function rowOf(call: ApiServiceCall, now: string): ListingRow {
  const { From, To, Network, LastAt, WasRefused, Tries, IsAllowed } = call
  const ageMs = Date.parse(now) - Date.parse(LastAt)
  const State = WasRefused ? 'refused' : 'allowed'
  const Now = IsAllowed ? 'allowed' : 'refused'
  const tries = WasRefused ? ` (${Tries} ${Tries === 1 ? 'try' : 'tries'})` : ''
  return {
    fields: {
      From,
      To,
      Port: `${call.Port}/${call.Protocol}`,
      Network,
      Last: LastAt,
      State,
      Now,
      Tries: String(Tries),
    },
    tableOverrides: {
      Last: ageMs < 2000 ? 'now' : `${humanDuration(ageMs)} ago`,
      State: State + tries + (Now === State ? '' : `, now ${Now}`),
    },
  }
}
