// Decides which runs start now, on which node, and which volumes each of them takes together.
import { isInFuture } from '#mesh/base/clock.ts'
import type { NodeId } from '#mesh/base/ids.ts'
import type { CatalogReader, Change } from '#mesh/catalog/types.ts'
import {
  decidingUsers,
  hasDump,
  nextBackupMs,
  putRepository,
  type BackupSubject,
} from '#model/backup/planning/coverage.ts'
import { imageSetOf, ImageSetIds } from '#model/backup/image-sets.ts'
import {
  folderOf,
  trialSettings,
  wasBackedUp,
  type BackupRepository,
  type Backup,
  type BackupAction,
  type BackupRun,
  type TrialCheck,
} from '#model/backup/repository.ts'
import { runRecordKey } from '#model/backup/run-record.ts'
import { targetKind } from '#model/backup/target.ts'
import { backupSettingsOf } from '#model/labels/backup-labels.ts'
import { containerOptionsOf } from '#model/labels/container-options.ts'
import { fitsOneTransaction, splitIntoBatches } from '#model/transactions.ts'
import { isKeptFolder } from '#model/volumes/kept-folders.ts'
import type { VolumeUse } from '#model/volumes/users.ts'
import { planDumps, resultWithoutDump } from './dumps.ts'
import { withResult } from './end-runs.ts'
import { runGroupsOf, sharedRunOf, type RunGroups } from './run-groups.ts'
import { isBackingOff } from './interruptions.ts'
import { planRestorePointRun, type RestorePointRun } from './restore-point-backups.ts'
import {
  dayMs,
  hasHadTurn,
  isBeingRead,
  minuteMs,
  obstacleOf,
  retryDelaysMs,
  type BackupPlanInput,
} from './runs.ts'
import { awaitsVolume, stateDigestOf } from './state-backups.ts'

const firstTrialDelayMs = 2 * minuteMs
const trialIntervalMs = 7 * dayMs
/** A backup that is due on another target this soon joins a run, so that its tasks are paused once. */
const maxAdvanceMs = minuteMs
/** Most nodes that have a run at the same time. The managers run a program for each such node. */
const maxRunningNodes = 8
/**
 * Longest time for which the run of one replica makes the service's other replicas wait. This head
 * start keeps their pauses apart, which last only seconds.
 */
const maxReplicaTurnMs = 2 * minuteMs
/** A node keeps the copy of a run if the next run is due within this time. */
const maxKeptCopyMs = 60 * minuteMs

