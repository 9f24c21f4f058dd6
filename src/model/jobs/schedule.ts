// The `mesh.schedule` labels of a job, and the times that they select.
import { Cron } from 'croner'
import QuickLRU from 'quick-lru'
import { errorMessage } from '#mesh/base/mesh-error.ts'

/** When a job runs. */
export interface Schedule {
  /** A cron expression of five fields, or six with seconds first, or a name such as `@daily`. */
  readonly pattern: string
  /** An IANA name such as `Europe/Berlin`. */
  readonly timeZone: string
  /** What happens to a run that is due while another is running, as for Kubernetes' CronJob. */
  readonly concurrency: 'forbid' | 'replace' | 'allow'
  /** What happens to runs that were due while the cluster had no leader. */
  readonly missed: 'run' | 'skip'
}

/** The fields of a schedule that select its times. */
export type ScheduleTimes = Pick<Schedule, 'pattern' | 'timeZone'>

/** A schedule, or an invalid label and its error message. Both are null without such labels. */
export interface ParsedSchedule {
  readonly schedule: Schedule | null
  readonly problem: { readonly label: string; readonly text: string } | null
}

/** A run that starts later than this counts as missed. It is far longer than an election. */
export const missedAfterMs = 60_000

/** The label that holds the cron expression. */
export const scheduleLabel = 'mesh.schedule'
const timeZoneLabel = `${scheduleLabel}.timezone`
const concurrencyLabel = `${scheduleLabel}.concurrency`
const missedLabel = `${scheduleLabel}.missed`

/** All labels of a schedule, with their descriptions for the reference of labels. */
export const scheduleLabels: ReadonlyMap<string, string> = new Map([
  [scheduleLabel, 'When the job runs: five cron fields, six with seconds first, or @daily etc.'],
  [timeZoneLabel, 'A time zone such as Europe/Berlin. Default: UTC.'],
  [concurrencyLabel, 'If the last run is still active: forbid (default), replace or allow.'],
  [missedLabel, 'If a run was missed: run (default) or skip.'],
])

const concurrencyPolicies = ['forbid', 'replace', 'allow'] as const
const missedRules = ['run', 'skip'] as const

/** Reads the schedule from a service's labels. It never throws. */
export function parseSchedule(labels: Readonly<Record<string, string>>): ParsedSchedule {
  const invalid = (label: string, reason: string): ParsedSchedule => ({
    schedule: null,
    problem: { label, text: `${label}=${labels[label]}: ${reason}` },
  })
  const { [scheduleLabel]: pattern, [timeZoneLabel]: timeZone = 'UTC' } = labels
  if (pattern === undefined) {
    const option = [...scheduleLabels.keys()].find((label) => labels[label] !== undefined)
    if (option === undefined) return { schedule: null, problem: null }
    return invalid(option, `has no effect without ${scheduleLabel}`)
  }
  const concurrency = choose(concurrencyPolicies, labels[concurrencyLabel])
  if (concurrency === undefined)
    return invalid(concurrencyLabel, 'must be forbid, replace or allow')
  const missed = choose(missedRules, labels[missedLabel])
  if (missed === undefined) return invalid(missedLabel, 'must be run or skip')
  if (typeof compile('@daily', timeZone) === 'string') {
    return invalid(timeZoneLabel, 'must be a time zone such as Europe/Berlin')
  }
  const cron = compile(pattern, timeZone)
  if (typeof cron === 'string') {
    return invalid(scheduleLabel, `must be a cron expression such as "30 2 * * *" (${cron})`)
  }
  return { schedule: { pattern, timeZone, concurrency, missed }, problem: null }
}

/** The first choice is the default. */
const choose = <Choice>(choices: readonly Choice[], text: string | undefined): Choice | undefined =>
  choices.find((choice) => text === undefined || choice === text)

/** Returns the first time of a schedule after `afterMs`, or null if there is none. */
export function nextRunMs({ pattern, timeZone }: ScheduleTimes, afterMs: number): number | null {
  const cron = compile(pattern, timeZone)
  return typeof cron === 'string' ? null : (cron.nextRun(new Date(afterMs))?.getTime() ?? null)
}

/** How far the clocks of two managers may differ without a time of a schedule being due twice. */
const maxSkewMs = 60_000

/**
 * Returns when a schedule is due: at the stored time, unless a clock that was ahead chose it. A time
 * that is at most `maxSkewMs` away may have been taken by another manager, so the one after it is
 * still plausible.
 */
export function correctedDueMs(schedule: ScheduleTimes, storedMs: number, nowMs: number): number {
  const nextMs = nextRunMs(schedule, nowMs)
  if (nextMs === null || storedMs <= nextMs) return storedMs
  const isSkew = nextMs - nowMs <= maxSkewMs && storedMs === nextRunMs(schedule, nextMs)
  return isSkew ? storedMs : nextMs
}

/** Every task of a job has the labels, and checking a time zone takes about a millisecond. */
const compiled = new QuickLRU<string, Cron | string>({ maxSize: 1000 })

/** Returns the pattern, or why it is invalid. Without a function to call, `Cron` sets no timer. */
function compile(pattern: string, timezone: string): Cron | string {
  // `Cron` reads a text with a colon as a date, and an empty time zone as that of the machine.
  if (!/^[\w\s*?,/#@+-]{1,256}$/.test(pattern)) return 'it is empty or has other characters'
  if (!/^[\w/+-]{1,64}$/.test(timezone)) return 'the time zone is malformed'
  const key = `${timezone} ${pattern}`
  const result = compiled.get(key) ?? tryCompile(pattern.trim(), timezone)
  compiled.set(key, result)
  return result
}

function tryCompile(pattern: string, timezone: string): Cron | string {
  try {
    const cron = new Cron(pattern, { timezone, mode: '5-or-6-parts', sloppyRanges: true })
    return cron.nextRun(new Date(0)) === null ? 'no date matches it' : cron
  } catch (error) {
    return errorMessage(error).replace(/^CronPattern: |\.$/g, '')
  }
}
