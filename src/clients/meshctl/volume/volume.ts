// `volume ls`, `inspect` and `rm`.
import { printable } from '#mesh/base/mesh-error.ts'
import type { VolumeReport } from '#model/volumes/report.ts'
import { humanBytes, humanDuration } from '#model/formats/units.ts'
import {
  printListing,
  printObjects,
  type ListingOptions,
  type ListingRow,
} from '../output/listing.ts'
import {
  inspectEach,
  parseFilterFlags,
  printWarnings,
  removeEach,
  type Session,
} from '../session/session.ts'

const columns = {
  Name: 'NAME',
  Home: 'HOME',
  Size: 'SIZE',
  Services: 'SERVICES',
  LastBackup: 'LAST BACKUP',
  LastVerified: 'LAST VERIFIED',
  State: 'STATE',
}

/**
 * `volume ls`: lists the volumes of all nodes. Problems follow the default table, on standard
 * error. With `--quiet`, each line is a reference that the other commands accept.
 */
export async function listVolumes({ client, io }: Session, flags: ListingOptions): Promise<void> {
  const volumes = await client.call('GET /mesh/volumes', {
    query: { filters: JSON.stringify(parseFilterFlags(flags.filter)) },
  })
  const rows = volumes.map((volume) => rowOf(volume, io.nowMs()))
  const options = flags.quiet === true ? { format: '{{.Reference}}' } : flags
  printListing(io, columns, rows, options)
  if (options.format !== undefined) return
  for (const { Severity, Problem, Remedy } of volumes.flatMap(({ Problems }) => Problems)) {
    io.err(`${Severity}: ${printable(Problem)}\n  try: ${printable(Remedy)}\n`, 'raw')
  }
}

function rowOf(volume: VolumeReport, nowMs: number): ListingRow {
  const { ID, Name, Reference, Kind, Home, State, SizeBytes } = volume
  const ageOf = (at: string | undefined): string => {
    if (at !== undefined) return `${humanDuration(nowMs - Date.parse(at))} ago`
    return Kind === 'kept' ? 'never' : '-'
  }
  const fields = {
    ID,
    Name,
    Reference,
    Kind,
    Home,
    Size: SizeBytes === undefined ? '-' : humanBytes(SizeBytes),
    Services: volume.Services.join(','),
    LastBackup: ageOf(volume.LastBackupAt),
    LastVerified: ageOf(volume.LastVerifiedAt),
    State,
    Problems: volume.Problems.map(({ Problem }) => Problem).join('; '),
  }
  const none = Kind === 'kept' ? '-' : `- (${Kind})`
  return {
    fields,
    tableOverrides: {
      State: volume.Transfer?.Summary ?? State,
      Home: volume.RemovedHome ? `${volume.RemovedHome} (removed)` : Home || none,
      Services: fields.Services || '-',
    },
  }
}

/**
 * `volume inspect`: prints the volumes that exist with their copies, even if others are not found.
 */
export async function inspectVolumes(
  session: Session,
  references: readonly string[],
  flags: { readonly format?: string },
): Promise<void> {
  const optional = ['Epoch', 'Device', 'SizeBytes', 'LastBackupAt', 'LastVerifiedAt']
  const find = (reference: string) => session.client.call('GET /mesh/volumes/{}', reference)
  await inspectEach(references, session, find, (found) => {
    const volumes = found.flat().map((volume) => withAges(volume, session.io.nowMs()))
    printObjects(session.io, volumes, { ...flags, optional })
  })
}

function withAges(volume: VolumeReport, nowMs: number): VolumeReport {
  const Copies = volume.Copies.map((copy) => {
    const undated = copy.Kind === 'live' ? 'live' : 'unknown'
    return { ...copy, Age: copy.At ? humanDuration(nowMs - Date.parse(copy.At)) : undated }
  })
  return { ...volume, Copies }
}

/** `volume rm`: removes volumes with their data. */
export async function removeVolumes(
  session: Session,
  references: readonly string[],
  flags: { readonly force?: boolean },
): Promise<void> {
  const query = { force: `${flags.force === true}` } as const
  const remove = async (name: string) =>
    printWarnings(session, await session.client.call('DELETE /mesh/volumes/{}', name, { query }))
  await removeEach(references, session, remove, { ignoresMissing: flags.force === true })
}
