// The `mesh.backup` labels of a service, which apply to its kept volumes.
import { parseSchedule, scheduleLabel } from '../jobs/schedule.ts'

/** How the files of a volume are read while tasks use it. */
export type BackupMethod = 'pause' | 'stop' | 'live'

const keepRules = ['last', 'hourly', 'daily', 'weekly', 'monthly', 'yearly'] as const

/** How many backups each rule keeps, as with restic's `--keep-last`, `--keep-daily` and so on. */
export type KeepPolicy = { readonly [Rule in (typeof keepRules)[number]]?: number }

/** What the labels select. A null field has no label. */
export interface BackupSettings {
  readonly isOff: boolean
  readonly pattern: string | null
  readonly timeZone: string | null
  readonly targets: readonly string[] | null
  readonly keep: KeepPolicy
  readonly method: BackupMethod
  readonly dump: string | null
  readonly verify: string | null
}

/** The label with the schedule, and the prefix of the others. */
export const backupLabel = 'mesh.backup'
const timeZoneLabel = `${backupLabel}.timezone`
const targetLabel = `${backupLabel}.target`
const keepLabel = `${backupLabel}.keep`
const methodLabel = `${backupLabel}.method`
const dumpLabel = `${backupLabel}.dump`
const verifyLabel = `${backupLabel}.verify`

const defaultKeep: KeepPolicy = { last: 3, daily: 7, weekly: 4, monthly: 6 }
const methods = ['pause', 'stop', 'live'] as const

/** The form of a target's name. */
export const targetNamePattern: RegExp = /^[a-zA-Z0-9][\w.-]{0,63}$/

/** All labels of backups, with their descriptions for the reference of labels. */
export const backupLabels: ReadonlyMap<string, string> = new Map([
  [backupLabel, "When to back up, as for mesh.schedule, or off. Default: the target's schedule."],
  [timeZoneLabel, "The time zone of that schedule. Default: the target's."],
  [targetLabel, 'The names of targets, separated by commas. Default: all targets.'],
  [
    keepLabel,
    'Backups to keep, also hourly= or yearly=. Default: last=3,daily=7,weekly=4,monthly=6.',
  ],
  [methodLabel, 'pause (default) or stop the tasks for the end of the copy, or copy them live.'],
  [dumpLabel, 'A shell command for the task. Its output is backed up in place of the files.'],
  [verifyLabel, "A shell command that checks a trial restore, in the service's image."],
])

type Labels = Readonly<Record<string, string>>

/** Reads the labels. A malformed one, which the API rejects, counts as absent. */
export function backupSettingsOf(labels: Labels): BackupSettings {
  const read = (label: string): string | null => {
    const value = labels[label]
    return value === undefined || checkBackupLabel(label, value) !== null ? null : value
  }
  const pattern = read(backupLabel)
  const keep = read(keepLabel)
  return {
    isOff: pattern === 'off',
    pattern: pattern === 'off' ? null : pattern,
    timeZone: read(timeZoneLabel),
    targets: read(targetLabel)?.split(/\s*,\s*/) ?? null,
    keep: (keep === null ? null : parseKeep(keep)) ?? defaultKeep,
    method: methods.find((method) => method === labels[methodLabel]) ?? 'pause',
    dump: read(dumpLabel),
    verify: read(verifyLabel),
  }
}

/** Returns why the value of one of `backupLabels` is invalid, such as `must be …`, or null. */
export function checkBackupLabel(label: string, value: string): string | null {
  switch (label) {
    case backupLabel:
      return value === 'off' ? null : checkSchedule({ [scheduleLabel]: value })
    case timeZoneLabel:
      return checkSchedule({ [scheduleLabel]: '@daily', [`${scheduleLabel}.timezone`]: value })
    case targetLabel:
      return value.split(/\s*,\s*/).every((name) => targetNamePattern.test(name))
        ? null
        : 'must be the names of backup targets, separated by commas'
    case keepLabel:
      return parseKeep(value) === null
        ? `must be counts such as last=3,daily=7, not all 0; the rules are ${keepRules.join(', ')}`
        : null
    case methodLabel:
      return methods.some((method) => method === value) ? null : 'must be pause, stop or live'
    default:
      return value.trim() === '' ? 'must be a shell command' : null
  }
}

function checkSchedule(labels: Labels): string | null {
  const { problem } = parseSchedule(labels)
  return problem && problem.text.slice(`${problem.label}=${labels[problem.label]}: `.length)
}

function parseKeep(text: string): KeepPolicy | null {
  const policy: Record<string, number> = {}
  for (const part of text.split(',')) {
    const [, name, count] = /^\s*([a-z]+)=(\d{1,4})\s*$/.exec(part) ?? []
    const rule = keepRules.find((known) => known === name)
    if (rule === undefined || rule in policy) return null
    policy[rule] = Number(count)
  }
  return Object.values(policy).some((count) => count > 0) ? policy : null
}
