// The leader's decisions about backups: when a run starts, on which node, and what its end changes.
import { isInFuture } from '#mesh/base/clock.ts'
import type { NodeId } from '#mesh/base/ids.ts'
import type { Problem } from '#mesh/base/mesh-error.ts'
import type { CatalogReader, Change } from '#mesh/catalog/types.ts'
import {
  backupScheduleOf,
  backupSubjectsOf,
  decidingUsers,
  nextBackupMs,
  putRepository,
} from '#model/backup/planning/coverage.ts'
import type { BackupSubject } from '#model/backup/planning/coverage.ts'
import { imageSetOf, withImageSet } from '#model/backup/image-sets.ts'
import { restoreGrantsOf } from '#model/backup/planning/grants.ts'
import { isDumped } from '#model/backup/planning/included-mounts.ts'
import {
  folderOf,
  hasFolder,
  isShrunken,
  repositoriesOf,
  repositoryId,
  repositoryKind,
  runErrorOf,
  trialSettings,
  updateRepository,
} from '#model/backup/repository.ts'
import type {
  Backup,
  BackupAction,
  BackupRepository,
  BackupRun,
  TrialCheck,
} from '#model/backup/repository.ts'
import { hasExpiredBackups } from '#model/backup/retention.ts'
import { cutBackups, runRecordKey } from '#model/backup/run-record.ts'
import type { RunRecord, RunResult, StoredSnapshot } from '#model/backup/run-record.ts'
import { withAddedBackup, withSizeCheck } from '#model/backup/size-check.ts'
import { explainRemovedStore, planStoreNodes } from '#model/backup/store-node.ts'
import { backupTargetByName } from '#model/backup/target.ts'
import { backupSettingsOf } from '#model/labels/backup-labels.ts'
import { containerOptionsOf } from '#model/labels/container-options.ts'
import { correctedDueMs } from '#model/labels/schedule-labels.ts'
import { nodeById } from '#model/node.ts'
import type { VolumeUse } from '#model/volumes/users.ts'
import { updateVolume, volumesOf } from '#model/volumes/volume.ts'
import { planDumps } from './dumps.ts'
import { isAbandoned, isBackingOff, withInterruption } from './interruptions.ts'
import { maxOutageMs, withoutInterruption } from './interruptions.ts'
import { planRestorePointRun } from './restore-point-backups.ts'
import { awaitsVolume, isStateDue } from './state-backups.ts'

/** The state from which the leader plans backups. */
export interface BackupPlanInput {
  readonly catalog: CatalogReader
  readonly leader: NodeId
  readonly nowMs: number
  /** The time of this leader's first pass, or of its first since the clock was set. */
  readonly leadsSinceMs: number
  /** Looks up a node's gossiped record by its key. */
  readonly recordOf: (node: NodeId, key: string) => RunRecord | undefined
  /** Whether a node's records have arrived. A leader that has just started may lack them. */
  readonly hasRecordsOf: (node: NodeId) => boolean
  readonly newRunId: () => string
}

const minuteMs = 60_000
const dayMs = 24 * 60 * minuteMs
/** Delay of a repository's first backup. It lets the operator read what a new target will pause. */
const firstBackupDelayMs = 15_000
/** Age that a volume must have at its first backup, so that it has received its first data. */
const minVolumeAgeMs = minuteMs
/**
 * Delays of the first, second and third retry of a failed backup. After those, the backup waits for
 * its schedule, because each attempt may pause a task.
 */
const retryDelaysMs = [5 * minuteMs, 30 * minuteMs, 180 * minuteMs]
const firstTrialDelayMs = 2 * minuteMs
const trialIntervalMs = 7 * dayMs
const maxRunMs = 2 * dayMs
/** Longest time without a plan, in case `idleUntilMs` overlooks something that becomes due. */
const maxIdleMs = 10 * minuteMs
/** A backup that is due on another target this soon joins a run, so that its tasks are paused once. */
const maxAdvanceMs = minuteMs
/** Most nodes that have a run at the same time. The managers run a program for each such node. */
const maxRunningNodes = 8
/**
 * Longest time for which a run makes the runs of other nodes wait. A run that lasts longer may be
 * stuck.
 */
const maxTurnMs = 15 * minuteMs
/**
 * Longest time for which the run of one replica makes the service's other replicas wait. This head
 * start keeps their pauses apart, which last only seconds.
 */
