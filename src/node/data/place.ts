// Finds the data of a volume on this node, and checks that it is the right data.
import { realpath, stat } from 'node:fs/promises'
import { join } from 'node:path'
import { containsPath } from '#model/formats/posix-path.ts'
import { dataRemedies } from '#model/remedies.ts'
import { isKeptFolder } from '#model/volumes/kept-folders.ts'
import { findDataFault, type VolumeView } from '#model/volumes/volume.ts'
import { boundFolderOf, isPlainVolume } from '../containers/engine-volumes.ts'
import type { EngineVolumes, FileJournals, VolumeUser } from '../containers/engine-volumes.ts'
import type { TreeParts } from '../copy/exclusions.ts'
import { copyFault } from '../copy/programs.ts'
import { pathKindOf, requireOutsideEngine } from './kept-folders.ts'
import { mountsBelow, readMountTable } from '../volumes/mount-table.ts'
import { classifyFolder } from '../volumes/set-aside.ts'
import { volumePaths, type VolumePaths } from '../volumes/volume-files.ts'
import { isOtherFolder, readFolder } from '../volumes/volume-folder.ts'

/** Where the data of a volume, of a kept folder or of an included mount is. */
export interface Place {
  /** The name of the volume, or the path of the folder. */
  readonly name: string
  /** meshd's own files for it. */
  readonly paths: VolumePaths
  /** The folder or file that tasks write to. */
  readonly path: string
  /** `path` without links. */
  readonly realPath: string
  /**
   * - `plain`: a `_data` that can be renamed.
   * - `fixed`: a folder that must stay where it is, with its mounts and its excluded parts.
   * - `file`: a kept file. Each copy of it is a folder with that one file.
   */
  readonly kind: 'plain' | 'fixed' | 'file'
  /** The parts that are neither copied nor replaced. */
  readonly excluded: TreeParts
  /** The mount points in the folder, but not in an excluded part. */
  readonly mounts: TreeParts
  /** It is a volume that the engine mounts from a device, so `path` has the data only while a task runs. */
  readonly isOwnDevice?: boolean
  /** Of a `file`: the parts of it that lie in its running tasks. */
  readonly journals?: FileJournals | undefined
}

/** The part of the engine that knows where data is. */
export type PlaceEngine = Pick<
  EngineVolumes,
  'dataRoot' | 'inspect' | 'findHiddenFiles' | 'journalsOf'
>

/** How many volumes are looked up at once. Those share a list of the containers, and one of the mounts. */
export const openingConcurrency = 50

/**
 * Describes a place without any check. Its folder may be missing.
 *
 * @param folder - The operator's folder or file, if the data is not in `_data`.
 */
export async function placeAt(
  name: string,
  paths: VolumePaths,
  folder: string | undefined,
  excluded: TreeParts = [],
): Promise<Place> {
  const path = folder ?? paths.data
  const realPath = await realpath(path).catch(() => path)
  const mountInfo = await readMountTable()
  const mounts = (await mountsBelow(mountInfo, realPath)).filter(
    (mount) => !excluded.some((part) => containsPath(`/${part}`, `/${mount}`)),
  )

  const isFile = folder !== undefined && (await pathKindOf(folder)) === 'file'
  const isFixed =
    folder !== undefined ||
    excluded.length + mounts.length > 0 ||
    ['mount-point', 'link'].includes(await classifyFolder(paths, mountInfo))
  const kind = isFile ? 'file' : isFixed ? 'fixed' : 'plain'
  return { name, paths, path, realPath, kind, excluded, mounts }
}

/** Whether tasks mount a place by its path, and not as a volume of the engine. */
export const isHostFolder = ({ name, path }: Place): boolean => name === path

/** Lists a path on each file system of a place. */
export const fileSystemsOf = ({ realPath, mounts }: Place): string[] => [
  realPath,
  ...mounts.map((mount) => join(realPath, mount)),
]

interface OpenOptions {
  /** By default, the parts that the volume excludes now. */
  readonly excluded?: TreeParts | undefined
  /**
   * The name under which a replacement sets the data aside, if one may have begun. The data may then be
   * incomplete, so only its disk is checked.
   */
  readonly setAsideAs?: string | undefined
}

/**
 * Finds the data of a volume whose home is this node. Only this node's engine says where that is, because
 * the catalog may have the path of a former home.
 *
 * @throws MeshError `volume/copy-failed` unless the place has the current data. Another volume of the same
 *   name, an outdated copy or an empty mount point must be neither copied nor filled.
 */
