// Removes what transfers leave in a volume's directory, once the catalog shows that it is safe.
import { readdir, rename, rm, stat } from 'node:fs/promises'
import { isPresent, presenceOf } from '#model/observed.ts'
import { volumeById, volumesNamed } from '#model/volumes/volume.ts'
import { removeTree } from '../copy/programs.ts'
import { readMarker, type VolumePaths } from '../volumes/volume-files.ts'
import type { TransferContext } from './transfer-context.ts'
import {
  copyPath,
  hasEntries,
  listOldCopies,
  readState,
  setAside,
  statePath,
  unlessMissing,
  type DestinationState,
} from './transfer-files.ts'

const oldCopyKeptMs = 7 * 86_400_000

/**
 * Sweeps one volume, to which no transfer may be writing.
 *
 * @returns False if the catalog is not recent enough to decide.
 */
export async function sweepVolume(
  context: TransferContext,
  name: string,
  paths: VolumePaths,
  signal: AbortSignal,
): Promise<boolean> {
  const state = await readState(paths)
  const { catalog } = context.view()
  if (catalog.get('node', context.self) === undefined) return false
  // A catalog that was read from disk can be older than the transfer.
  if (state?.node === context.self && catalog.index <= state.index) return false
  const wasIncoming = state !== null && (await endTransfer(context, state, paths, signal))
  const wasMoved = await retireMovedCopy(context, name, paths)
  if (wasIncoming || wasMoved) context.onChanged(name)
  const hasExpired = await expireOldCopies(context, name, paths, signal)
  if (wasIncoming || hasExpired) await removeIfEmpty(context, name, paths)
  return true
}

async function endTransfer(
  { view, self, clock }: TransferContext,
  state: DestinationState,
  paths: VolumePaths,
  signal: AbortSignal,
): Promise<boolean> {
  const volume = volumeById(view().catalog, state.volumeId)
  if (volume?.body.Transfer?.Id === state.transferId) return false
  const isInstalled =
    state.step === 'installing' && (await stat(paths.incoming).catch(unlessMissing(null))) === null
  const last = volume?.body.LastTransfer
  const hasFailed =
    last?.Id === state.transferId
      ? last.Error !== undefined
      : (volume?.epoch ?? Infinity) < state.epoch
  if (isInstalled && hasFailed && volume?.home !== self) {
    // The leader gave up first, so the home has the valid copy.
    await setAside(paths, 'old', clock.nowMs())
    await rm(paths.marker, { force: true })
  }
  // Without `incoming`, the state `installing` would mean that `_data` came from this transfer.
  if (state.step === 'installing') await rm(statePath(paths))
  await removeTree(paths.incoming, signal)
  await rm(statePath(paths), { force: true })
  return true
}

/** Only a copy that a move has read completely. After a failover, the old home may have newer data. */
async function retireMovedCopy(
  { view, self, engine, clock, log }: TransferContext,
  name: string,
  paths: VolumePaths,
): Promise<boolean> {
  const marker = await readMarker(paths)
  const isMoved = (): boolean => {
    const { catalog } = view()
    const epoch = marker && volumeById(catalog, marker.id)?.body.OldCopies?.[self]
    return epoch === marker?.epoch && volumesNamed(catalog, name).every(({ home }) => home !== self)
  }
  if (marker === null || !isMoved()) return false
  if ((await engine.usersOf([name])).some(({ isWriter }) => isWriter) || !isMoved()) return false
  const path = await setAside(paths, 'old', clock.nowMs())
  await rm(paths.marker, { force: true })
  if (path !== null) log.info({ volume: name, path }, 'the old copy is kept for seven days')
  return true
}

/** While the home is down or has lost its data, an old copy may be the only one. */
async function expireOldCopies(
  { view, clock, log }: TransferContext,
  name: string,
  paths: VolumePaths,
  signal: AbortSignal,
): Promise<boolean> {
  const copies = await listOldCopies(paths)
  // A time far in the future comes from a wrong clock, and would keep the copy for too long.
  const misdated = copies.find(({ atMs }) => atMs - clock.nowMs() > oldCopyKeptMs)
  if (misdated !== undefined) await rename(misdated.path, copyPath(paths, 'old', clock.nowMs()))
  const expired = copies.filter(({ atMs }) => clock.nowMs() - atMs >= oldCopyKeptMs)
  const { catalog, observed } = view()
  const isSafe = volumesNamed(catalog, name).every(
    ({ id, home }) =>
      home === null ||
      (isPresent(presenceOf(observed, home)) &&
        observed.volumes.get(home)?.get(name)?.marker?.id === id),
  )
  if (!isSafe) return false
  for (const { path } of expired) {
    await removeTree(path, signal)
    log.info({ volume: name, path }, 'the old copy was removed')
  }
  return expired.length > 0
}

async function removeIfEmpty(
  { view, self, engine }: TransferContext,
  name: string,
  paths: VolumePaths,
): Promise<void> {
  if ((await readdir(paths.directory)).length > 1 || (await hasEntries(paths.data))) return
  if (volumesNamed(view().catalog, name).some(({ home }) => home === self)) return
  // The engine keeps it if a container refers to it.
  await engine.remove(name).catch(() => {})
}
