// Where a backup keeps its copies and trial restores: on the disk of the engine's volumes.
import { hash } from 'node:crypto'
import { join } from 'node:path'
import { isKeptFolder } from '#model/volumes/kept-folders.ts'
import { exists, volumePaths } from '../volumes/volume-files.ts'

/** The folder that holds the scratch folders of all bind mounts. */
export const bindScratchRoot = (dataRoot: string): string => join(dataRoot, 'meshd-backup')

const detachedScratchRoot = (dataRoot: string, source: string): string =>
  join(bindScratchRoot(dataRoot), hash('sha256', source))

/**
 * The folder that holds the scratch folders of runs. That of a volume is beside its data.
 *
 * @param source - The name of a volume, or the path of a bind mount.
 */
export const scratchRoot = (dataRoot: string, source: string): string =>
  isKeptFolder(source)
    ? detachedScratchRoot(dataRoot, source)
    : join(volumePaths(dataRoot, source).directory, 'backup')

/** The folder of a volume's copy, which may outlast its run. */
export const copyRoot = (dataRoot: string, source: string): string =>
  `${scratchRoot(dataRoot, source)}-copy`

/** Like `scratchRoot`, but also for a volume that was deleted, whose backup is tried too. */
export async function findScratchRoot(dataRoot: string, source: string): Promise<string> {
  const hasDirectory = await exists(volumePaths(dataRoot, source).directory)
  return (hasDirectory ? scratchRoot : detachedScratchRoot)(dataRoot, source)
}
