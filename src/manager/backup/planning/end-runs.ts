// Decides when a run has ended, and what its end changes in its repository.
import { isInFuture } from '#mesh/base/clock.ts'
import type { CatalogReader, Change } from '#mesh/catalog/types.ts'
import { nextBackupMs, type BackupSubject } from '#model/backup/planning/coverage.ts'
import { withImagesOfRun } from '#model/backup/image-sets.ts'
import {
  folderOf,
  isShrunken,
  repositoriesOf,
  runErrorOf,
  unrestorableOf,
  updateRepository,
  type Backup,
  type BackupRepository,
  type BackupRun,
} from '#model/backup/repository.ts'
import { runTestsOn } from '#model/backup/complete-runs.ts'
import {
  hasExpiredBackups,
  wasPrunedToday,
  withoutExpiredBackups,
} from '#model/backup/retention.ts'
import {
  cutBackups,
  maxRemovedBackups,
  runRecordKey,
  type RunResult,
  type StoredSnapshot,
} from '#model/backup/run-record.ts'
import { withAddedBackup, withSizeCheck } from '#model/backup/size-check.ts'
import { nodeById } from '#model/node.ts'
import { backupsOfCommonRuns } from '#model/volumes/common-run.ts'
import { isAbandoned, maxOutageMs, withInterruption, withoutInterruption } from './interruptions.ts'
import {
  dayMs,
  hasHadTurn,
  isBeingRead,
  obstacleOf,
  recordOfRun,
  retryDelaysMs,
  withRequest,
  type BackupPlanInput,
  type RunReport,
} from './runs.ts'

const maxRunMs = 2 * dayMs

/** Returns a repository with the end of its run applied, if that run has ended or cannot go on. */
export function withEndedRun(subject: BackupSubject, input: BackupPlanInput): BackupRepository {
  const { catalog, nowMs } = input
  const { volume } = subject
  const { Run: run, Requested, ...idle } = subject.body
  const isBlocked = !subject.isCovered || obstacleOf(subject, catalog) !== null
  const body = isBlocked || !Requested ? idle : { ...idle, Requested }

  if (run === undefined) return isBlocked && Requested ? body : subject.body

  const fail = (Error: string): BackupRepository =>
    withResult({ ...subject, body }, run, { Result: 'failed', Error }, nowMs)
  const record = recordOfRun(subject.body, input)
  const hasEnded = record !== undefined && record.Result !== 'needs-stop'
  if (!hasEnded && Math.abs(nowMs - run.StartedAtMs) > maxRunMs) {
    return fail('the run did not end within two days')
  }

  // Apply what the run's node has reported.
  if (run.Pruning !== undefined) return afterPruning({ ...subject, body }, run, record, input)
  if (record?.Result === 'failed' && record.IsInterrupted) {
    return withInterruption(
      body,
      run,
      runErrorOf(record) ?? { Error: 'the run was interrupted' },
      nowMs,
    )
  }
  if (hasEnded) return afterReport({ ...subject, body }, run, record, input)

  // The backup stays due, and starts again after the move.
  const hasMoved = volume && (volume.body.Transfer !== undefined || volume.home !== run.Node)
  if (hasMoved) return body
  const loss = explainLostNode(subject, run, input)
  return loss === null ? subject.body : withInterruption(body, run, { Error: loss }, nowMs)
}

/** Returns the error of a run whose node is removed, down or stuck, or null if the run goes on. */
function explainLostNode(
  { volume }: BackupSubject,
  run: BackupRun,
  input: BackupPlanInput,
): string | null {
  const node = nodeById(input.catalog, run.Node)
  const isGone = node === undefined || node.state === 'down'
  const isStuck = !volume && isOverdueElsewhere(run, input)
  return isGone || isStuck ? `node ${node?.name ?? run.Node} was lost during the run` : null
}

/** Whether a step that any manager can perform may be stuck on a former leader. */
const isOverdueElsewhere = (run: BackupRun, { leader, nowMs }: BackupPlanInput): boolean =>
  run.Node !== leader && hasHadTurn(run, nowMs)

