// Decides which runs start now, on which node, and which volumes each of them takes together.
import { isInFuture } from '#mesh/base/clock.ts'
import type { NodeId } from '#mesh/base/ids.ts'
import type { Change } from '#mesh/catalog/types.ts'
import {
  decidingUsers,
  putRepository,
  type BackupSubject,
} from '#model/backup/planning/coverage.ts'
import { imageSetOf } from '#model/backup/image-sets.ts'
import { isDumped } from '#model/backup/planning/included-mounts.ts'
import {
  folderOf,
  trialSettings,
  type Backup,
  type BackupAction,
  type BackupRun,
  type TrialCheck,
} from '#model/backup/repository.ts'
import { runRecordKey } from '#model/backup/run-record.ts'
import { backupSettingsOf } from '#model/labels/backup-labels.ts'
import { containerOptionsOf } from '#model/labels/container-options.ts'
import type { VolumeUse } from '#model/volumes/users.ts'
import { planDumps } from './dumps.ts'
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
import { awaitsVolume } from './state-backups.ts'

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
 * Returns a transaction for each due run that can start now. A node performs one run at a time, so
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
    .filter(({ body }) => !isBeingRead(body, catalog))
  const copyRuns = new Map(
    ready.flatMap((subject) => {
      const planned = planRestorePointRun(subject, catalog)
      return planned ? [[subject, planned] as const] : []
    }),
  )
  const copied = [...copyRuns.keys()]
  const due = [
    ...copied.map((subject) => ({ subject, action: 'restore-point' as const })),
    ...ready
      .flatMap((it) => dueRunsOf(it, nowMs))
      .toSorted((a, b) => rankOf(a) - rankOf(b) || a.dueMs - b.dueMs),
  ]
  const starting = new Set<BackupSubject>()

  const membersOf = (
    first: BackupSubject,
    action: BackupAction | 'restore-point',
  ): BackupSubject[] => {
    if (action === 'restore-point') return groupOf(first, copied)
    if (action === 'backup') return groupOnAllTargets(first, ready, nowMs)
    return groupOf(first, ready).filter((it) => it === first || it.body.Backups.length > 0)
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
    if (subject.volume) homes.add(nodeOf(subject))
    if (action !== 'verify') for (const member of group) starting.add(member)
    const run = { ID: input.newRunId(), Node: nodeOf(subject), StartedAtMs: nowMs }
    if (action === 'restore-point') {
      return [group.flatMap((it) => startCopyRun(it, run, copyRuns.get(it)))]
    }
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

/** Starts the run that stores a subject's copy in a restore point. */
function startCopyRun(
  subject: BackupSubject,
  run: Pick<BackupRun, 'ID' | 'Node' | 'StartedAtMs'>,
  planned: RestorePointRun | undefined,
): Change[] {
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
