// Reads and marks this node's volumes, through the engine and in its data root.
import { access, constants, realpath } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import QuickLRU from 'quick-lru'
import type { NodeId } from '#mesh/base/ids.ts'
import type { Mount } from '#model/container-spec.ts'
import { cleanPath } from '#model/formats/posix-path.ts'
import type { MarkerProof, VolumeMarker, VolumeRecord } from '#model/observed.ts'
import type { ForeignWriter } from '#model/volumes/foreign-writers.ts'
import { isKeptFolder } from '#model/volumes/kept-folders.ts'
import { maxVolumeNameLength, storageOfDriver } from '#model/volumes/mounts.ts'
import { proveMarker } from '#wire/marker-proof.ts'
import { engineFault } from '../containers/engine-fault.ts'
import {
  isPlainVolume,
  type AnonymousVolumeSource,
  type EngineVolume,
  type EngineVolumes,
} from '../containers/engine-volumes.ts'
import { dataFolderOf } from '../volumes/project-folder.ts'
import { listSetAside } from '../volumes/copy-times.ts'
import { createFolderDirectory, listKeptFolders, pathKindOf } from './kept-folders.ts'
import type { LocalVolumes } from '../volumes/local-volumes.ts'
import { isOnSharedFileSystem, readMountTable } from '../volumes/mount-table.ts'
import { setAside } from '../volumes/set-aside.ts'
import {
  isRealFolder,
  readMarkerFile,
  volumePaths,
  writeMarker,
  writeMarkerFile,
  type MarkerFile,
} from '../volumes/volume-files.ts'
import { hasData, identifyData, isOtherFolder, readFolder } from '../volumes/volume-folder.ts'
import { optionsKeyOf } from '#model/volumes/options.ts'

const maxCachedProofs = 1000

/** The `LocalVolumes` of an engine on this machine. */
export class DiskVolumes implements LocalVolumes {
  readonly #engine: EngineVolumes
  readonly #node: NodeId
  /**
   * The signed proof of each marker, by the marker's content, so that a scan does not sign it
   * again.
   */
  readonly #proofs = new QuickLRU<string, MarkerProof>({ maxSize: maxCachedProofs })

  constructor(engine: EngineVolumes, node: NodeId) {
    this.#node = node
    this.#engine = engine
  }

  list(): Promise<readonly string[]> {
    return this.#engine.list()
  }

  async listFolders(): Promise<readonly string[]> {
    return listKeptFolders(await this.#engine.dataRoot())
  }

  create({ Source = '', VolumeOptions: { Labels, DriverConfig } = {} }: Mount): Promise<void> {
    return this.#engine.create(Source, { labels: Labels, options: DriverConfig?.Options })
  }

  async takeOver(source: AnonymousVolumeSource): Promise<void> {
    await this.#engine.takeOver?.(source)
  }

  watch(listener: (name: string | null) => void): () => void {
    return this.#engine.watch(listener)
  }

  async look(name: string, expectedDevice?: string): Promise<VolumeRecord> {
    if (isKeptFolder(name)) return this.#lookAtFolder(name, expectedDevice !== undefined)
    const volume = await this.#engine.inspect(name)
    const record = await this.#read(name, volume, expectedDevice)
    if (volume === null || isPlainVolume(volume)) return record
    return { ...record, optionsKey: optionsKeyOf({ Name: volume.driver, Options: volume.options }) }
  }

  async #read(
    name: string,
    volume: EngineVolume | null,
    expectedDevice?: string,
  ): Promise<VolumeRecord> {
    const exists = volume !== null
    const shared = { exists, hasData: exists, isShared: true } as const
    if (exists && storageOfDriver(volume.driver, volume.options) === 'shared') return shared
    const root = await this.#engine.dataRoot()
    const paths = volumePaths(root, name)
    const device = exists ? volume.options['device'] : expectedDevice
    if (await isShared(device?.startsWith('/') ? device : paths.data, root)) return shared
    const opaque = (await isWritable(dirname(paths.directory))) ? null : { isOpaque: true as const }
    if (!exists) {
      return { exists, hasData: device !== undefined && (await hasData(device)), ...opaque }
    }
    const options = device === undefined ? {} : { device }
    if (opaque !== null) return { exists, hasData: true, ...opaque, ...options }
    const { record, file } = await readFolder(paths, device)
    const isProject = (await dataFolderOf(paths)) !== paths.data
    const link = isProject ? {} : await findRealPath(device ?? paths.data)
    return { ...record, ...this.#prove(file), ...options, ...link, ...(await listSetAside(paths)) }
  }

  /** @param isKnown - The catalog has the folder. Otherwise only its marker or a copy is reported. */
  async #lookAtFolder(device: string, isKnown: boolean): Promise<VolumeRecord> {
    const root = await this.#engine.dataRoot()
    const paths = volumePaths(root, device)
    const hasDirectory = await isRealFolder(paths.directory)
    const absent = { exists: false, hasData: false }
    if (!isKnown && !hasDirectory) return absent
    if (await isShared(device, root)) return { exists: true, hasData: true, isShared: true }

    const pathKind = await pathKindOf(device)
    const place = { device, ...(pathKind && { pathKind }), ...(await findRealPath(device)) }
    if (!(await isWritable(root))) {
      return { exists: true, hasData: await hasData(device), isOpaque: true, ...place }
    }
    if (pathKind === 'missing' && !hasDirectory) return absent
    const { record, file } = await readFolder(paths, device)
    return { ...record, ...this.#prove(file), ...place, ...(await listSetAside(paths)) }
  }

  #prove(file: MarkerFile | null): Pick<VolumeRecord, 'proof'> {
    if (!file) return {}
    const { marker, secret } = file
    const content = JSON.stringify(file)
    const proof = this.#proofs.get(content) ?? proveMarker(this.#node, marker, secret)
    this.#proofs.set(content, proof)
    return { proof }
  }