/** Requests the actions that were interrupted, also while their node is down, or else gives them up. */
export function withRepeats(
  subject: BackupSubject,
  idle: BackupRepository,
  { catalog, nowMs }: BackupPlanInput,
): BackupRepository {
  if (idle.Run !== undefined || idle.Interruptions === undefined) return idle
  const isBlocked = obstacleOf(subject, catalog) !== null
  return (['backup', 'verify'] as const).reduce((body, Action) => {
    const last = body.Interruptions?.[Action]
    if (!last?.Count) return body
    if (!subject.isCovered || subject.volume?.body.Transfer) {
      return withoutInterruption(body, Action)
    }
    if (!isAbandoned(body, Action, isBlocked, nowMs)) return withRequest(body, Action)
    const failure = { Result: 'failed', ...runErrorOf(last) } as const
    if (Action === 'backup') {
      return withResult({ ...subject, body }, { ID: last.RunID, Action }, failure, nowMs)
    }
    return { ...body, Interruptions: { ...body.Interruptions, verify: { ...last, Count: 0 } } }
  }, idle)
}

/**
 * Applies the report of the node that has the data, which may be a hostile worker. It can add one backup,
 * at a time within its run, or mark the newest one as verified. It cannot change the list otherwise.
 */
function afterReport(
  subject: BackupSubject,
  run: BackupRun,
  record: RunResult | StoredSnapshot,
  input: BackupPlanInput,
): BackupRepository {
  const { leader, nowMs } = input
  const { body } = subject
  const end = (result: RunResult, Backups = body.Backups): BackupRepository =>
    withResult({ ...subject, body: { ...body, Backups } }, run, result, nowMs)
  const invalid = { Result: 'failed', Error: 'the node has not reported a valid result' } as const

  if (record.Result !== 'stored') {
    const { Upload } = record

    // After a failed upload, the leader prunes the repository if that may make room.
    const canFreeSpace = Upload === 'full' || hasExpiredBackups(body)
    if (run.Action === 'backup' && Upload !== undefined && canFreeSpace) {
      const { Dump: _, ...step } = run
      return {
        ...body,
        Run: {
          ...step,
          Node: leader,
          Pruning: { Error: invalid.Error, ...runErrorOf(record), Upload },
        },
      }
    }

    if (record.Result !== 'succeeded') return end({ Error: invalid.Error, ...record })
    if (run.Action === 'backup') return end(invalid)
    const mark = record.IsVerified && !isShrunken(body.Backups[0]) && { VerifiedAtMs: nowMs }
    const marked = body.Backups.map((it) =>
      it.ID === body.Backups[0]?.ID ? { ...it, ...mark } : it,
    )
    return end(record, marked)
  }

  const { ID, Error } = record
  const isUnchanged = run.Shared !== undefined && ID === run.Base && Error === undefined
  const isKnown = body.Backups.some((it) => it.ID === ID) || body.Expired?.includes(ID) === true
  if (run.Action !== 'backup' || isKnown !== isUnchanged) return end(invalid)

  const { Dump: _dump, ImageSet: _set, Images: _images, ...step } = run
  const pruning = (Pruning: NonNullable<BackupRun['Pruning']>) => ({
    ...step,
    Node: leader,
    Pruning,
  })
  if (Error !== undefined) return { ...body, Run: pruning({ Error }) }

  // The leader confirms a new snapshot next. Unchanged data needs no program, unless a person wants room.
  const added = withReportedBackup(subject, run, record, input)
  if (!isUnchanged) {
    return { ...added, Run: pruning(isPruningDue(body, nowMs) ? {} : { IsReadOnly: true }) }
  }
  const listed = withoutExpired({ ...subject, body: added }, input)
  if (body.IsNextRequested && listed.Expired) return { ...listed, Run: pruning({}) }
  return withResult({ ...subject, body: listed }, run, { Result: 'succeeded' }, nowMs)
}

