// Removes what transfers leave in a volume's directory, once the catalog shows that it is safe.
import { rename, rm, stat } from 'node:fs/promises'
import type { CatalogReader } from '#mesh/catalog/types.ts'
import { isPresent, presenceOf } from '#model/observed.ts'
import { firstIdOf } from '#model/volumes/transfer.ts'
import { isKeptFolder } from '#model/volumes/kept-folders.ts'
import { findDataFault, volumeById, volumesNamed, volumesOf } from '#model/volumes/volume.ts'
import { removeTree } from '../copy/programs.ts'
import { removeEmptyVolume } from '../data/removal.ts'
import { copyAside, partialCopyPath, setAside } from '../volumes/set-aside.ts'
import { copyPath, readMarker, type VolumePaths } from '../volumes/volume-files.ts'
import { readFolder } from '../volumes/volume-folder.ts'
import { undoInstall } from './install.ts'
import type { TransferContext } from './transfer-context.ts'
import {
  listOldCopies,
  outgoingPath,
  readState,
  statePath,
  type DestinationState,
} from './transfer-files.ts'

const oldCopyRetentionMs = 7 * 86_400_000

/** Lists the kept folders in whose directories a transfer may have left something. Most have had none. */
export function transferredFolders({ view, self }: TransferContext): string[] {
  const { catalog, observed } = view()
  const ofCatalog = volumesOf(catalog).flatMap(({ name, body }) =>
    (body.Transfer ?? body.LastTransfer) ? name : [],
  )
  const ofRecords = [...(observed.volumes.get(self) ?? [])].flatMap(([name, record]) =>
    (record.folders ?? record.isUnconfirmed) ? name : [],
  )
  return [...ofCatalog, ...ofRecords].filter(isKeptFolder)
}

/**
 * Sweeps one volume, to which no transfer may be writing.
 *
 * @returns False if it must be repeated soon: the catalog is not recent enough, a disk is missing, or
 *   the transfer goes on, and may end before this node begins its next attempt.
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
  const outcome = state && (await endTransfer(context, { name, state, paths }, signal))
  if (outcome === 'undecided') return false
  const wasIncoming = outcome === 'ended'
  const wasMoved = await retireMovedCopy(context, name, paths, signal)
  if (wasIncoming || wasMoved) context.onChanged(name)
  const hasExpired = await expireOldCopies(context, name, paths, signal)
  if (hasExpired) context.onChanged(name)
  const isHome = (): boolean =>
    volumesNamed(context.view().catalog, name).some(({ home }) => home === context.self)
  if (wasIncoming || hasExpired) await removeEmptyVolume(context.engine, { name, paths }, isHome)
  return outcome !== 'running'
}

/**
 * Cleans up after a transfer that has ended, and undoes its installation if it has failed. Returns
 * `undecided` while an undo waits for its disk.
 */
async function endTransfer(
  { view, self, clock, log }: TransferContext,
  { name, state, paths }: { name: string; state: DestinationState; paths: VolumePaths },
  signal: AbortSignal,
): Promise<'ended' | 'running' | 'undecided'> {
  const volume = volumeById(view().catalog, state.volumeId)
  const running = volume?.body.Transfer
  // A later attempt takes over what an earlier one has left.
  if (running && firstIdOf(running) === state.firstId) return 'running'

  const last = volume?.body.LastTransfer
  const isEarlier = (volume?.epoch ?? Infinity) < state.epoch
  const hasFailed =
    state.step !== 'installed' ||
    (last?.Id === state.transferId ? last.Error !== undefined : isEarlier)
  // In a later epoch of this home, an operator has chosen the data.
  const isChosen = volume?.home === self && !isEarlier
  if (state.undo !== undefined && hasFailed && !isChosen) {
    if (state.step === 'installed' && volume?.home !== self) {
      // The leader gave up first. This copy is complete, and the home may never return.
      await setAside(paths, copyPath(paths, 'old', clock.nowMs()), signal)
      await rm(paths.marker, { force: true })
    } else if (await undoInstall(paths, state.undo, signal)) {
      log.warn({ volume: name }, 'a transfer that has failed was undone')
    } else return 'undecided'
  }

  if (state.undo !== undefined) await rm(statePath(paths))
  for (const path of [paths.incoming, outgoingPath(paths), partialCopyPath(paths)]) {
    await removeTree(path, signal)
  }
  await rm(statePath(paths), { force: true })
  return 'ended'
}

