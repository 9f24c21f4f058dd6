// The files of a local volume below the engine's data root: its data, and what meshd keeps beside it.
import { lstat, open, readFile, rename, writeFile } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import { parseJsonObject } from '#mesh/base/json.ts'
import { ifExists } from '#mesh/storage/fs-disk.ts'
import type { VolumeMarker } from '#model/observed.ts'
import { generateMarkerSecret, markerKeyPattern } from '#wire/marker-proof.ts'

/** Absolute paths. The engine removes all of them together with the volume. */
export interface VolumePaths {
  /** `volumes/NAME`. */
  readonly directory: string
  /** What containers mount. */
  readonly data: string
  /** Receives a copy, and is then renamed to `data`. */
  readonly incoming: string
  readonly marker: string
}

/** @param dataRoot - See `EngineVolumes.dataRoot`. */
export function volumePaths(dataRoot: string, name: string): VolumePaths {
  const directory = join(dataRoot, 'volumes', name)
  const data = join(directory, '_data')
  const incoming = join(directory, 'incoming')
  return { directory, data, incoming, marker: join(directory, 'meshd.json') }
}

/** The content of `meshd.json`. The secret never leaves the node; version 0.6 wrote none. */
export interface MarkerFile {
  readonly marker: VolumeMarker
  readonly secret: string | null
  /** The identity of the folder in which the data was last seen; see `identifyFolder`. */
  readonly folder?: string | undefined
  /** See `VolumeRecord.isUnconfirmed`. */
  readonly isUnconfirmed?: true | undefined
}

/**
 * Reads the marker with its secret. Returns null if it is missing or malformed.
 *
 * @throws The error of the file system if the file exists and cannot be read.
 */
export async function readMarkerFile(paths: VolumePaths): Promise<MarkerFile | null> {
  const text = await ifExists(readFile(paths.marker, 'utf8'))
  const { id, epoch, secret, folder, isUnconfirmed } = parseJsonObject(text ?? '') ?? {}
  if (typeof id !== 'string' || typeof epoch !== 'number') return null
  const isValid = typeof secret === 'string' && markerKeyPattern.test(secret)
  return {
    marker: { id, epoch },
    secret: isValid ? secret : null,
    folder: typeof folder === 'string' ? folder : undefined,
    isUnconfirmed: isUnconfirmed === true || undefined,
  }
}

/** Like `readMarkerFile`, without the secret. */
export const readMarker = async (paths: VolumePaths): Promise<VolumeMarker | null> =>
  (await readMarkerFile(paths))?.marker ?? null

/** Replaces the marker atomically. It survives a power cut once this resolves. */
export const writeMarkerFile = (
  paths: VolumePaths,
  { marker, ...more }: MarkerFile,
): Promise<void> =>
  replaceFile(paths.marker, JSON.stringify({ id: marker.id, epoch: marker.epoch, ...more }))

/** Like `writeMarkerFile`, with a new secret. */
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
  await using directory = await open(dirname(path), 'r')
  await directory.sync()
}
