// The files of a local volume below the engine's data root: its data, and what meshd keeps beside it.
import { hash } from 'node:crypto'
import { lstat, open, opendir, readFile, rename, writeFile } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import { isJsonObject, parseJsonObject } from '#mesh/base/json.ts'
import { ifExists } from '#mesh/storage/fs-disk.ts'
import type { VolumeMarker } from '#model/observed.ts'
import { copyName } from '#model/volumes/folders.ts'
import { isKeptFolder } from '#model/volumes/kept-folders.ts'
import { generateMarkerSecret, markerKeyPattern } from '#wire/marker-proof.ts'

/**
 * The absolute paths of a local volume's folders and of its marker. The engine removes all of them
 * together with the volume.
 */
export interface VolumePaths {
  /** The volume's own directory, `volumes/NAME` in the engine's data root. */
  readonly directory: string
  /** The folder `_data`, which containers mount. */
  readonly data: string
  /** Receives a copy, and is then renamed to `data`. */
  readonly incoming: string
  readonly marker: string
}

/** Returns the folder that has a directory for each kept folder, as `volumes` has for each volume. */
export const folderDirectories = (dataRoot: string): string => join(dataRoot, 'meshd-folders')

/**
 * Returns the paths of the local volume `name`. A kept folder has no `data`, as a volume with `o=bind`
 * has none.
 *
 * @param dataRoot - See `EngineVolumes.dataRoot`.
 */
export function volumePaths(dataRoot: string, name: string): VolumePaths {
  const directory = isKeptFolder(name)
    ? join(folderDirectories(dataRoot), hash('sha256', name))
    : join(dataRoot, 'volumes', name)
  const data = join(directory, '_data')
  const incoming = join(directory, 'incoming')
  return { directory, data, incoming, marker: join(directory, 'meshd.json') }
}

/** The content of `meshd.json`. The secret never leaves the node. */
export interface MarkerFile {
  readonly marker: VolumeMarker
  readonly secret: string
  /** The identity of the folder in which the data was last seen; see `identifyFolder`. */
  readonly folder?: string | undefined
  /** By path: the same for the folders in a kept folder that tasks mount. Each may be a disk of its own. */
  readonly parts?: Readonly<Record<string, string>> | undefined
  /**
   * Set while the transfer that wrote the marker is not known to have succeeded. See
   * `VolumeRecord.isUnconfirmed`.
   */
  readonly isUnconfirmed?: true | undefined
}

/**
 * Reads the marker with its secret. Returns null if it is missing or malformed.
 *
 * @throws The error of the file system if the file exists and cannot be read.
 */
export async function readMarkerFile(paths: VolumePaths): Promise<MarkerFile | null> {
  const text = await ifExists(readFile(paths.marker, 'utf8'))
  const { id, epoch, secret, folder, parts, isUnconfirmed } = parseJsonObject(text ?? '') ?? {}
  if (typeof id !== 'string' || typeof epoch !== 'number') return null
  if (typeof secret !== 'string' || !markerKeyPattern.test(secret)) return null
  return {
    marker: { id, epoch },
    secret,
    folder: typeof folder === 'string' ? folder : undefined,
    ...(isJsonObject(parts) && { parts: parts as Record<string, string> }),
    isUnconfirmed: isUnconfirmed === true || undefined,
  }
}

/**
 * Reads the volume id and the epoch from a volume's marker. Returns null if it is missing or
 * malformed.
 */
export const readMarker = async (paths: VolumePaths): Promise<VolumeMarker | null> =>
  (await readMarkerFile(paths))?.marker ?? null

/** Replaces the marker atomically. It survives a power cut once this resolves. */
export const writeMarkerFile = (
  paths: VolumePaths,
  { marker, ...more }: MarkerFile,
): Promise<void> =>
  replaceFile(paths.marker, JSON.stringify({ id: marker.id, epoch: marker.epoch, ...more }))

/** Replaces a volume's marker atomically, and gives it a new secret. */
export const writeMarker = (
  paths: VolumePaths,
  marker: VolumeMarker,
  more: Pick<MarkerFile, 'folder' | 'isUnconfirmed'> = {},
): Promise<void> => writeMarkerFile(paths, { marker, secret: generateMarkerSecret(), ...more })

/** Whether a path is a folder itself, and not a link to one. False if it cannot be examined. */
export const isRealFolder = (path: string): Promise<boolean> =>
  lstat(path).then(
    (stats) => stats.isDirectory(),
    () => false,
  )

/** Replaces a file of one line atomically, and flushes it and its directory. */
export async function replaceFile(path: string, line: string): Promise<void> {
  const temporary = `${path}.new`
  await writeFile(temporary, `${line}\n`, { mode: 0o600, flush: true })
  await rename(temporary, path)
  await syncFolder(dirname(path))
}

/** Flushes the entries of a folder, as after a rename. It does not wait for the content of any file. */
export async function syncFolder(path: string): Promise<void> {
  await using folder = await open(path, 'r')
  await folder.sync()
}

/** The path of a copy that is set aside at this time. */
export const copyPath = ({ directory }: VolumePaths, kind: 'old' | 'kept', atMs: number): string =>
  join(directory, copyName(kind, atMs))

/** Whether a folder has any entry. False if the folder is missing. */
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

/** Whether there is an entry at a path. It does not follow a link. */
export const exists = async (path: string): Promise<boolean> =>
  (await lstat(path).catch(unlessMissing(null))) !== null

/** Returns the folder that has a volume's data: its `device` if that is a folder, or else `_data`. */
export function dataPathOf({ data }: VolumePaths, device = ''): string {
  const isDirectory = device.startsWith('/') && !device.startsWith('/dev/')
  return isDirectory ? device : data
}
