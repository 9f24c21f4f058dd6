// Leaves the choice to the operator if the run of a restore has a shrunken backup.
import { mergeShrunkenRuns, type ShrunkenRun } from '#model/backup/size-check.ts'
import { formatRfc3339 } from '#model/formats/rfc3339.ts'
import type { VolumeRestorePlan } from '#model/responses/recovery.ts'
import { atFlag } from '#model/volumes/stack-backups.ts'
import { describeRisk, refusalFor } from '../access/risk-texts.ts'
import { CommandError, exitCodes } from '../session/command-error.ts'

/** The risks of a restore that the operator has accepted. */
interface AcceptFlags {
  readonly accept?: readonly string[]
}

const id = 'backup:size'

const describeLoss = ({ AtMs, Losses }: ShrunkenRun): string =>
  `in the run of ${formatRfc3339(AtMs).replace(/\.\d+/, '')}, ${Losses.join(', and ')}`

/** Offers both runs. `word` turns an `--at` into the advice to use it. */
function offerRuns({ AtMs, EarlierAtMs }: ShrunkenRun, word: (flag: string) => string): string {
  const newest = `if that size is right, ${word(atFlag(AtMs))}`
  if (EarlierAtMs === undefined) return newest
  return `for the last run before that loss, ${word(atFlag(EarlierAtMs))}; ${newest}`
}

/**
 * Stops a restore whose run has a shrunken backup.
 *
 * @throws CommandError (conflict), unless the operator has accepted the risk.
 */
export function requireAcceptedSizes(
  plans: readonly { readonly ShrunkenRun?: ShrunkenRun }[],
  { accept }: AcceptFlags,
): void {
  const run = mergeShrunkenRuns(plans.flatMap((it) => it.ShrunkenRun ?? []))
  if (run === undefined || accept?.includes(id)) return
  const remedy = offerRuns(run, (flag) => `choose ${flag}`)
  throw refusalFor([{ id, text: describeLoss(run), remedy }])
}

/**
 * Returns the error that leaves one task of a failover waiting, or null if it may be restored. The tasks
 * of one stack get the same error.
 */
export function findUndecidedRun(
  { ShrunkenRun: run, RestoreCommand }: VolumeRestorePlan,
  { accept }: AcceptFlags = {},
): CommandError | null {
  if (run === undefined || accept?.includes(id)) return null
  return new CommandError(exitCodes.conflict, {
    what: describeRisk({ id, text: describeLoss(run) }),
    hint: offerRuns(run, (flag) => `run \`${RestoreCommand} ${flag}\``),
  })
}
