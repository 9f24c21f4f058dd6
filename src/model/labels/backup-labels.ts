// The `mesh.backup` labels of a service, which apply to its kept volumes and its included mounts.
import {
  explainMalformed,
  oneOf,
  mountTargets,
  readerOf,
  trueOrFalse,
  type LabelRows,
  type LabelValues,
  type MountTargets,
  type ValueParser,
} from './label-row.ts'
import { cronPattern, timeZoneName } from './schedule-labels.ts'

/** How the files of a volume are read while tasks use it. */
export type BackupMethod = 'pause' | 'stop' | 'live'

const keepRules = ['last', 'hourly', 'daily', 'weekly', 'monthly', 'yearly'] as const

/** How many backups each rule keeps, as with restic's `--keep-last`, `--keep-daily` and so on. */
export type KeepPolicy = { readonly [Rule in (typeof keepRules)[number]]?: number }

/**
 * The settings that the `mesh.backup` labels of a service select. A field is null if its label is
 * absent.
 */
export interface BackupSettings {
  readonly isOff: boolean
  readonly pattern: string | null
  readonly timeZone: string | null
  readonly targets: readonly string[] | null
  /** The targets of the mounts whose files are backed up, in the form of `cleanPath`. */
  readonly include: MountTargets
  /** The mounts, and the paths in them, that are in no backup. It wins over `include`. */
  readonly exclude: MountTargets
  readonly keep: KeepPolicy
  readonly method: BackupMethod
  readonly dump: string | null
  readonly verify: string | null
  readonly checksSize: boolean
}

/** The label with a service's backup schedule. It is also the prefix of the other backup labels. */
export const backupLabel = 'mesh.backup'

const defaultKeep: KeepPolicy = { last: 3, daily: 7, weekly: 4, monthly: 6 }

/** The form of a target's name. */
export const targetNamePattern: RegExp = /^[a-zA-Z0-9][\w.-]{0,63}$/

const section = 'Backups'
const shellCommand: ValueParser<string> = {
  values: 'a shell command',
  parse: (text) => (text.trim() === '' ? null : text),
}

const rows = {
  [backupLabel]: {
    section,
    description:
      'When to back up, in the syntax of mesh.job.schedule. With none, the service is not backed up. Default: the schedule of the backup target.',
    ...cronPattern,
    parse: (text) => (text === 'none' ? 'none' : cronPattern.parse(text)),
    explain: (text) =>
      /^(?:true|yes|on)$/i.test(text)
        ? 'must be a schedule such as @daily or "30 2 * * *"; without the label, volumes are backed up as soon as the cluster has a backup target'
        : `${explainMalformed(cronPattern, text)}, or none`,
  },
  'mesh.backup.timezone': {
    section,
    description:
      'The time zone of the schedule in mesh.backup. Default: the time zone of the backup target.',
    ...timeZoneName,
  },
  'mesh.backup.target': {
    section,
    description: 'Where the backups go. Default: all targets.',
    values: 'the names of backup targets, separated by commas',
    parse(text) {
      const names = text.split(/\s*,\s*/)
      return names.every((name) => targetNamePattern.test(name)) ? names : null
    },
  },
  'mesh.backup.include': {
    section,
    description:
      'Also backs up these mounts: a folder that is above 10 GiB at its first backup, or data without a home, as that of a global service or of several replicas. Each node with a task backs up its own.',
    ...mountTargets('/data,/uploads'),
  },
  'mesh.backup.exclude': {
    section,
    description:
      'Mounts, or folders in them, that keep their task on its node but are not backed up, such as a media library.',
    ...mountTargets('/media,/downloads'),
  },
  'mesh.backup.keep': {
    section,
    description: 'Backups to keep. Default: last=3,daily=7,weekly=4,monthly=6.',
    values: `counts such as last=3,daily=7, not all 0; the rules are ${keepRules.join(', ')}`,
    parse: parseKeep,
  },
  'mesh.backup.method': {
    section,
    description:
      'To get consistent files, meshd pauses or stops the task while it copies the last changes. With live, the task keeps running, which can corrupt the backup of a database. Default: pause.',
    ...oneOf('pause', 'stop', 'live'),
  },
  'mesh.backup.dump': {
    section,
    description:
      'A command such as pg_dumpall that runs in the task. meshd backs up its output: instead of the files if the service has one mount with data, and otherwise beside them.',
    ...shellCommand,
  },
  'mesh.backup.verify': {
    section,
    description:
      "A command that checks the data after a trial restore. It runs in the service's image.",
    ...shellCommand,
  },
  'mesh.backup.size-check': {
    section,
    description:
      'meshd reports a backup that is empty, or less than a tenth of the size of the backup before it. Set false if that is normal for your data. Default: true.',
    ...trueOrFalse,
  },
} satisfies LabelRows

/**
 * The definitions of the `mesh.backup` labels. They need no parent, because a target has a schedule
 * too.
 */
export const backupLabels: LabelRows = rows
const read = readerOf(rows)

/** Whether a label is one of `backupLabels`. */
export const isBackupLabel = (label: string): boolean => Object.hasOwn(backupLabels, label)

/**
 * Reads the `mesh.backup` labels of a service. A malformed label, which the API rejects, counts as
 * absent.
 */
export function backupSettingsOf(labels: LabelValues): BackupSettings {
  const pattern = read(labels, backupLabel)
  return {
    isOff: pattern === 'none',
    pattern: pattern === 'none' ? null : pattern,
    timeZone: read(labels, 'mesh.backup.timezone'),
    targets: read(labels, 'mesh.backup.target'),
    include: read(labels, 'mesh.backup.include') ?? [],
    exclude: read(labels, 'mesh.backup.exclude') ?? [],
    keep: read(labels, 'mesh.backup.keep') ?? defaultKeep,
    method: read(labels, 'mesh.backup.method') ?? 'pause',
    dump: read(labels, 'mesh.backup.dump'),
    verify: read(labels, 'mesh.backup.verify'),
    checksSize: read(labels, 'mesh.backup.size-check') !== false,
  }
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
