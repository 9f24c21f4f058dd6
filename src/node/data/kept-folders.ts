// The kept folders of this node. A folder is the user's, so its marker and the copies that were set
// aside lie in a directory of meshd's own, below the engine's data root.
import {
  chmod,
  chown,
  lstat,
  mkdir,
  readdir,
  readFile,
  realpath,
  stat,
  writeFile,
} from 'node:fs/promises'
import { basename, dirname, join } from 'node:path'
import { ifExists } from '#mesh/storage/fs-disk.ts'
import { containsPath } from '#model/formats/posix-path.ts'
import type { VolumeRecord } from '#model/observed.ts'
import { dataRemedies } from '#model/remedies.ts'
import { isKeptFolder } from '#model/volumes/kept-folders.ts'
import type { CopyCommand } from '../copy/commands.ts'
import { copyFault, runCopyProgram } from '../copy/programs.ts'
import { folderDirectories, replaceFile, volumePaths } from '../volumes/volume-files.ts'

/** The file in a folder's directory that has its path. The directory's own name is a hash. */
const pathFile = 'path'

/** Creates the directory for the marker of a folder. It does not create the folder. */
export async function createFolderDirectory(dataRoot: string, folder: string): Promise<void> {
  const { directory } = volumePaths(dataRoot, folder)
  await mkdir(directory, { recursive: true, mode: 0o700 })
  await replaceFile(join(directory, pathFile), folder)
}

/** Lists the paths of the folders that have a directory on this node. */
export async function listKeptFolders(dataRoot: string): Promise<string[]> {
  const root = folderDirectories(dataRoot)
  const folders: string[] = []
  for (const name of await readdir(root).catch(() => [])) {
    const line = await readFile(join(root, name, pathFile), 'utf8').catch(() => '')
    if (isKeptFolder(line)) folders.push(line.slice(0, -1))
  }
  return folders
}

/** Tells what is at a path, unless that is a folder or cannot be examined. */
export async function pathKindOf(path: string): Promise<VolumeRecord['pathKind']> {
  const stats = await ifExists(stat(path)).catch(() => undefined)
  if (stats === null) return 'missing'
  return stats?.isFile() === true ? 'file' : undefined
}

/**
 * Refuses a folder that holds the engine's data root, and so every other volume and its own copies.
 *
 * @throws MeshError `volume/copy-failed`.
 */
export async function requireOutsideEngine(dataRoot: string, folder: string): Promise<void> {
  if (containsPath(await realpath(folder), await realpath(dataRoot))) {
    throw copyFault(`${folder} contains the engine's data root`, dataRemedies.exclude)
  }
}

/** Returns the path of a kept file in a copy of it. Every copy is a folder, as that of a volume is. */
export const fileInCopy = (copy: string, file: string): string => join(copy, basename(file))

/** Makes an empty folder a copy of a kept folder or file without its data, but with its owner and mode. */
export async function copyWithoutData(path: string, copy: string): Promise<void> {
  const stats = await stat(path)
  const target = stats.isFile() ? fileInCopy(copy, path) : copy
  if (stats.isFile()) await writeFile(target, '')
  await chown(target, stats.uid, stats.gid)
  await chmod(target, stats.mode)
}

/**
 * Returns the command that copies a file with all its attributes. An existing file keeps its inode, which its
 * containers have mounted.
 */
export function keptFileCommand(from: string, to: string): CopyCommand {
  const args = ['--preserve=all', '--no-dereference', '--no-target-directory', from, to]
  return { program: 'cp', args, job: { access: 'copy', read: [from], write: [dirname(to)] } }
}

/**
 * Runs `keptFileCommand`, and lets it write nothing but `to`. It does not flush the copy.
 *
 * @throws MeshError `volume/copy-failed`, also unless `from` is a regular file; a backup may hold a link there.
 */
export async function copyKeptFile(from: string, to: string, signal: AbortSignal): Promise<void> {
  const stats = await ifExists(lstat(from))
  if (stats?.isFile() !== true) throw copyFault(`${from} is not a file`)
  await writeFile(to, '', { flag: 'a', mode: 0o600 })
  const { args, job } = keptFileCommand(from, to)
  await runCopyProgram('cp', args, { signal, job: { ...job, write: [to] } })
}
