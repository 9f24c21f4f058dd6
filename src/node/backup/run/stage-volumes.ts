// Produces what restic reads of each volume of a run: a consistent copy, a dump, or the live files.
import { realpath } from 'node:fs/promises'
import { basename, dirname, join } from 'node:path'
import pMap from 'p-map'
import { volumeOfMount } from '#model/backup/planning/included-mounts.ts'
import { sourceVolumeIdOf } from '#model/backup/repository.ts'
import { cleanPath } from '#model/formats/posix-path.ts'
import { humanBytes } from '#model/formats/units.ts'
import { backupSettingsOf } from '#model/labels/backup-labels.ts'
import { tasksOfNode, type TaskView } from '#model/task.ts'
import { maxUnaskedBytes } from '#model/volumes/kept-folders.ts'
import { isHeld, volumeById, type VolumeView } from '#model/volumes/volume.ts'
import { dataRemedies } from '#model/remedies.ts'
import { literalPattern, sizeExclusions } from '../../copy/exclusions.ts'
import { diskUsage, queryTree } from '../../copy/programs.ts'
import { whilePaused, writersOf, type QuietStep } from '../../data/pause.ts'
import {
  isHostFolder,
  openingConcurrency,
  openMountPlace,
  openPlace,
  requireTaskView,
  usersOfPlaces,
  type Place,
} from '../../data/place.ts'
import { dataFolderOf } from '../../volumes/project-folder.ts'
import { findSavedCopy, findSavedData, readBaseline } from '../../data/saved-copies.ts'
import { copyRoot } from '../../data/scratch-folders.ts'
import { isRealFolder } from '../../volumes/volume-files.ts'
import { backupFault, interruption } from '../restic-errors.ts'
import { BackupCopy } from './backup-copies.ts'
import { writeDump } from './dump.ts'
import { makeCopies, type BackupQuieting } from './make-copies.ts'
import { diskOf, createScratch, poll, stepDeadline, requireEngine } from './run-context.ts'
import type { BackupContext, RunItem } from './run-context.ts'

/** What restic reads: the entry `name` of the folder `parent`. */
export interface StagedData {
  readonly parent: string
  /** The name of the entry: `_data` or `dump`. The live folder of a bind mount has its own name. */
  readonly name: string
  /** Set if restic reads the volume's own files and not a copy. */
  readonly isLive?: true
  /** The copy is that of an earlier run, brought up to date. So its times and inodes show what has changed. */
  readonly isBuiltOn?: boolean
  /** The `TreeScan.digest` of the data, if that was at rest. If each target has it, there may be no files. */
  readonly digest?: string | undefined
  /** The names of the containers that could write during the copy. */
  readonly unpaused?: readonly string[]
  /** restic's patterns for the excluded parts of live files. */
  readonly excludes?: readonly string[]
  /** When a dump began. It may lack what was written since. */
  readonly startedAtMs?: number
}

interface VolumeSource {
  readonly item: RunItem
  readonly volume: VolumeView
  readonly place: Place
  /** The digest of the data that each target of the run has already, if they agree. */
  readonly storedDigest: string | undefined
}

const maxStartWaitMs = 120_000
const maxStopWaitMs = 600_000

/**
 * Stages the volumes of a run. Those that need a copy get it at one instant. A volume fails alone,
 * unless the copy fails before the pause.
 *
 * @param items - Each volume is staged once, for all its targets.
 * @returns By the name of each repository, its data or the error.
 */
export async function stageVolumes(
  items: readonly RunItem[],
  context: BackupContext,
): Promise<Map<string, StagedData | Error>> {
  const staged = new Map<string, StagedData | Error>()
  const open = async ([name, ofVolume]: [string, RunItem[]]): Promise<VolumeSource[]> => {
    const [digest, ...others] = new Set(ofVolume.map((it) => context.copies.digestOfBase(it)))
    const storedDigest = others.length === 0 ? digest : undefined
    try {
      const source = { ...(await findSource(ofVolume[0] as RunItem, context)), storedDigest }
      if (isCopied(source)) await requireTaskView(requireEngine(context).volumes, source.place)
      return [source]
    } catch (error) {
      staged.set(name, error as Error)
      return []
    }
  }
  const byVolume = Map.groupBy(items, ({ Name }) => Name)
  const sources = await pMap(byVolume, open, { concurrency: openingConcurrency })

  // These steps start programs, so they run one at a time.
  const toCopy: VolumeSource[] = []
  for (const source of sources.flat()) {
    try {
      await requireWantedSize(source, context)
      const data = isCopied(source) ? null : await stageAlone(source, context)
      if (data === null) toCopy.push(source)
      else staged.set(source.item.Name, data)
    } catch (error) {
      staged.set(source.item.Name, error as Error)
    }
  }

  try {
    const isKept = (source: VolumeSource): boolean =>
      items.some(({ Name, Run }) => Name === source.item.Name && Run.KeepsCopy)
    for (const [name, data] of await stageCopies(toCopy, isKept, context)) staged.set(name, data)
  } catch (error) {
    for (const { item } of toCopy) staged.set(item.Name, error as Error)
  }
  return staged
}

