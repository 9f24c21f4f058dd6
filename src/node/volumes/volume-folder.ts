// Tells whether a volume's folder is still the one in which its data was seen.
import { opendir, stat, statfs } from 'node:fs/promises'
import type { VolumeRecord } from '#model/observed.ts'
import { runProgram } from '#platform/runtime/run-program.ts'
import { readMarkerFile, type MarkerFile, type VolumePaths } from './volume-files.ts'

/** `EXT4_SUPER_MAGIC` of statfs(2), which ext2 and ext3 have too. */
const extMagic = 0xef53
const statTimeoutMs = 5000

/**
 * Returns a text that stays the same over reboots for as long as a path leads to the same folder: its
 * inode number and its birth time, which tells a reused number apart. Null if the path is missing.
 *
 * The device number is left out, because that of a loop, btrfs or device-mapper file system changes. `mkfs.ext4`
 * gives every root the inode 2 and a time in whole seconds, so there the id from its UUID is added.
 *
 * @param known - An earlier result. It is returned without the id's query if the rest still matches.
 */
export async function identifyFolder(path: string, known?: string): Promise<string | null> {
  const stats = await stat(path, { bigint: true }).catch(() => null)
  if (stats === null) return null
  const identity = `${stats.ino}:${stats.birthtimeNs}:`
  if (known?.startsWith(identity)) return known
  const isCoarse = stats.birthtimeNs % 1_000_000_000n === 0n
  if (!isCoarse || (await statfs(path)).type !== extMagic) return identity
  const options = { isBrief: true, timeoutMs: statTimeoutMs }
  const { output } = await runProgram('stat', ['--file-system', '--format=%i', path], options)
  return identity + String(output).trim()
}

/**
 * Whether a folder has any entry besides `lost+found`. A path that cannot be listed, such as a
 * block device, counts as having data, unless it is an empty file.
 */
export async function hasData(path: string): Promise<boolean> {
  try {
    for await (const { name } of await opendir(path)) if (name !== 'lost+found') return true
    return false
  } catch (error) {
    const { code } = error as NodeJS.ErrnoException
    const stats = code === 'ENOTDIR' ? await stat(path).catch(() => null) : null
    return stats?.isFile() === true ? stats.size > 0 : code !== 'ENOENT'
  }
}

/** Like `identifyFolder`, but undefined unless that folder has data. */
export async function identifyData(path: string, known?: string): Promise<string | undefined> {
  const identity = await identifyFolder(path, known)
  if (identity === null || !(await hasData(path))) return undefined
  // A disk may have been mounted or unmounted in between.
  return (await identifyFolder(path, identity)) === identity ? identity : undefined
}

/** Whether a path no longer leads to the folder that had this identity. False if none was noted. */
export const isOtherFolder = async (path: string, known: string | undefined): Promise<boolean> =>
  known !== undefined && known !== (await identifyFolder(path))

/**
 * Reads the marker of an existing volume and looks for its data, and returns the record that
 * `findDataFault` needs.
 *
 * @param device - The `device` option of the volume, which takes the place of `_data`.
 */
export async function readFolder(
  paths: VolumePaths,
  device?: string,
): Promise<{ readonly record: VolumeRecord; readonly file: MarkerFile | null }> {
  const path = device ?? paths.data
  const file = await readMarkerFile(paths)
  const isFilled = await hasData(path)
  const isOther = !isFilled && (await isOtherFolder(path, file?.folder))
  const record: VolumeRecord = {
    exists: true,
    hasData: isFilled,
    ...(file && { marker: file.marker }),
    ...(file?.isUnconfirmed && { isUnconfirmed: true }),
    ...(isOther && { isOtherFolder: true }),
  }
  return { record, file }
}
