// Finds and makes the place on this node that receives the data of a move or a restore.
import { mkdir, opendir, writeFile } from 'node:fs/promises'
import { dirname } from 'node:path'
import { dataRemedies } from '#model/remedies.ts'
import { isKeptFolder } from '#model/volumes/kept-folders.ts'
import type { VolumeView } from '#model/volumes/volume.ts'
import { boundFolderOf, isPlainVolume, type EngineVolumes } from '../containers/engine-volumes.ts'
import { copyFault } from '../copy/programs.ts'
import { createFolderDirectory, pathKindOf, requireOutsideEngine } from './kept-folders.ts'
import { volumePaths } from '../volumes/volume-files.ts'
import { placeAt, type Place } from './place.ts'

/** A volume that is to get data on this node. */
export interface Destination {
  readonly engine: Pick<EngineVolumes, 'dataRoot' | 'inspect' | 'create'>
  readonly volume: VolumeView
  /** The name of this node, for messages. */
  readonly node: string
  readonly isHome: boolean
  /** A move goes only to a plain volume. */
  readonly isMove: boolean
}

/**
 * Returns the folder that receives the data in place of `_data`, if there is one. It comes from a spec, or from
 * the volume that this node's engine has already, and never from the record of another node.
 *
 * @throws MeshError `volume/copy-failed` if the engine's volume does not fit.
 */
export async function findDestinationFolder(destination: Destination): Promise<string | undefined> {
  const { engine, volume, node, isHome, isMove } = destination
  if (isKeptFolder(volume.name)) return volume.name
  const named = isMove ? undefined : volume.body.Transfer?.Device
  const existing = await engine.inspect(volume.name)
  if (existing === null) return named

  const own = isMove ? undefined : boundFolderOf(existing)
  const isSupported = own !== undefined || isPlainVolume(existing)
  if (isSupported && (named === undefined || named === own || isHome)) return own
  throw copyFault(
    `volume ${volume.name} on ${node} has another driver or other mount options`,
    dataRemedies.removeVolume,
  )
}

/**
 * Checks the folder of a destination, and returns its place. A kept folder or file that is missing, as on a new
 * machine, is created. No task starts on it before its marker is written.
 *
 * @throws MeshError `volume/copy-failed` if a restore must not replace what is there.
 */
export async function openDestination(destination: Destination): Promise<Place> {
  const { name, body } = destination.volume
  const dataRoot = await destination.engine.dataRoot()
  const folder = await findDestinationFolder(destination)
  if (isKeptFolder(name)) {
    if ((await pathKindOf(name)) === 'missing') {
      await mkdir(body.IsFile ? dirname(name) : name, { recursive: true })
      if (body.IsFile) await writeFile(name, '', { flag: 'wx' })
    }
    await requireOutsideEngine(dataRoot, name)
  } else if (folder !== undefined) await requireEmptyFolder(folder, destination.node)
  return placeAt(name, volumePaths(dataRoot, name), folder, body.ExcludedParts)
}

/** Creates the engine's volume for a place, or the directory of a kept folder. One that exists stays as it is. */
export async function createDestination(
  { engine }: Destination,
  { name, path, paths }: Place,
  labels: Readonly<Record<string, string>>,
): Promise<void> {
  if (isKeptFolder(name)) return createFolderDirectory(await engine.dataRoot(), name)
  const options = path === paths.data ? {} : { type: 'none', o: 'bind', device: path }
  await engine.create(name, { labels, options })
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
