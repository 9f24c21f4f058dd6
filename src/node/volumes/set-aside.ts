// Takes data out of a volume's folder. A plain `_data` is renamed. A **fixed**
// folder must stay where the operator has put it, so its content is copied.
import { lstat, mkdir, readFile, realpath, rename, rm, stat } from 'node:fs/promises'
import { basename, join } from 'node:path'
import { humanBytes } from '#model/formats/units.ts'
import { dataRemedies } from '#model/remedies.ts'
import { sizeExclusions, type TreeParts } from '../copy/exclusions.ts'
import {
  copyFault,
  diskUsage,
  emptyFolder,
  removeTree,
  syncFileSystem,
  syncFileSystems,
  usableBytes,
} from '../copy/programs.ts'
import { runPass } from '../copy/rsync.ts'
import { dataFolderOf } from './project-folder.ts'
import { isMountPoint, mountsBelow, readMountTable } from './mount-table.ts'
import { readMarker, replaceFile, type VolumePaths } from './volume-files.ts'
import { hasData } from './volume-folder.ts'

/** Tells what an operator has made of `_data`. A link that leads to no folder is `broken`. */
export async function classifyFolder(
  paths: VolumePaths,
  mountInfo?: string,
): Promise<'plain' | 'mount-point' | 'link' | 'broken'> {
  const data = await dataFolderOf(paths)
  const stats = await lstat(data).catch(() => null)
  if (stats === null) return 'plain'
  if (!stats.isDirectory()) {
    return (await stat(data).catch(() => null))?.isDirectory() === true ? 'link' : 'broken'
  }
  return isMountPoint(mountInfo ?? (await readMountTable()), await realpath(data))
    ? 'mount-point'
    : 'plain'
}

/** Lists the mount points in a folder that may be behind a link, or missing. */
const mountsIn = async (folder: string): Promise<string[]> =>
  mountsBelow(await readMountTable(), await realpath(folder).catch(() => folder))

/** Whether `_data` is a mount point or a link to a folder, or has a mount point that a rename would take along. */
export async function isFixedFolder(paths: VolumePaths): Promise<boolean> {
  const kind = await classifyFolder(paths)
  return kind === 'plain' ? (await mountsIn(paths.data)).length > 0 : kind !== 'broken'
}

/** Returns the path that holds the copy of a fixed folder until that copy is complete. */
export const partialCopyPath = ({ directory }: VolumePaths): string =>
  join(directory, 'outgoing.new')

/**
 * Checks that the content of a fixed folder fits beside `_data`.
 *
 * @throws MeshError `volume/copy-failed` if not.
 */
async function requireSpaceForCopy(
  paths: VolumePaths,
  folder: string,
  signal: AbortSignal,
  excluded?: TreeParts,
): Promise<void> {
  if (!(await hasData(folder))) return
  const resolved = await realpath(folder)
  const bytes = await diskUsage(resolved, signal, sizeExclusions(resolved, excluded))
  if (bytes <= (await usableBytes(paths.directory))) return
  throw copyFault(
    `${folder} cannot be renamed, and the disk of ${paths.directory} has no room to keep its ${humanBytes(bytes)}`,
    dataRemedies.freeSpaceOrMoveFiles,
  )
}

/**
 * Makes `to` an exact copy of `from`, also with its owner and mode, and flushes it.
 *
 * @throws MeshError `volume/copy-failed`, or the reason of `signal`.
 */
export async function copyContent(
  from: string,
  to: string,
  signal: AbortSignal,
  parts: Readonly<Partial<Record<'excluded' | 'spared', TreeParts | undefined>>> = {},
): Promise<void> {
  await runPass('pre-copy', { folder: from }, to, { ...parts, signal, isLive: false })
  await flushFolder(to, signal)
}

/** Flushes the file system of a folder, and those that are mounted in it. */
async function flushFolder(folder: string, signal: AbortSignal): Promise<void> {
  const mounts = await mountsIn(folder)
  await syncFileSystems([folder, ...mounts.map((mount) => join(folder, mount))], signal)
}

interface AsideCopy {
  readonly folder: string
  readonly path: string
  /** Fills an empty folder with the copy, and flushes it. By default it gets the content of `folder`. */
  readonly fill?: ((partial: string) => Promise<void>) | undefined
}

/** Copies a fixed folder to `path`, which exists only once the copy is complete. */
export async function copyAside(
  paths: VolumePaths,
  { folder, path, fill }: AsideCopy,
  signal: AbortSignal,
  excluded?: TreeParts,
): Promise<void> {
  const partial = partialCopyPath(paths)
  await removeTree(partial, signal)
  await requireSpaceForCopy(paths, folder, signal, excluded)
  await mkdir(partial)
  await (fill ? fill(partial) : copyContent(folder, partial, signal, { excluded }))
  await rename(partial, path)
  await syncFileSystem(path, signal)
}

/**
 * Leaves an empty `_data`. What it held goes to `path`, where no container can mount it. It can be
 * repeated after a crash, and then makes no second copy of a folder that is half emptied.
 *
 * @returns False if there was no data.
 * @throws MeshError `volume/copy-failed`, the error of the file system, or the reason of `signal`.
 */
export async function setAside(
  paths: VolumePaths,
  path: string,
  signal: AbortSignal,
): Promise<boolean> {
  const kind = await classifyFolder(paths)
  const isFilled = kind !== 'broken' && (await hasData(paths.data))
  const data = await dataFolderOf(paths)
  const note = join(paths.directory, 'emptying')
  if (kind === 'broken') await rm(data)
  else if (isFilled && !(await isFixedFolder(paths))) await rename(data, path)
  else if (isFilled) {
    // Any later choice of data changes the marker, and so ends the validity of the note.
    const marker = JSON.stringify(await readMarker(paths))
    const [noted, copy = ''] = (await readFile(note, 'utf8').catch(() => '')).trim().split(' ')
    if (noted !== marker || !(await hasData(join(paths.directory, copy)))) {
      await copyAside(paths, { folder: paths.data, path }, signal)
      await replaceFile(note, `${marker} ${basename(path)}`)
    }
    await emptyFolder(paths.data, signal, [], await mountsIn(paths.data))
    await flushFolder(paths.data, signal)
  }
  await rm(note, { force: true })
  await mkdir(data, { recursive: true, mode: 0o755 })
  return isFilled
}