/** Lists the backup that a node has reported. That of unchanged data inherits what is known of its snapshot. */
function withReportedBackup(
  subject: BackupSubject,
  run: BackupRun,
  { ID, AtMs, Bytes, UnpausedWriters }: StoredSnapshot,
  { catalog, nowMs }: BackupPlanInput,
): BackupRepository {
  const { IsNextRequested, UnpausedWriters: _former, ...body } = subject.body
  const { Folder, Dump, Shared, RestorePoint, Instant } = run
  const ofRun = {
    AtMs: RestorePoint?.AtMs ?? Instant?.AtMs ?? Math.min(Math.max(AtMs, run.StartedAtMs), nowMs),
    ...(Shared && { Run: Shared }),
    ...((IsNextRequested || RestorePoint) && { IsRequested: true as const }),
  }

  const describe = (): Backup => {
    const base = body.Backups.find((it) => it.ID === ID)
    if (base !== undefined) {
      const { IsRequested: _requested, IsSpared: _spared, ImageSet: _set, ...ofSnapshot } = base
      return { ...ofSnapshot, ...ofRun }
    }
    const added = {
      ID,
      ...ofRun,
      ...(Folder !== body.Name && { Folder }),
      ...(Bytes !== undefined && { Bytes }),
      ...(Dump && { IsDump: true }),
    }
    return withSizeCheck(added, predecessorsOf(subject, added, catalog), body.Labels)
  }

  const next = {
    ...body,
    Backups: cutBackups(withAddedBackup(describe(), body.Backups)),
    ...(UnpausedWriters && { UnpausedWriters }),
    // A request that came during this run is still open.
    ...(IsNextRequested && body.Requested?.includes('backup') && { IsNextRequested }),
  }
  return withImagesOfRun(next, run)
}

/** Whether a backup is followed by a pruning: the first of a day, one that a person has asked for, and one after trouble. */
function isPruningDue(body: BackupRepository, nowMs: number): boolean {
  const { PrunedAtMs, Expired = [], Outcomes, Interruptions } = body
  const isFirstOfDay = !wasPrunedToday(PrunedAtMs, nowMs)
  const hasTrouble =
    (Outcomes.backup?.Error ?? Interruptions?.backup ?? body.RecoveredFolders) !== undefined
  const isWanted = body.IsNextRequested === true || Expired.length >= maxRemovedBackups
  return isFirstOfDay || hasTrouble || isWanted
}

/** Applies the retention to the list. It leaves to a pruning the snapshots of earlier folders, and of a lost cluster. */
function withoutExpired(
  { body, folder, stored }: BackupSubject,
  { catalog }: BackupPlanInput,
): BackupRepository {
  const mayRemove = (it: Backup): boolean =>
    folderOf(body, it) === folder &&
    it.AtMs >= (stored?.createdAtMs ?? Infinity) &&
    (it.Run !== undefined ||
      !backupsOfCommonRuns(catalog, body.Volume?.ID ?? '', body.Target).includes(it.ID))
  return withoutExpiredBackups(body, runTestsOn(catalog, body.Target), mayRemove)
}

/** Takes the snapshots that a pruning has removed off both lists. */
function withoutRemoved(
  { Expired: noted = [], ...body }: BackupRepository,
  removed: readonly string[],
): BackupRepository {
  const Backups = body.Backups.filter(({ ID }) => !removed.includes(ID))
  const Expired = noted.filter((id) => !removed.includes(id))
  return { ...body, Backups, ...(Expired.length > 0 && { Expired }) }
}

/** Notes that the target has the newest backup, and that a pruning has left nothing to remove. */
function withConfirmation(
  body: BackupRepository,
  isPruned: boolean,
  nowMs: number,
): BackupRepository {
  const Backups = body.Backups.map((it, at) => (at === 0 ? { ...it, ConfirmedAtMs: nowMs } : it))
  if (!isPruned) return { ...body, Backups }
  const { Expired: _, ...pruned } = body
  return { ...pruned, Backups, PrunedAtMs: nowMs }
}