export async function openPlace(
  engine: PlaceEngine,
  volume: VolumeView,
  { excluded = volume.body.ExcludedParts, setAsideAs }: OpenOptions = {},
): Promise<Place> {
  const { name } = volume
  const dataRoot = await engine.dataRoot()
  const paths = volumePaths(dataRoot, name)
  const found = isKeptFolder(name) ? null : await engine.inspect(name)
  const device = isKeptFolder(name) ? name : found?.options['device']
  const folder = found === null ? device : boundFolderOf(found)
  const place = await placeAt(name, paths, folder, excluded)

  const { record, file } = await readFolder(paths, device)
  const isBeingReplaced = setAsideAs !== undefined
  if (isBeingReplaced && !(await isOtherFolder(join(paths.directory, setAsideAs), file?.folder))) {
    // The folder that had the data has been renamed, or none is known.
    return place
  }

  const marker = { id: volume.id, epoch: volume.epoch }
  const fault = findDataFault(volume, isBeingReplaced ? { ...record, marker } : record)
  if (fault !== null) {
    const lacksMarker = fault.kind === 'deleted' || fault.kind === 'outdated'
    const reason = lacksMarker
      ? `it was deleted or replaced on its home, or meshd cannot read ${paths.directory}`
      : fault.text
    throw copyFault(`the data of volume ${name} is missing: ${reason}`, fault.remedy)
  }

  if (folder !== undefined) await requireUsableFolder(dataRoot, folder)
  const journals = place.kind === 'file' ? engine.journalsOf?.(name) : undefined
  return { ...place, isOwnDevice: device !== folder, journals }
}

/**
 * Finds the folder of an included mount, which has no home and no marker.
 *
 * @param source - A path, or the name of a volume.
 * @throws MeshError `volume/copy-failed` if it is missing, or is no folder.
 */
export async function openMountPlace(engine: PlaceEngine, source: string): Promise<Place> {
  const dataRoot = await engine.dataRoot()
  const paths = volumePaths(dataRoot, source)
  if (isKeptFolder(source)) {
    await requireUsableFolder(dataRoot, source)
    if ((await stat(source)).isDirectory()) return placeAt(source, paths, source)
    throw copyFault(`${source} is not a folder`, dataRemedies.includeParent)
  }

  const found = await engine.inspect(source)
  if (found === null) throw copyFault(`this node has no volume ${source}`)
  const folder = boundFolderOf(found)
  if (folder !== undefined || isPlainVolume(found)) return placeAt(source, paths, folder)
  throw copyFault(`volume ${source} has another driver, or mount options other than o=bind`)
}

async function requireUsableFolder(dataRoot: string, folder: string): Promise<void> {
  if ((await pathKindOf(folder)) === 'missing') {
    throw copyFault(`${folder} does not exist`, dataRemedies.createSource)
  }
  await requireOutsideEngine(dataRoot, folder)
}

/**
 * Checks that a place has the files that its tasks see. A task keeps what was mounted when it started,
 * so it may have other files than the host has now.
 *
 * @throws MeshError `volume/copy-failed`.
 */
export async function requireTaskView(engine: PlaceEngine, place: Place): Promise<void> {
  if (await place.journals?.isReplaced()) {
    const text = `${place.path} was replaced on the node, and its task still has the former database`
    throw copyFault(text, dataRemedies.restartForFile)
  }
  if (place.kind === 'file') return
  const problem = await engine.findHiddenFiles(place.name, place.path)
  if (problem !== null) throw copyFault(problem.text, problem.remedy)
}

/** Lists the containers that mount one of the places, unless they mount only excluded parts. */
export async function usersOfPlaces(
  engine: Pick<EngineVolumes, 'usersOf'>,
  places: readonly Pick<Place, 'name' | 'path' | 'paths' | 'excluded'>[],
): Promise<readonly VolumeUser[]> {
  if (places.length === 0) return []
  const folders = places.filter(({ path, paths }) => path !== paths.data)
  const names = new Set([...places.map(({ name }) => name), ...folders.map(({ path }) => path)])
  const parts = folders.flatMap(({ path, excluded }) => excluded.map((part) => join(path, part)))
  const isOtherPlace = (part: string) => folders.some(({ path }) => containsPath(part, path))
  return engine.usersOf(
    [...names],
    parts.filter((part) => !isOtherPlace(part)),
  )
}
