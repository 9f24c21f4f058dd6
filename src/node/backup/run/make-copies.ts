// Fills the copies of a run with the steps of a restore point, and checks the room for them.
import { sleep } from '#mesh/base/clock.ts'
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

/**
 * Makes copies that are exact at one instant.
 *
 * @param awaitInstant - Resolves when the other nodes of the run finish their copies.
 * @throws MeshError if the disk has no room, or as `finishCopies`.
 */
export async function makeCopies(
  copies: readonly BackupCopy[],
  quieting: Quieting,
  context: BackupContext,
  awaitInstant?: () => Promise<void>,
): Promise<void> {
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
  await finishCopies(copies, quieting, copying)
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
