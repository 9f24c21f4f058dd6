// The `cluster snapshot` commands.
import { createHash } from 'node:crypto'
import { readFile, rename, rm, writeFile } from 'node:fs/promises'
import { CommandError, exitCodes, fileError } from '../session/command-error.ts'
import type { Session } from '../session/session.ts'

/**
 * `cluster snapshot save`. The file is written atomically, and only its owner can read it.
 *
 * @throws CommandError if the download is incomplete or the file cannot be written.
 */
export async function saveSnapshot({ client, io }: Session, path: string): Promise<void> {
  const file = await client.saveSnapshot()
  if (!hasValidChecksum(file)) {
    const what = 'the snapshot was damaged or cut off in transit, so nothing was saved'
    throw new CommandError(exitCodes.unreachable, { what, hint: 'try again' })
  }
  await writePrivateFile(path, file).catch((error: unknown) => {
    throw fileError(`cannot write ${path}`, error)
  })
  io.out(`Saved ${file.length} bytes to ${path}\n`)
  io.err(
    'warning: the file contains all secrets of the cluster, including its CA key and join tokens. ' +
      'Access to it is enough to join as a manager, so store it securely.\n',
  )
}

/**
 * `cluster snapshot restore`.
 *
 * @throws CommandError if the file cannot be read.
 */
export async function restoreSnapshot(
  { client, io }: Session,
  path: string,
  flags: { readonly force?: boolean },
): Promise<void> {
  const file = await readFile(path).catch((error: unknown) => {
    throw fileError(`cannot read ${path}`, error)
  })
  const { Created, Updated, Removed, MissingNodes } = await client.restoreSnapshot(
    file,
    flags.force === true,
  )
  io.out(`Restored ${path}: ${Created} created, ${Updated} changed, ${Removed} removed\n`)
  if (MissingNodes.length === 0) return
  io.err(`these nodes are no longer members and must join again: ${MissingNodes.join(', ')}\n`)
}

/** The first line of a snapshot ends with the SHA-256 of the rest. */
function hasValidChecksum(file: Buffer): boolean {
  const end = file.indexOf('\n')
  const rest = createHash('sha256').update(file.subarray(end + 1))
  return file.toString('utf8', 0, end).split(' ').at(-1) === rest.digest('hex')
}

async function writePrivateFile(path: string, file: Buffer): Promise<void> {
  const temporary = `${path}.part`
  await rm(temporary, { force: true })
  await writeFile(temporary, file, { flag: 'wx', mode: 0o600, flush: true })
  await rename(temporary, path)
}
