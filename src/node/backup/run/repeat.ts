// Repeats a part of a run that was interrupted, so that the run keeps its copy and pauses no task again.
import { backoffMs } from '#mesh/base/backoff.ts'
import { sleep } from '#mesh/base/clock.ts'
import { describeFault, isFault } from '#mesh/base/mesh-error.ts'
import type { BackupContext } from './run-context.ts'

/** Whether an error says nothing about the data or the settings, and may end by itself. */
export const isInterruption = (error: unknown): boolean =>
  isFault(error, 'backup/interrupted') ||
  isFault(error, 'backup/locked') ||
  isFault(error, 'engine/unreachable')

interface RepeatOptions {
  /** How long attempts may fail without progress. The default suffices to clear the locks of a lost manager. */
  readonly patienceMs?: number
  /** Measures the progress. An attempt has made some if it raises this number. */
  readonly progress?: () => number
  /** Ends the attempts early by returning false. */
  readonly isWanted?: () => boolean
}

/**
 * Duration from which an attempt counts as progress. Every attempt that fails to connect ends
 * sooner.
 */
const workingMs = 300_000

/**
 * Calls `work` until it ends without an interruption.
 *
 * @throws The last error of `work`, or the reason of `signal`.
 */
export async function repeatInterrupted<T>(
  { clock, signal, log }: BackupContext,
  work: (isRepeat: boolean) => Promise<T>,
  { patienceMs = 120_000, progress = () => 0, isWanted = () => true }: RepeatOptions = {},
): Promise<T> {
  let deadlineMs = 0
  for (let attempt = 0; ; attempt++) {
    const startedAtMs = clock.monotonicMs()
    const before = progress()
    try {
      return await work(attempt > 0)
    } catch (error) {
      const nowMs = clock.monotonicMs()
      const hasProgressed = progress() > before || nowMs - startedAtMs > workingMs
      if (attempt === 0 || hasProgressed) deadlineMs = nowMs + patienceMs
      if (!isInterruption(error) || nowMs >= deadlineMs) throw error
      if (attempt === 0 || hasProgressed) {
        log.info({ reason: describeFault(error) }, 'repeating an interrupted part of a backup run')
      }
      await sleep(clock, backoffMs(attempt, 1000, 8000), signal)
      signal.throwIfAborted()
      if (!isWanted()) throw error
    }
  }
}
