// Produces what restic reads of each volume of a run: a consistent copy, a dump, or the live files.
import { realpath } from 'node:fs/promises'
import { basename, dirname, join } from 'node:path'
import { volumeOfMount } from '#model/backup/planning/included-mounts.ts'
import { cleanPath } from '#model/formats/posix-path.ts'
import { humanBytes } from '#model/formats/units.ts'
import { backupSettingsOf } from '#model/labels/backup-labels.ts'
import { tasksOfNode, type TaskView } from '#model/task.ts'
import { isKeptFolder, maxUnaskedBytes } from '#model/volumes/kept-folders.ts'
import { findDataFault, isHeld, volumeById, type VolumeView } from '#model/volumes/volume.ts'
import { dataRemedies, namedRemedy } from '#model/remedies.ts'
import { boundFolderOf, type VolumeUser } from '../../containers/engine-volumes.ts'
import { literalPattern, sizeExclusions } from '../../copy/exclusions.ts'
import { preCopy, type PreCopy } from '../../copy/local-copy.ts'
import { diskUsage, queryTree } from '../../copy/programs.ts'
import { copyKeptFile, fileInCopy, pathKindOf } from '../../volumes/kept-folders.ts'
import { copyPathsOf, readCopyState } from '../../volumes/restore-point-state.ts'
import { isRealFolder, readMarker, volumePaths } from '../../volumes/volume-files.ts'
import { readFolder } from '../../volumes/volume-folder.ts'
import { backupFault, interruption } from '../restic-errors.ts'
import { writeDump } from './dump.ts'
import { folderOfMount } from './node-mounts.ts'
import { createScratch, poll, stepDeadline, requireEngine, requireSpace } from './run-context.ts'
import type { BackupContext, RunItem } from './run-context.ts'
import { maxPauseMs } from './volume-engine.ts'

/** What restic reads: the entry `name` of the folder `parent`. */
export interface StagedData {
  readonly parent: string
  /** The name of the entry: `_data` or `dump`. The live folder of a bind mount has its own name. */
  readonly name: string
  /**
   * Set if restic reads the volume's own files and not a copy. In a copy, times and inodes do not
   * show what has changed.
   */
  readonly isLive?: true
  /** restic's patterns for the excluded parts of live files. */
  readonly excludes?: readonly string[]
  /** When a dump began. It may lack what was written since. */
  readonly startedAtMs?: number
}

interface VolumeSource {
  readonly item: RunItem
  readonly volume: VolumeView
  /**
   * A folder on the disk that takes the copy: `volumes/NAME`, or for a bind mount the engine's data
   * root.
   */
  readonly directory: string
  /** The folder with the files. */
  readonly data: string
  /** `data` is a single kept file. */
  readonly isFile?: boolean
}

const maxStartWaitMs = 120_000
const maxStopWaitMs = 600_000

/**
 * Stages the volumes of a run. Those that need a copy get it at one instant. A volume fails alone,
 * unless that copy fails.
 *
 * @returns For each item, its data or the error.
 */
export async function stageVolumes(
  items: readonly RunItem[],
  context: BackupContext,
): Promise<Map<RunItem, StagedData | Error>> {
  const staged = new Map<RunItem, StagedData | Error>()
  const toCopy: VolumeSource[] = []
  for (const item of items) {
    try {
      const source = await findSource(item, context)
      const data = await stageAlone(source, context)
      if (data === null) toCopy.push(source)
      else staged.set(item, data)
    } catch (error) {
      staged.set(item, error as Error)
    }
  }
  try {
    for (const [item, data] of await copyTogether(toCopy, context)) staged.set(item, data)
  } catch (error) {
    for (const { item } of toCopy) staged.set(item, error as Error)
  }
  return staged
}

/**
 * Finds the folder with the files to back up, and checks that it holds the current data. Another
 * volume of the same name, or an outdated copy, must not enter the repository.
 */
async function findSource(item: RunItem, context: BackupContext): Promise<VolumeSource> {
  if (item.Mount !== undefined) {
    const { Source } = item.Mount
    const root = await requireEngine(context).volumes.dataRoot()
    const directory = Source.startsWith('/') ? root : volumePaths(root, Source).directory
    const data = await folderOfMount(Source, context)
    await requireKnownUsers(Source, context)
    return { item, volume: volumeOfMount(item.Mount), directory, data }
  }

  const volume = volumeById(context.catalog(), item.Volume?.ID ?? '')
  if (volume?.home !== context.self) throw backupFault('this node is not the home of the volume')
  const paths = volumePaths(await requireEngine(context).volumes.dataRoot(), volume.name)
  const marker = await readMarker(paths)
  if (marker?.id !== volume.id || marker.epoch < volume.epoch) {
    throw backupFault(
      `the volume was deleted or replaced on its home, or meshd cannot read ${paths.directory}`,
      namedRemedy('inspectVolume', volume.name),
    )
  }

  // Only this node's engine says where the data is. The catalog may have the path of a former home.
  const { name } = volume
  const found = isKeptFolder(name) ? null : await requireEngine(context).volumes.inspect(name)
  const device = isKeptFolder(name) ? name : found?.options['device']
  const fault = findDataFault(volume, (await readFolder(paths, device)).record)
  if (fault !== null) throw backupFault(fault.text, fault.remedy)
  const source = { item, volume, directory: paths.directory }
  if (!isKeptFolder(name)) return { ...source, data: (found && boundFolderOf(found)) ?? paths.data }

  const isFile = (await pathKindOf(name)) === 'file'
  const data = isFile ? await realpath(name) : await folderOfMount(name, context)
  if (item.Run.Dump === undefined) await requireWantedSize({ ...source, data }, context)
  return { ...source, data, isFile }
}