/**
 * The backups with which a new one is compared: those of its repository, then those on the other targets, and for an
 * included mount those of an earlier node of the same name. After an operator has started a volume empty, an empty
 * backup is not compared with those of earlier epochs.
 */
function predecessorsOf(
  { volume, body, folder }: BackupSubject,
  added: Backup,
  catalog: CatalogReader,
): Backup[] {
  const isSame = ({ Name, Volume }: BackupRepository): boolean =>
    Name === body.Name || (body.Mount !== undefined && Volume?.Name === body.Volume?.Name)
  const others = repositoriesOf(catalog).flatMap((it) => (isSame(it) ? it.Backups : []))
  const isStartedEmpty = added.Bytes === 0 && !body.Mount && volume?.body.HasHadData !== true
  return [...body.Backups, ...others].filter(
    (it) => !isStartedEmpty || folderOf(body, it) === folder,
  )
}

/**
 * Applies the report of the manager that prunes. If that manager is lost, the leader takes its
 * place.
 */
function afterPruning(
  subject: BackupSubject,
  run: BackupRun,
  record: RunReport | undefined,
  input: BackupPlanInput,
): BackupRepository {
  const { catalog, leader, nowMs } = input
  const end = (body: BackupRepository, result: RunResult): BackupRepository => {
    const error = runErrorOf(run.Pruning)
    const ending: RunResult = error === undefined ? result : { Result: 'failed', ...error }
    return withResult({ ...subject, body }, run, ending, nowMs)
  }

  const node = nodeById(catalog, run.Node)
  const isLost = node?.role !== 'manager' || node.state === 'down'
  const isStuck = record === undefined && isOverdueElsewhere(run, input)
  if (run.Node !== leader && (isLost || isStuck)) {
    const Pruning = { ...run.Pruning, IsRepeated: true }
    return { ...subject.body, Run: { ...run, Node: leader, Pruning } }
  }

  if (record === undefined || record.Result === 'needs-stop' || record.Result === 'stored') {
    const isRead = isBeingRead(subject.body, input)
    const Run: BackupRun = isRead ? { ...run, Pruning: { ...run.Pruning, IsReadOnly: true } } : run
    return { ...subject.body, Run }
  }
  if (run.Pruning?.Upload !== undefined) return afterFreeingSpace(subject, run, record, nowMs)

  // Bring the list of backups in line with what the manager has found on the target.
  const { Removed = [], Missing, Unreadable, Found } = record
  const remaining = withoutRemoved(subject.body, Removed)
  const kept = remaining.Backups.map((backup) => {
    if (Missing === undefined) return backup
    const { MissingSinceMs = nowMs, IsUnreadable: _was, ...present } = backup
    const cause = Unreadable?.includes(backup.ID) && ({ IsUnreadable: true } as const)
    return Missing.includes(backup.ID) ? { ...present, MissingSinceMs, ...cause } : present
  })

  const { RecoveredFolders: _, ...complete } = remaining
  const earlier = [...(Found ?? []), ...kept.slice(1)].toSorted(
    (left, right) => right.AtMs - left.AtMs,
  )
  const body =
    Found === undefined
      ? { ...remaining, Backups: kept }
      : { ...complete, Backups: cutBackups([...kept.slice(0, 1), ...earlier]) }
  if (record.Result !== 'succeeded' || (record.Error ?? run.Pruning?.Error) !== undefined) {
    return end(body, record)
  }

  const isPruned = !run.Pruning?.IsReadOnly && Removed.length < maxRemovedBackups
  const confirmed = withoutTrialOfLostBackup(withConfirmation(body, isPruned, nowMs))
  return end(withoutExpired({ ...subject, body: confirmed }, input), record)
}

/** Forgets a failed trial restore whose backup the target has lost. The new backup shares no data with it, and is tried next. */
function withoutTrialOfLostBackup(body: BackupRepository): BackupRepository {
  const tried = unrestorableOf(body)
  if (tried?.MissingSinceMs === undefined || tried.IsUnreadable) return body
  const { verify: _, ...Outcomes } = body.Outcomes
  return { ...body, Outcomes }
}

