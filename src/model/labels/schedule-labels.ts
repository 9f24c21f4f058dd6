// The labels of a job's schedule, and the times that they select.
import { Cron } from 'croner'
import QuickLRU from 'quick-lru'
import { errorMessage } from '#mesh/base/mesh-error.ts'
import { parseGoDuration } from '../formats/units.ts'
import { oneOf, readerOf, type LabelRows, type LabelValues, type ValueParser } from './label-row.ts'

/** When a job runs. */
export interface Schedule {
  /**
   * A cron expression of five fields, or six with seconds first, a name such as `@daily`, or
   * `@every DURATION`. A prefix `CRON_TZ=ZONE` or `TZ=ZONE` takes precedence over `timeZone`.
   */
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

/** A run that starts later than this counts as missed. It is far longer than an election. */
export const missedAfterMs = 60_000

/** The label that holds the cron expression. */
export const scheduleLabel = 'mesh.job.schedule'

const cronValues = 'a cron expression such as "30 2 * * *"'

/**
 * Matches the prefix `CRON_TZ=ZONE` or `TZ=ZONE` of a schedule. It and `@every` are the syntax of
 * robfig/cron, which swarm-cronjob and Ofelia use.
 */
const zonePrefix = /^\s*(?:CRON_)?TZ=(\S*)\s+/
const everyPrefix = /^@every\b\s*/
const maxIntervalMs = 3650 * 86_400_000

/** Whether a pattern names its own time zone. */
export const hasZonePrefix = (pattern: string): boolean => zonePrefix.test(pattern)

/** Accepts a cron expression that some date matches. */
export const cronPattern: ValueParser<string> = {
  values: cronValues,
  parse: (text) => (typeof compile(text, 'UTC') === 'string' ? null : text),
  explain(text) {
    const cron = compile(text, 'UTC')
    return typeof cron === 'string' ? `must be ${cronValues} (${cron})` : null
  },
}

/** Accepts the IANA name of a time zone. */
export const timeZoneName: ValueParser<string> = {
  values: 'a time zone such as Europe/Berlin',
  parse: (text) => (typeof compile('@daily', text) === 'string' ? null : text),
}

const option = { section: 'Jobs', parent: scheduleLabel } as const

const rows = {
  [scheduleLabel]: {
    section: 'Jobs',
    description:
      'When the job runs: five cron fields, six with seconds first, @daily etc., or @every 90m.',
    ...cronPattern,
  },
  'mesh.job.timezone': {
    ...option,
    description: 'The time zone of the schedule. Default: UTC.',
    ...timeZoneName,
  },
  'mesh.job.concurrency': {
    ...option,
    description:
      'If a run is due while the previous run is still active, forbid skips the new run, replace stops the previous run, and allow lets both run. Default: forbid.',
    ...oneOf('forbid', 'replace', 'allow'),
  },
  'mesh.job.missed': {
    ...option,
    description:
      'Whether to start a run late or to skip it, if the cluster had no leader when the run was due. Default: run.',
    ...oneOf('run', 'skip'),
  },
} satisfies LabelRows

/** The definitions of the labels of a job's schedule. */
export const scheduleLabels: LabelRows = rows
const read = readerOf(rows)

/**
 * Reads the labels of a job's schedule, or returns null without a schedule. A malformed label
 * counts as absent.
 */
export function scheduleOf(labels: LabelValues | undefined): Schedule | null {
  const pattern = read(labels, scheduleLabel)
  if (pattern === null) return null
  return {
    pattern,
    timeZone: read(labels, 'mesh.job.timezone') ?? 'UTC',
    concurrency: read(labels, 'mesh.job.concurrency') ?? 'forbid',
    missed: read(labels, 'mesh.job.missed') ?? 'run',
  }
}

/** Returns the first time of a schedule after `afterMs`, or null if there is none. */
export function nextRunMs({ pattern, timeZone }: ScheduleTimes, afterMs: number): number | null {
  const next = compile(pattern, timeZone)
  return typeof next === 'string' ? null : next(afterMs)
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

/** Returns the first time after `afterMs`, or null if there is none. */
type NextRun = (afterMs: number) => number | null

/**
 * Caches compiled schedules by time zone and pattern. Every task of a job has the labels, and
 * checking a time zone takes about a millisecond.
 */
const compiled = new QuickLRU<string, NextRun | string>({ maxSize: 1000 })

/**
 * Compiles a schedule's pattern into a function that gives its next time, or returns why it is
 * invalid.
 */
function compile(text: string, defaultZone: string): NextRun | string {
  const [prefix = '', named = 'Local'] = zonePrefix.exec(text) ?? []
  // Go's `Local` is the zone of the scheduler. Managers may differ in theirs, so the label stands for it.
  const timezone = named === 'Local' ? defaultZone : named
  const pattern = text.slice(prefix.length).trim()
  // `Cron` reads a text with a colon as a date, and an empty time zone as that of the machine.
  if (!/^[\w\s*?,./#@+-]{1,256}$/.test(pattern)) return 'it is empty or has other characters'
  if (!/^[\w/+-]{1,64}$/.test(timezone)) return 'the time zone is malformed'
  const key = `${timezone} ${pattern}`
  const result = compiled.get(key) ?? compileTimes(pattern, timezone)
  compiled.set(key, result)
  return result
}

function compileTimes(pattern: string, timezone: string): NextRun | string {
  if (typeof compileCron('@daily', timezone) === 'string') return `${timezone} is no time zone`
  if (everyPrefix.test(pattern)) return compileInterval(pattern.replace(everyPrefix, ''))
  return pattern.includes('.') ? 'it has other characters' : compileCron(pattern, timezone)
}

/**
 * Compiles the duration of `@every`, or returns why it is invalid. The times are the multiples of
 * the interval since 1970, so that they do not depend on when a leader took over or a run ended. As
 * in robfig/cron, fractions of a second are dropped.
 */
function compileInterval(text: string): NextRun | string {
  const durationMs = parseGoDuration(text, { allowDays: true }) ?? 0
  if (durationMs < 1000 || durationMs > maxIntervalMs) {
    return '@every needs a duration from 1s to 3650d, such as 1h30m'
  }
  const intervalMs = Math.floor(durationMs / 1000) * 1000
  return (afterMs) => (Math.floor(afterMs / intervalMs) + 1) * intervalMs
}

/**
 * Compiles a cron expression, or returns why it is invalid. Without a function to call, `Cron` sets
 * no timer.
 */
function compileCron(pattern: string, timezone: string): NextRun | string {
  try {
    const cron = new Cron(pattern, { timezone, mode: '5-or-6-parts', sloppyRanges: true })
    // A plan asks the same for each volume, and an answer takes a tenth of a millisecond.
    const answers = new QuickLRU<number, number | null>({ maxSize: 16 })
    const next: NextRun = (afterMs) => {
      if (!answers.has(afterMs)) {
        answers.set(afterMs, cron.nextRun(new Date(afterMs))?.getTime() ?? null)
      }
      return answers.get(afterMs) ?? null
    }
    return next(0) === null ? 'no date matches it' : next
  } catch (error) {
    const reason = errorMessage(error).replace(/^CronPattern: |\.$/g, '')
    // Other crons take `*/90` for minute 0 of every hour, which is rarely what its author meant.
    return /steps cannot be greater/.test(reason)
      ? 'a step cannot exceed its field; for such an interval, write @every 90m or @every 48h'
      : reason
  }
}
