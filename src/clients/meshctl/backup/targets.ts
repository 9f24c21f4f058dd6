// `meshctl backup target`.
import { countOf } from '#model/formats/words.ts'
import { hasZonePrefix } from '#model/labels/schedule-labels.ts'
import type { AddedBackupTarget, SkippedMount } from '#model/responses/backups.ts'
import { formatTable } from '../output/format.ts'
import { printListing, type ListingOptions } from '../output/listing.ts'
import { usageError } from '../session/command-error.ts'
import { readText } from '../session/read-text.ts'
import { confirm, forEachItem, printWarnings, type Session } from '../session/session.ts'

interface TargetFlags {
  readonly secret?: string
  readonly schedule?: string
  readonly timezone?: string
  readonly passwordFile?: string
}

/** Adds a target, and prints its password and what will happen. */
export async function addTarget(
  session: Session,
  Name: string,
  Address: string,
  { secret: Secret, schedule: Schedule, timezone: TimeZone, passwordFile }: TargetFlags,
): Promise<void> {
  const Password =
    passwordFile === undefined ? undefined : await readPassword(session, passwordFile)
  const request = { Name, Address, Secret, Schedule, TimeZone, Password }
  const added = await session.client.call('POST /mesh/backup-targets', { body: request })
  session.io.out(`${[`Added backup target ${Name}.`, ...describe(added)].join('\n\n')}\n`)
  printWarnings(session, added)
}

/** Changes the given settings of a target. */
export async function updateTarget(
  session: Session,
  name: string,
  flags: Omit<TargetFlags, 'passwordFile'> & { readonly address?: string },
): Promise<void> {
  const { address: Address, secret: Secret, schedule: Schedule, timezone: TimeZone } = flags
  if ((Address ?? Secret ?? Schedule ?? TimeZone) === undefined) {
    throw usageError('give --address, --secret, --schedule or --timezone')
  }
  const result = await session.client.call('POST /mesh/backup-targets/{}/update', name, {
    body: { Address, Secret, Schedule, TimeZone },
  })
  session.io.out(`${name}\n`)
  printWarnings(session, result)
}

/**
 * Reads a password from a file, without the white space around it. `-` is standard input.
 *
 * @throws CommandError (usage) if the file is unreadable or empty.
 */
export async function readPassword({ io }: Session, file: string): Promise<string> {
  const content = await readText(file, io)
  if (content.trim() === '') throw usageError(`the password file ${file} is empty`)
  return content.trim()
}

const section = (title: string, rows: readonly (readonly string[])[]): string[] =>
  rows.length === 0 ? [] : [`${title}\n${formatTable(rows).trimEnd().replaceAll(/^/gm, '  ')}`]

const gapRow = ({ Service, Mount, Reason }: SkippedMount): string[] => [Service, Mount, Reason]

/** Returns the paragraphs about the data that no backup holds, by accident and on purpose. */
export const describeGaps = (gaps: readonly SkippedMount[]): string[] => [
  ...section('Not backed up:', gaps.filter((it) => !it.IsExcluded).map(gapRow)).map(
    (table) =>
      `${table}\nThe label mesh.backup.include adds a mount that has no home. mesh.backup.exclude\nexcludes one mount, and mesh.backup=none a service. meshctl doctor has the step for each.`,
  ),
  ...section('Left out by a label:', gaps.filter((it) => it.IsExcluded).map(gapRow)),
]

function describe({ Password, Repositories: covered, Skipped }: AddedBackupTarget): string[] {
  const using = (method: string): string[][] => {
    const services = covered.flatMap(({ Method, Services }) => (Method === method ? Services : []))
    return [...new Set(services)].map((service) => [service])
  }
  const secret = `Password: ${Password}\n\nKeep it outside the cluster. It is shown only now, and without it the backups\ncannot be restored once the managers are lost.`
  return [
    ...(Password === undefined ? [] : [secret]),
    ...section(
      'Backed up, for the first time within a few minutes:',
      covered.map(({ Volume, Mount, Node = '' }) =>
        Volume ? [Mount?.Source ?? Volume.Name, `on ${Node}`] : ["the cluster's state"],
      ),
    ),
    ...section('Paused for up to 10 s in each backup (see mesh.backup.method):', using('pause')),
    ...section('Stopped and started again in each backup:', using('stop')),
    ...describeGaps(Skipped),
  ]
}

const columns = { Name: 'NAME', Address: 'ADDRESS', Schedule: 'SCHEDULE', Secret: 'SECRET' }

/** Lists the targets. */
export async function listTargets({ client, io }: Session, flags: ListingOptions): Promise<void> {
  const targets = await client.call('GET /mesh/backup-targets')
  const rows = targets.map(({ Name, Address, Secret = '', ...when }) => ({
    fields: { ID: Name, Name, Address, Secret, Schedule: when.Schedule, TimeZone: when.TimeZone },
    tableOverrides: {
      Schedule: when.IsReadOnly ? 'none (read-only)' : formatSchedule(when.Schedule, when.TimeZone),
    },
  }))
  printListing(io, columns, rows, flags)
}

/**
 * Removes targets from the cluster. It asks first, because the cluster may have the only copy of a
 * target's password.
 */
export async function removeTargets(
  session: Session,
  names: readonly string[],
  { yes }: { readonly yes?: boolean },
): Promise<void> {
  await forEachItem(names, session, async (name) => {
    const reports = await session.client.call('GET /mesh/backups', { query: { target: name } })
    const rows = reports
      .filter(({ Backups }) => Backups.length > 0)
      .map(({ Volume, Backups }) => [
        Volume?.Name ?? "the cluster's state",
        countOf(Backups.length, 'backup'),
      ])
    const lines = [
      `The cluster stops backing up to ${name}, and forgets its password and its list of backups.`,
      ...section(
        'These stay there, and only your own copy of the password can restore them:',
        rows,
      ),
    ]
    session.io.err(`${lines.join('\n')}\n`)
    if (yes !== true) await confirm(session, `Remove ${name}?`)

    await session.client.call('DELETE /mesh/backup-targets/{}', name)
    session.io.out(`${name}\n`)
  })
}

const formatSchedule = (pattern: string, timeZone: string): string =>
  hasZonePrefix(pattern) ? pattern : `${pattern} (${timeZone})`