const countOf = ({ Backups, Expired = [] }: BackupRepository): number =>
  Backups.length + Expired.length

/**
 * Applies the result of the pruning that followed a failed upload. The backup is repeated at once
 * if backups were removed, and fails otherwise. The list shrinks each time, so the repeats end.
 */
function afterFreeingSpace(
  subject: BackupSubject,
  run: BackupRun,
  { Removed = [], Error: cleanup }: RunResult,
  nowMs: number,
): BackupRepository {
  const body = withoutRemoved(subject.body, Removed)
  if (countOf(body) < countOf(subject.body)) return withRequest(body, 'backup')
  const { Error: reason = '', Remedy } = run.Pruning ?? {}
  const Error = cleanup === undefined ? reason : `${reason}; ${cleanup}`
  return withResult(subject, run, { Result: 'failed', Error, Remedy }, nowMs)
}

/** Stores how the restores of included mounts have ended. Their reports change no list. A node that is down is waited for. */
export function endRestores({ catalog, nowMs, leadsSinceMs, recordOf }: BackupPlanInput): Change[] {
  return repositoriesOf(catalog).flatMap(({ Restore: run, ...body }): Change[] => {
    if (run === undefined) return []
    const record = recordOf(run.Node, runRecordKey(run, body))

    const node = nodeById(catalog, run.Node)
    const isDown = node?.state === 'down'
    const { DownAtMs = nowMs, ...resumed } = run
    const sinceMs = isInFuture(DownAtMs, nowMs) ? leadsSinceMs : Math.max(DownAtMs, leadsSinceMs)
    const isLost = node === undefined || (isDown && nowMs - sinceMs > maxOutageMs)
    // A stuck restore holds up backups, so a daily change of leader must not renew this limit.
    const isLate = Math.abs(nowMs - run.StartedAtMs) > maxRunMs
    if (record === undefined && !isLost && !isLate) {
      if (isDown === (run.DownAtMs !== undefined)) return []
      const Restore = isDown ? { ...run, DownAtMs } : resumed
      return [updateRepository(catalog, { ...body, Restore })]
    }

    const silence = isLost
      ? `its node was lost, and ${run.Into} may hold only a part of the backup`
      : 'its node has not reported a result'
    const error = (record?.Result === 'failed' && runErrorOf(record)) || { Error: silence }
    const result =
      record?.Result === 'succeeded'
        ? ({ Result: 'succeeded', Failures: 0 } as const)
        : ({ Result: 'failed', Failures: 1, ...error } as const)
    const Outcomes = { ...body.Outcomes, restore: { ...result, RunID: run.ID, EndedAtMs: nowMs } }
    return [updateRepository(catalog, { ...body, Outcomes })]
  })
}

/** Returns a repository with the outcome of a run, and the time of its next backup. */
export function withResult(
  subject: BackupSubject,
  run: Pick<BackupRun, 'ID' | 'Action' | 'RestorePoint'>,
  { Result, ...reported }: RunResult,
  nowMs: number,
): BackupRepository {
  const ended = withoutInterruption(subject.body, run.Action)
  const { NextAtMs: _due, ...body } = ended
  const Failures = Result === 'succeeded' ? 0 : (body.Outcomes[run.Action]?.Failures ?? 0) + 1
  const result = { Result, ...runErrorOf(reported) }
  const outcome = { ...result, RunID: run.ID, EndedAtMs: nowMs, Failures }
  const Outcomes = { ...body.Outcomes, [run.Action]: outcome }
  // The data of a restore point is earlier than its run, so it does not replace a scheduled backup.
  const keepsSchedule = run.Action === 'verify' || (run.RestorePoint && Result === 'succeeded')
  if (keepsSchedule) return { ...ended, Outcomes }
  const retryAtMs = nowMs + (retryDelaysMs[Failures - 1] ?? Infinity)
  const NextAtMs = Math.min(nextBackupMs(subject, nowMs), retryAtMs)
  return { ...body, Outcomes, ...(NextAtMs < Infinity && { NextAtMs }) }
}
