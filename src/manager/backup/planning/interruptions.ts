// When the leader repeats a run that was interrupted. Such a run says nothing about the data, so it has no outcome.
import { isInFuture } from '#mesh/base/clock.ts'
import type {
  BackupAction,
  BackupRepository,
  BackupRun,
  RunError,
} from '#model/backup/repository.ts'

/**
 * Most repeats of an interrupted run. Few, because each repeat of a backup may pause a task again.
 */
const maxRepeats = 3
/**
 * Step of the back-off between repeats of an interrupted run. The first repeat starts at once, and
 * each further repeat waits this much longer.
 */
const repeatStepMs = 15_000
/** How long a repeat waits for a node that is down. That is enough for a reboot. */
export const maxOutageMs = 600_000
/** After the last repeat of a trial restore, the next attempt waits this long. */
const restMs = 1_800_000

/** Counts an interruption of a run. */
export function withInterruption(
  body: BackupRepository,
  { ID: RunID, Action }: BackupRun,
  error: RunError,
  AtMs: number,
): BackupRepository {
  const Count = (body.Interruptions?.[Action]?.Count ?? 0) + 1
  const entry = { RunID, AtMs, Count, ...error }
  return { ...body, Interruptions: { ...body.Interruptions, [Action]: entry } }
}

/** Forgets the interruptions of an action. */
export function withoutInterruption(
  { Interruptions = {}, ...body }: BackupRepository,
  action: BackupRun['Action'],
): BackupRepository {
  const { [action]: _, ...others } = Interruptions
  return Object.keys(others).length === 0 ? body : { ...body, Interruptions: others }
}

/**
 * Whether the leader stops repeating an action.
 *
 * @param isBlocked - No run can start now.
 */
export function isAbandoned(
  { Interruptions }: BackupRepository,
  action: BackupAction,
  isBlocked: boolean,
  nowMs: number,
): boolean {
  const { Count = 0, AtMs = nowMs } = Interruptions?.[action] ?? {}
  return Count > maxRepeats || (isBlocked && Math.abs(nowMs - AtMs) > maxOutageMs)
}

/** Whether the next run of an action still waits, because the last run was interrupted. */
export function isBackingOff(body: BackupRepository, action: BackupAction, nowMs: number): boolean {
  const last = body.Interruptions?.[action]
  if (last === undefined || isInFuture(last.AtMs, nowMs)) return false
  if (last.Count > 0) return nowMs < last.AtMs + (last.Count - 1) * repeatStepMs
  return nowMs < last.AtMs + restMs && !body.Requested?.includes(action)
}
