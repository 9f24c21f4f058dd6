// Finds the folder of an included bind mount or per-node volume, and restores a backup into it.
import { realpath, rename, stat } from 'node:fs/promises'
import type { MountRestore } from '#model/backup/repository.ts'
import { dataRemedies } from '#model/remedies.ts'
import { boundFolderOf, idRangeOf, isPlainVolume } from '../../containers/engine-volumes.ts'
import { syncFileSystem } from '../../copy/programs.ts'
import { fillFolder, requireEmptyFolder } from '../../transfer/bound-folder.ts'
import { copyPath } from '../../transfer/transfer-files.ts'
import { classifyFolder, setAside } from '../../volumes/set-aside.ts'
import { volumePaths } from '../../volumes/volume-files.ts'
import { restoreInto } from '../restore.ts'
import { repeatInterrupted } from './repeat.ts'
import { createScratch, requireEngine, runFault } from './run-context.ts'
import type { BackupContext, RunItem } from './run-context.ts'

/**
 * Returns the folder that tasks see through a mount of this node.
 *
 * @param source - A path, or the name of a volume.
 * @throws MeshError `backup/failed` if it is missing, or is no folder.
 */
export async function folderOfMount(source: string, context: BackupContext): Promise<string> {
  const { volumes } = requireEngine(context)
  const dataRoot = await volumes.dataRoot()
  if (!source.startsWith('/')) {
    const found = await volumes.inspect(source)
    if (found === null) throw runFault(`this node has no volume ${source}`)
    const folder = isPlainVolume(found) ? volumePaths(dataRoot, source).data : boundFolderOf(found)
    if (folder !== undefined) return folder
    throw runFault(`volume ${source} has another driver, or mount options other than o=bind`)
  }
  const folder = await realpath(source).catch(() => null)
  if (folder === null) throw runFault(`${source} does not exist`, dataRemedies.createSource)
  if (!(await stat(folder)).isDirectory()) {
    throw runFault(`${source} is not a folder`, dataRemedies.includeParent)
  }
  if (folder === '/' || `${await realpath(dataRoot)}/`.startsWith(`${folder}/`)) {
    throw runFault(`${source} contains the engine's data root`, dataRemedies.exclude)
  }
  return folder
}

/**
 * Restores a backup while no container writes to its place. The data of a volume is set aside. A folder
 * of the operator must be empty, because meshd removes nothing from it.
 *
 * @throws MeshError. Unless the last step has failed, nothing has changed then.
 */
export async function restoreMount(
  item: RunItem,
  { Into, Snapshot: snapshot }: MountRestore,
  context: BackupContext,
): Promise<void> {
  const { signal, clock } = context
  const { volumes } = requireEngine(context)
  const dataRoot = await volumes.dataRoot()
  if (!Into.startsWith('/')) await volumes.create(Into, {})
  const folder = await folderOfMount(Into, context)
  const paths = volumePaths(dataRoot, Into)
  // A link or a mount point is not renamed, because the data would leave its disk.
  const isReplaced = folder === paths.data && (await classifyFolder(paths)) === 'plain'
  const requireUnused = async (): Promise<void> => {
    const user = (await volumes.usersOf([Into])).find(({ isWriter }) => isWriter || isReplaced)
    if (user !== undefined)
      throw runFault(`container ${user.name} uses ${Into}`, dataRemedies.stopContainer)
    if (!isReplaced) await requireEmptyFolder(folder, 'its node')
  }
  await requireUnused()
  const restored = await repeatInterrupted(context, async () => {
    const scratch = await createScratch(context, Into, 'restored')
    const request = { snapshot, folder: scratch, idRange: idRangeOf(dataRoot), signal }
    await restoreInto(context.open(item), { ...request, isOfMount: true, onProgress: () => {} })
    return scratch
  })
  await syncFileSystem(restored, signal)
  await requireUnused()
  if (!isReplaced) return fillFolder(restored, folder, signal)
  await setAside(paths, copyPath(paths, 'kept', clock.nowMs()), signal)
  await rename(restored, folder)
  await syncFileSystem(folder, signal)
}
