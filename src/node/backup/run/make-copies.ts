// Fills the copies of a run with the steps of a restore point, and checks the room for them.
import { sleep } from '#mesh/base/clock.ts'
import { toNodeError } from '#model/node-errors.ts'
import { dataRemedies } from '#model/remedies.ts'
import { watchClock } from '../../copy/changed-files.ts'
import {
  catchUp,
  findStaleCopies,
  finishCopies,
  neededBytesOf,
} from '../../data/consistent-copy.ts'
import type { CopyContext, Quieting } from '../../data/consistent-copy.ts'
import type { BackupCopy } from './backup-copies.ts'
import { diskOf, requireSpace, type BackupContext } from './run-context.ts'

/** Pause between two updates of copies that wait for the other nodes of their run. */
const refreshMs = 15_000

/** How often the tasks of a run are paused together. */
const maxAttempts = 3

/** How a backup keeps the writers from the data. */
export interface BackupQuieting extends Quieting {
  /** They are paused, which may be repeated. */
  readonly isPause?: boolean
}

/**
 * Makes copies that are exact at one instant.
 *
 * @param awaitInstant - Resolves when the other nodes of the run finish their copies.
 * @returns The errors of the copies that were left out, because their tasks cannot be paused for long enough.
 * @throws MeshError if the disk has no room, or as `finishCopies` if no copy is left.
 */
export async function makeCopies(
  copies: readonly BackupCopy[],
  quieting: BackupQuieting,
  context: BackupContext,
  awaitInstant?: () => Promise<void>,
): Promise<Map<BackupCopy, Error>> {
  using clockWatch = watchClock(context.clock)
  const copying = { ...context, clockWatch }

  // A copy without files must not be filled in the pause, so its place is scanned again after the others were copied.
  for (let rest = copies; rest.length > 0 && (await update(rest, copying));) {
    rest = rest.filter(({ isEmpty }) => isEmpty)
  }

  if (awaitInstant !== undefined) {
    const instant = awaitInstant().then(() => true)
    // Its rejection is handled in the race.
    instant.catch(() => {})
    while (!(await Promise.race([instant, sleep(context.clock, refreshMs, context.signal)]))) {
      await update(copies, copying)
    }
  }
  return finishWhatCan(copies, quieting, copying)
}

/** Finishes the copies at one instant. After a failure it leaves out those that cause it, and tries the rest. */
async function finishWhatCan(
  copies: readonly BackupCopy[],
  quieting: BackupQuieting,
  context: BackupContext & CopyContext,
): Promise<Map<BackupCopy, Error>> {
  const failures = new Map<BackupCopy, Error>()
  for (let rest = copies, attempt = 1; ; attempt++) {
    try {
      await finishCopies(rest, quieting, context)
      return failures
    } catch (error) {
      const mayRetry = quieting.isPause && rest.length > 1 && attempt < maxAttempts
      if (!mayRetry || context.signal.aborted) throw error
      const causes = await findCauses(rest, error as Error, quieting, context)
      if (causes.size === 0 || causes.size === rest.length) throw error

      for (const [copy, cause] of causes) failures.set(copy, cause)
      rest = rest.filter((it) => !causes.has(it))
      await update(rest, context)
    }
  }
}

/**
 * Finds the copies that have failed a common pause. If that has lasted too long, it is the one with the most left
 * to copy, whose tasks must not wait so long again. Otherwise they are those that fail alone too.
 */
async function findCauses(
  copies: readonly BackupCopy[],
  error: Error,
  quieting: Quieting,
  context: CopyContext,
): Promise<Map<BackupCopy, Error>> {
  const causes = new Map<BackupCopy, Error>()
  if (toNodeError(error).remedy?.code === dataRemedies.avoidPause.code) {
    const stale = await findStaleCopies(copies, context)
    const [largest] = stale.toSorted((left, right) => neededBytesOf(right) - neededBytesOf(left))
    return largest ? causes.set(largest.copy, error) : causes
  }

  for (const copy of copies) {
    await finishCopies([copy], quieting, context).catch((cause: Error) => causes.set(copy, cause))
  }
  return causes
}

/** Brings copies up to date while their tasks run. Returns whether any had to change. */
async function update(
  copies: readonly BackupCopy[],
  context: BackupContext & CopyContext,
): Promise<boolean> {
  const stale = await findStaleCopies(copies, context)
  const [first] = stale
  if (first === undefined) return false

  for (const { copy } of stale) copy.requireFiles()
  const bytes = stale.reduce((sum, it) => sum + neededBytesOf(it), 0)
  const disk = await diskOf(first.copy.place, context)
  await requireSpace(disk, bytes, 'the copy', dataRemedies.freeSpaceOrDump)

  await catchUp(stale, context)
  return true
}
