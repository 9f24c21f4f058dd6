// Puts a copy in the place of a volume's data, in one of three ways: by a rename, by replacing the whole content,
// or by reverting only what has changed. The caller notes on the disk how far it has come.
import { access, constants, realpath, rename, stat } from 'node:fs/promises'
import { join } from 'node:path'
import { describeFault } from '#mesh/base/mesh-error.ts'
import { containsPath } from '#model/formats/posix-path.ts'
import { humanBytes } from '#model/formats/units.ts'
import { dataRemedies } from '#model/remedies.ts'
import { createListFolder, type ListFolder, type TreeScan } from '../copy/changed-files.ts'
import { runCommands, type CopyCommand } from '../copy/commands.ts'
import { sizeExclusions, sparingTests } from '../copy/exclusions.ts'
import {
  copyFault,
  diskUsage,
  emptyFolder,
  freeBytes,
  syncFileSystems,
  usableBytes,
} from '../copy/programs.ts'
import { passCommand, requireRsync } from '../copy/rsync.ts'
import { copyKeptFile, fileInCopy, keptFileCommand } from './kept-folders.ts'
import { copyAside, copyContent, setAside } from '../volumes/set-aside.ts'
import { exists, isRealFolder, type VolumePaths } from '../volumes/volume-files.ts'
import { fileSystemsOf, type Place } from './place.ts'
import { dataFolderOf } from '../volumes/project-folder.ts'

interface RoomOptions {
  /** What setting the present data aside takes. By default, all of it is copied. */
  readonly asideBytes?: number
  /** For a rollback, because a release that has filled its disk is a usual reason to go back. */
  readonly mayUseReserve?: boolean
}

/**
 * Finds what would end the replacement of a place's content. It changes nothing, so it can run before any
 * task stops.
 *
 * @param copy - The folder with the data that is to take the place.
 * @throws MeshError `volume/copy-failed`.
 */
export async function requireReplaceable(
  place: Place,
  copy: string,
  signal: AbortSignal,
  { asideBytes, mayUseReserve = false }: RoomOptions = {},
): Promise<void> {
  const { path, paths, mounts } = place
  await requireRsync()
  for (const mount of mounts) {
    if (await isRealFolder(join(copy, mount))) continue
    throw copyFault(
      `${join(path, mount)} is a mount point, and the copy has no folder there; unmount it`,
    )
  }

  const disks = []
  for (const part of ['', ...mounts]) disks.push(await measurePart(place, copy, part, signal))

  const savedBytes = asideBytes ?? disks.reduce((sum, { liveBytes }) => sum + liveBytes, 0)
  const roomAt = mayUseReserve ? freeBytes : usableBytes
  if (savedBytes > 0 && savedBytes > (await roomAt(paths.directory))) {
    throw copyFault(
      `${path} cannot be renamed, and the disk of ${paths.directory} has no room to keep its ${humanBytes(savedBytes)}`,
      dataRemedies.freeSpaceOrMoveFiles,
    )
  }

  const ownDisk = savedBytes > 0 ? (await stat(paths.directory)).dev : null
  for (const { folder, liveBytes, copyBytes } of disks) {
    const takenBytes = (await stat(folder)).dev === ownDisk ? savedBytes : 0
    if (copyBytes - liveBytes <= Math.max(0, (await roomAt(folder)) - takenBytes)) continue
    throw copyFault(`the disk of ${folder} has too little space`, dataRemedies.freeSpace)
  }
}

/** Checks that one mount of a place is writable, and measures it and its share of a copy, without the mounts in it. */
async function measurePart(place: Place, copy: string, part: string, signal: AbortSignal) {
  const folder = join(place.path, part)
  await access(folder, constants.W_OK).catch((error: unknown) => {
    throw copyFault(
      `cannot write to ${folder}: ${describeFault(error)}`,
      dataRemedies.mountWritable,
    )
  })

  const others = [...place.excluded, ...place.mounts].filter(
    (it) => !containsPath(`/${it}`, `/${part}`),
  )
  const sizeIn = (root: string) => diskUsage(join(root, part), signal, sizeExclusions(root, others))
  const [liveBytes, copyBytes] = await Promise.all([sizeIn(place.realPath), sizeIn(copy)])
  return { folder, liveBytes, copyBytes }
}

/** Sets a plain `_data` aside, unless that is done, and renames a copy into its place. */
export async function replaceByRename(
  paths: VolumePaths,
  copy: string,
  aside: string,
): Promise<void> {
  const data = await dataFolderOf(paths)
  if (!(await exists(aside))) await rename(data, aside)
  await rename(copy, data)
}