/** Refuses to upload a large folder, such as a media library, unless a label asks for that. */
async function requireWantedSize(
  { item, volume, data }: VolumeSource,
  { signal }: BackupContext,
): Promise<void> {
  if (backupSettingsOf(item.Labels ?? {}).include === 'all') return
  const flags = ['--apparent-size', ...sizeExclusions(data, volume.body.ExcludedParts)]
  const bytes = await diskUsage(data, signal, flags)
  if (bytes <= maxUnaskedBytes) return
  throw backupFault(
    `${volume.name} holds ${humanBytes(bytes)}, and no more than ${humanBytes(maxUnaskedBytes)} are uploaded unasked`,
    dataRemedies.decideOnSize,
  )
}

/**
 * Waits until the engine lists a container with this mount, if a running task has the mount. A task
 * whose container is not found by its mount would be neither paused nor compared with the folder.
 */
async function requireKnownUsers(source: string, context: BackupContext): Promise<void> {
  const mountsIt = ({ isRunnable, state, spec }: TaskView): boolean =>
    isRunnable &&
    state === 'running' &&
    (spec.settings.Mounts ?? []).some(({ Source = '' }) => cleanPath(Source) === source)
  const failure = `a task mounts ${source}, but the engine lists no container with it`
  await poll(context, maxStartWaitMs, failure, async () => {
    if (!tasksOfNode(context.catalog(), context.self).some(mountsIt)) return true
    return (await requireEngine(context).volumes.usersOf([source])).length > 0 || undefined
  })
}

const methodOf = ({ item }: VolumeSource) => backupSettingsOf(item.Labels ?? {}).method

/**
 * Stages a volume as a dump, its restore point or its live files. Returns null if the volume needs a copy instead.
 */
async function stageAlone(
  source: VolumeSource,
  context: BackupContext,
): Promise<StagedData | null> {
  const { item, directory, data } = source
  if (item.Run.RestorePoint) return stageRestorePoint(source, item.Run.RestorePoint.ID, context)
  if (item.Run.Dump !== undefined) {
    return { name: 'dump', ...(await writeDump(source, item.Run.Dump, context)) }
  }
  if (source.isFile) return null
  // A bound folder appears as `_data` only while a task has it mounted. Of a link that the operator
  // has put there, restic would store only the link.
  const top = join(directory, '_data')
  const isLive =
    methodOf(source) === 'live' &&
    (await isRealFolder(top)) &&
    (top === data || (await hasFiles(top, context)))
  await requireTaskView(source, isLive ? top : data, context)
  if (methodOf(source) === 'live' && source.volume.name.startsWith('/')) {
    return stageLive(source, data)
  }
  return isLive ? stageLive(source, top) : null
}

/** Lets restic read a folder itself. As in a copy, an excluded folder is stored without its content. */
async function stageLive({ volume }: VolumeSource, folder: string): Promise<StagedData> {
  const excludes: string[] = []
  for (const part of volume.body.ExcludedParts ?? []) {
    const path = join(await realpath(folder), part)
    excludes.push(literalPattern(path) + ((await isRealFolder(path)) ? '/*' : ''))
  }
  return { parent: dirname(folder), name: basename(folder), isLive: true, excludes }
}

/**
 * Copies a volume's restore point, so that the next deploy or a rollback may change that during the upload.
 *
 * @throws MeshError `backup/interrupted` if one does so earlier. The leader then backs up the present data.
 */
async function stageRestorePoint(
  { volume, directory }: VolumeSource,
  id: string,
  context: BackupContext,
): Promise<StagedData> {
  const paths = volumePaths(await requireEngine(context).volumes.dataRoot(), volume.name)
  const { data } = copyPathsOf(paths)
  const requireFinished = async (): Promise<void> => {
    const { finishedFor } = await readCopyState(paths)
    if (finishedFor !== id) throw interruption('the restore point was replaced before it was read')
  }

  await requireFinished()
  try {
    const bytes = await diskUsage(data, context.signal)
    await requireSpace(directory, bytes, 'the copy', dataRemedies.freeSpaceOrDump)
    const parent = await createScratch(context, volume.name, 'staged')
    using copy = await preCopy(data, join(parent, '_data'), context)
    await copy.finish(context.signal)
    return { parent, name: '_data' }
  } finally {
    await requireFinished()
  }
}

/**
 * Throws unless `folder` has the files that the volume's tasks see. A task keeps what was mounted
 * when it started, so it may have other files than the host has now.
 */
