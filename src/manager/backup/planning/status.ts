// The state of the backups as operators see it, in `meshctl backup ls`, `doctor`, metrics and the dashboard.
import { formatProblem, type Problem } from '#mesh/base/mesh-error.ts'
import type { CatalogReader } from '#mesh/catalog/types.ts'
import {
  backupSubjectsOf,
  keptVolumesOf,
  nextBackupMs,
  type BackupSubject,
} from '#model/backup/planning/coverage.ts'
import { includedMountsOf } from '#model/backup/planning/included-mounts.ts'
import {
  cleanupErrorOf,
  repositoriesOf,
  repositoryId,
  type BackupRepository,
} from '#model/backup/repository.ts'
import { explainShrinkage } from '#model/backup/size-check.ts'
import { explainRemovedStore } from '#model/backup/store-node.ts'
import { backupTargetByName, backupTargetsOf } from '#model/backup/target.ts'
import { backupSettingsOf, isBackupLabel } from '#model/labels/backup-labels.ts'
import { nodeById } from '#model/node.ts'
import type { BackupOverview, BackupReport } from '#model/responses/backups.ts'
import { activeServicesOf, type ServiceView } from '#model/service.ts'
import { volumeMountsOf } from '#model/volumes/users.ts'
import { isOnSharedStorage, volumesNamed } from '#model/volumes/volume.ts'
import { skippedMountsOf } from './gaps.ts'
import { obstacleOf, obstacleOfTarget } from './runs.ts'

/**
 * Lower bound of how late a backup may be. A backup is overdue once it is late by its own interval,
 * within this bound and `maxGraceMs`.
 */
const minGraceMs = 30_000
const maxGraceMs = 3_600_000

/** Reports on every repository. Those of removed volumes come last. */
export function backupReportsOf(catalog: CatalogReader, nowMs: number): BackupReport[] {
  const subjects = backupSubjectsOf(catalog)
  const current = new Set(subjects.map(({ id }) => id))
  const removed = repositoriesOf(catalog).filter(
    (it) => !current.has(repositoryId(it.Target, it.Name)),
  )
  return [
    ...subjects.map((subject) => reportOf(subject, catalog, nowMs)),
    ...removed.map((body) => ({
      ...publicFields(body),
      Services: [],
      Status: body.Mount ? ('off' as const) : ('removed' as const),
    })),
  ]
}

/**
 * Returns the reports on all repositories, with the volumes, mounts and targets that are less
 * protected than their operator may think.
 */
export function backupOverviewOf(catalog: CatalogReader, nowMs: number): BackupOverview {
  const covered = backupSubjectsOf(catalog).filter(({ isCovered }) => isCovered)

  // Find the services whose backup labels have no effect.
  const hasTarget = backupTargetsOf(catalog).length > 0
  const isServed = (service: ServiceView): boolean =>
    covered.some(({ users }) => users.some((user) => user.service.id === service.id)) ||
    includedMountsOf(service).length > 0 ||
    volumeMountsOf(catalog, service).some(
      (it) =>
        it.class === 'kept' &&
        !volumesNamed(catalog, it.source).some(({ body }) => isOnSharedStorage(body)),
    )
  const unserved = activeServicesOf(catalog)
    .filter(
      ({ labels }) => !backupSettingsOf(labels).isOff && Object.keys(labels).some(isBackupLabel),
    )
    .flatMap((service) => (hasTarget && isServed(service) ? [] : service.name))

  const reports = backupReportsOf(catalog, nowMs)
  const keptVolumes = keptVolumesOf(catalog).length
  const skipped = skippedMountsOf(catalog)
  return {
    reports,
    keptVolumes,
    skipped,
    unserved,
    storedAtHome: storedAtHomeOf(catalog).map(({ Name }) => Name),
  }
}

/** Lists the volumes of services whose only target is their own home. */
export function storedAtHomeOf(catalog: CatalogReader): NonNullable<BackupRepository['Volume']>[] {
  const used = backupSubjectsOf(catalog).filter(
    ({ isCovered, users }) => isCovered && users.length > 0,
  )
  return [...Map.groupBy(used, (it) => it.volume)].flatMap(([volume, subjects]) =>
    volume && subjects.every(({ target }) => target.StoreNode === volume.home)
      ? (subjects[0]?.body.Volume ?? [])
      : [],
  )
}

