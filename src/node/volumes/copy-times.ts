// Finds the copies in a volume's directory, and the time of the last write to each.
import { readdir } from 'node:fs/promises'
import { join } from 'node:path'
import QuickLRU from 'quick-lru'
import type { NodeId } from '#mesh/base/ids.ts'
import type { VolumeRecord } from '#model/observed.ts'
import { dataFolder, maxListedFolders, setAsideAtMs } from '#model/volumes/folders.ts'
import { isKeptFolder } from '#model/volumes/kept-folders.ts'
import { findDataFault, type VolumeView } from '#model/volumes/volume.ts'
import { runCopyProgram } from '../copy/programs.ts'
import { maxRoots } from '../copy/tree-walk.ts'
import { dataPathOf, type VolumePaths } from './volume-files.ts'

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

/** A volume whose copies are dated. */
interface DatedVolume {
  readonly paths: VolumePaths
  readonly record: VolumeRecord
}

/** Lists the copies of a volume that get a time, each as the name of its folder and its path. */
function copiesOf({ paths, record }: DatedVolume): (readonly [string, string])[] {
  const { folders = [], device, writtenAtMs } = record
  const setAside = folders.map((folder) => [folder, join(paths.directory, folder)] as const)
  return writtenAtMs ? [...setAside, [dataFolder, dataPathOf(paths, device)]] : setAside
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
   * Returns for each volume the time of the last write to each copy, by folder name, as a record's
   * `writtenAtMs`. Folders that cannot be read are left out.
   */
  async measure(
    volumes: readonly DatedVolume[],
    signal: AbortSignal,
  ): Promise<Record<string, number>[]> {
    const copies = volumes.map(copiesOf)
    const unknown = copies.flat().flatMap(([, path]) => (this.#known.has(path) ? [] : path))
    const found = new Map<string, number>()
    for (let at = 0; at < unknown.length; at += maxRoots) {
      const times = await readLastWrites(unknown.slice(at, at + maxRoots), signal)
      for (const [path, atMs] of times) found.set(path, atMs)
    }

    return copies.map((ofVolume) => {
      const times: Record<string, number> = {}
      for (const [folder, path] of ofVolume) {
        const atMs = found.get(path) ?? this.#known.get(path)
        if (atMs === undefined) continue
        if (folder !== dataFolder) this.#known.set(path, atMs)
        times[folder] = atMs
      }
      return times
    })
  }
}

/**
 * Returns the latest modification time in each tree that can be read. It asks find, because
 * `du --time` of Rust's coreutils before 0.10 dates only the top folder (uutils/coreutils#13267).
 */
async function readLastWrites(
  roots: readonly string[],
  signal: AbortSignal,
): Promise<(readonly [string, number])[]> {
  const latestMs = new Map<string, number>()
  let partialLine = ''
  const onOutput = (text: string): void => {
    const lines = (partialLine + text).split('\0')
    partialLine = lines.pop() ?? ''
    for (const line of lines) {
      const root = line.slice(line.indexOf(' ') + 1)
      const atMs = Math.round(Number.parseFloat(line) * 1000)
      if (atMs > (latestMs.get(root) ?? -1)) latestMs.set(root, atMs)
    }
  }

  const args = ['-H', ...roots, '-xdev', '-printf', String.raw`%T@ %H\0`]
  const job = { access: 'list', read: roots } as const
  try {
    // It exits with 1 if a file disappears meanwhile.
    await runCopyProgram('find', args, { signal, job, onOutput, allowedCodes: [1] })
  } catch {
    return []
  }
  return [...latestMs]
    .filter(([, atMs]) => atMs <= maxTimeMs)
    .map(([root, atMs]) => [String(Buffer.from(root, 'latin1')), atMs])
}
