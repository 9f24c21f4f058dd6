// Removes what this node has of a volume, apart from the engine's own work.
import { readdir } from 'node:fs/promises'
import { isKeptFolder } from '#model/volumes/kept-folders.ts'
import type { EngineVolumes } from '../containers/engine-volumes.ts'
import { removeTree } from '../copy/programs.ts'
import { unlinkProjectFolder } from '../volumes/project-folder.ts'
import { isFixedFolder } from '../volumes/set-aside.ts'
import { hasEntries, volumePaths, type VolumePaths } from '../volumes/volume-files.ts'

/**
 * Removes the marker and the copies of a kept folder. Its files are the user's, and stay.
 *
 * @returns False for a volume of the engine, which the engine removes.
 */
export async function forgetKeptFolder(
  name: string,
  findDataRoot: () => Promise<string>,
): Promise<boolean> {
  if (!isKeptFolder(name)) return false
  await removeTree(volumePaths(await findDataRoot(), name).directory)
  return true
}

/**
 * Removes the engine's volume if it has neither data nor copies.
 *
 * @param isWanted - Asked once the disk has been read.
 */
export async function removeEmptyVolume(
  engine: Pick<EngineVolumes, 'remove'>,
  { name, paths }: { readonly name: string; readonly paths: VolumePaths },
  isWanted: () => boolean,
): Promise<void> {
  if (isKeptFolder(name)) return
  if ((await readdir(paths.directory)).length > 1 || (await hasEntries(paths.data))) return
  // The operator's mount point or link is there for the next move.
  if (isWanted() || (await isFixedFolder(paths))) return

  await unlinkProjectFolder(paths)
  // The engine keeps it if a container refers to it.
  await engine.remove(name).catch(() => {})
}
