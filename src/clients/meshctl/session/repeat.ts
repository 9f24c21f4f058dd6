// Lets a long command outlast a restart of a daemon, or the election of a new leader.
import { oneLine } from '#mesh/base/mesh-error.ts'
import { toCommandError } from './command-error.ts'
import type { Session } from './session.ts'

/** Runs a step until it ends without an interruption. The step must do only what is missing. */
export type Repeat = <T>(step: () => Promise<T>) => Promise<T>

interface RepeatOptions {
  /** How long steps may fail without a success or progress. All steps share this time. */
  readonly maxOutageMinutes: number
  readonly isInterruption: (error: unknown) => boolean
  /**
   * Returns a counter of the work done. A failed step that has changed it has made progress, which
   * restarts the time limit.
   */
  readonly progress?: () => number
}

const retryDelayMs = 2000

/**
 * Returns a function that retries the steps of one command through outages. It warns once for each
 * outage, and finally throws the step's error.
 */
export function createRepeat(
  { io }: Session,
  { maxOutageMinutes, isInterruption, progress = () => 0 }: RepeatOptions,
): Repeat {
  let deadlineMs: number | null = null
  return async (step) => {
    for (; ; await io.sleep(retryDelayMs)) {
      const before = progress()
      try {
        const result = await step()
        deadlineMs = null
        return result
      } catch (error) {
        if (progress() !== before) deadlineMs = null
        if (!isInterruption(error) || io.nowMs() >= (deadlineMs ?? Infinity)) throw error
        if (deadlineMs !== null) continue
        deadlineMs = io.nowMs() + maxOutageMinutes * 60_000
        const what = oneLine(toCommandError(error).text.what)
        io.err(`warning: ${what}; trying again for ${maxOutageMinutes} minutes\n`)
      }
    }
  }
}
