// `meshctl access`.
import { listOf } from '#model/formats/words.ts'
import type { ApiWay } from '#model/responses/access.ts'
import { printListing, type ListingOptions, type ListingRow } from '../output/listing.ts'
import { printWarnings, type Session } from '../session/session.ts'

const columns = {
  Destination: 'DESTINATION',
  Port: 'PORT',
  Address: 'WAY',
  Clients: 'FROM',
  Guards: 'GUARDS',
}

/** `access`: one row for each way, and a warning for each unguarded way to a guarded port. */
export async function listAccess(
  session: Session,
  name: string | undefined,
  flags: ListingOptions,
): Promise<void> {
  const report = await session.client.call('GET /mesh/access', { query: { name: name ?? '' } })
  const ways = report.Ways.toSorted((left, right) => left.Target.localeCompare(right.Target))
  printListing(session.io, columns, ways.map(rowOf), flags)
  printWarnings(session, report)
}

function rowOf(listed: ApiWay): ListingRow {
  const { Target, TargetKind, Except, Guards, IsOpenOnPurpose, Router: _router, ...way } = listed
  const fields = {
    Destination: Target,
    DestinationKind: TargetKind,
    ...way,
    Except: Except.join(','),
    Guards: Guards.join(' + '),
    IsOpenOnPurpose: String(IsOpenOnPurpose),
  }
  const paths = Except.map((it) =>
    it.startsWith(`${way.Address}/`) ? it.replace(/^\w+:\/\/[^/]*/, '') : it,
  )
  const tableOverrides = {
    Address: paths.length === 0 ? way.Address : `${way.Address}, except ${listOf(paths)}`,
    Guards: fields.Guards || (IsOpenOnPurpose ? 'none, on purpose' : 'none'),
  }
  return { fields, tableOverrides }
}
