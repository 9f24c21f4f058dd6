// Fills the folder of a transfer from a backup.

import { chmod, opendir, rename, rmdir } from 'node:fs/promises'
import { join } from 'node:path'
import { isFault } from '#mesh/base/mesh-error.ts'
import { dumpTag, idRangeOfSnapshot } from '#model/backup/retention.ts'
import { humanBytes } from '#model/formats/units.ts'
import { dataRemedies } from '#model/remedies.ts'
import type { BackupContents } from '#model/volumes/transfer.ts'
import { diskUsage, emptyFolder, removeTree, usableBytes } from '../copy/programs.ts'
import { hasEntries } from '../volumes/volume-files.ts'
import { withoutDamagedPacks } from './filtered-repository.ts'
import { backupFault, outageAsInterruption } from './restic-errors.ts'
import { isDamagedData, type Restic } from './restic.ts'

/** What to restore, and where. */
export interface RestoreRequest {
  /** The id of a snapshot, or its first digits. */
  readonly snapshot: string
  /** What a manager knows of the snapshot. Without it, restic is asked. */
  readonly contents?: BackupContents | undefined
  /** A folder that is empty, or has what an interrupted restore has left. It is replaced by the backup's `_data`, or receives its `dump`. */
  readonly folder: string
  /** `UID.GID` of this engine's `userns-remap`; empty without it. */
  readonly idRange: string
  /**
   * Whether the backup is of a kept folder or an included mount, whose top folder may have any name. See
   * `restoredEntryOf`.
   */
  readonly isOfMount?: boolean
  readonly signal: AbortSignal
  readonly onProgress?: (copiedBytes: number, totalBytes: number) => void
}

/** What a snapshot holds: the folder of a volume, or the file of a dump. */
type RestoredEntry = '_data' | 'dump'

const progressIntervalMs = 3000
/** Largest backup that is first tried in one run of restic. Beyond it, the other runs cost little beside the data. */
const maxSmallBytes = 64 << 20

/**
 * Restores a snapshot and verifies it.
 *
 * @throws MeshError if it does not fit this node, or as `Restic`. `folder` may then hold a part.
 *   A target that is down counts as an interruption, so that its restart does not discard that part.
 */
export const restoreInto = (restic: Restic, request: RestoreRequest): Promise<void> =>
  restore(restic, request).catch((error: unknown) => Promise.reject(outageAsInterruption(error)))

async function restore(restic: Restic, request: RestoreRequest): Promise<void> {
  const { folder, signal } = request
  if (!(await writeSmallSnapshot(restic, request))) {
    const id = await findSnapshot(restic, request)
    await restic.prepareRestore()
    await writeSnapshot(restic, id, request)
  }
  if ((await restoredEntryOf(request)) === 'dump') return chmod(folder, 0o755)

  // Only a rename keeps the owner, mode and attributes of the top folder.
  const outer = `${folder}.restic`
  await removeTree(outer, signal)
  await rename(folder, outer)
  await rename(join(outer, '_data'), folder)
  await rmdir(outer)
}

/**
 * Takes the steps of `restoreInto`, and returns the entry that it leaves in the folder. It does not
 * rebuild a readable index first, because a trial should not lock or change the repository.
 *
 * @throws MeshError if the snapshot does not fit this node, or as `Restic`.
 */
export async function restoreForTrial(
  restic: Restic,
  request: RestoreRequest,
): Promise<RestoredEntry> {
  await writeSnapshot(restic, await findSnapshot(restic, request), request)
  return await restoredEntryOf(request)
}

/**
 * Tries to restore a small snapshot that is known to fit in one brief run of restic, and returns whether it did.
 * A false index cannot change the data, which restic verifies. It can only fail the run, or exceed its time limit.
 * The full steps then repair the index, or name the cause.
 */
async function writeSmallSnapshot(restic: Restic, request: RestoreRequest): Promise<boolean> {
  const { snapshot, contents, folder, idRange, onProgress } = request
  if (contents === undefined || contents.IdRange !== idRange) return false
  const { Bytes: bytes } = contents
  if (bytes > Math.min(maxSmallBytes, await usableBytes(folder))) return false
  if (await hasEntries(folder)) return false

  onProgress?.(0, bytes)
  try {
    await restic.restore(snapshot, folder, 'brief')
  } catch (error) {
    if (isFault(error, 'backup/failed')) return false
    throw error
  }
  onProgress?.(bytes, bytes)
  return true
}

