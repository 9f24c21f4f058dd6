// The rules for backups.
import type { NodeId } from '#mesh/base/ids.ts'
import type { CatalogReader } from '#mesh/catalog/types.ts'
import { explainUnpaused, readBackupProblem } from '#model/backup/backup-problem.ts'
import { backupSubjectsOf, volumesToBackUp } from '#model/backup/planning/coverage.ts'
import { humanBytes } from '#model/formats/units.ts'
import { isKeptFolder, maxUnaskedBytes } from '#model/volumes/kept-folders.ts'
import { relevantProblems } from '../backup/planning/program-problems.ts'
import { cleanupErrorOf, wasBackedUp } from '#model/backup/repository.ts'
import { maxMissingDays } from '#model/backup/run-record.ts'
import { backupTargetsOf } from '#model/backup/target.ts'
import { observedNodes, type Examination } from '#model/diagnosis/observations.ts'
import { healthOfFinding, type Finding } from '#model/diagnosis/report.ts'
import type { ApiHealth } from '#model/health.ts'
import { countOf, listOf, namesOf } from '#model/formats/words.ts'
import { dataRemedies, wordRemedy } from '#model/remedies.ts'
import type {
  BackupOverview,
  BackupReport,
  BackupStatus,
  JudgedBackup,
} from '#model/responses/backups.ts'
import { quote } from '#mesh/base/mesh-error.ts'
import { readNodeError } from '#model/node-errors.ts'
import { backupOverviewOf, backupReportsOf, storedAtHomeOf } from '../backup/planning/status.ts'
import { gapOf, type CheckSummary, type DoctorCheck } from './check.ts'
import {
  defaultHoldMs,
  detailOfError,
  undecided,
  type Condition,
  type Verdict,
} from './condition.ts'

const problems: Partial<Record<BackupStatus, string>> = {
  failed: 'failed',
  empty: 'failed',
  shrunken: 'has lost most of its size',
  overdue: 'is overdue',
  unrestorable: 'failed its trial restore',
}

const maxNamedVolumes = 5

const listBackups = '`meshctl backup ls`'
const addTarget = '`meshctl backup target add`'

const warning = (names: readonly string[], what: string, hint: string): Finding[] =>
  names.length === 0 ? [] : [{ severity: 'warning', what, hint }]

/** Reports backups that failed, were empty, are overdue or cannot be restored, and volumes at risk. */
export const backupsCheck: DoctorCheck = {
  name: 'backups',
  needsManager: true,
  findings: (examination) => [
    ...checkBackups(backupOverviewOf(examination.view.catalog, examination.nowMs)),
    ...checkTargets(examination),
    ...checkLargeFolders(examination),
    ...checkNodes(examination),
  ],
  needsNodes: true,
  gaps({ view, nowMs }) {
    const pending = backupReportsOf(view.catalog, nowMs).filter((it) => it.Status === 'pending')
    const names = pending.map(({ Volume }) => Volume?.Name ?? 'the state')
    return gapOf('', names, 'no backup has been taken yet; run `meshctl backup run`')
  },
  summary: ({ view, nowMs }) => summarize(backupOverviewOf(view.catalog, nowMs)),
}

function checkBackups({ reports, skipped, unserved, storedAtHome }: BackupOverview): Finding[] {
  return [
    ...checkBlockedTargets(reports),
    ...reports.flatMap(checkBackup),
    ...reports.flatMap(checkMissing),
    ...reports.flatMap(checkUnfinished),
    ...checkUnpaused(reports),

    // Without a target, the summary names them.
    ...(reports.length === 0 ? [] : skipped).flatMap(({ Service, Mount, Reason, Remedy }) =>
      warning([Mount], `no backup holds ${Mount} of service ${Service}: ${Reason}`, Remedy),
    ),

    ...warning(
      unserved,
      `the mesh.backup labels of ${listOf(unserved)} have no effect`,
      reports.length === 0
        ? `add a target with ${addTarget}`
        : 'they apply only to kept volumes, and to the mounts that mesh.backup.include lists',
    ),
    ...checkStoredAtHome(storedAtHome),
  ]
}

