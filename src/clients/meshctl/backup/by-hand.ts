// `backup password` and `backup dump`, for restores that an operator performs by hand.
import { pipeline } from 'node:stream/promises'
import { describeAge, parseBackupTime } from '../flags/backup-time.ts'
import { printListing, type ListingOptions } from '../output/listing.ts'
import { CommandError, exitCodes } from '../session/command-error.ts'
import { printWarnings, type Session } from '../session/session.ts'

const columns = { Target: 'TARGET', Repository: 'REPOSITORY', Password: 'PASSWORD' }

/** Prints the address and the password of each repository of a service, a volume or the state. */
export async function printPasswords(
  { client, io }: Session,
  name: string,
  flags: ListingOptions & { readonly target?: string },
): Promise<void> {
  const entries = await client.call('GET /mesh/backups/passwords', {
    query: { name, target: flags.target },
  })
  if (entries.length === 0) {
    throw new CommandError(exitCodes.notFound, {
      what: `${name} has no backups`,
      hint: 'see `meshctl backup ls`',
    })
  }
  // A script gets one password for each repository: that of the folder with the newest backup.
  const byRepository = Map.groupBy(entries, (it) => `${it.Target}/${it.Name.replace(/\.\d+$/, '')}`)
  const newest = [...byRepository.values()].flatMap((folders) => folders.slice(0, 1))
  printListing(
    io,
    columns,
    (flags.quiet ? newest : entries).map((it) => ({ fields: { ...it, ID: it.Password } })),
    flags,
  )
}

/** Writes a stored dump to standard output, and its age to standard error. */
export async function printDump(
  session: Session,
  volume: string,
  flags: { readonly at?: string; readonly target?: string },
): Promise<void> {
  const { client, io } = session
  const filter = { At: parseBackupTime(flags.at, io.nowMs()), Target: flags.target }
  const { origin, chunks } = await client.dump(volume, filter)
  const { TakenAt, Snapshot, Target, IsVerified } = origin.Backup
  const state = IsVerified ? 'verified' : 'not verified'
  io.err(
    `The dump of ${volume} is ${describeAge(TakenAt, origin.Now)}: ${Snapshot} on ${Target}, ${state}.\n`,
  )
  printWarnings(session, origin)
  io.exitOnClosedOutput(exitCodes.closedOutput)
  await pipeline(chunks, io.output('stdout'), { end: false })
}
