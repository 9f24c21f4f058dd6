// What the charts of CPU and memory show of a day.
import { nameOfUser, type DailyUsage, type UsageStats } from '#model/stats/stats-api.ts'

/** The fewest steps that a chart shows, so that the first sample has an axis. */
const minShownSteps = 6
/** Enough colours for two charts whose largest users all differ. */
const userColors = ['--teal', '--violet', '--warn', '--good', '--muted', '--bad']

type Peaks = readonly (number | null)[]

/** The line of a service or another user of a machine. `color` is a custom property. */
export interface UsageLine {
  readonly label: string
  readonly color: string
  readonly values: Peaks
}

/** Counts the steps from the first sample to now. It is 0 without a sample. */
export function countRecordedSteps({ MemoryBytes: { Total } }: DailyUsage): number {
  const first = Total.findIndex((peak) => peak !== null)
  return first === -1 ? 0 : Total.length - first
}

/** Returns the lines of one figure since the first sample. A user has the same colour for both figures. */
export function usageLinesOf(
  usage: DailyUsage,
  figure: keyof UsageStats,
): { total: Peaks; users: UsageLine[] } {
  const { Total, Largest } = usage[figure]
  const shown = (peaks: Peaks): Peaks =>
    peaks.slice(-Math.max(countRecordedSteps(usage), minShownSteps))
  const names = [...usage.Cpus.Largest, ...usage.MemoryBytes.Largest].map(nameOfUser)
  const byColor = [...new Set(names)].sort()

  const users = Largest.map((user) => ({
    label: nameOfUser(user),
    color: userColors[byColor.indexOf(nameOfUser(user))] ?? '--text',
    // A line is at 0 while its user did not run, so that a short build shows as a spike.
    values: shown(Total.map((total, step) => user.Peaks[step] ?? (total === null ? null : 0))),
  }))
  return { total: shown(Total), users }
}

/** Returns the times of the last `count` steps. A peak stands at the end of its step, so never before its sample. */
export function stepTimesOf({ AtMs, StepSeconds }: DailyUsage, count: number): number[] {
  const stepMs = StepSeconds * 1000
  const endMs = (Math.floor(AtMs / stepMs) + 1) * stepMs
  return Array.from({ length: count }, (_, at) => Math.min(endMs - (count - 1 - at) * stepMs, AtMs))
}

/** Returns since when the charts have samples: the start of their first step, or of the history if that is later. */
export function recordedSinceMs(usage: DailyUsage): number {
  const [firstStepMs = usage.AtMs] = stepTimesOf(usage, countRecordedSteps(usage) + 1)
  return Math.max(firstStepMs, usage.AtMs - (usage.RecordedSeconds ?? Infinity) * 1000)
}

/** Lists the nodes whose history begins later than the charts do, so that earlier totals may be too low. */
export function listLateNodes(usage: DailyUsage): NonNullable<DailyUsage['Partial']> {
  const shownSeconds = (countRecordedSteps(usage) - 1) * usage.StepSeconds
  // A node that is late by less than a step lacks no whole step.
  const isLate = (seconds: number): boolean => seconds + usage.StepSeconds < shownSeconds
  return usage.Partial?.filter(({ RecordedSeconds }) => isLate(RecordedSeconds)) ?? []
}

/** Returns the highest value, or null if none is known. */
export function peakOf(values: Peaks): number | null {
  const known = values.filter((value) => value !== null)
  return known.length === 0 ? null : Math.max(...known)
}
