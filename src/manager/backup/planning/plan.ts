// The leader's pass over the backups: it ends runs, keeps schedules and holds, and then starts what is due.
import type { CatalogReader, Change } from '#mesh/catalog/types.ts'
import { deleteUnusedImageSets } from '#model/backup/image-sets.ts'
import {
  backupScheduleOf,
  backupSubjectsOf,
  putRepository,
  type BackupSubject,
} from '#model/backup/planning/coverage.ts'
import {
  repositoriesOf,
  repositoryId,
  repositoryKind,
  updateRepository,
  type BackupRepository,
} from '#model/backup/repository.ts'
import { runRecordKey } from '#model/backup/run-record.ts'
import { planStoreNodes } from '#model/backup/store-node.ts'
import { backupTargetByName } from '#model/backup/target.ts'
import { correctedDueMs } from '#model/labels/schedule-labels.ts'
import { splitIfTooLarge, splitIntoBatches } from '#model/transactions.ts'
import { updateVolume, volumesOf } from '#model/volumes/volume.ts'
import { endRestores, withEndedRun, withRepeats } from './end-runs.ts'
import { minuteMs, recordOfRun, withRequest, type BackupPlanInput } from './runs.ts'
import { startRuns, trialDueMs, withReleasedRun } from './start-runs.ts'
import { changedStateDueMs, isStateDue, staysRequested } from './state-backups.ts'

/** Delay of a repository's first backup. It lets the operator read what a new target will pause. */
const firstBackupDelayMs = 15_000
/** Age that a volume must have at its first backup, so that it has received its first data. */
const minVolumeAgeMs = minuteMs
/** Longest time without a plan, in case `idleUntilMs` overlooks something that becomes due. */
const maxIdleMs = 10 * minuteMs

/**
 * Returns the next transactions. Runs start only once nothing else is left to write, so each
 * decision rests on stored state.
 */
export function planBackups(input: BackupPlanInput): Change[][] {
  const first = [...planStoreNodes(input.catalog, input.nowMs), ...endRestores(input)]
  if (first.length > 0) return first.map((change) => [change])

  const subjects = backupSubjectsOf(input.catalog)
  const hasStored = ({ body }: BackupSubject) => recordOfRun(body, input)?.Result === 'stored'
  const updates = subjects.map((subject) => {
    const isStateWanted =
      !subject.volume &&
      (isStateDue(subject, subjects, hasStored) || staysRequested(subject, subjects))
    const afterRun = withReleasedRun(withEndedRun(subject, input))
    const body = withNextTime(subject, withRepeats(subject, afterRun, input), input)
    return putRepository(subject, isStateWanted ? withRequest(body, 'backup') : body)
  })

  const changes = [...updates.flat(), ...settleOrphans(subjects, input), ...updateHolds(input)]
  if (changes.length > 0) return splitIntoBatches(changes)

  const unused = deleteUnusedImageSets(input.catalog, input.nowMs)
  if (unused.length > 0) return splitIntoBatches(unused)
  return [...setInstants(subjects, input), ...startRuns(subjects, input)]
}

const isBusy = ({ Run, Restore, Requested, Interruptions }: BackupRepository): boolean =>
  (Run ?? Restore ?? Requested ?? Interruptions) !== undefined

/**
 * Returns until when `planBackups` stays without a result, if it has none now and the catalog does not
 * change. That is `nowMs` while any run is under way or is to be repeated.
 */
export function idleUntilMs(catalog: CatalogReader, nowMs: number): number {
  if (repositoriesOf(catalog).some(isBusy)) return nowMs

  return backupSubjectsOf(catalog)
    .filter(({ isCovered }) => isCovered)
    .map((subject) => Math.min(subject.body.NextAtMs ?? Infinity, trialDueMs(subject, nowMs)))
    .reduce((first, dueMs) => Math.min(first, dueMs), nowMs + maxIdleMs)
}