/** Returns the full id of the requested snapshot. It throws unless the snapshot exists and fits this engine. */
async function findSnapshot(restic: Restic, request: RestoreRequest): Promise<string> {
  const snapshot = (await restic.snapshots({ id: request.snapshot }))[0]
  if (snapshot === undefined) {
    throw backupFault(`the target no longer has backup ${request.snapshot}`)
  }
  if (!snapshot.tags.includes(dumpTag) && idRangeOfSnapshot(snapshot) !== request.idRange) {
    throw backupFault('the backup is from an engine that maps other user ids (userns-remap)')
  }
  return snapshot.id
}

/** Writes a snapshot into the request's folder, if the disk has room for it. */
async function writeSnapshot(restic: Restic, id: string, request: RestoreRequest): Promise<void> {
  const { folder, signal, onProgress } = request
  const bytes = await restic.sizeOf(id)
  const isResumed = (await hasEntries(folder)) && (await restic.canResumeRestore())
  if (!isResumed && (await hasEntries(folder))) await emptyFolder(folder, signal)
  const usable = (await usableBytes(folder)) + (isResumed ? await diskUsage(folder, signal) : 0)
  if (bytes > usable) {
    const free = `${humanBytes(Math.max(0, usable))} are free beyond the reserve`
    throw backupFault(
      `the node has too little space: ${humanBytes(bytes)} are needed, and ${free}`,
      dataRemedies.freeSpace,
    )
  }

  onProgress?.(0, bytes)
  const stopWatching =
    onProgress && watchSize(folder, signal, (done) => onProgress(Math.min(done, bytes), bytes))
  const restoreOtherCopies = async (): Promise<void> => {
    const view = await withoutDamagedPacks(restic)
    await emptyFolder(folder, signal)
    await view.restore(id, folder)
  }
  try {
    await restic.restore(id, folder, isResumed ? 'resumed' : undefined)
  } catch (error) {
    if (!isDamagedData(error)) throw error
    // If no intact copy exists, the first error is the better explanation.
    await restoreOtherCopies().catch((later: unknown) => {
      throw isFault(later, 'backup/failed') ? error : later
    })
  } finally {
    stopWatching?.()
  }
  onProgress?.(bytes, bytes)
}

/**
 * Returns the only entry of a folder into which a snapshot was restored. Any home of the volume may
 * have written that snapshot, and a link in place of the entry would lead to the files of this node.
 * The live backup of a bind mount has the folder's own name, and is renamed to `_data`.
 *
 * @throws MeshError `backup/failed` unless it is the folder `_data` or the regular file `dump`.
 */
async function restoredEntryOf({
  folder,
  snapshot,
  isOfMount,
}: RestoreRequest): Promise<RestoredEntry> {
  await using entries = await opendir(folder)
  const entry = await entries.read()
  const isAlone = (await entries.read()) === null
  if (isAlone && entry?.name === '_data' && entry.isDirectory()) return '_data'
  if (isAlone && isOfMount && entry?.isDirectory()) {
    await rename(join(folder, entry.name), join(folder, '_data'))
    return '_data'
  }
  if (isAlone && entry?.name === 'dump' && entry.isFile()) return 'dump'
  throw backupFault(
    `backup ${snapshot} is not that of a volume: it must hold one folder or one dump`,
  )
}

/**
 * Reports the size of a folder periodically, until the returned function is called. restic 0.14
 * reports no progress of a restore.
 */
function watchSize(
  folder: string,
  signal: AbortSignal,
  report: (bytes: number) => void,
): () => void {
  const done = new AbortController()
  const stopped = AbortSignal.any([signal, done.signal])
  let isMeasuring = false
  const measure = async (): Promise<void> => {
    if (isMeasuring) return
    isMeasuring = true
    await diskUsage(folder, stopped).then(report, () => {})
    isMeasuring = false
  }
  const timer = setInterval(() => void measure(), progressIntervalMs)
  return () => {
    clearInterval(timer)
    done.abort()
  }
}
