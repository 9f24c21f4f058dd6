// Copies several places as they are at one instant: first while their tasks run, and then the last changes
// while nothing writes. A place that has not changed costs only its share of one `find`.
import pMap from 'p-map'
import type { Clock } from '#mesh/base/clock.ts'
import {
  beginBaseline,
  createListFolder,
  TreeScan,
  type ClockWatch,
} from '../copy/changed-files.ts'
import { runCommands, type CopyCommand } from '../copy/commands.ts'
import { syncFileSystems } from '../copy/programs.ts'
import { requireRsync } from '../copy/rsync.ts'
import { walkTrees } from '../copy/tree-walk.ts'
import type { PlaceBaseline, FolderCopy } from './folder-copy.ts'
import type { QuietStep } from './pause.ts'
import { fileSystemsOf, type Place } from './place.ts'

/** What the steps of a copy use. */
export interface CopyContext {
  readonly clock: Clock
  /** It must last from the first step to the last. */
  readonly clockWatch: Pick<ClockWatch, 'wasClockSet'>
  readonly signal: AbortSignal
}

/** A copy that lacks something of its place. */
export interface StaleCopy<Copy extends FolderCopy = FolderCopy> {
  readonly copy: Copy
  readonly scan: TreeScan
  /** The `sinceMs` of the baseline that a copy of these changes gets. */
  readonly sinceMs: number
}

/** How the writers are kept from the data while the copies are finished. */
export interface Quieting {
  /** Runs a step while nothing writes to the places. */
  readonly whileQuiet: (places: readonly Place[], step: QuietStep) => Promise<void>
  /** The writers of unchanged places are quieted too. */
  readonly isForAll: boolean
}

/** A round of this length leaves so few changes that another gains nothing. */
const shortRoundMs = 1000
const maxRounds = 4

/** The size up to which a place is copied faster than a launcher starts. */
const small = { bytes: 8 * 1024 ** 2, entries: 500 }

/** The size of changes from which their copy takes much longer than the start of a launcher. */
const minOwnLauncherBytes = 128 * 1024 ** 2

/** Whether a place is clearly as it was when its copy equalled it. */
export const isUnchanged = (scan: TreeScan, baseline: PlaceBaseline | null): boolean =>
  baseline?.digest === scan.digest && scan.newestMs < baseline.sinceMs

/** The space that it takes to bring a copy up to date. */
export const neededBytesOf = ({ copy, scan }: StaleCopy): number =>
  copy.baseline === null ? scan.bytes : scan.changedBytes

interface ScanOptions {
  /** False if nothing writes. */
  readonly isLive?: boolean
  /** The scan of a place ends once it has found more. A media library must not hold up a deploy. */
  readonly maxBytes?: number
}

/**
 * Finds the copies whose places have changed.
 *
 * @throws MeshError `volume/copy-failed`, or the reason of `signal`.
 */
export async function findStaleCopies<Copy extends FolderCopy>(
  copies: readonly Copy[],
  { clock, clockWatch, signal }: CopyContext,
  { isLive = true, maxBytes = Infinity }: ScanOptions = {},
): Promise<StaleCopy<Copy>[]> {
  const stale: StaleCopy<Copy>[] = []
  for (let rest = copies; rest.length > 0;) {
    const all = await pMap(rest, async (copy) => {
      const { place, baseline } = copy
      const trusted =
        baseline && clockWatch.wasClockSet() ? { ...baseline, sinceMs: -Infinity } : baseline
      const scan = new TreeScan({ root: place.realPath, excluded: place.excluded }, trusted)
      // Before the scan, because a journal that goes away changes its file.
      const hasJournals = place.kind === 'file' && (await place.journals?.exist()) === true
      return {
        copy,
        scan,
        trusted,
        hasJournals,
        sinceMs: await beginBaseline(fileSystemsOf(place), clock),
      }
    })

    const limit = new AbortController()
    const options = { signal: AbortSignal.any([signal, limit.signal]), isLive }
    const scans = all.map(({ scan }) => scan)
    await walkTrees(scans, options, (entry, scan) => {
      if (!limit.signal.aborted) scan.add(entry)
      if (scan.bytes > maxBytes) limit.abort()
    }).catch((error: unknown) => {
      if (error !== limit.signal.reason) throw error
    })

    // After the limit, the other places are scanned again.
    const ended = limit.signal.aborted ? all.filter(({ scan }) => scan.bytes > maxBytes) : all
    for (const { copy, scan } of ended) copy.scannedBytes = scan.bytes
    stale.push(...ended.filter((it) => it.hasJournals || !isUnchanged(it.scan, it.trusted)))
    rest = all.filter((it) => !ended.includes(it)).map(({ copy }) => copy)
  }
  return stale
}

