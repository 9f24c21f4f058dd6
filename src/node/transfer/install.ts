// Makes `incoming` the data of a volume, in steps that can be undone after a failure or a crash at any point.
import { mkdir, rename, rm } from 'node:fs/promises'
import { basename, join } from 'node:path'
import type { Volume } from '#model/volumes/volume.ts'
import { removeTree, syncFileSystem } from '../copy/programs.ts'
import { placeAt, type Place } from '../data/place.ts'
import { dataFolderOf } from '../volumes/project-folder.ts'
import { copyPlaceAside, replaceByRename, replaceContent } from '../data/replace.ts'
import { classifyFolder, copyContent } from '../volumes/set-aside.ts'
import {
  exists,
  readMarkerFile,
  writeMarkerFile,
  type VolumePaths,
} from '../volumes/volume-files.ts'
import { hasData, identifyFolder } from '../volumes/volume-folder.ts'
import { outgoingPath, type UndoRecord } from './transfer-files.ts'

/**
 * Lists the parts of `folder` that the restore of `copy` leaves alone: those that the copy lacks because
 * they are or were excluded, and those that are excluded now and have data, or are kept on their own.
 *
 * @param isKept - Whether a path is a kept folder of this node.
 */
export async function findSparedParts(
  { ExcludedParts = [], FormerlyExcludedParts = [] }: Volume,
  folder: string,
  copy: string,
  isKept: (path: string) => boolean = () => false,
): Promise<string[]> {
  const spared: string[] = []
  for (const part of [...ExcludedParts, ...FormerlyExcludedParts]) {
    const path = join(folder, part)
    if (!(await exists(path))) continue
    const isLacking = !(await hasData(join(copy, part)))
    const isOthers = ExcludedParts.includes(part) && (isKept(path) || (await hasData(path)))
    if (isLacking || isOthers) spared.push(part)
  }
  return spared
}

/**
 * Returns what an undo needs. It must be on the disk before anything changes.
 *
 * @param copy - Where the present data is set aside, if there is any.
 * @param isEmptySetAside - An empty folder is set aside too.
 */
export async function prepareUndo(
  place: Place,
  copy: string,
  signal: AbortSignal,
  isEmptySetAside = false,
): Promise<UndoRecord> {
  const { paths, path, kind } = place
  const isBroken = kind === 'plain' && (await classifyFolder(paths)) === 'broken'
  // After a repair of its file system, all that is left of the data may be in `lost+found`.
  const isFilled =
    !isBroken &&
    ((await hasData(path)) || (kind !== 'file' && (await hasData(join(path, 'lost+found')))))
  if (kind === 'plain' && !isBroken) await mkdir(await dataFolderOf(paths), { recursive: true })
  await removeTree(outgoingPath(paths), signal)
  return {
    marker: await readMarkerFile(paths),
    aside: basename(isFilled || (isEmptySetAside && !isBroken) ? copy : outgoingPath(paths)),
    ...(kind !== 'plain' && { fixed: { path, identity: await identifyFolder(path) } }),
    spared: [...place.excluded],
  }
}

const placeOf = (paths: VolumePaths, path: string, spared?: readonly string[]): Promise<Place> =>
  placeAt(path, paths, path, spared)

/** Sets the present data aside, and puts `incoming` in its place. */
export async function replaceData(
  paths: VolumePaths,
  { aside, fixed, spared }: UndoRecord,
  signal: AbortSignal,
): Promise<void> {
  const path = join(paths.directory, aside)
  if (fixed === undefined) {
    // The last writes of the tasks belong to the copy that is set aside. A move to an empty volume does not wait.
    if (path !== outgoingPath(paths)) await syncFileSystem(paths.directory, signal)
    return replaceByRename(paths, paths.incoming, path)
  }
  const place = await placeOf(paths, fixed.path, spared)
  await copyPlaceAside(place, path, signal)
  await replaceContent(place, paths.incoming, signal)
}

/**
 * Puts back the former data, and then its marker. It can be repeated.
 *
 * @returns False while the disk of a fixed folder is not mounted. Nothing has changed then.
 * @throws MeshError `volume/copy-failed`, the error of the file system, or the reason of `signal`.
 */
export async function undoInstall(
  paths: VolumePaths,
  { marker, aside, fixed, spared }: UndoRecord,
  signal: AbortSignal,
): Promise<boolean> {
  const path = join(paths.directory, aside)
  // Without it, the data has not been touched yet, or is back already.
  if (await exists(path)) {
    if (fixed === undefined) await replaceByRename(paths, path, paths.incoming)
    else {
      if ((await identifyFolder(fixed.path)) !== fixed.identity) return false
      // A file that cannot be deleted may be what has ended the installation. It is then still the former one.
      await replaceContent(await placeOf(paths, fixed.path, spared), path, signal).catch(() =>
        copyContent(path, fixed.path, signal, { spared }),
      )
      await removeTree(paths.incoming, signal)
      await rename(path, paths.incoming)
    }
  }
  await (marker === null ? rm(paths.marker, { force: true }) : writeMarkerFile(paths, marker))
  return true
}
