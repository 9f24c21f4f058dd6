// Makes this node's copies of a restore point: first while the tasks run, and then exact.
import { sleep } from '#mesh/base/clock.ts'
import { humanBytes } from '#model/formats/units.ts'
import { toNodeError } from '#model/node-errors.ts'
import type { RestorePointRecord } from '#model/observed.ts'
import { dataRemedies } from '#model/remedies.ts'
import { homesOf, maxCopiedBytes } from '#model/volumes/restore-point.ts'
import type { CopiedVolume, RestorePoint } from '#model/volumes/restore-point.ts'
import { usableBytes } from '../copy/programs.ts'
import { checkProgram } from '../copy/versions.ts'
import {
  catchUp,
  findStaleCopies,
  finishCopies,
  forAll,
  neededBytesOf,
} from '../data/consistent-copy.ts'
import type { CopyContext, Quieting } from '../data/consistent-copy.ts'
import { whilePaused } from '../data/pause.ts'
import { openingConcurrency, requireTaskView, type Place } from '../data/place.ts'
import { PointCopy } from '../data/saved-copies.ts'
import { retainedIdsOf, openCopiedVolume, type StepContext } from './step-context.ts'

/** What the making of a restore point uses. */
export type MakingContext = StepContext & CopyContext

/** How long a copy is built on. After that all is copied afresh, so that a missed change cannot stay for ever. */
const maxBaseAgeMs = 7 * 86_400_000

/** The size up to which a changed volume is copied afresh. Links to its earlier copy would need a launcher. */
const tiny = { bytes: 1024 ** 2, entries: 100 }

/** Pause between two updates of copies that wait for the deploy, as during a long pull. */
const refreshMs = 15_000

function openCopy(place: Place, { Id }: RestorePoint, context: StepContext): Promise<PointCopy> {
  const retainedIds = retainedIdsOf(context.catalog()).difference(new Set([Id]))
  return PointCopy.open(place, { retainedIds, nowMs: context.clock.nowMs() })
}

/**
 * Copies the volumes while their tasks run, and keeps the last changes few until the phase ends.
 *
 * @param onCopied - Gets the result of the first copies.
 * @throws For any other failure. It is one of the whole restore point.
 */
export async function copyWhileRunning(
  point: RestorePoint,
  volumes: readonly CopiedVolume[],
  context: MakingContext,
  onCopied: (
    result: Required<Pick<RestorePointRecord, 'refused' | 'withoutRoom' | 'bytes'>>,
  ) => void,
): Promise<void> {
  const { engine, clock, signal } = context
  const refused: Record<string, string> = {}
  const ids = new Map<PointCopy, string>()
  const lacking = await findLackOfRsync()
  await forAll(
    volumes,
    async (volume) => {
      if (lacking !== null) return (refused[volume.ID] = lacking)
      const place = await openCopiedVolume(volume, context).catch(unlessOnlyLabelHelps)
      if (typeof place === 'string') return (refused[volume.ID] = place)
      if (place.isOwnDevice) return (refused[volume.ID] = 'it is a device of its own')

      // The next task of a replaced file gets the node's, and a deploy is a way to start that task.
      if (place.kind !== 'file') await requireTaskView(engine.volumes, place)
      const copy = await openCopy(place, point, context)
      if (clock.nowMs() - (copy.baseline?.freshAtMs ?? 0) > maxBaseAgeMs) copy.baseline = null
      return ids.set(copy, volume.ID)
    },
    openingConcurrency,
  )

  const stale = await findStaleCopies([...ids.keys()], context, { maxBytes: maxCopiedBytes })
  for (const { copy, scan } of stale) {
    if (scan.bytes <= tiny.bytes && scan.entries <= tiny.entries) copy.baseline = null
  }

  // The smallest come first, so that a lack of room leaves out few.
  const withoutRoom: string[] = []
  let plannedBytes = 0
  for (const it of stale.toSorted((left, right) => neededBytesOf(left) - neededBytesOf(right))) {
    const id = ids.get(it.copy) ?? ''
    const bytes = neededBytesOf(it)
    if (it.scan.bytes > maxCopiedBytes) {
      refused[id] = `it has more than the limit of ${maxCopiedBytes / 1024 ** 3} GiB`
    } else if (plannedBytes + bytes > (await usableBytes(it.copy.place.paths.directory))) {
      refused[id] = `the disk has no room for ${humanBytes(bytes)} more`
      withoutRoom.push(id)
    } else plannedBytes += bytes
  }

  const fits = (copy: PointCopy): boolean => refused[ids.get(copy) ?? ''] === undefined
  await catchUp(
    stale.filter(({ copy }) => fits(copy)),
    context,
  )
  const copies = [...ids.keys()].filter(fits)
  const bytes = Math.ceil(copies.reduce((sum, copy) => sum + copy.scannedBytes, 0))
  onCopied({ refused, withoutRoom, bytes })

  for (
    await sleep(clock, refreshMs, signal);
    !signal.aborted;
    await sleep(clock, refreshMs, signal)
  ) {
    // The final copy meets a lasting failure again, and reports it.
    await findStaleCopies(copies, context)
      .then((found) => catchUp(found, context))
      .catch(() => {})
  }
}

/** Says that rsync is missing or too old, if it is. Such a node lacks restore points, but must take deploys. */
async function findLackOfRsync(): Promise<string | null> {
  const found = await checkProgram('rsync')
  if (!('problem' in found)) return null
  const { text, remedy } = found.problem
  return remedy?.code === 'install' || remedy?.code === 'upgrade' ? text : null
}

/** Returns the text of a failure whose remedy is to exclude the volume, and throws any other. */
function unlessOnlyLabelHelps(error: unknown): string {
  const { text, remedy } = toNodeError(error)
  if (remedy?.code !== dataRemedies.exclude.code) throw error
  return text
}

/**
 * Makes the copies exact at one instant, and gives them to the restore point once they are flushed.
 *
 * @throws MeshError `volume/copy-failed`, also if that needs more than one pause may take.
 */
export async function finishRestorePoint(
  point: RestorePoint,
  volumes: readonly CopiedVolume[],
  context: MakingContext,
): Promise<void> {
  const copies: PointCopy[] = []
  await forAll(
    volumes,
    async (volume) =>
      copies.push(await openCopy(await openCopiedVolume(volume, context), point, context)),
    openingConcurrency,
  )

  const quieting: Quieting = {
    whileQuiet: (places, step) => whilePaused(places, step, context),
    // A node cannot tell whether the data on another has changed, and their pauses must overlap.
    isForAll: homesOf(point).length > 1,
  }
  await finishCopies(copies, quieting, context)
  await forAll(copies, (copy) => copy.markFinished(point.Id))
}
