// Judges from the latest requests of a service or a route whether its clients are served.
import type { ServingState } from './stats-api.ts'

/**
 * How many requests have ended in each step of the last 5 minutes, oldest first. A list of only zeros
 * may be empty. Field names are wire names.
 */
export interface OutcomeTrend {
  readonly Ended: readonly number[]
  readonly Errors: readonly number[]
  readonly Unanswered: readonly number[]
}

/**
 * How many of the latest requests are judged. A fixed time would be too short for a quiet site, which
 * would look healthy between two visitors, and too long for a busy site that has recovered.
 */
const sampleSize = 20
/** The share of errors from which a site fails. Below a half, because a redirect may precede each error. */
const failingShare = 1 / 3
const degradedShare = 0.05
/** The fewest errors, or clients that left, that count as a pattern. */
const minRepeats = 3
/** A lasting failure has errors over at least this time, the latest of them within `maxErrorAgeMs`. */
const minFailureSpanMs = 60_000
export const maxErrorAgeMs = 90_000

/** Returns how the latest requests have ended, or null if there is none to judge by. */
export function servingStateOf({ Ended, Errors, Unanswered }: OutcomeTrend): ServingState | null {
  let sampled = 0
  let errors = 0
  let unanswered = 0
  for (let step = Math.max(Ended.length, Errors.length) - 1; step >= 0; step--) {
    // A response that breaks off is an error later than its status was counted.
    const ended = Math.max(Ended[step] ?? 0, Errors[step] ?? 0)
    if (ended === 0) continue
    const weight = Math.min(1, (sampleSize - sampled) / ended)
    sampled += weight * ended
    errors += weight * (Errors[step] ?? 0)
    unanswered += weight * (Unanswered[step] ?? 0)
    if (weight < 1) break
  }

  if (sampled === 0) return null
  if (errors / sampled >= failingShare) return 'failing'
  if (Math.round(unanswered) >= minRepeats && unanswered > sampled / 2) return 'unanswered'
  // Nobody was served. A single client may have left for reasons of its own.
  if (unanswered >= sampled) return Math.round(unanswered) > 1 ? 'unanswered' : null
  return errors / sampled > degradedShare ? 'degraded' : 'served'
}

/** Whether requests have kept failing for a minute, and still do. A single burst of errors has not. */
export function keepsFailing(trend: OutcomeTrend, stepMs: number): boolean {
  const { Errors } = trend
  const first = Errors.findIndex((count) => count > 0)
  const last = Errors.findLastIndex((count) => count > 0)
  const isLasting = (last - first) * stepMs >= minFailureSpanMs
  const isCurrent = (Errors.length - last) * stepMs <= maxErrorAgeMs
  const isRepeated = Math.round(Errors.reduce((sum, count) => sum + count, 0)) >= minRepeats
  return isLasting && isCurrent && isRepeated && servingStateOf(trend) === 'failing'
}