const checkStoredAtHome = (names: readonly string[]): Finding[] =>
  warning(
    names,
    `the only backups of ${listOf(names)} are on the same node as the data`,
    `add a target elsewhere with ${addTarget}`,
  )

/** Adds the state of each repository to its report. */
export function judgeBackups(
  catalog: CatalogReader,
  reports: readonly BackupReport[],
): JudgedBackup[] {
  const atHome = new Set(storedAtHomeOf(catalog).map(({ ID }) => ID))
  return reports.map((report) => ({
    ...report,
    Health: healthOfBackup(report, atHome.has(report.Volume?.ID ?? '')),
  }))
}

function healthOfBackup(report: BackupReport, isStoredAtHome: boolean): ApiHealth {
  const { Status, Problem, Method, Volume } = report
  if (Problem !== undefined) {
    const [finding] = [...checkBlockedTargets([report]), ...checkBackup(report)]
    // The finding about a volume whose home was removed has the remedy.
    return finding ? healthOfFinding(Status, finding) : { Level: 'error', Text: Status, Problem }
  }
  if (Status !== 'ok') return { Level: 'idle', Text: Status }

  const [warned] = [
    ...checkStoredAtHome(isStoredAtHome && Volume ? [Volume.Name] : []).map((it) =>
      healthOfFinding('only on its home', it),
    ),
    ...checkMissing(report).map((it) => healthOfFinding('some are missing', it)),
    ...checkUnfinished(report).map((it) => healthOfFinding('unfinished', it)),
    ...checkUnpaused([report]).map((it) => healthOfFinding('not of one instant', it)),
  ]
  return warned ?? { Level: 'ok', Text: Method === 'dump' ? 'dump ok' : 'ok' }
}

/** Reports the data that would be backed up if there were a target. */
function checkTargets({ view: { catalog } }: Examination): Finding[] {
  if (backupTargetsOf(catalog).length > 0) return []
  const names = [...new Set(volumesToBackUp(catalog).map(({ name }) => name))]
  const shown = names.length > maxNamedVolumes ? countOf(names.length, 'volume') : listOf(names)
  return warning(
    names,
    `there is no backup target, so the data in ${shown} is lost with its machine`,
    'add one with `meshctl backup target add`, or give services whose data may be lost the label mesh.backup=none',
  )
}

/** Reports the folders whose next backup will be refused for their size. After that, the failure is reported. */
function checkLargeFolders({ view: { catalog, observed } }: Examination): Finding[] {
  const names = backupSubjectsOf(catalog).flatMap(({ volume, settings, isCovered, body }) => {
    if (!volume?.home || !isKeptFolder(volume.name) || !isCovered) return []
    // The size includes the excluded parts, so only a backup tells whether the rest is too large.
    if (volume.body.ExcludedParts !== undefined) return []
    if (wasBackedUp(catalog, volume.id)) return []
    const isAsked = settings.include === 'all' || settings.dump !== null
    const bytes = observed.volumes.get(volume.home)?.get(volume.name)?.sizeBytes ?? 0
    const hasFailed = body.Outcomes.backup?.Result === 'failed'
    return bytes > maxUnaskedBytes && !isAsked && !hasFailed ? volume.name : []
  })
  return [...new Set(names)].map((name) => ({
    severity: 'error',
    what: `${name} is not backed up, because it holds more than ${humanBytes(maxUnaskedBytes)}`,
    hint: wordRemedy(dataRemedies.decideOnSize),
  }))
}

/** Reports the data whose last backup may not be of one instant. */
function checkUnpaused(reports: readonly BackupReport[]): Finding[] {
  const current = reports.filter(({ Status }) => Status !== 'off' && Status !== 'removed')
  const problems = new Map(
    current.flatMap((it) => explainUnpaused(it) ?? []).map((it) => [it.what, it]),
  )
  return [...problems.values()].map((problem) => ({ severity: 'warning', ...problem }))
}

