// The files of a local volume below the engine's data root: its data, and what meshd keeps beside it.
import { open, readFile, rename } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import type { VolumeMarker } from '#model/observed.ts'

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

/**
 * Returns null if the marker is missing or malformed.
 *
 * @throws The error of the file system if the file exists and cannot be read.
 */
export async function readMarker(paths: VolumePaths): Promise<VolumeMarker | null> {
  try {
    const json = JSON.parse(await readFile(paths.marker, 'utf8')) as Partial<VolumeMarker> | null
    const { id, epoch } = json ?? {}
    if (typeof id !== 'string' || typeof epoch !== 'number') return null
    return { id, epoch }
  } catch (error) {
    const isMissing = (error as NodeJS.ErrnoException).code === 'ENOENT'
    if (isMissing || error instanceof SyntaxError) return null
    throw error
  }
}

/** Replaces the marker atomically. It survives a power cut once this resolves. */
export const writeMarker = (paths: VolumePaths, marker: VolumeMarker): Promise<void> =>
  replaceFile(paths.marker, JSON.stringify(marker))

/** Replaces a file of one line atomically, and flushes it and its directory. */
export async function replaceFile(path: string, line: string): Promise<void> {
  const temporary = `${path}.new`
  {
    await using file = await open(temporary, 'w', 0o600)
    await file.writeFile(`${line}\n`)
    await file.sync()
  }
  await rename(temporary, path)
  await using directory = await open(dirname(path), 'r')
  await directory.sync()
}