/**
 * Sets this node's data aside as an old copy once the volume has another home, and returns whether
 * it did. That applies only if a move or a restore has replaced the data while this node was up.
 * After a failover, the old home may have newer data.
 */
async function retireMovedCopy(
  { view, self, engine, clock, log }: TransferContext,
  name: string,
  paths: VolumePaths,
  signal: AbortSignal,
): Promise<boolean> {
  const marker = await readMarker(paths)
  const isMoved = (): boolean => {
    const { catalog } = view()
    const epoch = marker && volumeById(catalog, marker.id)?.body.OldCopies?.[self]
    return epoch === marker?.epoch && volumesNamed(catalog, name).every(({ home }) => home !== self)
  }
  if (marker === null || !isMoved()) return false
  if ((await engine.usersOf([name])).some(({ isWriter }) => isWriter) || !isMoved()) return false

  // A restore on another node has not brought the excluded parts there, so this is their only copy.
  const { ExcludedParts, FormerlyExcludedParts, LastTransfer } =
    volumeById(view().catalog, marker.id)?.body ?? {}
  const isOnlyCopy = LastTransfer?.Cause === 'restore' && (ExcludedParts ?? FormerlyExcludedParts)
  const path = copyPath(paths, isOnlyCopy ? 'kept' : 'old', clock.nowMs())
  // The way back needs a copy of each volume of the task, also of one that was empty.
  const { record } = await readFolder(paths)
  const isEmpty = !record.hasData && !record.isOtherFolder
  const needsEmptyCopy = isEmpty && hasMovedWithOthers(view().catalog, marker.id)
  if (needsEmptyCopy && (await stat(paths.data).catch(() => null))) {
    await copyAside(paths, { folder: paths.data, path }, signal)
  }

  const hadData = await setAside(paths, path, signal)
  await rm(paths.marker, { force: true })
  if (hadData) log.info({ volume: name, path }, 'the old copy is set aside')
  return true
}

function hasMovedWithOthers(catalog: CatalogReader, id: string): boolean {
  const last = volumeById(catalog, id)?.body.LastTransfer
  return volumesOf(catalog).some(
    (it) => last && it.id !== id && it.body.LastTransfer?.Id === last.Id,
  )
}

/**
 * Deletes the old copies of a volume after seven days, and returns whether it deleted any. They
 * stay while there is no home, or the home is down or has lost its data, because an old copy may
 * then be the only copy.
 */
async function expireOldCopies(
  { view, clock, log }: TransferContext,
  name: string,
  paths: VolumePaths,
  signal: AbortSignal,
): Promise<boolean> {
  const copies = await listOldCopies(paths)
  // A time far in the future comes from a wrong clock, and would keep the copy for too long.
  const misdated = copies.find(({ atMs }) => atMs - clock.nowMs() > oldCopyRetentionMs)
  if (misdated !== undefined) await rename(misdated.path, copyPath(paths, 'old', clock.nowMs()))
  const expired = copies.filter(({ atMs }) => clock.nowMs() - atMs >= oldCopyRetentionMs)

  const { catalog, observed } = view()
  const isSafe = volumesNamed(catalog, name).every((volume) => {
    const { id, home } = volume
    if (home === null) return volume.body.IsShared === true
    const record = observed.volumes.get(home)?.get(name)
    const isIntact = record?.marker?.id === id && findDataFault(volume, record) === null
    return isPresent(presenceOf(observed, home)) && isIntact
  })
  const isRead = volumesOf(catalog).some(
    ({ body: { Transfer } }) => Transfer?.Source.Kind === 'copy' && Transfer.Source.Name === name,
  )
  if (!isSafe || isRead) return false

  for (const { path } of expired) {
    await removeTree(path, signal)
    log.info({ volume: name, path }, 'the old copy was removed')
  }
  return expired.length > 0
}