/**
 * Brings copies up to date while their tasks run, in further rounds for as long as that gains time.
 *
 * @throws MeshError `volume/copy-failed`, also without rsync; or the reason of `signal`.
 */
export async function catchUp(found: readonly StaleCopy[], context: CopyContext): Promise<void> {
  const { clock } = context
  let earlierMs = Infinity
  for (let stale = found, round = 1; stale.length > 0; round++) {
    const startedMs = clock.monotonicMs()
    await copyLive(stale, context)
    const roundMs = clock.monotonicMs() - startedMs
    if (roundMs < shortRoundMs || roundMs > earlierMs / 2 || round === maxRounds) return

    earlierMs = roundMs
    stale = (await findStaleCopies(copiesOf(stale), context)).filter(isWorthRound)
  }
}

/** Whether a further round would take much out of the pause. It cannot take a large file that is being written. */
function isWorthRound({ scan, sinceMs }: StaleCopy): boolean {
  const busy = [...scan.largeFiles.values()].filter(({ ctimeMs }) => ctimeMs >= sinceMs)
  return scan.changedBytes - busy.reduce((sum, { bytes }) => sum + bytes, 0) > small.bytes
}

const copiesOf = (stale: readonly StaleCopy[]): FolderCopy[] => stale.map(({ copy }) => copy)

/** Runs one round while tasks write. */
async function copyLive(stale: readonly StaleCopy[], context: CopyContext): Promise<void> {
  const { clock, clockWatch, signal } = context
  await requireRsync()
  await beginChanges(copiesOf(stale), signal)
  await syncFileSystems(
    stale.flatMap(({ copy }) => fileSystemsOf(copy.place)),
    signal,
  )

  const exact = new Set(await seedIdleCopies(stale, context))
  const others = stale.filter((it) => !exact.has(it))
  await forAll(others, async (it) => {
    if (await runCopies([it], signal, true)) exact.add(it)
  })

  await flush(copiesOf(stale), signal)
  await forAll(stale, (it) =>
    it.copy.endChange({
      sinceMs: clockWatch.wasClockSet() ? -Infinity : it.sinceMs,
      directories: it.scan.directories,
      digest: exact.has(it) ? it.scan.digest : undefined,
      freshAtMs: it.copy.baseline?.freshAtMs ?? clock.nowMs(),
    }),
  )
}

/**
 * Makes the first copies of small, idle places from one launcher, and returns those. A task could lead that
 * launcher's programs into another of the places by a link, so the copies count only if no place has changed.
 */
async function seedIdleCopies(
  stale: readonly StaleCopy[],
  { signal }: CopyContext,
): Promise<StaleCopy[]> {
  const idle = stale.filter(({ copy, scan, sinceMs }) => {
    const isSmall = scan.bytes <= small.bytes && scan.entries <= small.entries
    return copy.baseline === null && isSmall && scan.newestMs < sinceMs
  })
  if (idle.length <= 2) return []

  const isClean = await runCopies(idle, signal, true)
  const later = idle.map(({ scan }) => new TreeScan(scan, null))
  await walkTrees(later, { signal, isLive: true }, (entry, scan) => scan.add(entry))
  if (isClean && idle.every(({ scan }, at) => scan.digest === later[at]?.digest)) return idle

  await beginChanges(copiesOf(idle), signal)
  return []
}

