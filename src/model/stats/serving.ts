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
/**
 * Clients keep leaving if most of them have left in each of `minLeavingPeriods` periods in a row. A
 * period is as long as a usual long poll, so it includes the polls that are answered.
 */
const leavingPeriodMs = 30_000
const minLeavingPeriods = 3
/** Fewer clients may be one person who reloads a page that holds a long poll. */
const minLeavingClients = 10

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
  const isRepeated = Math.round(sumOf(Errors)) >= minRepeats
  return isLasting && isCurrent(Errors, stepMs) && isRepeated && servingStateOf(trend) === 'failing'
}

/**
 * Whether most clients have left without a response for a minute, and still do. Many clients that leave
 * at one moment have not, as when a network with open long polls goes offline.
 */
export function keepsLosingClients(trend: OutcomeTrend, stepMs: number): boolean {
  const { Ended, Unanswered } = trend
  if (!isCurrent(Unanswered, stepMs) || servingStateOf(trend) !== 'unanswered') return false

  const stepsPerPeriod = leavingPeriodMs / stepMs
  const lastStep = Unanswered.findLastIndex((count) => count > 0)
  let periods = 0
  let clients = 0
  for (let to = lastStep + 1; to > 0; to -= stepsPerPeriod) {
    const from = Math.max(0, to - stepsPerPeriod)
    const ended = sumOf(Ended.slice(from, to))
    const left = sumOf(Unanswered.slice(from, to))
    if (ended === 0) continue
    if (left <= ended / 2) break
    periods += 1
    clients += left
  }
  return periods >= minLeavingPeriods && Math.round(clients) >= minLeavingClients
}

/** Whether the latest step with a count lies within `maxErrorAgeMs`. */
const isCurrent = (counts: readonly number[], stepMs: number): boolean =>
  counts.slice(-maxErrorAgeMs / stepMs).some((count) => count > 0)

const sumOf = (counts: readonly number[]): number => counts.reduce((sum, count) => sum + count, 0)
