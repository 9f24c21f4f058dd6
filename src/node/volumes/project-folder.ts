// Keeps the volume of a project's folder, such as `./data`, from a prune. Its files lie beside the engine's
// `volumes`, and `_data` is a link to them. An engine refuses to remove a volume whose data is outside that folder.
import { lstat, mkdir, readlink, realpath, rename, rmdir, symlink, unlink } from 'node:fs/promises'
import { basename, dirname, join, relative } from 'node:path'
import { dataFolder } from '#model/volumes/folders.ts'
import { isMountPoint, mountsBelow, readMountTable } from './mount-table.ts'
import {
  exists,
  hasEntries,
  isRealFolder,
  syncFolder,
  unlessMissing,
  type VolumePaths,
} from './volume-files.ts'

const projectFolders = 'meshd-projects'

/** The folder has the name that a backup of its live files must store. */
const projectFolderOf = ({ directory }: VolumePaths): string =>
  join(dirname(dirname(directory)), projectFolders, basename(directory), dataFolder)

/**
 * Returns the folder that a rename of a volume's data takes or fills: the project's folder if `_data` is
 * meshd's link to it, and otherwise `_data` itself. That folder may be missing.
 */
export async function dataFolderOf(paths: VolumePaths): Promise<string> {
  const link = await readlink(paths.data).catch(() => '')
  const isOwnLink = link.endsWith(`/${projectFolders}/${basename(paths.directory)}/${dataFolder}`)
  return isOwnLink ? projectFolderOf(paths) : paths.data
}

/**
 * Moves a volume's files out of the reach of a prune, also under a running container. It can be repeated after a
 * crash. A link or a mount that the operator has made stays as it is.
 *
 * @throws The error of the file system, such as `EXDEV` if `volumes` is a disk of its own. The files are then
 *   where they were.
 */
export async function linkProjectFolder(paths: VolumePaths): Promise<void> {
  const { data, directory } = paths
  const folder = projectFolderOf(paths)
  const stats = await lstat(data).catch(unlessMissing(null))
  if (stats === null ? !(await exists(folder)) : !stats.isDirectory()) return

  if (stats !== null) {
    const [table, real] = await Promise.all([readMountTable(), realpath(data)])
    if (isMountPoint(table, real) || (await mountsBelow(table, real)).length > 0) return
    // With `userns-remap`, an unprivileged user mounts the folder.
    await mkdir(dirname(folder), { recursive: true, mode: 0o711 })
    // As under Compose, a folder that has outlived its volume is used again.
    const hasOutlived = (await hasEntries(folder)) && !(await hasEntries(data))
    await (hasOutlived ? rmdir(data) : rename(data, folder))
  }

  // The link is relative, so that the data root can be copied to another path.
  const target = relative(await realpath(directory), await realpath(folder))
  await symlink(target, data)
  for (const changed of [dirname(folder), dirname(dirname(folder)), directory]) {
    await syncFolder(changed)
  }
}

/** Undoes `linkProjectFolder`, so that the engine can remove the volume. Returns false if it had no such link. */
export async function unlinkProjectFolder(paths: VolumePaths): Promise<boolean> {
  const folder = await dataFolderOf(paths)
  if (folder === paths.data) return false
  await unlink(paths.data)
  await ((await isRealFolder(folder)) ? rename(folder, paths.data) : mkdir(paths.data))
  await rmdir(dirname(folder)).catch(unlessMissing(undefined))
  return true
}