  async foreignWritersOf(source: string, device?: string): Promise<readonly ForeignWriter[]> {
    const { data } = volumePaths(await this.#engine.dataRoot(), source)
    const folder = isKeptFolder(source) ? source : (device ?? data)
    const resolved = await realpath(folder).catch(() => folder)
    const users = await this.#engine.usersOf([source, folder, resolved])
    return users.filter(({ isWriter, isOwnTask }) => isWriter && !isOwnTask)
  }

  async mark(name: string, marker: VolumeMarker): Promise<void> {
    const root = await this.#engine.dataRoot()
    if (isKeptFolder(name)) await createFolderDirectory(root, name)
    await writeMarker(volumePaths(root, name), marker)
  }

  async confirm(
    name: string,
    { device }: VolumeRecord,
    mounted: readonly string[] = [],
  ): Promise<void> {
    const paths = volumePaths(await this.#engine.dataRoot(), name)
    const file = await readMarkerFile(paths)
    if (file === null) return
    const folder = (await identifyData(device ?? paths.data, file.folder)) ?? file.folder
    let { parts } = file
    for (const path of mounted) {
      const identity = await identifyData(path, parts?.[path])
      if (identity !== undefined && identity !== parts?.[path]) {
        parts = { ...parts, [path]: identity }
      }
    }

    if (folder === file.folder && parts === file.parts && file.isUnconfirmed !== true) return
    await writeMarkerFile(paths, { marker: file.marker, secret: file.secret, folder, parts })
  }

  async lacksPart(name: string, path: string): Promise<boolean> {
    const file = await readMarkerFile(volumePaths(await this.#engine.dataRoot(), name))
    return !(await hasData(path)) && isOtherFolder(path, file?.parts?.[path])
  }

  async setAside(name: string, suffix: string, signal: AbortSignal): Promise<void> {
    if ((await this.#engine.usersOf([name])).length > 0) {
      throw engineFault('engine/refused', 'a running container still uses it')
    }
    const paths = volumePaths(await this.#engine.dataRoot(), name)
    await setAside(paths, join(paths.directory, suffix), signal)
  }
}

/**
 * Whether a path is on a file system that other nodes can mount too. The mount table is asked
 * first, because a call on a network file system can block for minutes. A data root belongs to one
 * engine, so its volumes are not shared even if it lies on such a system.
 */
async function isShared(path: string, dataRoot: string): Promise<boolean> {
  const table = await readMountTable()
  if (path.startsWith(`${dataRoot}/`) && isOnSharedFileSystem(table, dataRoot)) return false
  if (isOnSharedFileSystem(table, path)) return true
  return isOnSharedFileSystem(table, await realpath(path).catch(() => path))
}

/** Returns the field of a record that says where a path leads, if it has a link in it. */
async function findRealPath(path: string): Promise<Pick<VolumeRecord, 'realPath'>> {
  const realPath = path.startsWith('/') ? await realpath(path).catch(() => null) : null
  const isLinked = realPath !== null && realPath !== cleanPath(path)
  return isLinked && realPath.length <= maxVolumeNameLength ? { realPath } : {}
}

const isWritable = (path: string): Promise<boolean> =>
  access(path, constants.W_OK).then(
    () => true,
    () => false,
  )