/**
 * Returns the fields of a repository that the API shows. A run is cut to its id and action, because
 * it has the environment of a service, which readers must not see.
 */
function publicFields(repository: BackupRepository): Omit<BackupReport, 'Services' | 'Status'> {
  const { Restore, Run = Restore, Labels: _, Expired: _ids, ...body } = repository
  return { ...body, ...(Run && { Running: { ID: Run.ID, Action: Run.Action } }) }
}

/** Reports on one repository. */
export function reportOf(
  subject: BackupSubject,
  catalog: CatalogReader,
  nowMs: number,
): BackupReport {
  const { volume, users, settings } = subject
  const home = nodeById(catalog, volume?.home ?? '')
  const obstacle = obstacleOf(subject, catalog)
  return {
    ...publicFields(subject.body),
    ...(home && { Node: home.name }),
    Services: [...new Set(users.map(({ service }) => service.name))],
    ...(volume && { Method: settings.dump === null ? settings.method : 'dump' }),
    ...statusOf(subject, catalog, nowMs),
    ...(obstacle && { Obstacle: obstacle }),
  }
}

const problemFields = ({ what, why, hint }: Problem): Pick<BackupReport, 'Problem' | 'Hint'> => ({
  Problem: formatProblem({ what, why }),
  ...(hint && { Hint: hint }),
})

function statusOf(
  subject: BackupSubject,
  catalog: CatalogReader,
  nowMs: number,
): Pick<BackupReport, 'Status' | 'Problem' | 'Hint' | 'IsTargetProblem'> {
  const { isOff, targets } = subject.settings
  if (!isOff && targets?.every((name) => backupTargetByName(catalog, name) === undefined)) {
    const Problem = 'mesh.backup.target names no existing target'
    return { Status: 'failed', Problem, Hint: `correct the label, or add ${targets.join(', ')}` }
  }

  if (!subject.isCovered) return { Status: 'off' }
  const noStore = explainRemovedStore(catalog, subject.target)
  if (noStore !== null) {
    return { Status: 'failed', ...problemFields(noStore), IsTargetProblem: true }
  }

  const { Outcomes, Backups } = subject.body
  const { backup, verify } = Outcomes
  if (backup?.Error !== undefined && cleanupErrorOf(subject.body) === undefined) {
    return { Status: backup.Result === 'empty' ? 'empty' : 'failed', Problem: backup.Error }
  }
  if (isOverdue(subject, catalog, nowMs)) {
    const obstacle = obstacleOf(subject, catalog) ?? { what: 'no run has ended since it was due' }
    const cause = obstacleOfTarget(subject.target, catalog) && ({ IsTargetProblem: true } as const)
    return { Status: 'overdue', ...problemFields(obstacle), ...cause }
  }

  const shrinkage = explainShrinkage(subject.body)
  if (shrinkage !== undefined) {
    return { Status: 'shrunken', Problem: shrinkage.why, Hint: shrinkage.hint }
  }
  if (verify?.Error !== undefined) return { Status: 'unrestorable', Problem: verify.Error }
  return { Status: Backups.length === 0 ? 'pending' : 'ok' }
}

/**
 * Whether a backup is late by more than its grace period. While its node works on a run, a backup
 * has until the following backup is due.
 */
function isOverdue(subject: BackupSubject, catalog: CatalogReader, nowMs: number): boolean {
  const { NextAtMs: dueMs = Infinity, Run } = subject.body
  if (nowMs < dueMs + minGraceMs) return false
  const followingMs = nextBackupMs(subject, dueMs)
  const graceMs = Math.min(maxGraceMs, nextBackupMs(subject, followingMs) - followingMs)
  const home = subject.volume?.home ?? null
  const isBusy = Run !== undefined || repositoriesOf(catalog).some((it) => it.Run?.Node === home)
  return nowMs >= (isBusy ? followingMs : dueMs) + graceMs
}