/** Reports a pruning or a trial restore that could not end. Neither says that a backup is bad. */
function checkUnfinished(report: BackupReport): Finding[] {
  const { Volume, Name, Target, Status, Interruptions: { verify } = {} } = report
  if (Status === 'off' || Status === 'removed') return []
  const name = Volume?.Name ?? Name
  const warn = (what: string, error: string | undefined, command: string): Finding[] => {
    const hint = `correct the cause; then run \`meshctl backup ${command} ${name}\``
    return error === undefined ? [] : warning([name], `${what}: ${quote(error)}`, hint)
  }
  const of = `of ${name} on target ${Target}`
  const trialError = verify?.Count === 0 ? verify.Error : undefined
  return [
    ...warn(`the last backup ${of} is good, but its cleanup failed`, cleanupErrorOf(report), 'run'),
    ...warn(`the trial restore ${of} was interrupted`, trialError, 'verify'),
  ]
}

/** Reports the listed backups that the target lacked at the last backup. */
function checkMissing({ Backups, Volume, Name, Target, Status }: BackupReport): Finding[] {
  // Only a further backup would end the warning.
  if (Status === 'off' || Status === 'removed') return []
  // An unreadable one is the error of each run.
  const ids = Backups.flatMap((it) =>
    it.MissingSinceMs === undefined || it.IsUnreadable ? [] : it.ID,
  )
  const name = Volume?.Name ?? Name
  return warning(
    ids,
    `target ${Target} lacks ${countOf(ids.length, 'backup')} of ${name}`,
    `${wordRemedy(dataRemedies.mountTarget)}; then run \`meshctl backup run ${name}\`; backups that were deleted leave the list after ${maxMissingDays} days`,
  )
}

/** Reports the managers that cannot reach a target, and the nodes without a supported program that they need. */
function checkNodes(examination: Examination): Finding[] {
  const { catalog } = examination.view
  const observed = observedNodes(examination)
  const reports = new Map(
    observed.map((it) => [it.id as NodeId, it.observation.programProblems ?? {}]),
  )
  const ofPrograms = relevantProblems(catalog, backupTargetsOf(catalog), reports)
  const problems = observed.flatMap(({ id, name, role, observation }) =>
    [
      ...ofPrograms.flatMap(({ node, ...error }) =>
        node === id ? { ...error, target: null } : [],
      ),
      ...((role === 'manager' && observation.backupProblems) || []),
    ].map((problem) => ({ name, ...problem })),
  )

  return [...Map.groupBy(problems, ({ text }) => text)].map(([text, affected]) => {
    const names = namesOf(affected)
    const target = backupTargetsOf(catalog).find((it) => it.Name === affected[0]?.target)
    const store = target && examination.nodes.find(({ id }) => id === target.StoreNode)?.name
    const fallback = store
      ? `check that node ${store} runs, and has the disk with the backups`
      : 'check the route to the target, and its secret if it has one'
    const { why, hint } = readNodeError(text, affected[0]?.remedy, fallback)
    const where = store ? { nodes: [store], followsOutage: true } : { nodes: names }
    const about = target && { topic: `backup-target/${target.Name}` as const }
    return { severity: 'warning', ...where, ...about, what: `on ${listOf(names)}, ${why}`, hint }
  })
}

/**
 * Whether another finding has the remedy for a backup's problem: that about its target, or that about a
 * volume whose home was removed. No run can cure those.
 */
const isReportedElsewhere = ({
  Status,
  Volume,
  Mount,
  Node,
  IsTargetProblem,
}: BackupReport): boolean =>
  IsTargetProblem === true ||
  (Status === 'overdue' && Volume !== undefined && Mount === undefined && Node === undefined)

