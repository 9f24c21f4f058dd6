// The `cluster snapshot` commands.
import { createHash } from 'node:crypto'
import { readFile } from 'node:fs/promises'
import { humanBytes, humanDuration } from '#model/formats/units.ts'
import { saveFile } from '#platform/runtime/save-file.ts'
import { describeAge } from '../flags/backup-time.ts'
import { printListing, type ListingOptions } from '../output/listing.ts'
import { CommandError, exitCodes, fileError } from '../session/command-error.ts'
import { confirm, type Session } from '../session/session.ts'

/**
 * `cluster snapshot save`: downloads a snapshot of the cluster's state to a file. The file is
 * written atomically, and only its owner can read it.
 *
 * @throws CommandError if the download is incomplete or the file cannot be written.
 */
export async function saveSnapshot(
  { client, io }: Session,
  path: string,
  flags: { readonly id?: string },
): Promise<void> {
  const file = await client.saveSnapshot(flags.id)
  if (!hasValidChecksum(file)) {
    const what = 'the snapshot was damaged or cut off in transit, so nothing was saved'
    throw new CommandError(exitCodes.unreachable, { what, hint: 'try again' })
  }
  try {
    saveFile(path, file, 'replace')
  } catch (error) {
    throw fileError(`cannot write ${path}`, error)
  }
  io.out(`Saved ${file.length} bytes to ${path}\n`)
  io.err(
    'warning: the file contains all secrets of the cluster, including its CA key and join tokens. ' +
      'Access to it is enough to join as a manager, so store it securely.\n',
  )
}

const columns = { ID: 'ID', TakenAt: 'TAKEN AT', Age: 'AGE', Services: 'SERVICES', Size: 'SIZE' }

/** `cluster snapshot ls`: lists the snapshots that the manager keeps by itself. */
export async function listSnapshots({ client, io }: Session, flags: ListingOptions): Promise<void> {
  const saved = await client.call('GET /mesh/snapshots')
  const rows = saved.Snapshots.map(({ ID, TakenAt, Bytes, Services }) => {
    const Age = humanDuration(io.nowMs() - Date.parse(TakenAt))
    return { fields: { ID, TakenAt, Age, Services: String(Services), Size: humanBytes(Bytes) } }
  })
  printListing(io, columns, rows, flags)
  if (saved.Error !== null) io.err(`warning: the current state was not saved: ${saved.Error}\n`)
}

/**
 * `cluster snapshot restore`: restores the cluster's state from a file, or from a snapshot that the
 * manager keeps. It lists the changes first, and asks.
 *
 * @throws CommandError if the file cannot be read, or the operator declines.
 */
export async function restoreSnapshot(
  { client, io }: Session,
  path: string,
  flags: { readonly accept?: readonly string[]; readonly dryRun?: boolean; readonly yes?: boolean },
): Promise<void> {
  const file = await readFile(path).catch((error: NodeJS.ErrnoException) => {
    if (error.code === 'ENOENT' && /^\d+$/.test(path)) return client.saveSnapshot(path)
    throw fileError(`cannot read ${path}`, error)
  })
  const foreign = flags.accept?.includes('snapshot:foreign')

  const plan = await client.call('POST /mesh/snapshot', {
    query: { foreign, 'dry-run': true },
    body: file,
  })
  const lines = [
    ...plan.Created.map((name) => `  create ${name}\n`),
    ...plan.Updated.map((name) => `  change ${name}\n`),
    ...plan.Removed.map((name) => `  remove ${name}\n`),
  ]
  io.out(`The snapshot is ${describeAge(plan.TakenAt, plan.Now)}.\n`)
  io.out(lines.length > 0 ? `A restore will:\n${lines.join('')}` : 'The cluster matches it.\n')
  if (flags.dryRun === true) return
  if (lines.length > 0 && flags.yes !== true) await confirm({ io }, 'Restore it?')

  const { Created, Updated, Removed, MissingNodes } = await client.call('POST /mesh/snapshot', {
    query: { foreign },
    body: file,
  })
  io.out(
    `Restored ${path}: ${Created.length} created, ${Updated.length} changed, ${Removed.length} removed\n`,
  )
  if (MissingNodes.length === 0) return
  io.err(`these nodes are no longer members and must join again: ${MissingNodes.join(', ')}\n`)
}

/** Whether a snapshot file is intact: its first line must end with the SHA-256 of the rest. */
function hasValidChecksum(file: Buffer): boolean {
  const end = file.indexOf('\n')
  const rest = createHash('sha256').update(file.subarray(end + 1))
  return file.toString('utf8', 0, end).split(' ').at(-1) === rest.digest('hex')
}
