// Decides which backups of a repository are removed after a good one was added. It counts only the
// catalog's list, because a worker can give a snapshot any time and any tag.
import { backupSettingsOf, type KeepPolicy } from '../labels/backup-labels.ts'
import type { RunTests } from './complete-runs.ts'
import { folderOf, isShrunken } from './repository.ts'
import type { Backup, BackupRepository, BackupRun } from './repository.ts'
import { maxFoundBackups, maxMissingDays, maxRemovedBackups } from './run-record.ts'

/** A snapshot as the target lists it. */
export interface TargetSnapshot {
  readonly folder: string
  /** restic's full snapshot id: 64 hexadecimal digits. */
  readonly id: string
  readonly timeMs: number
  readonly tags: readonly string[]
}

/** The tag of a snapshot that holds the file `dump`. */
export const dumpTag = 'dump'
/** The tag of the snapshots that a run has stored. */
export const runTag = (run: string): string => `run=${run}`
/** Returns the id of the run that has stored a snapshot. It reverses `runTag`. */
export const runOfSnapshot = (snapshot: TargetSnapshot | undefined): string | undefined =>
  snapshot?.tags.find((it) => it.startsWith(runTag('')))?.slice(runTag('').length)
/** The tag of the snapshots from an engine with `userns-remap`. */
export const idRangeTag = (idRange: string): string => `userns=${idRange}`
/** Returns the `UID.GID` by which the owners in a snapshot are shifted, or ''. It reverses `idRangeTag`. */
export const idRangeOfSnapshot = ({ tags }: Pick<TargetSnapshot, 'tags'>): string =>
  tags.find((it) => it.startsWith(idRangeTag('')))?.slice(idRangeTag('').length) ?? ''
/** The tag of the snapshots that a cluster has stored. */
export const clusterTag = (cluster: string): string => `cluster=${cluster}`

type ListedBackups = Pick<BackupRepository, 'Name' | 'Backups'>

/** Finds the snapshot of a listed backup. */
export const snapshotOf = (
  repository: ListedBackups,
  backup: Backup,
  snapshots: readonly TargetSnapshot[],
): TargetSnapshot | undefined =>
  snapshots.find((it) => it.id.startsWith(backup.ID) && it.folder === folderOf(repository, backup))

/**
 * Describes the snapshots that the catalog does not list, the newest first. It leaves out those of the
 * current run and of one that has just failed, which may be incomplete, and those that have expired.
 */
export function unlistedBackups(
  repository: ListedBackups & Pick<BackupRepository, 'Run' | 'Outcomes' | 'Expired'>,
  snapshots: readonly TargetSnapshot[],
): Backup[] {
  return unlistedOf(repository, snapshots)
    .filter((it) => !isLeftover(repository, it) && !hasExpired(repository, it))
    .map(({ id, folder, timeMs, tags }) => ({
      ID: id.slice(0, 8),
      AtMs: Math.max(0, timeMs || 0),
      ...(folder !== repository.Name && { Folder: folder }),
      ...(tags.includes(dumpTag) && { IsDump: true }),
    }))
    .toReversed()
    .toSorted((left, right) => right.AtMs - left.AtMs)
}

function unlistedOf({ Backups }: ListedBackups, snapshots: readonly TargetSnapshot[]) {
  const listed = new Set(Backups.map(({ ID }) => ID))
  return snapshots.filter(({ id }) => !listed.has(id.slice(0, 8)))
}

function isLeftover(
  { Run, Outcomes: { backup: last } }: Pick<BackupRepository, 'Run' | 'Outcomes'>,
  { tags }: TargetSnapshot,
): boolean {
  const runs = [Run?.ID, last?.Result === 'failed' ? last.RunID : undefined]
  return runs.some((run) => run !== undefined && tags.includes(runTag(run)))
}

const hasExpired = ({ Expired }: Pick<BackupRepository, 'Expired'>, { id }: TargetSnapshot) =>
  Expired?.includes(id.slice(0, 8)) === true

/** Returns the expired backups whose snapshot no other backup of `listed` has, one for each snapshot. */
function withOwnSnapshot(expired: readonly Backup[], listed: readonly Backup[]): Backup[] {
  const keptIds = new Set(listed.flatMap((it) => (expired.includes(it) ? [] : it.ID)))
  const byId = new Map(expired.map((it) => [it.ID, it]))
  return [...byId.values()].filter(({ ID }) => !keptIds.has(ID))
}

/** What the manager does in the second step of a backup. */
export interface PruningPlan {
  /** Whether the target has the snapshot that the run has reported. Otherwise no backup expires. */
  readonly isConfirmed: boolean
  /** The snapshots to remove: the expired backups, and what runs have left without reporting it. */
  readonly forget: readonly TargetSnapshot[]
  /** The ids of the backups that the target does not have, and that stay listed. */
  readonly missing: readonly string[]
  /** The ids of the backups that the target does not have, and that leave the list. */
  readonly dropped: readonly string[]
  /** Only after a recovery: the backups of the lost cluster that are to be listed. */
  readonly found?: readonly Backup[]
}