function withNextTime(
  subject: BackupSubject,
  body: BackupRepository,
  { catalog, nowMs }: BackupPlanInput,
): BackupRepository {
  const { NextAtMs: storedMs, ...unscheduled } = body
  // A new cluster that is about to be restored must not add its empty state to the target.
  const isBlank =
    !subject.volume &&
    body.Backups.length === 0 &&
    catalog.list('service').length === 0 &&
    volumesOf(catalog).length === 0
  if (!subject.isCovered || isBlank) return storedMs === undefined ? body : unscheduled
  if (storedMs !== undefined && storedMs <= nowMs) return body
  const bornMs = Math.min(nowMs, subject.volume?.createdAtMs ?? 0)
  const firstMs = Math.max(nowMs + firstBackupDelayMs, bornMs + minVolumeAgeMs)
  // A stored time after the next one comes from another schedule, or from a clock that was ahead.
  const scheduledMs = correctedDueMs(backupScheduleOf(subject), storedMs ?? firstMs, nowMs)
  const changedMs = subject.volume ? Infinity : changedStateDueMs(body, catalog, nowMs)
  const NextAtMs = Math.min(scheduledMs, changedMs)
  return NextAtMs === storedMs ? body : { ...body, NextAtMs }
}

/** Lets the nodes of a run finish their copies, once each of them has reported that it is ready, or has failed. */
function setInstants(
  subjects: readonly BackupSubject[],
  { recordOf, nowMs }: BackupPlanInput,
): Change[][] {
  const waiting = subjects.flatMap((subject) => {
    const { Run } = subject.body
    const isWaiting = Run?.Instant && Run.Instant.AtMs === undefined && !Run.Pruning
    return isWaiting ? { subject, Run } : []
  })
  return [...Map.groupBy(waiting, ({ Run }) => Run.ID).values()]
    .filter((run) =>
      run.every(({ subject, Run }) => recordOf(Run.Node, runRecordKey(Run, subject.body))),
    )
    .map((run) =>
      run.flatMap(({ subject, Run }) =>
        putRepository(subject, { ...subject.body, Run: { ...Run, Instant: { AtMs: nowMs } } }),
      ),
    )
    .flatMap(splitIfTooLarge)
}

/**
 * Clears the runs and the schedule of the repositories whose volume was removed. Such a repository
 * stays listed while it has backups and a target, and is deleted otherwise.
 */
function settleOrphans(subjects: readonly BackupSubject[], { catalog }: BackupPlanInput): Change[] {
  const current = new Set(subjects.map(({ id }) => id))
  return repositoriesOf(catalog).flatMap(({ Run, Requested, NextAtMs, ...body }): Change[] => {
    const ref = { kind: repositoryKind, id: repositoryId(body.Target, body.Name) }
    if (current.has(ref.id)) return []
    const ifVersion = catalog.get(ref.kind, ref.id)?.version ?? null
    if (body.Backups.length === 0 || backupTargetByName(catalog, body.Target) === undefined) {
      return [{ kind: 'delete', ref, ifVersion }]
    }
    if ((Run ?? Requested ?? NextAtMs) === undefined) return []
    return [updateRepository(catalog, body)]
  })
}

/**
 * Sets and clears `IsHeldForBackup`, which keeps the tasks of a volume stopped. A volume is held
 * for exactly as long as the node of a current run asks for it. While that is not known, the hold
 * stays as it is.
 */
function updateHolds(input: BackupPlanInput): Change[] {
  const running = repositoriesOf(input.catalog).filter(
    ({ Run }) => Run?.Action === 'backup' && Run.Pruning === undefined,
  )
  const requests = running.filter((body) => recordOfRun(body, input)?.Result === 'needs-stop')
  const unreported = running.filter(({ Run }) => Run && !input.hasRecordsOf(Run.Node))
  const held = new Set(requests.map(({ Volume }) => Volume?.ID))
  const unknown = new Set(unreported.map(({ Volume }) => Volume?.ID))

  return volumesOf(input.catalog).flatMap((volume) => {
    const { IsHeldForBackup = false, ...body } = volume.body
    if (IsHeldForBackup === held.has(volume.id)) return []
    if (IsHeldForBackup && unknown.has(volume.id)) return []
    return updateVolume(volume, IsHeldForBackup ? body : { ...body, IsHeldForBackup: true })
  })
}