/** Like `replaceByRename`, for a caller that needs no undo. It keeps no empty folder, and flushes the rename. */
export async function replacePlainData(
  { paths }: Place,
  copy: string,
  aside: string,
  signal: AbortSignal,
): Promise<void> {
  await setAside(paths, aside, signal)
  await rename(copy, await dataFolderOf(paths))
  await syncFileSystems([paths.data], signal)
}

/** Copies a fixed folder or a kept file to `aside`, which exists only once the copy is complete. */
export function copyPlaceAside(place: Place, aside: string, signal: AbortSignal): Promise<void> {
  const { kind, paths, path, realPath, excluded } = place
  const fillWithFile = async (partial: string): Promise<void> => {
    await copyKeptFile(realPath, fileInCopy(partial, path), signal)
    await syncFileSystems([partial], signal)
  }
  const fill = kind === 'file' ? fillWithFile : undefined
  return copyAside(paths, { folder: path, path: aside, fill }, signal, excluded)
}

/** Replaces the content of a fixed folder, or of a kept file, by that of a copy, and flushes it. */
export async function replaceContent(
  place: Place,
  copy: string,
  signal: AbortSignal,
): Promise<void> {
  const { kind, path, realPath, excluded, mounts } = place
  if (kind === 'file') {
    await copyKeptFile(fileInCopy(copy, path), realPath, signal)
    return syncFileSystems([realPath], signal)
  }
  await emptyFolder(realPath, signal, excluded, mounts)
  await copyContent(copy, realPath, signal, { spared: excluded })
}

/** The files in which a place differs from an earlier copy of it. */
export interface ChangedPlace {
  readonly place: Place
  /** The folder of that copy. */
  readonly copy: string
  /** A scan of the place against the copy's baseline. */
  readonly scan: TreeScan
  /** The `sinceMs` of that baseline. */
  readonly sinceMs: number
}

/**
 * Returns the commands that copy a place into an empty sibling of its earlier copy. The files that have not
 * changed are shared with that copy, to which no task writes.
 */
export async function keepingCommands(
  { place, copy, scan }: ChangedPlace,
  sibling: string,
  lists: ListFolder,
): Promise<CopyCommand[]> {
  const { kind, path, realPath: folder, excluded } = place
  const to = await realpath(sibling)
  if (kind === 'file') return [keptFileCommand(folder, fileInCopy(to, path))]

  const linking = passCommand('rest', { folder }, to, { excluded, linkTo: await realpath(copy) })
  const commands = [linking]
  for (const [pass, list] of scan.listsOf()) {
    const source = { folder, listPath: await lists.write(list) }
    const command = passCommand(pass, source, to, { excluded })
    // A second writable mount would end the links.
    commands.push({ ...command, job: { ...command.job, write: linking.job.write ?? [] } })
  }
  return commands
}

/** Returns a place to an earlier copy of it, and flushes it. It can be repeated with a new scan. */
export async function revertChanges(
  { place, copy, scan, sinceMs }: ChangedPlace,
  signal: AbortSignal,
): Promise<void> {
  const { kind, realPath, excluded: spared } = place
  if (kind === 'file') return replaceContent(place, copy, signal)

  // The changed files go first, because they may have filled the disk.
  const changed = Number.isFinite(sinceMs) ? ['-newerct', `@${(sinceMs / 1000).toFixed(3)}`] : []
  const tests = ['-type', 'f', ...changed, ...sparingTests(realPath, spared)]
  const job = { access: 'change', write: [realPath] } as const
  const commands: CopyCommand[] = [{ program: 'find', args: [realPath, ...tests, '-delete'], job }]

  await using lists = await createListFolder()
  for (const [pass, list] of scan.listsOf()) {
    // A listed file may have been something else. The last pass corrects that, and allows no error.
    const source = { folder: copy, listPath: await lists.write(list) }
    commands.push(passCommand(pass, source, realPath, { isLive: true, spared }))
  }
  commands.push(passCommand('rest', { folder: copy }, realPath, { spared }))
  await runCommands(commands, { signal })
  await syncFileSystems(fileSystemsOf(place), signal)
}

/** Deletes the content of a folder that was half filled, and flushes that. */
export async function discardContent(place: Place, signal: AbortSignal): Promise<void> {
  await emptyFolder(place.realPath, signal, place.excluded, place.mounts)
  await syncFileSystems(fileSystemsOf(place), signal)
}

/**
 * Copies a restored backup into an empty folder, and flushes it. After a failure it is empty again.
 *
 * @throws MeshError `volume/copy-failed`, or the reason of `signal`.
 */
export async function fillFolder(place: Place, copy: string, signal: AbortSignal): Promise<void> {
  await requireReplaceable(place, copy, signal, { asideBytes: 0 })
  try {
    await copyContent(copy, place.realPath, signal)
  } catch (error) {
    await discardContent(place, new AbortController().signal)
    throw error
  }
}