/**
 * Makes the copies exact at one instant, and flushes those that are durable.
 *
 * Only the writers of the places that have changed are quieted. Another place was at rest in that instant if
 * it is still unchanged afterwards. If one is not, the step is repeated for all.
 *
 * @throws As `catchUp` and `whileQuiet`.
 */
export async function finishCopies(
  copies: readonly FolderCopy[],
  { whileQuiet, isForAll }: Quieting,
  context: CopyContext,
): Promise<void> {
  const { signal } = context
  const lost = copies.filter(({ baseline }) => baseline === null)
  await catchUp(await findStaleCopies(lost, context), context)

  const changed = new Map<FolderCopy, PlaceBaseline>()
  const finish = (some: readonly FolderCopy[]): Promise<void> =>
    whileQuiet(
      some.map(({ place }) => place),
      async (limit) => {
        const stale = await findStaleCopies(some, { ...context, signal: limit }, { isLive: false })
        await beginChanges(copiesOf(stale), limit)
        for (const it of stale) changed.set(it.copy, narrowBaseline(it, context))
        // A copy with much to do gets a launcher of its own, so that it runs beside the others.
        const groups = Map.groupBy(stale, (it) => it.scan.changedBytes > minOwnLauncherBytes && it)
        await forAll([...groups.values()], (group) => runCopies(group, limit, false))
        await forAll(copiesOf(stale), (copy) => copy.addJournals())
      },
    )

  const busy = isForAll ? copies : copiesOf(await findStaleCopies(copies, context))
  if (busy.length === 0) return
  if (!isForAll) await beginChanges(busy, signal)
  await finish(busy)

  const idle = copies.filter((copy) => !busy.includes(copy))
  if ((await findStaleCopies(idle, context)).length > 0) await finish(copies)

  await flush([...changed.keys()], signal)
  await forAll([...changed], ([copy, baseline]) => copy.endChange(baseline))
}

/**
 * Takes out of a copy's baseline what a last pass makes untrue, and returns the rest. A later time would need
 * a flush of the place, for which no task should wait.
 */
function narrowBaseline({ copy, scan }: StaleCopy, { clockWatch }: CopyContext): PlaceBaseline {
  const { sinceMs = -Infinity, directories = new Set(), freshAtMs = 0 } = copy.baseline ?? {}
  copy.baseline = {
    sinceMs: clockWatch.wasClockSet() ? -Infinity : sinceMs,
    directories: scan.directories.intersection(directories),
    freshAtMs,
  }
  return copy.baseline
}

async function beginChanges(copies: readonly FolderCopy[], signal: AbortSignal): Promise<void> {
  const commands = new Map<FolderCopy, CopyCommand[]>()
  await forAll(copies, async (copy) => commands.set(copy, await copy.beginChange(signal)))
  await runCommands([...commands.values()].flat(), { signal })
}

/** Copies the changes from one launcher, and returns whether no program has met an error. */
async function runCopies(
  stale: readonly StaleCopy[],
  signal: AbortSignal,
  isLive: boolean,
): Promise<boolean> {
  await using lists = await createListFolder()
  const commands = await pMap(stale, (it) => it.copy.commandsFor(it, lists, isLive))
  return await runCommands(commands.flat(), { signal })
}

function flush(copies: readonly FolderCopy[], signal: AbortSignal): Promise<void> {
  const folders = copies.flatMap(({ isDurable, folder }) => (isDurable ? folder : []))
  return syncFileSystems(folders, signal)
}

/** Runs a step for each item. After a failure it waits for the others, so that nothing writes later. */
export async function forAll<Item>(
  items: readonly Item[],
  step: (item: Item) => Promise<unknown>,
  concurrency = 4,
): Promise<void> {
  await pMap(items, step, { concurrency, stopOnError: false }).catch(
    ({ errors }: AggregateError) => {
      throw errors[0]
    },
  )
}