/**
 * Decides which snapshots to remove and which backups are missing, by comparing the catalog's list
 * with the target. It never removes the backups of another cluster, nor an unlisted snapshot of an
 * earlier run, as after the target was removed and added again.
 *
 * @param snapshots - Those of the run's folder, of the listed backups' and of the recovered ones.
 */
export function planPruning(
  repository: BackupRepository & { readonly Run: BackupRun },
  snapshots: readonly TargetSnapshot[],
  clusterId: string,
  runTests?: RunTests,
): PruningPlan {
  const { Run, Backups, Labels = {}, RecoveredFolders } = repository
  const isOurs = ({ tags }: TargetSnapshot): boolean => tags.includes(clusterTag(clusterId))
  const leftovers = unlistedOf(repository, snapshots).filter(
    (it) => isLeftover(repository, it) || (hasExpired(repository, it) && isOurs(it)),
  )
  const withLeftovers = (expired: readonly TargetSnapshot[]): TargetSnapshot[] =>
    [...expired, ...leftovers].slice(0, maxRemovedBackups)

  const [added, ...listed] = Backups
  if (added === undefined || Run.Pruning?.Error !== undefined) {
    const removable = removableWithoutBackup(repository, snapshots, runTests)
    const forget = withLeftovers(removable.filter(isOurs))
    return { isConfirmed: false, forget, missing: [], dropped: [] }
  }

  // Nothing expires unless the target has the new backup.
  const find = (backup: Backup) => snapshotOf(repository, backup, snapshots)
  if (!isSnapshotOfRun(find(added), Run)) {
    return { isConfirmed: false, forget: [], missing: [], dropped: [added.ID] }
  }

  const present = listed.filter((it) => find(it) !== undefined)
  const { keep } = backupSettingsOf(Labels)
  const expired = withOwnSnapshot(expiredBackups(added, present, keep, runTests), Backups)
  const others = snapshots.filter(
    (it) => RecoveredFolders?.includes(it.folder) && !isOurs(it) && it.timeMs < Run.StartedAtMs,
  )

  // Decide which of the backups that the target lacks leave the list.
  const usedFolders = new Set([
    ...present.map((it) => folderOf(repository, it)),
    ...others.map((it) => it.folder),
  ])
  const absent = listed.filter((it) => !present.includes(it))
  // A lost cluster has gone on pruning after it saved its list.
  const due = RecoveredFolders ? listed : expiredBackups(added, listed, keep, runTests)
  // It may have emptied an earlier folder. A later backup shows that the target itself is not empty.
  const isOutlived = ({ AtMs }: Backup): boolean =>
    RecoveredFolders !== undefined &&
    (present.some((it) => it.AtMs > AtMs) || others.some((it) => it.timeMs > AtMs))
  // An interrupted pruning removes expired backups without a report, and leaves the others of their folder.
  const mayBePruned = (it: Backup): boolean =>
    Run.Pruning?.IsRepeated === true || usedFolders.has(folderOf(repository, it)) || isOutlived(it)
  const isDropped = (it: Backup): boolean =>
    it.MissingSinceMs === undefined
      ? due.includes(it) && mayBePruned(it)
      : Run.StartedAtMs - it.MissingSinceMs > maxMissingDays * dayMs
  const dropped = withOwnSnapshot(absent.filter(isDropped), Backups).map(({ ID }) => ID)

  return {
    isConfirmed: true,
    forget: withLeftovers(expired.flatMap((it) => find(it) ?? []).filter(isOurs)),
    missing: [...new Set(absent.map(({ ID }) => ID))].filter((id) => !dropped.includes(id)),
    dropped,
    ...(RecoveredFolders && {
      found: unlistedBackups(repository, others).slice(0, maxFoundBackups),
    }),
  }
}

/** Whether a snapshot is the one that a run has stored, or has found to be current. */
export const isSnapshotOfRun = (
  snapshot: Omit<TargetSnapshot, 'folder'> | undefined,
  run: BackupRun,
): boolean =>
  snapshot !== undefined &&
  (snapshot.tags.includes(runTag(run.ID)) || snapshot.id.slice(0, 8) === run.Base)

/**
 * Takes the expired backups off the list without a program, and notes their snapshots for the next pruning.
 *
 * @param mayRemove - Whether a backup's snapshot may go. One that a kept backup shares stays in any case.
 */
export function withoutExpiredBackups(
  repository: BackupRepository,
  runTests: RunTests,
  mayRemove: (backup: Backup) => boolean,
): BackupRepository {
  const { Backups: listed, Labels = {}, Expired: earlier = [] } = repository
  const [newest, ...others] = listed
  if (newest === undefined) return repository

  const present = others.filter(({ MissingSinceMs }) => MissingSinceMs === undefined)
  const expired = expiredBackups(newest, present, backupSettingsOf(Labels).keep, runTests)
  const unneeded = withOwnSnapshot(expired, listed)
  const spared = new Set(unneeded.flatMap((it) => (mayRemove(it) ? [] : it.ID)))

  const Backups = listed.filter((it) => !expired.includes(it) || spared.has(it.ID))
  const Expired = [...earlier, ...unneeded.flatMap(({ ID }) => (spared.has(ID) ? [] : ID))]
  return { ...repository, Backups, ...(Expired.length > 0 && { Expired }) }
}

