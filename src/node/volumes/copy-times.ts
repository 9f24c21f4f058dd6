// Finds the copies in a volume's directory, and the time of the last write to each.
import { readdir } from 'node:fs/promises'
import { join } from 'node:path'
import QuickLRU from 'quick-lru'
import type { NodeId } from '#mesh/base/ids.ts'
import type { VolumeRecord } from '#model/observed.ts'
import { dataFolder, maxListedFolders, setAsideAtMs } from '#model/volumes/folders.ts'
import { isKeptFolder } from '#model/volumes/kept-folders.ts'
import { findDataFault, type VolumeView } from '#model/volumes/volume.ts'
import { listing, runCopyProgram } from '../copy/programs.ts'
import type { VolumePaths } from './volume-files.ts'

const maxCachedTimes = 10_000
/** The latest time that a record may have, in the year 2286. A task can give a file any time. */
const maxTimeMs = 9_999_999_999_999

/** Returns the field of a record that lists the folders which were set aside, the latest first. */
export async function listSetAside({
  directory,
}: VolumePaths): Promise<Pick<VolumeRecord, 'folders'>> {
  const folders = (await readdir(directory).catch(() => []))
    .filter((name) => setAsideAtMs(name) !== null)
    .sort((left, right) => (setAsideAtMs(right) ?? 0) - (setAsideAtMs(left) ?? 0))
    .slice(0, maxListedFolders)
  return folders.length === 0 ? {} : { folders }
}

/**
 * Gives a record an empty `writtenAtMs` if its data is a copy of a kept volume, but not the live one.
 * `CopyTimes` dates only such data, because the time of the live copy would change with every write.
 *
 * @param named - The volumes of its name.
 */
export function markForDating(
  named: readonly VolumeView[],
  node: NodeId,
  record: VolumeRecord,
): VolumeRecord {
  const isLive = named.some((it) => it.home === node && findDataFault(it, record) === null)
  // A folder that only has the same path may hold anything, and is not walked.
  const isCopy = named.some(({ name }) => !isKeptFolder(name) || record.marker !== undefined)
  return record.hasData && isCopy && !isLive ? { ...record, writtenAtMs: {} } : record
}

/**
 * Dates copies by the latest modification time in them. The time in a folder's name is no measure,
 * because a former home may set its copy aside days after it was last used.
 */
export class CopyTimes {
  /**
   * The time of the last write to each folder that was set aside, by path. It is cached, because
   * nothing writes to such a folder.
   */
  readonly #known = new QuickLRU<string, number>({ maxSize: maxCachedTimes })

  /**
   * Returns the time of the last write to each copy of a volume, by folder name, as a record's
   * `writtenAtMs`. Folders that cannot be read are left out.
   */
  async measure(
    paths: VolumePaths,
    { folders = [], device = '', writtenAtMs }: VolumeRecord,
    signal: AbortSignal,
  ): Promise<Record<string, number>> {
    const times: Record<string, number> = {}
    for (const folder of folders) {
      const path = join(paths.directory, folder)
      const atMs = this.#known.get(path) ?? (await lastWriteMs(path, signal))
      if (atMs === null) continue
      this.#known.set(path, atMs)
      times[folder] = atMs
    }
    const isDirectory = device.startsWith('/') && !device.startsWith('/dev/')
    const atMs = writtenAtMs ? await lastWriteMs(isDirectory ? device : paths.data, signal) : null
    return atMs === null ? times : { ...times, [dataFolder]: atMs }
  }
}

/**
 * Returns the latest modification time in a tree, or null if it cannot be read. It asks find, because
 * `du --time` of Rust's coreutils before 0.10 dates only the top folder (uutils/coreutils#13267).
 */
async function lastWriteMs(path: string, signal: AbortSignal): Promise<number | null> {
  let latestMs = -1
  let partialLine = ''
  const onOutput = (text: string): void => {
    const lines = (partialLine + text).split('\n')
    partialLine = lines.pop() ?? ''
    for (const seconds of lines) {
      const atMs = Math.round(Number.parseFloat(seconds) * 1000)
      if (atMs > latestMs) latestMs = atMs
    }
  }

  const args = ['-H', path, '-xdev', '-printf', String.raw`%T@\n`]
  try {
    // It exits with 1 if a file disappears meanwhile.
    await runCopyProgram('find', args, { signal, job: listing(path), onOutput, allowedCodes: [1] })
  } catch {
    return null
  }
  return latestMs >= 0 && latestMs <= maxTimeMs ? latestMs : null
}
