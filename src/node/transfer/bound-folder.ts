// Prepares the operator's folder for a restore: a kept folder, or that of a volume with `o=bind`.
import { mkdir, opendir, writeFile } from 'node:fs/promises'
import { dirname } from 'node:path'
import { dataRemedies } from '#model/remedies.ts'
import type { VolumeView } from '#model/volumes/volume.ts'
import { copyFault, diskUsage, emptyFolder, usableBytes } from '../copy/programs.ts'
import { pathKindOf, requireOutsideEngine } from '../volumes/kept-folders.ts'
import { copyContent } from '../volumes/set-aside.ts'

/**
 * Creates a kept folder or file that is missing, as on a new machine. No task starts on it before
 * its marker is written.
 *
 * @throws MeshError `volume/copy-failed` if a restore must not replace what is there.
 */
export async function prepareKeptFolder(
  dataRoot: string,
  { name, body }: VolumeView,
): Promise<void> {
  if ((await pathKindOf(name)) === 'missing') {
    await mkdir(body.IsFile ? dirname(name) : name, { recursive: true })
    if (body.IsFile) await writeFile(name, '', { flag: 'wx' })
  }
  await requireOutsideEngine(dataRoot, name)
}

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