const maxReplicaTurnMs = 2 * minuteMs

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
    const isStateStale = !subject.volume && isStateDue(subject, subjects, input, hasStored)
    const afterRun = withEndedRun(subject, input)
    const body = withNextTime(subject, withRepeats(subject, afterRun, input), input)
    return putRepository(subject, isStateStale ? withRequest(body, 'backup') : body)
  })

  const changes = [...updates.flat(), ...settleOrphans(subjects, input), ...updateHolds(input)]
  if (changes.length === 0) return startRuns(subjects, input)
  return [...Map.groupBy(changes, (_, index) => index >> 5).values()]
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

/** Adds an operator's request for a run. */
export const withRequest = (body: BackupRepository, action: BackupAction): BackupRepository =>
  body.Requested?.includes(action)
    ? body
    : { ...body, Requested: [...(body.Requested ?? []), action] }

/** Adds the request of a person or a deploy for a backup, which retention then spares for some days. */
export const withBackupRequest = (body: BackupRepository): BackupRepository => ({
  ...withRequest(body, 'backup'),
  IsNextRequested: true,
})

/** Returns why no run of a volume can start or go on now, or null. */
export function obstacleOf(
  { volume, target }: BackupSubject,
  catalog: CatalogReader,
): Problem | null {
  if (target.IsReadOnly) {
    return {
      what: `target ${target.Name} is read-only, because it came from another cluster`,
      hint: `meshctl cluster recover ${target.Address}, if that cluster is gone`,
    }
  }
  const noStore = explainRemovedStore(catalog, target)
  if (noStore !== null) return noStore
  const store = nodeById(catalog, target.StoreNode ?? '')
  if (store?.state === 'down') {
    return { what: `node ${store.name}, which holds target ${target.Name}, is down` }
  }
  if (volume === null) return null
  const home = nodeById(catalog, volume.home ?? '')
  if (home === undefined) return { what: 'its home was removed from the cluster' }
  if (home.state === 'down') return { what: `its home ${home.name} is down` }
  if (volume.body.Transfer !== undefined) return { what: 'it is being moved or restored' }
  if (volume.body.StackRestore !== undefined) return { what: 'its stack is being restored' }
  return volume.body.Setup === undefined
    ? null
    : { what: `its home ${home.name} has not set it up yet` }
}

/** What a node has reported about a run, apart from its progress. */
type RunReport = Exclude<RunRecord, { Result: 'uploading' }>

function recordOfRun(body: BackupRepository, { recordOf }: BackupPlanInput): RunReport | undefined {
  const record = body.Run && recordOf(body.Run.Node, runRecordKey(body.Run, body))
  return record?.Result === 'uploading' ? undefined : record
}

/** Whether a restore reads this repository. Retention could remove its backup, or move its data. */
const isBeingRead = (body: BackupRepository, catalog: CatalogReader): boolean =>
  restoreGrantsOf(catalog).some(([, folder]) => hasFolder(body, folder))

