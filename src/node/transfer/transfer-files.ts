// The files of transfers in a volume's directory: the destination's state, and copies that were set aside.
import { mkdir, opendir, readdir, readFile, rename, rmdir, unlink } from 'node:fs/promises'
import { join } from 'node:path'
import * as z from 'zod'
import { parseJsonObject } from '#mesh/base/json.ts'
import { isRealFolder, replaceFile, type VolumePaths } from '../volumes/volume-files.ts'

const stateSchema = z.object({
  transferId: z.string(),
  volumeId: z.string(),
  /** This node. It has another id in another cluster. */
  node: z.string(),
  /** A catalog with a higher index and without the transfer proves that it has ended. */
  index: z.number(),
  /** The epoch that the transfer begins. */
  epoch: z.number(),
  /** `copied`: `incoming` is on the disk. `installing`: if it is missing, it has become `_data`. */
  step: z.enum(['copying', 'copied', 'installing']),
})

/** The content of `transfer.json`, by which the destination continues or cleans up after a restart. */
export type DestinationState = z.infer<typeof stateSchema>

export const statePath = ({ directory }: VolumePaths): string => join(directory, 'transfer.json')

/** Returns null if the file is missing or malformed. */
export async function readState(paths: VolumePaths): Promise<DestinationState | null> {
  const text = await readFile(statePath(paths), 'utf8').catch(unlessMissing(''))
  return stateSchema.safeParse(parseJsonObject(text)).data ?? null
}

/** It survives a power cut once this resolves, and so do earlier renames in the directory. */
export const writeState = (paths: VolumePaths, state: DestinationState): Promise<void> =>
  replaceFile(statePath(paths), JSON.stringify(state))

/** The path of a copy that is set aside at this time. */
export const copyPath = ({ directory }: VolumePaths, kind: 'old' | 'kept', atMs: number): string =>
  join(directory, `${kind}-${new Date(atMs).toISOString().replaceAll(':', '')}`)

/**
 * Leaves an empty `_data`. What it held is renamed, so that no container can mount it.
 *
 * @param kind - An `old` copy expires. A `kept` one stays until an operator removes it.
 * @returns The new path, or null if there was no data.
 */
export async function setAside(
  paths: VolumePaths,
  kind: 'old' | 'kept',
  nowMs: number,
): Promise<string | null> {
  const path = (await hasEntries(paths.data)) ? copyPath(paths, kind, nowMs) : null
  if (path !== null) await rename(paths.data, path)
  await mkdir(paths.data, { recursive: true })
  return path
}

/** Renames `incoming` to `_data`, which must be an empty folder, or an operator's link to one. */
export async function installIncoming(paths: VolumePaths): Promise<void> {
  await ((await isRealFolder(paths.data)) ? rmdir : unlink)(paths.data)
  await rename(paths.incoming, paths.data)
}

/** Lists the `old` copies, with the time at which each was set aside. */
export async function listOldCopies({
  directory,
}: VolumePaths): Promise<{ path: string; atMs: number }[]> {
  const names = await readdir(directory).catch(unlessMissing([]))
  return names.flatMap((name) => {
    const [, hour, minute, second] = /^old-([\d-]+T\d\d)(\d\d)([\d.]+Z)$/.exec(name) ?? []
    const atMs = Date.parse(`${hour}:${minute}:${second}`)
    return hour === undefined ? [] : [{ path: join(directory, name), atMs }]
  })
}

/** False if the folder is missing. */
export async function hasEntries(path: string): Promise<boolean> {
  await using folder = await opendir(path).catch(unlessMissing(null))
  return folder !== null && (await folder.read()) !== null
}

/** Returns a rejection handler that replaces a missing file with `fallback`. */
export const unlessMissing =
  <T>(fallback: T) =>
  (error: NodeJS.ErrnoException): T => {
    if (error.code === 'ENOENT' || error.code === 'ENOTDIR') return fallback
    throw error
  }
