// Restores a volume with `o=bind`. Its folder belongs to the operator, so none of its files is removed.
import { opendir } from 'node:fs/promises'
import { dataRemedies } from '#model/remedies.ts'
import { copyFault, diskUsage, emptyFolder, usableBytes } from '../copy/programs.ts'
import { copyContent } from '../volumes/set-aside.ts'

/**
 * Checks that a folder exists and is empty, apart from `lost+found`. A missing folder is not
 * created, because it may be on a disk that is not mounted.
 *
 * @throws MeshError `volume/copy-failed` unless `folder` is an empty folder.
 */
export async function requireEmptyFolder(folder: string, node: string): Promise<void> {
  // `readdir` would hold every name of a task's folder in memory.
  await using entries = await opendir(folder).catch(() => null)
  const first = [await entries?.read(), await entries?.read()]
  if (entries !== null && first.every((entry) => !entry || entry.name === 'lost+found')) return
  const remedy = entries === null ? dataRemedies.createFolder : dataRemedies.emptyFolder
  throw copyFault(`${folder} on ${node} must be an empty folder`, remedy)
}

/**
 * Copies a restored backup into an empty folder, and flushes it. After a failure it is empty again.
 *
 * @throws MeshError `volume/copy-failed`, or the reason of `signal`.
 */
export async function fillFolder(from: string, folder: string, signal: AbortSignal): Promise<void> {
  if ((await diskUsage(from, signal)) > Math.max(0, await usableBytes(folder))) {
    throw copyFault(`the disk of ${folder} has too little space`)
  }
  try {
    await copyContent(from, folder, signal)
  } catch (error) {
    await emptyFolder(folder, new AbortController().signal)
    throw error
  }
}
