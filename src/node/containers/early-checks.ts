// When the health check of a starting task runs ahead of its schedule. The first regular check comes only
// after one interval, 30 s by default, and clients would wait that long for a task that is ready at once.
//
// Early checks come in addition to the regular checks, and only a success counts. A start period with a
// short start interval would do the same, but it would also move the time at which a task is unhealthy.
import type { Healthcheck } from '#model/container-spec.ts'

const minPauseMs = 250
/** Docker's default start interval. */
const maxPauseMs = 5000
/** The pause as a share of the task's age, so that the checks do not slow down a long start. */
const pauseShare = 0.1
/** How long early checks go on, unless the start period is longer. */
const maxDurationMs = 600_000

/**
 * Returns the pause before the next early check of a task that is not healthy yet, or null if the
 * early checks have ended. A check that sets a start interval gets that interval.
 *
 * @param ageMs - The time since the container has started.
 */
export function earlyCheckPauseMs(check: Healthcheck, ageMs: number): number | null {
  const { StartPeriod = 0, StartInterval } = check
  if (ageMs >= Math.max(maxDurationMs, StartPeriod / 1e6)) return null
  if (StartInterval && ageMs < StartPeriod / 1e6) return StartInterval / 1e6
  return Math.min(Math.max(minPauseMs, ageMs * pauseShare), maxPauseMs)
}
