// Decides which volumes one run takes together.
import type { BackupSubject } from '#model/backup/planning/coverage.ts'
import { backupScheduleOf } from '#model/backup/planning/coverage.ts'
import type { SharedRun } from '#model/backup/repository.ts'
import { stackOfService } from '#model/service.ts'

/** The groups of the subjects that are backed up. Each group is of one target. */
export interface RunGroups {
  /** The volumes of one home that a chain of services connects with a subject. They are restored together. */
  readonly ofTask: (subject: BackupSubject) => readonly BackupSubject[]
  /** The volumes that a run takes with a subject: those of its task, and of its stack if they share a schedule. */
  readonly ofRun: (subject: BackupSubject) => readonly BackupSubject[]
  /** Whether a subject is copied as for a restore point. Dumps, a volume for each replica and the other methods are not. */
  readonly isAtInstant: (subject: BackupSubject) => boolean
}

/** Maps each subject to those that a chain of common keys connects with it, on its target. */
function connect(
  subjects: readonly BackupSubject[],
  keysOf: (subject: BackupSubject) => readonly string[],
): Map<BackupSubject, readonly BackupSubject[]> {
  const keysOn = (it: BackupSubject): string[] =>
    keysOf(it).map((key) => `${it.target.Name} ${key}`)
  const byKey = new Map<string, BackupSubject[]>()
  for (const it of subjects) for (const key of keysOn(it)) byKey.getOrInsert(key, []).push(it)

  const groups = new Map<BackupSubject, readonly BackupSubject[]>()
  for (const first of subjects) {
    if (groups.has(first)) continue
    // A set also iterates over what is added meanwhile.
    const found = new Set([first])
    for (const member of found) {
      for (const key of keysOn(member)) {
        for (const other of byKey.get(key) ?? []) found.add(other)
        byKey.delete(key)
      }
    }
    const group = [...found]
    for (const member of group) groups.set(member, group)
  }
  return groups
}

const taskKeysOf = ({ users, volume, body }: BackupSubject): string[] =>
  body.DumpOf ? [] : users.map(({ service }) => `task ${service.id} ${volume?.home}`)

function stackKeysOf(subject: BackupSubject): string[] {
  const { pattern, timeZone } = backupScheduleOf(subject)
  const stacks = subject.users.flatMap(({ service }) => stackOfService(service) ?? [])
  return stacks.map((stack) => `stack ${stack} ${pattern} ${timeZone}`)
}

const isPlainCopy = ({ volume, users, settings, body }: BackupSubject): boolean =>
  volume !== null &&
  body.Mount === undefined &&
  settings.method === 'pause' &&
  settings.dump === null &&
  users.every(({ mount }) => !mount.isPerSlot)

/** Groups the subjects that no label excludes. */
export function runGroupsOf(subjects: readonly BackupSubject[]): RunGroups {
  const covered = subjects.filter(({ isCovered }) => isCovered)
  const tasks = connect(covered, taskKeysOf)
  const ofTask: RunGroups['ofTask'] = (it) => tasks.get(it) ?? [it]
  const isAtInstant: RunGroups['isAtInstant'] = (it) => ofTask(it).every(isPlainCopy)

  const runs = connect(covered, (it) => [
    ...taskKeysOf(it),
    ...(isAtInstant(it) ? stackKeysOf(it) : []),
  ])
  return { ofTask, ofRun: (it) => runs.get(it) ?? [it], isAtInstant }
}

const hasBackups = ({ body }: BackupSubject): boolean => body.Backups.length > 0

/** Returns what a subject's backup records of its run. A volume that cannot take part now still counts for the size. */
export function sharedRunOf(subject: BackupSubject, groups: RunGroups, ID: string): SharedRun {
  return hasBackups(subject)
    ? { ID, Size: groups.ofRun(subject).filter(hasBackups).length }
    : { ID }
}