/** Returns a repository with the end of its run applied, if that run has ended or cannot go on. */
function withEndedRun(subject: BackupSubject, input: BackupPlanInput): BackupRepository {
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

const hasHadTurn = ({ StartedAtMs }: BackupRun, nowMs: number, turnMs = maxTurnMs): boolean =>
  Math.abs(nowMs - StartedAtMs) > turnMs

/**
 * Whether a subject's run makes the service's other replicas wait. A pause is over when the upload
 * begins. After the method `stop` the replica still has to start, so the next waits for the whole turn.
 */
function isInTurn({ volume, body }: BackupSubject, { nowMs, recordOf }: BackupPlanInput): boolean {
  const { Run, Labels = {} } = body
  if (Run === undefined) return false
  if (!volume || backupSettingsOf(Labels).method === 'stop') return !hasHadTurn(Run, nowMs)
  const isUploading = recordOf(Run.Node, runRecordKey(Run, body))?.Result === 'uploading'
  return !isUploading && !hasHadTurn(Run, nowMs, maxReplicaTurnMs)
}

/** Whether a step that any manager can perform may be stuck on a former leader. */
const isOverdueElsewhere = (run: BackupRun, { leader, nowMs }: BackupPlanInput): boolean =>
  run.Node !== leader && hasHadTurn(run, nowMs)

/** Requests the actions that were interrupted, also while their node is down, or else gives them up. */
function withRepeats(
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
  { catalog, leader, nowMs }: BackupPlanInput,
): BackupRepository {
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
    const marked = body.Backups.map((it, index) => (index === 0 ? { ...it, ...mark } : it))
    return end(record, marked)
  }

  // A snapshot was stored, and the leader prunes next.
  const { ID, Bytes, Error } = record
  if (run.Action !== 'backup' || body.Backups.some((it) => it.ID === ID)) return end(invalid)
  const { Dump, Folder, Images, ...step } = run
  const Run = { ...step, Folder, Node: leader, Pruning: Error === undefined ? {} : { Error } }
  if (Error !== undefined) return { ...body, Run }

  const added = {
    ID,
    AtMs: run.RestorePoint?.AtMs ?? Math.min(Math.max(record.AtMs, run.StartedAtMs), nowMs),
    ...(Folder !== body.Name && { Folder }),
    ...(Bytes !== undefined && { Bytes }),
    ...(Dump && { IsDump: true }),
    ...((body.IsNextRequested || run.RestorePoint) && { IsRequested: true as const }),
  }
  const checked = withSizeCheck(added, predecessorsOf(subject, added, catalog), body.Labels)
  const Backups = cutBackups(withAddedBackup(checked, body.Backups))
  // A request that came during this run is still open.
  const { IsNextRequested: _, ...served } = body
  const next = body.Requested?.includes('backup') ? body : served
  return Images ? withImageSet({ ...next, Backups, Run }, Images) : { ...next, Backups, Run }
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
    const isRead = isBeingRead(subject.body, catalog)
    const Run: BackupRun = isRead ? { ...run, Pruning: { ...run.Pruning, IsReadOnly: true } } : run
    return { ...subject.body, Run }
  }
  if (run.Pruning?.Upload !== undefined) return afterFreeingSpace(subject, run, record, nowMs)

  // Bring the list of backups in line with what the manager has found on the target.
  const { Removed = [], Missing, Unreadable, Found } = record
  const { RecoveredFolders: _, ...complete } = subject.body
  const kept = subject.body.Backups.filter(({ ID }) => !Removed.includes(ID)).map((backup) => {
    if (Missing === undefined) return backup
    const { MissingSinceMs = nowMs, IsUnreadable: _was, ...present } = backup
    const cause = Unreadable?.includes(backup.ID) && ({ IsUnreadable: true } as const)
    return Missing.includes(backup.ID) ? { ...present, MissingSinceMs, ...cause } : present
  })

  if (Found === undefined) return end({ ...subject.body, Backups: kept }, record)
  const earlier = [...Found, ...kept.slice(1)].toSorted((left, right) => right.AtMs - left.AtMs)
  return end({ ...complete, Backups: cutBackups([...kept.slice(0, 1), ...earlier]) }, record)
}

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
  const { body } = subject
  const Backups = body.Backups.filter(({ ID }) => !Removed.includes(ID))
  if (Backups.length < body.Backups.length) return withRequest({ ...body, Backups }, 'backup')
  const { Error: reason = '', Remedy } = run.Pruning ?? {}
  const Error = cleanup === undefined ? reason : `${reason}; ${cleanup}`
  return withResult(subject, run, { Result: 'failed', Error, Remedy }, nowMs)
}