/** Reports each target whose backups fail or are overdue because it takes none, once for all its repositories. */
function checkBlockedTargets(reports: readonly BackupReport[]): Condition[] {
  const blocked = new Map(reports.flatMap((it) => (it.IsTargetProblem ? [[it.Target, it]] : [])))
  return [...blocked.values()].map(({ Target, Problem: why = '', Hint }) => ({
    kind: 'backup-failed',
    id: Target,
    subject: Target,
    severity: 'error',
    what: `no backup reaches target ${Target}`,
    why,
    detail: why,
    hint:
      Hint ??
      `start that node, or run \`meshctl backup target update ${Target} --address ADDRESS\``,
  }))
}

const alertIdOf = ({ Target, Name }: BackupReport): string => `${Target}/${Name}`

/** Reports the problem of one repository, if it has one. */
export function checkBackup(report: BackupReport): Condition[] {
  const { Status, Problem: text, Outcomes, Volume, Name, Target, Node } = report
  if (text === undefined || isReportedElsewhere(report)) return []
  const name = Volume?.Name ?? Name
  const command = `meshctl backup ${Status === 'unrestorable' ? 'verify' : 'run'} ${name}`
  const usualHint = 'correct the cause'
  const { why, hint: remedy } = readBackupProblem(report, usualHint)
  const hint = remedy === wordRemedy(dataRemedies.seeDoctor) ? usualHint : remedy
  // Only the error of a run may quote a program. All other causes are meshd's own words.
  const isOfRun = text === Outcomes.backup?.Error || text === Outcomes.verify?.Error
  return [
    {
      kind: 'backup-failed',
      id: alertIdOf(report),
      subject: name,
      severity: 'error',
      nodes: Node === undefined ? [] : [Node],
      what: `the backup of ${Volume ? `volume ${name}` : "the cluster's state"} on target ${Target} ${problems[Status]}`,
      why,
      detail: isOfRun ? detailOfError(why, listBackups) : why,
      hint: Status === 'shrunken' ? hint : `${hint}; then run \`${command}\``,
      followsOutage: Status === 'overdue',
      // A backup that is overdue after an outage starts within seconds.
      holdMs: Status === 'overdue' ? defaultHoldMs : 0,
    },
  ]
}

/**
 * Returns the alerts for the problems of targets and of repositories. A notification lacks the whole
 * error of a run, so its hint first says where to find the error.
 */
export function backupConditions(reports: readonly BackupReport[]): Verdict[] {
  const ofRepositories = reports.flatMap((report): Verdict[] => {
    if (isReportedElsewhere(report)) return [undecided('backup-failed', alertIdOf(report))]
    return checkBackup(report).map((it) => ({ ...it, hint: `see ${listBackups}; ${it.hint}` }))
  })
  return [...checkBlockedTargets(reports), ...ofRepositories]
}

const countVolumes = (some: BackupReport[]): number =>
  new Set(some.flatMap(({ Volume, DumpOf }) => (Volume && !DumpOf ? Volume.ID : []))).size

/** Counts what is backed up. */
function summarize({ reports, keptVolumes, skipped }: BackupOverview): CheckSummary {
  const targets = new Set(reports.map(({ Target }) => Target)).size
  if (targets === 0) {
    const mounts = skipped.map(({ Service, Mount }) => `${Mount} of ${Service}`)
    const notes = [
      ...(keptVolumes > 0 ? [`${countOf(keptVolumes, 'kept volume')} without a backup`] : []),
      ...(mounts.length > 0 ? [`no backup holds ${mounts.join(', ')}`] : []),
    ]
    const note = `; ${notes.join('; ')}; see \`meshctl backup target add\``
    return { skipped: `no target${notes.length > 0 ? note : ''}` }
  }
  const covered = reports.filter(({ Status }) => Status !== 'off' && Status !== 'removed')
  const mounts = countVolumes(covered.filter(({ Mount }) => Mount !== undefined))
  const included = mounts > 0 ? `, ${countOf(mounts, 'included mount')}` : ''
  return `the state${included} and ${countVolumes(covered) - mounts} of ${countOf(keptVolumes, 'kept volume')}, on ${countOf(targets, 'target')}`
}