async function requireTaskView(
  { volume }: VolumeSource,
  folder: string,
  context: BackupContext,
): Promise<void> {
  const problem = await requireEngine(context).volumes.findHiddenFiles(volume.name, folder)
  if (problem !== null) throw backupFault(problem.text, problem.remedy)
}

async function hasFiles(folder: string, { signal }: BackupContext): Promise<boolean> {
  const args = [`${folder}/`, '!', '-type', 'd', '-print', '-quit']
  return (await queryTree('find', args, folder, signal)) !== ''
}

async function copyTogether(
  sources: readonly VolumeSource[],
  context: BackupContext,
): Promise<Map<RunItem, StagedData>> {
  const staged = new Map<RunItem, StagedData>()
  const [first] = sources
  if (first === undefined) return staged
  const isStopping = sources.some((source) => methodOf(source) === 'stop')
  if (isStopping && sources.every(({ item }) => item.Mount !== undefined)) {
    throw backupFault('the method stop needs a kept volume', dataRemedies.pauseOrDump)
  }

  let bytes = 0
  for (const { volume, data, isFile } of sources) {
    const flags = sizeExclusions(data, volume.body.ExcludedParts)
    bytes += await diskUsage(isFile ? data : `${data}/`, context.signal, flags)
  }
  await requireSpace(first.directory, bytes, 'the copy', dataRemedies.freeSpaceOrDump)

  using scope = new DisposableStack()
  const copies: Pick<PreCopy, 'finish'>[] = []
  for (const { item, volume, data, isFile } of sources) {
    const parent = await createScratch(context, volume.name, 'staged')
    const copy = join(parent, '_data')
    if (isFile) copies.push({ finish: () => copyKeptFile(data, fileInCopy(copy, volume.name)) })
    else copies.push(scope.use(await preCopy(data, copy, context, volume.body.ExcludedParts)))
    staged.set(item, { parent, name: '_data' })
  }

  const finish = async (signal: AbortSignal): Promise<void> => {
    for (const copy of copies) await copy.finish(signal)
  }
  await (isStopping ? whileStopped : whilePaused)(sources, finish, context)
  return staged
}

type FinalCopy = (signal: AbortSignal) => Promise<void>

/** Lists this node's tasks that have one of the volumes mounted for writing. */
async function writersOf(
  sources: readonly VolumeSource[],
  context: BackupContext,
): Promise<VolumeUser[]> {
  const names = sources.map(({ volume }) => volume.name)
  const users = await requireEngine(context).volumes.usersOf(names)
  return users.filter(({ isOwnTask, isWriter }) => isOwnTask && isWriter)
}

async function whilePaused(
  sources: readonly VolumeSource[],
  finish: FinalCopy,
  context: BackupContext,
): Promise<void> {
  // After a pause, the engine no longer grants a health check its start period.
  const writers = await poll(
    context,
    maxStartWaitMs,
    'a task of the volume is still starting',
    async () => {
      const found = await writersOf(sources, context)
      return found.some(({ isStarting }) => isStarting) ? undefined : found
    },
  )

  const ids = writers.filter(({ isPaused }) => !isPaused).map(({ id }) => id)
  const requireUnchanged = async (): Promise<void> => {
    const now = await writersOf(sources, context)
    if (
      sources.some(({ volume }) => volumeById(context.catalog(), volume.id)?.body.HeldForRollback)
    ) {
      throw backupFault('a rollback was replacing the data during the copy')
    }
    if (now.length === writers.length && now.every(({ isPaused }) => isPaused)) return
    throw backupFault('a task was started or stopped during the copy')
  }
  if (ids.length === 0) return finish(context.signal).then(requireUnchanged)

  const pause = await requireEngine(context).pause(ids)
  const copied = finish(AbortSignal.any([context.signal, pause.signal])).then(requireUnchanged)
  await copied.catch(() => {})
  if (await pause.thaw()) return copied
  throw backupFault(
    `the copy did not end within a pause of ${maxPauseMs / 1000} s, so the task was thawed`,
    dataRemedies.avoidPause,
  )
}

async function whileStopped(
  sources: readonly VolumeSource[],
  finish: FinalCopy,
  context: BackupContext,
): Promise<void> {
  using scope = new DisposableStack()
  const kept = sources.filter(({ item }) => item.Mount === undefined)
  scope.use(context.requestStop(kept.map(({ item }) => item)))
  const isStopped = async (): Promise<true | undefined> => {
    const volumes = kept.map(({ volume }) => volumeById(context.catalog(), volume.id))
    if (!volumes.every((volume) => volume !== undefined && isHeld(volume))) return undefined
    return (await writersOf(kept, context)).length === 0 || undefined
  }
  await poll(context, maxStopWaitMs, 'the tasks of the volume did not stop', isStopped)

  using limit = stepDeadline(context, maxStopWaitMs, 'the copy of the stopped volume')
  await finish(limit.signal)
  if (!(await isStopped())) throw backupFault('a task was started during the copy')
  const [writer] = kept.length < sources.length ? await writersOf(sources, context) : []
  if (writer) {
    throw backupFault(
      `${writer.name} has no kept volume, so it was not stopped`,
      dataRemedies.pause,
    )
  }
}