/** Stores how the restores of included mounts have ended. Their reports change no list. A node that is down is waited for. */
function endRestores({ catalog, nowMs, leadsSinceMs, recordOf }: BackupPlanInput): Change[] {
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

function withResult(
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
  const NextAtMs = correctedDueMs(backupScheduleOf(subject), storedMs ?? firstMs, nowMs)
  return NextAtMs === storedMs ? body : { ...body, NextAtMs }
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

/** When the next trial restore is due. A time that lies in the future counts as long ago. */
function trialDueMs({ body, stored }: BackupSubject, nowMs: number): number {
  if (body.Backups.length === 0) return Infinity
  const past = (atMs = 0): number => (isInFuture(atMs, nowMs) ? 0 : atMs)
  const { verify } = body.Outcomes
  if (verify === undefined) return past(stored?.createdAtMs) + firstTrialDelayMs
  if (verify.Failures === 0 && isUntriedDump(body.Backups, verify.EndedAtMs)) return nowMs
  const retryMs = retryDelaysMs[verify.Failures] ?? dayMs
  return past(verify.EndedAtMs) + (verify.Failures === 0 ? trialIntervalMs : retryMs)
}

/**
 * Whether the newest backup is a dump after backups of files, and no dump of the week before it is verified.
 * A service that mostly sleeps has few dumps, and the weekly trial restore would miss them all.
 */
function isUntriedDump(backups: readonly Backup[], lastTrialMs: number): boolean {
  const [newest, previous] = backups
  if (!newest?.IsDump || previous === undefined || previous.IsDump) return false
  const isRecent = ({ IsDump, VerifiedAtMs = -Infinity }: Backup): boolean =>
    IsDump === true && VerifiedAtMs > newest.AtMs - trialIntervalMs
  return lastTrialMs < newest.AtMs && !backups.some(isRecent)
}

interface DueRun {
  readonly subject: BackupSubject
  readonly action: BackupAction
  readonly dueMs: number
}

/** The state comes last, because it may wait for a volume that starts in the same pass. */
const rankOf = ({ subject }: DueRun): number => Number(subject.volume === null)

function dueRunsOf(subject: BackupSubject, nowMs: number): DueRun[] {
  const { NextAtMs = Infinity, Requested = [] } = subject.body
  const times = { backup: NextAtMs, verify: trialDueMs(subject, nowMs) }
  return (['backup', 'verify'] as const)
    .map((action) => ({ subject, action, dueMs: Requested.includes(action) ? -1 : times[action] }))
    .filter(({ action, dueMs }) => dueMs <= nowMs && !isBackingOff(subject.body, action, nowMs))
}

/**
 * Returns a transaction for each due run that can start now. A node performs one run at a time, so
 * only one run can create a repository. The same holds for a service, so that its replicas are not
 * paused together, unless a run has lasted for longer than its turn.
 */
function startRuns(subjects: readonly BackupSubject[], input: BackupPlanInput): Change[][] {
  const { catalog, leader, nowMs } = input
  const nodeOf = ({ volume }: BackupSubject): NodeId => volume?.home ?? leader
  const locksOf = (it: BackupSubject): string[] =>
    it.volume
      ? [nodeOf(it), ...it.users.map(({ service }) => service.id)]
      : [`state/${it.target.Name}`]

  // Find the nodes and services that the current runs occupy.
  const running = subjects.filter(({ body }) => body.Run !== undefined)
  const recent = running.filter(({ body: { Run } }) => Run && !hasHadTurn(Run, nowMs))
  // A long pruning on a manager does not hold up the other volumes of the home.
  const busy = running.filter(({ volume, body }) => !volume || !body.Run?.Pruning)
  const inTurn = running.filter((it) => isInTurn(it, input))
  const locks = new Set([...inTurn.flatMap(locksOf), ...busy.flatMap((it) => locksOf(it)[0] ?? [])])
  const homes = new Set(recent.flatMap(({ volume }) => volume?.home ?? []))

  const ready = subjects
    .filter((it) => it.isCovered && obstacleOf(it, catalog) === null)
    .filter(({ body }) => !isBeingRead(body, catalog))
  const copied = ready.filter((it) => planRestorePointRun(it, catalog) !== undefined)
  const due = [
    ...copied.map((subject) => ({ subject, action: 'restore-point' as const })),
    ...ready
      .flatMap((it) => dueRunsOf(it, nowMs))
      .toSorted((a, b) => rankOf(a) - rankOf(b) || a.dueMs - b.dueMs),
  ]
  const starting = new Set<BackupSubject>()

  const isLocked = (it: BackupSubject): boolean => locksOf(it).some((lock) => locks.has(lock))
  return due.flatMap(({ subject, action }) => {
    if (isLocked(subject)) return []
    const isStateBackup = !subject.volume && action === 'backup'
    if (isStateBackup && awaitsVolume(subject, subjects, starting, nowMs)) return []
    if (subject.volume && homes.size >= maxRunningNodes) return []
    const group =
      action === 'restore-point'
        ? groupOf(subject, copied)
        : action === 'backup'
          ? groupOnAllTargets(subject, ready, nowMs)
          : groupOf(subject, ready).filter((it) => it === subject || it.body.Backups.length > 0)
    if (group.some((it) => it.body.Run || isLocked(it))) return []

    for (const lock of group.flatMap(locksOf)) locks.add(lock)
    if (subject.volume) homes.add(nodeOf(subject))
    if (action !== 'verify') for (const member of group) starting.add(member)
    const run = { ID: input.newRunId(), Node: nodeOf(subject), StartedAtMs: nowMs }
    if (action === 'restore-point') return [group.flatMap((it) => startCopyRun(it, run, catalog))]
    const { dumps, wakes } = planDumps(action === 'backup' ? group : [], catalog, nowMs)

    const start = (member: BackupSubject): Change[] => {
      const { Requested: all = [], ...body } = member.body
      const Requested = all.filter((other) => other !== action)
      const Folder = action === 'backup' ? member.folder : folderOf(body, body.Backups[0])
      const Dump = dumps.get(member)
      const users = action === 'backup' ? member.users.map(({ service }) => service) : []
      const Run = {
        ...run,
        Action: action,
        Folder,
        ...(users.length > 0 && { Images: imageSetOf(catalog, users) }),
        ...(action === 'verify' ? checksOf(member) : Dump && { Dump }),
      }
      return putRepository(member, { ...body, ...(Requested.length > 0 && { Requested }), Run })
    }
    return [[...group.flatMap(start), ...wakes]]
  })
}

/** Starts the run that stores a subject's copy in a restore point. */
function startCopyRun(
  subject: BackupSubject,
  run: Pick<BackupRun, 'ID' | 'Node' | 'StartedAtMs'>,
  catalog: CatalogReader,
): Change[] {
  const planned = planRestorePointRun(subject, catalog)
  if (planned === undefined) return []
  const Run: BackupRun = { ...run, ...planned, Action: 'backup', Folder: subject.folder }
  return putRepository(subject, { ...subject.body, LastRestorePoint: planned.RestorePoint.ID, Run })
}

const isUser = (member: BackupSubject, { service }: VolumeUse): boolean =>
  member.users.some((user) => user.service === service)

/** The volumes of one target and home that a chain of services connects with `first`. */
function groupOf(first: BackupSubject, subjects: readonly BackupSubject[]): BackupSubject[] {
  const near = subjects.filter(
    ({ target, volume }) => target === first.target && volume?.home === first.volume?.home,
  )
  const group = new Set([first])
  // A set also iterates over what is added meanwhile.
  for (const member of group) {
    for (const other of near) if (other.users.some((user) => isUser(member, user))) group.add(other)
  }
  return [...group]
}

/**
 * Returns the subjects that are backed up together with `first`: its group, and the groups on other
 * targets for which one of the same volumes is due.
 */
function groupOnAllTargets(
  first: BackupSubject,
  subjects: readonly BackupSubject[],
  nowMs: number,
): BackupSubject[] {
  const group = new Set(groupOf(first, subjects))
  const due = subjects.filter(
    ({ volume, body: { NextAtMs = Infinity, Requested } }) =>
      volume !== null && (NextAtMs <= nowMs + maxAdvanceMs || Requested?.includes('backup')),
  )
  for (const { volume } of group) {
    const others = due.filter((it) => it.volume?.id === volume?.id && !group.has(it))
    for (const member of others.flatMap((it) => groupOf(it, subjects))) group.add(member)
  }
  return [...group]
}

function checksOf({ users }: BackupSubject): Pick<BackupRun, 'Checks'> {
  const labelled = decidingUsers(users).map((user) => ({
    ...user,
    ...backupSettingsOf(user.service.labels),
  }))
  const IsDump = labelled.some(isDumped)
  const Checks = labelled.flatMap((it) =>
    it.verify === null ? [] : checkOf(it, it.verify, IsDump),
  )
  return Checks.length > 0 ? { Checks } : {}
}

function checkOf({ service, mount }: VolumeUse, Command: string, IsDump: boolean): TrialCheck {
  const container = service.body.Spec.TaskTemplate.ContainerSpec
  const { Image, Env = [], User = '', Dir = '' } = container ?? { Image: '' }
  const { limits, settings } = service.template
  const Limits = {
    Resources: limits,
    Settings: Object.fromEntries(
      trialSettings.flatMap((key) => (settings[key] === undefined ? [] : [[key, settings[key]]])),
    ),
    SecurityOptions: containerOptionsOf(service.labels).securityOptions ?? [],
  }
  const place = { Target: mount.target, ...(mount.subpath && { Subpath: mount.subpath }) }
  return { ServiceID: service.id, Command, IsDump, ...place, Image, Env, User, Dir, Limits }
}
