// Makes `incoming` the data of a volume, in steps that can be undone after a failure or a crash at any point.
import { access, constants, lstat, mkdir, rename, rm } from 'node:fs/promises'
import { basename, join } from 'node:path'
import { describeFault } from '#mesh/base/mesh-error.ts'
import { dataRemedies } from '#model/remedies.ts'
import type { Volume } from '#model/volumes/volume.ts'
import type { TreeParts } from '../copy/exclusions.ts'
import { copyFault, diskUsage, removeTree, syncFileSystem, usableBytes } from '../copy/programs.ts'
import { requireRsync } from '../copy/rsync.ts'
import { pathKindOf } from '../volumes/kept-folders.ts'
import {
  classifyFolder,
  copyAside,
  copyContent,
  isFixedFolder,
  replaceContent,
  requireSpaceForCopy,
} from '../volumes/set-aside.ts'
import { readMarkerFile, writeMarkerFile, type VolumePaths } from '../volumes/volume-files.ts'
import { hasData, identifyFolder } from '../volumes/volume-folder.ts'
import { outgoingPath, unlessMissing, type UndoRecord } from './transfer-files.ts'

/** The volume that receives `incoming`. */
export interface InstallTarget {
  readonly paths: VolumePaths
  /** A kept folder, or the folder of a volume with `o=bind`. */
  readonly device: string | undefined
  /** The parts that stay as they are; see `findSparedParts`. */
  readonly spared: TreeParts
}

const exists = async (path: string): Promise<boolean> =>
  (await lstat(path).catch(unlessMissing(null))) !== null

/** A `_data` with spared parts counts as fixed, because a rename would take them along. */
const fixedFolderOf = async ({
  paths,
  device,
  spared,
}: InstallTarget): Promise<string | undefined> =>
  device ?? (spared.length > 0 || (await isFixedFolder(paths)) ? paths.data : undefined)

/**
 * Lists the parts of `folder` that the restore of `copy` leaves alone: those that the copy lacks because
 * they are or were excluded, and those that are excluded now and have data.
 */
export async function findSparedParts(
  { ExcludedParts = [], FormerlyExcludedParts = [] }: Volume,
  folder: string,
  copy: string,
): Promise<string[]> {
  const spared: string[] = []
  for (const part of [...ExcludedParts, ...FormerlyExcludedParts]) {
    const path = join(folder, part)
    if (!(await exists(path))) continue
    const isLacking = !(await hasData(join(copy, part)))
    if (isLacking || (ExcludedParts.includes(part) && (await hasData(path)))) spared.push(part)
  }
  return spared
}

/**
 * Finds what would end the installation into a fixed folder, before any task stops for it.
 *
 * @throws MeshError `volume/copy-failed`.
 */
export async function requireInstallable(
  target: InstallTarget,
  signal: AbortSignal,
): Promise<void> {
  const folder = await fixedFolderOf(target)
  if (folder === undefined) return
  await requireRsync()
  await access(folder, constants.W_OK).catch((error: unknown) => {
    throw copyFault(
      `cannot write to ${folder}: ${describeFault(error)}`,
      dataRemedies.mountWritable,
    )
  })
  const freedBytes = await requireSpaceForCopy(target.paths, folder, signal, target.spared)
  const missingBytes = (await diskUsage(target.paths.incoming, signal)) - freedBytes
  if (missingBytes > Math.max(0, await usableBytes(folder))) {
    throw copyFault(`the disk of ${folder} has too little space`)
  }
}

/**
 * Returns what an undo needs. It must be on the disk before anything changes.
 *
 * @param copy - Where the present data is kept, if there is any.
 * @param isEmptyKept - An empty folder is kept too.
 */
export async function prepareUndo(
  target: InstallTarget,
  copy: string,
  signal: AbortSignal,
  isEmptyKept = false,
): Promise<UndoRecord> {
  const { paths } = target
  const path = await fixedFolderOf(target)
  const isBroken = path === undefined && (await classifyFolder(paths)) === 'broken'
  const folder = path ?? paths.data
  // After a repair of its file system, all that is left of the data may be in `lost+found`.
  const isFilled =
    !isBroken &&
    ((await hasData(folder)) ||
      ((await pathKindOf(folder)) !== 'file' && (await hasData(join(folder, 'lost+found')))))
  if (path === undefined && !isBroken) await mkdir(paths.data, { recursive: true })
  await removeTree(outgoingPath(paths), signal)
  return {
    marker: await readMarkerFile(paths),
    aside: basename(isFilled || (isEmptyKept && !isBroken) ? copy : outgoingPath(paths)),
    ...(path !== undefined && { fixed: { path, identity: await identifyFolder(path) } }),
    spared: [...target.spared],
  }
}

/** Sets the present data aside, and puts `incoming` in its place. */
export async function replaceData(
  paths: VolumePaths,
  { aside, fixed, spared }: UndoRecord,
  signal: AbortSignal,
): Promise<void> {
  const path = join(paths.directory, aside)
  if (fixed === undefined) {
    // The last writes of the tasks belong to the copy that is kept. A move to an empty volume does not wait.
    if (path !== outgoingPath(paths)) await syncFileSystem(paths.directory, signal)
    await rename(paths.data, path)
    return rename(paths.incoming, paths.data)
  }
  await copyAside(paths, { folder: fixed.path, path }, signal, spared)
  await replaceContent(paths.incoming, fixed.path, signal, spared)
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
    if (fixed === undefined) {
      if (!(await exists(paths.incoming))) await rename(paths.data, paths.incoming)
      await rename(path, paths.data)
    } else {
      if ((await identifyFolder(fixed.path)) !== fixed.identity) return false
      // A file that cannot be deleted may be what has ended the installation. It is then still the former one.
      await replaceContent(path, fixed.path, signal, spared).catch(() =>
        copyContent(path, fixed.path, signal, { spared }),
      )
      await removeTree(paths.incoming, signal)
      await rename(path, paths.incoming)
    }
  }
  await (marker === null ? rm(paths.marker, { force: true }) : writeMarkerFile(paths, marker))
  return true
}