/** Whether the list has backups that no rule keeps, as after `mesh.backup.keep` was lowered. */
export function hasExpiredBackups({
  Backups: [newest, ...earlier],
  Labels = {},
}: BackupRepository): boolean {
  return (
    newest !== undefined &&
    expiredBackups(newest, earlier, backupSettingsOf(Labels).keep).length > 0
  )
}

/**
 * Returns what is removed although an upload has failed: the backups that have expired already, and on a
 * full target also those that the new one would displace. The newest one that the target has always stays.
 */
function removableWithoutBackup(
  repository: BackupRepository & { readonly Run: BackupRun },
  snapshots: readonly TargetSnapshot[],
  runTests?: RunTests,
): TargetSnapshot[] {
  const { Run, Backups, Labels = {} } = repository
  const find = (backup: Backup) => snapshotOf(repository, backup, snapshots)
  const present = Backups.filter((it) => find(it) !== undefined)
  const [newest, ...earlier] = present
  if (newest === undefined || Run.Pruning?.Upload === undefined) return []
  const { keep } = backupSettingsOf(Labels)
  const expired =
    Run.Pruning.Upload === 'full'
      ? expiredBackups({ ...newest, AtMs: Run.StartedAtMs }, present, keep, runTests)
      : expiredBackups(newest, earlier, keep, runTests)
  const removable = expired.filter((it) => it !== newest)
  return withOwnSnapshot(removable, Backups).flatMap((it) => find(it) ?? [])
}

const hourMs = 3_600_000
const dayMs = 24 * hourMs

/** Whether a repository's last pruning was on the day of `nowMs`, in UTC. */
export const wasPrunedToday = (prunedAtMs: number | undefined, nowMs: number): boolean =>
  prunedAtMs !== undefined && periodOf.daily(prunedAtMs, 0) === periodOf.daily(nowMs, 0)

/** For each rule, the number of the period in UTC that a time lies in. Weeks begin on Monday. */
const periodOf: Readonly<Record<keyof KeepPolicy, (atMs: number, index: number) => number>> = {
  last: (_atMs, index) => index,
  hourly: (atMs) => Math.floor(atMs / hourMs),
  daily: (atMs) => Math.floor(atMs / dayMs),
  weekly: (atMs) => Math.floor((atMs + 3 * dayMs) / (7 * dayMs)),
  monthly: (atMs) => new Date(atMs).getUTCFullYear() * 12 + new Date(atMs).getUTCMonth(),
  yearly: (atMs) => new Date(atMs).getUTCFullYear(),
}

/**
 * Returns the backups that no rule keeps. As in restic, a rule keeps the newest backup of each of the
 * last periods that have one, so a time without backups removes nothing.
 *
 * Dumps and files are counted apart, and the newest verified backup of each stays. So does one that
 * is dated after `added`, because either clock may be the wrong one. The good backups are also
 * counted without the shrunken ones, and those that pass one of `runTests` without the others, which therefore displace none of them.
 *
 * @param earlier - The repository's other backups, in any order.
 */
export function expiredBackups(
  added: Backup,
  earlier: readonly Backup[],
  policy: KeepPolicy,
  runTests: RunTests = [],
): Backup[] {
  const counted = earlier
    .filter(({ AtMs, IsDump }) => AtMs <= added.AtMs && IsDump === added.IsDump)
    .toSorted((left, right) => right.AtMs - left.AtMs)
  const kept = new Set([counted.find(({ VerifiedAtMs }) => VerifiedAtMs !== undefined)])
  const all = [added, ...counted]
  const tests = [(it: Backup) => !isShrunken(it), ...runTests]
  for (const backups of [all, ...tests.map((test) => all.filter(test))]) {
    for (const [rule, count] of Object.entries(policy) as [keyof KeepPolicy, number][]) {
      const periods = Map.groupBy(backups, ({ AtMs }, at) => periodOf[rule](AtMs, at))
      for (const [newest] of [...periods.values()].slice(0, count)) kept.add(newest)
    }
  }
  for (const backup of sparedRequests(added, counted, policy)) kept.add(backup)
  return counted.filter((backup) => !kept.has(backup) && !backup.IsSpared)
}

const requestedLifeMs = 7 * dayMs
/** Most requested backups that are spared. Bounded, because a script may ask for one every minute. */
const maxSparedRequests = 200

/**
 * Returns the backups that somebody has asked for within seven days, because damage is often noticed
 * some releases later. A policy with nothing but `last` asks for no more than that number.
 *
 * @param earlier - Newest first.
 */
function sparedRequests(added: Backup, earlier: readonly Backup[], policy: KeepPolicy): Backup[] {
  const hasPeriods = Object.entries(policy).some(([rule, count]) => rule !== 'last' && count > 0)
  if (!hasPeriods) return []
  return earlier
    .filter(({ IsRequested, AtMs }) => IsRequested && added.AtMs - AtMs < requestedLifeMs)
    .slice(0, maxSparedRequests)
}