/** Finds the files to back up, and checks that they are the current data. */
async function findSource(
  item: RunItem,
  context: BackupContext,
): Promise<Omit<VolumeSource, 'storedDigest'>> {
  const { volumes } = requireEngine(context)
  if (item.Mount !== undefined) {
    const place = await openMountPlace(volumes, item.Mount.Source)
    await requireKnownUsers(item.Mount.Source, context)
    return { item, volume: volumeOfMount(item.Mount), place }
  }

  const volume = volumeById(context.catalog(), sourceVolumeIdOf(item))
  if (volume?.home !== context.self) throw backupFault('this node is not the home of the volume')
  // A daemon that has restarted in a rollback may begin a backup before it goes on with that.
  if (volume.body.HeldForRollback) throw interruption('a rollback is replacing the data')

  return { item, volume, place: await openPlace(volumes, volume) }
}

/** Refuses the first upload of a large folder, such as a media library, unless a label asks for that. */
async function requireWantedSize(
  { item, volume, place }: VolumeSource,
  { signal }: BackupContext,
): Promise<void> {
  const { Mount, Run, Labels = {} } = item
  if (Mount || !isHostFolder(place) || Run.Dump !== undefined || Run.WasBackedUp) return
  if (backupSettingsOf(Labels).include === 'all') return

  const { realPath, excluded } = place
  const flags = ['--apparent-size', ...sizeExclusions(realPath, excluded)]
  const bytes = await diskUsage(realPath, signal, flags)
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

/** Whether a source needs a copy of its present files in any case. */
const isCopied = (source: VolumeSource): boolean =>
  (source.item.Run.RestorePoint ?? source.item.Run.Dump) === undefined &&
  (methodOf(source) !== 'live' || source.place.kind === 'file')

/**
 * Stages a volume as a dump, its restore point or its live files. Returns null if the volume needs a copy instead.
 */
async function stageAlone(
  source: VolumeSource,
  context: BackupContext,
): Promise<StagedData | null> {
  const { item, volume, place } = source
  if (item.Run.RestorePoint) return stageRestorePoint(source, item.Run.RestorePoint.ID, context)
  if (item.Run.Dump !== undefined) {
    const directory = await diskOf(place, context)
    return {
      name: 'dump',
      ...(await writeDump({ item, volume, directory }, item.Run.Dump, context)),
    }
  }

  // A bound folder appears as `_data` only while a task has it mounted. Of a link that the operator
  // has put there, restic would store only the link.
  const top = await dataFolderOf(place.paths)
  const isInTop =
    (await isRealFolder(top)) && (place.paths.data === place.path || (await hasFiles(top, context)))
  await requireTaskView(requireEngine(context).volumes, isInTop ? { ...place, path: top } : place)
  if (isInTop) return stageLive(source, top)
  return isHostFolder(source.place) ? stageLive(source, place.realPath) : null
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
 * Copies a volume's restore point, so that a rollback or its expiry may take that away during the upload.
 *
 * @throws MeshError `backup/interrupted` if one does so earlier. The leader then backs up the present data.
 */
async function stageRestorePoint(
  source: VolumeSource,
  id: string,
  context: BackupContext,
): Promise<StagedData> {
  const requireData = async (): Promise<string> => {
    const data = await findSavedData(source.place.paths, id)
    if (data === null) throw interruption('the restore point was replaced before it was read')
    return data
  }

  const path = await requireData()
  const saved = await findSavedCopy(source.place.paths, id)
  const { digest } = (saved && (await readBaseline(saved, context.clock.nowMs()))) ?? {}
  if (digest !== undefined && digest === source.storedDigest) {
    return { parent: '', name: '_data', digest }
  }

  const place = {
    ...source.place,
    path,
    realPath: path,
    kind: 'plain',
    excluded: [],
    mounts: [],
  } as const
  const atRest = {
    whileQuiet: (_: unknown, step: QuietStep) => step(context.signal),
    isForAll: false,
  }
  try {
    const parent = await createScratch(context, source.volume.name, 'staged')
    await makeCopies([new BackupCopy(place, parent, '')], atRest, context)
    return { parent, name: '_data', digest }
  } finally {
    await requireData()
  }
}

async function hasFiles(folder: string, { signal }: BackupContext): Promise<boolean> {
  const args = [`${folder}/`, '!', '-type', 'd', '-print', '-quit']
  return (await queryTree('find', args, folder, signal)) !== ''
}

/** Returns the way in which the method of a run keeps the tasks from the data. */
function quietingOf(sources: readonly VolumeSource[], context: BackupContext): BackupQuieting {
  const isStopping = sources.some((source) => methodOf(source) === 'stop')
  if (isStopping && sources.every(({ item }) => item.Mount !== undefined)) {
    throw backupFault('the method stop needs a kept volume', dataRemedies.pauseOrDump)
  }
  return {
    // A node cannot tell whether the data on another has changed, and their pauses must overlap.
    isForAll: isStopping || sources.some(({ item }) => item.Run.Instant || !item.Run.Shared),
    isPause: !isStopping,
    whileQuiet: (places, step) =>
      isStopping
        ? whileStopped(sources, step, context)
        : whilePaused(places, step, { ...context, engine: requireEngine(context) }),
  }
}

/**
 * Copies the sources as they are at one instant, and returns their data by the names of their repositories.
 *
 * @param isKept - Whether the next run is to build on a source's copy.
 */
async function stageCopies(
  sources: readonly VolumeSource[],
  isKept: (source: VolumeSource) => boolean,
  context: BackupContext,
): Promise<[string, StagedData | Error][]> {
  if (sources.length === 0) return []
  const instant = sources[0]?.item.Run.Instant
  if (instant?.AtMs !== undefined) {
    throw interruption('the other nodes of the run have made their copies')
  }
  const quieting = quietingOf(sources, context)

  const dataRoot = await requireEngine(context).volumes.dataRoot()
  const copies = new Map<BackupCopy, VolumeSource>()
  const wanted = new Set<BackupCopy>()
  context.scope.defer(() => context.copies.release([...copies.keys()], (it) => wanted.has(it)))
  for (const source of sources) {
    const { place, volume, storedDigest } = source
    const copy = new BackupCopy(
      place,
      copyRoot(dataRoot, volume.name),
      `${volume.id} ${volume.epoch}`,
    )
    copies.set(copy, source)
    await context.copies.resume(copy, storedDigest)
  }

  const unpaused = await findUnpausedWriters(sources, context)
  const awaitInstant = instant && context.awaitInstant
  const failures = await makeCopies([...copies.keys()], quieting, context, awaitInstant)
  for (const [copy, source] of copies) if (isKept(source) && !failures.has(copy)) wanted.add(copy)

  return [...copies].map(([copy, source]) => [
    source.item.Name,
    failures.get(copy) ?? {
      parent: copy.root,
      name: '_data',
      isBuiltOn: copy.isBuiltOn,
      digest: copy.baseline?.digest,
      unpaused: unpaused.get(source) ?? [],
    },
  ])
}

/** Names the containers that write to each source and are no tasks of this node, such as those of Compose. */
async function findUnpausedWriters(
  sources: readonly VolumeSource[],
  context: BackupContext,
): Promise<Map<VolumeSource, string[]>> {
  const namesFor = async (some: readonly VolumeSource[]): Promise<string[]> => {
    const users = await usersOfPlaces(
      requireEngine(context).volumes,
      some.map(({ place }) => place),
    )
    return users.flatMap(({ name, isWriter, isOwnTask }) => (isWriter && !isOwnTask ? name : []))
  }

  const found = new Map<VolumeSource, string[]>()
  if ((await namesFor(sources)).length === 0) return found
  for (const source of sources) found.set(source, await namesFor([source]))
  return found
}

async function whileStopped(
  sources: readonly VolumeSource[],
  finish: QuietStep,
  context: BackupContext,
): Promise<void> {
  const engine = requireEngine(context)
  const writersIn = (some: readonly VolumeSource[]) =>
    writersOf(
      some.map(({ place }) => place),
      { engine },
    )

  using scope = new DisposableStack()
  const kept = sources.filter(({ item }) => item.Mount === undefined)
  scope.use(context.requestStop(kept.map(({ item }) => item)))
  const isStopped = async (): Promise<true | undefined> => {
    const volumes = kept.map(({ volume }) => volumeById(context.catalog(), volume.id))
    if (!volumes.every((volume) => volume !== undefined && isHeld(volume))) return undefined
    return (await writersIn(kept)).length === 0 || undefined
  }
  await poll(context, maxStopWaitMs, 'the tasks of the volume did not stop', isStopped)

  using limit = stepDeadline(context, maxStopWaitMs, 'the copy of the stopped volume')
  await finish(limit.signal)
  if (!(await isStopped())) throw backupFault('a task was started during the copy')
  const [writer] = kept.length < sources.length ? await writersIn(sources) : []
  if (writer) {
    throw backupFault(
      `${writer.name} has no kept volume, so it was not stopped`,
      dataRemedies.pause,
    )
  }
}