/** When the next trial restore is due. A time that lies in the future counts as long ago. */
export function trialDueMs({ body, stored }: BackupSubject, nowMs: number): number {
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
 * Returns the transactions of each due run that can start now. A node performs one run at a time, so
 * only one run can create a repository. The same holds for a service, so that its replicas are not
 * paused together, unless a run has lasted for longer than its turn.
 */
export function startRuns(subjects: readonly BackupSubject[], input: BackupPlanInput): Change[][] {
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
    .filter(({ body }) => !isBeingRead(body, input))
  const copyRuns = new Map(
    ready.flatMap((subject) => {
      const planned = planRestorePointRun(subject, catalog)
      return planned ? [[subject, planned] as const] : []
    }),
  )
  const due = [
    ...Array.from(copyRuns.keys(), (subject) => ({ subject, action: 'restore-point' as const })),
    ...ready
      .flatMap((it) => dueRunsOf(it, nowMs))
      .toSorted((a, b) => rankOf(a) - rankOf(b) || a.dueMs - b.dueMs),
  ]
  if (due.length === 0) return []
  const starting = new Set<BackupSubject>()
  const groups = runGroupsOf(subjects)
  const readySet = new Set(ready)
  const readyWith = (it: BackupSubject) => groups.ofRun(it).filter((other) => readySet.has(other))

  const membersOf = (
    first: BackupSubject,
    action: BackupAction | 'restore-point',
  ): BackupSubject[] => {
    if (action === 'restore-point') return groups.ofRun(first).filter((it) => copyRuns.has(it))
    if (action === 'backup') return groupOnAllTargets(first, ready, readyWith, nowMs)
    return groups
      .ofTask(first)
      .filter((it) => it === first || (readySet.has(it) && it.body.Backups.length > 0))
  }
  const isLocked = (it: BackupSubject): boolean => locksOf(it).some((lock) => locks.has(lock))
  return due.flatMap(({ subject, action }) => {
    if (isLocked(subject)) return []
    const isStateBackup = !subject.volume && action === 'backup'
    if (isStateBackup && awaitsVolume(subject, subjects, starting, nowMs)) return []
    if (subject.volume && homes.size >= maxRunningNodes) return []
    const group = membersOf(subject, action)
    if (group.some((it) => it.body.Run || isLocked(it))) return []

    for (const lock of group.flatMap(locksOf)) locks.add(lock)
    if (subject.volume) for (const member of group) homes.add(nodeOf(member))
    if (action !== 'verify') for (const member of group) starting.add(member)

    const ID = input.newRunId()
    const runOf = (it: BackupSubject): NewRun => ({ ID, Node: nodeOf(it), StartedAtMs: nowMs })
    const start = { input, subjects, groups, runOf, imageSets: new ImageSetIds(catalog, ID) }
    if (action === 'backup') return startBackups(group, start)
    const begin = (it: BackupSubject): BackupRepository =>
      action === 'verify' ? beginTrial(it, runOf(it)) : beginCopyRun(it, copyRuns.get(it), start)
    const members = group.map((it): Member => [it, begin(it)])
    return storeRun(members, start.imageSets.changes)
  })
}

/** A subject of a new run, and its repository with that run. */
type Member = readonly [subject: BackupSubject, body: BackupRepository]

/**
 * Returns the transactions that store a run. If it is too large for one, its first member on each node is
 * pending until the next pass, so that no node begins with only a part of its volumes.
 *
 * @param first - The changes that the members rely on.
 */
function storeRun(members: readonly Member[], first: readonly Change[]): Change[][] {
  const changesOf = (all: readonly Member[]): Change[] => [
    ...first,
    ...all.flatMap(([subject, body]) => putRepository(subject, body)),
  ]
  const whole = changesOf(members)
  if (fitsOneTransaction(whole)) return [whole]

  const nodes = new Set<NodeId>()
  const marked = members.map(([subject, body]): Member => {
    if (body.Run === undefined || nodes.has(body.Run.Node)) return [subject, body]
    nodes.add(body.Run.Node)
    return [subject, { ...body, Run: { ...body.Run, IsPending: true } }]
  })
  return splitIntoBatches(changesOf(marked))
}

/**
 * Lets a pending run begin. If the leader was lost while it stored the run, some volumes are missing. The run
 * is then incomplete, and they stay due.
 */
export function withReleasedRun(body: BackupRepository): BackupRepository {
  if (body.Run?.IsPending === undefined) return body
  const { IsPending: _ended, ...Run } = body.Run
  return { ...body, Run }
}

type NewRun = Pick<BackupRun, 'ID' | 'Node' | 'StartedAtMs'>

/** What the members of a new run share. */
interface RunStart {
  readonly input: BackupPlanInput
  readonly subjects: readonly BackupSubject[]
  readonly groups: RunGroups
  readonly runOf: (member: BackupSubject) => NewRun
  readonly imageSets: ImageSetIds
}

function withoutRequest(
  { Requested: all = [], ...body }: BackupRepository,
  action: BackupAction,
): BackupRepository {
  const Requested = all.filter((other) => other !== action)
  return Requested.length > 0 ? { ...body, Requested } : body
}

function beginTrial(subject: BackupSubject, run: NewRun): BackupRepository {
  const body = withoutRequest(subject.body, 'verify')
  const Folder = folderOf(body, body.Backups[0])
  return { ...body, Run: { ...run, Action: 'verify', Folder, ...checksOf(subject) } }
}

function startBackups(group: readonly BackupSubject[], start: RunStart): Change[][] {
  const { input, groups, runOf, imageSets } = start
  const { catalog, nowMs } = input
  const { dumps, wakes } = planDumps(group, catalog, nowMs)
  const hasSeveralNodes = new Set(group.map((it) => runOf(it).Node)).size > 1

  const begin = (member: BackupSubject): BackupRepository => {
    const { volume, folder: Folder } = member
    const body = withoutRequest(member.body, 'backup')
    const run = { ...runOf(member), Action: 'backup', Folder } as const
    if (volume === null) {
      const Run = { ...run, ...baseOf(member, start) }
      return { ...body, StateDigest: stateDigestOf(catalog), Run }
    }

    const Dump = dumps.get(member)
    if (body.DumpOf && Dump === undefined) {
      return withResult({ ...member, body }, run, resultWithoutDump(member, catalog), nowMs)
    }

    const users = member.users.map(({ service }) => service)
    const Run: BackupRun = {
      ...run,
      ...(users.length > 0 && { ImageSet: imageSets.idOf(imageSetOf(catalog, users)) }),
      ...(Dump && { Dump }),
      ...limitOf(member, catalog),
      ...(groups.isAtInstant(member) && {
        ...sharingOf(member, run.ID, start),
        ...(hasSeveralNodes && { Instant: {} }),
        ...(nextBackupMs(member, nowMs) - nowMs <= maxKeptCopyMs && { KeepsCopy: true }),
      }),
    }
    // Retention must spare the whole run.
    const isRequested = groups.ofRun(member).some((it) => it.body.IsNextRequested)
    return { ...body, ...(isRequested && { IsNextRequested: true }), Run }
  }
  const members = group.map((it): Member => [it, begin(it)])
  return storeRun(members, [...imageSets.changes, ...wakes])
}

const limitOf = (
  { volume }: BackupSubject,
  catalog: CatalogReader,
): Pick<BackupRun, 'WasBackedUp'> =>
  volume && isKeptFolder(volume.name) && wasBackedUp(catalog, volume.id)
    ? { WasBackedUp: true }
    : {}

const sharingOf = (
  member: BackupSubject,
  id: string,
  start: RunStart,
): Pick<BackupRun, 'Shared' | 'Base'> => ({
  Shared: sharedRunOf(member, start.groups, id),
  ...baseOf(member, start),
})

/** Whether nothing that is known puts a repository's backups in doubt. */
const isSound = ({ Outcomes: { backup, verify }, Interruptions }: BackupRepository): boolean =>
  (backup?.Error ?? verify?.Error ?? Interruptions?.backup) === undefined

/** Returns the snapshot that counts as current if the data has not changed. */
function baseOf(
  { body, folder, target }: BackupSubject,
  { input, subjects }: RunStart,
): Pick<BackupRun, 'Base'> {
  const { catalog, nowMs } = input
  const [newest] = body.Backups
  if (newest?.ConfirmedAtMs === undefined || folderOf(body, newest) !== folder) return {}

  // The target may have got another address, and each backup of the state shows whether its disk is still there.
  const changedAtMs = catalog.get(targetKind, target.Name)?.updatedAtMs ?? nowMs
  const state = subjects.find((it) => it.target === target && it.volume === null)?.body ?? body
  const lossesMs = state.Backups.flatMap(({ MissingSinceMs }) => MissingSinceMs ?? [])
  const isRecent = newest.ConfirmedAtMs >= Math.max(changedAtMs, nowMs - dayMs, ...lossesMs)
  const isTrusted = isSound(body) && isSound(state) && !body.RecoveredFolders
  const isCurrent = isRecent && !isInFuture(newest.ConfirmedAtMs, nowMs) && isTrusted
  return isCurrent ? { Base: newest.ID } : {}
}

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

/** Returns a subject's repository with the run that stores its copy in a restore point. */
function beginCopyRun(
  subject: BackupSubject,
  planned: RestorePointRun | undefined,
  start: RunStart,
): BackupRepository {
  if (planned === undefined) return subject.body
  const { RestorePoint, images } = planned
  const { ID } = RestorePoint
  const Run: BackupRun = {
    ...start.runOf(subject),
    RestorePoint,
    ImageSet: start.imageSets.idOf(images),
    Action: 'backup',
    Folder: subject.folder,
    ...limitOf(subject, start.input.catalog),
    ...(start.groups.isAtInstant(subject) && sharingOf(subject, ID, start)),
  }
  return { ...subject.body, LastRestorePoint: ID, Run }
}

/**
 * Returns the subjects that are backed up together with `first`: its group, and the groups on other
 * targets for which the same data is due.
 */
function groupOnAllTargets(
  first: BackupSubject,
  subjects: readonly BackupSubject[],
  groupOf: (subject: BackupSubject) => BackupSubject[],
  nowMs: number,
): BackupSubject[] {
  const group = new Set(groupOf(first))
  const due = subjects.filter(
    ({ volume, body: { NextAtMs = Infinity, Requested } }) =>
      volume !== null && (NextAtMs <= nowMs + maxAdvanceMs || Requested?.includes('backup')),
  )
  for (const { body } of group) {
    const others = due.filter((it) => it.body.Name === body.Name && !group.has(it))
    for (const member of others.flatMap(groupOf)) group.add(member)
  }
  return [...group]
}

function checksOf({ users, dumper }: BackupSubject): Pick<BackupRun, 'Checks'> {
  const checkers = dumper ? [dumper] : decidingUsers(users).filter((it) => !hasDump(it))
  const Checks = checkers.flatMap((user) => {
    const { verify } = backupSettingsOf(user.service.labels)
    return verify === null ? [] : checkOf(user, verify, dumper !== undefined)
  })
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
