// `meshctl backup ls`, `run` and `verify`.
import { formatCause, type Problem } from '#mesh/base/mesh-error.ts'
import {
  folderOf,
  isShrunken,
  lastVerifiedOf,
  runErrorOf,
  unrestorableOf,
} from '#model/backup/repository.ts'
import { cleanupErrorOf } from '#model/backup/repository.ts'
import type { Backup, BackupAction, BackupOutcome, BackupRun } from '#model/backup/repository.ts'
import { explainShrinkage } from '#model/backup/size-check.ts'
import type { BackupReport, SkippedMount } from '#model/responses/backups.ts'
import { humanBytes, humanDuration } from '#model/formats/units.ts'
import { explainUnpaused, readBackupProblem, readRunError } from '#model/backup/backup-problem.ts'
import { printListing, type ListingOptions, type ListingRow } from '../output/listing.ts'
import { pauseAfterPollMs } from '../rollout/wait.ts'
import { CommandError, exitCodes, toCommandError } from '../session/command-error.ts'
import { forEachItem, type Session } from '../session/session.ts'
import { describeGaps } from './targets.ts'

interface RunFlags {
  readonly target?: string
  readonly detach?: boolean
  readonly accept?: 'backup:size'
}

const pollIntervalMs = 300
/** How long the wait for a run goes on without a leader or a daemon. It is enough for a reboot. */
const maxOutageMs = 600_000

const summaryColumns = {
  Volume: 'VOLUME',
  Target: 'TARGET',
  Status: 'STATUS',
  LastBackup: 'LAST BACKUP',
  LastVerified: 'LAST VERIFIED',
  Size: 'SIZE',
  Next: 'NEXT',
  Repository: 'REPOSITORY',
  Error: 'ERROR',
}

const backupColumns = {
  ID: 'ID',
  Volume: 'VOLUME',
  Target: 'TARGET',
  Time: 'TIME',
  Age: 'AGE',
  Size: 'SIZE',
  Content: 'CONTENT',
  Status: 'STATUS',
}

const subjectOf = ({ Volume, Name }: BackupReport): string => Volume?.Name ?? Name
const sizeOf = (backup?: Backup): string =>
  backup?.Bytes === undefined ? '' : humanBytes(backup.Bytes)
const isCovered = ({ Status }: BackupReport): boolean => Status !== 'off' && Status !== 'removed'

/** Leaves out each excluded mount that is backed up all the same, for another service that writes to it. */
const withoutCovered = (
  gaps: readonly SkippedMount[],
  reports: readonly BackupReport[],
): SkippedMount[] =>
  gaps.filter(
    ({ Mount, IsExcluded }) =>
      !IsExcluded || !reports.some((it) => isCovered(it) && subjectOf(it) === Mount),
  )

/**
 * `backup ls`: prints a row for each repository or, given a name, a row for each of its backups.
 */
export async function listBackups(
  { client, io }: Session,
  name: string | undefined,
  flags: ListingOptions & { readonly target?: string },
): Promise<void> {
  const reports = await client.call('GET /mesh/backups', { query: { name, target: flags.target } })
  const nowMs = io.nowMs()
  if (name === undefined) {
    const rows = reports.map((it) => summaryRow(it, nowMs))
    printListing(io, summaryColumns, rows, flags)
  } else {
    const rows = reports.flatMap((it) => backupRows(it, nowMs))
    printListing(io, backupColumns, rows, flags)
    for (const report of reports) {
      const problem = formatCause(readBackupProblem(report))
      if (problem) {
        io.err(`warning: ${subjectOf(report)} on ${report.Target}: ${report.Status}: ${problem}\n`)
      }
    }
  }

  const gaps = await client.call('GET /mesh/backups/gaps', { query: { name, excluded: true } })
  const isForScript = flags.quiet === true || flags.format !== undefined
  for (const text of describeGaps(withoutCovered(gaps, reports))) {
    io[isForScript ? 'err' : 'out'](`\n${text}\n`)
  }
  if (reports.length === 0 && (await client.call('GET /mesh/backup-targets')).length === 0) {
    io.err('Nothing is backed up. Add a target with: meshctl backup target add\n')
  }
}

function summaryRow(report: BackupReport, nowMs: number): ListingRow {
  const { Target, Name, Status, Running, NextAtMs, Backups } = report
  const age = (backup?: Backup): string =>
    backup ? `${humanDuration(nowMs - backup.AtMs)} ago` : 'never'
  const dueText = (dueMs: number): string =>
    dueMs > nowMs ? `in ${humanDuration(dueMs - nowMs)}` : 'due'
  const runText =
    Running && { backup: 'running', verify: 'verifying', restore: 'restoring' }[Running.Action]
  const fields = {
    ID: Name,
    Volume: subjectOf(report),
    Services: report.Services.join(','),
    Target,
    Status,
    LastBackup: age(Backups[0]),
    LastVerified: age(lastVerifiedOf([report])),
    Size: sizeOf(Backups[0]),
    Next: runText ?? (NextAtMs === undefined ? '' : dueText(NextAtMs)),
    Repository: folderOf(report, Backups[0]),
    Error: formatCause(readBackupProblem({ Problem: cleanupErrorOf(report) ?? '', ...report })),
  }
  return { fields }
}

function statusOf(backup: Backup, report: BackupReport): string {
  if (backup.MissingSinceMs !== undefined) return backup.IsUnreadable ? 'unreadable' : 'missing'
  if (isShrunken(backup)) return 'shrunken'
  if (backup === unrestorableOf(report)) return 'unrestorable'
  return backup.VerifiedAtMs === undefined ? 'good' : 'verified'
}

const backupRows = (report: BackupReport, nowMs: number): ListingRow[] =>
  report.Backups.map((backup) => ({
    fields: {
      ID: backup.ID,
      Volume: subjectOf(report),
      Target: report.Target,
      Repository: folderOf(report, backup),
      Time: new Date(backup.AtMs).toISOString().replace(/\.\d+/, ''),
      Age: humanDuration(nowMs - backup.AtMs),
      Size: sizeOf(backup),
      Content: backup.IsDump ? 'dump' : report.Volume ? 'files' : 'state',
      Status: statusOf(backup, report),
    },
  }))

/**
 * Takes backups or makes trial restores, and names the data that they leave out. It fails unless all
 * of them succeed, and a label has excluded the rest.
 */
export async function requestAndWait(
  action: BackupAction,
  session: Session,
  name: string | undefined,
  flags: RunFlags,
): Promise<void> {
  const { client, io } = session
  const reports = await client.call('GET /mesh/backups', { query: { name, target: flags.target } })
  const gaps = await client.call('GET /mesh/backups/gaps', { query: { name, excluded: true } })
  const covered = reports.filter(isCovered)
  const canVerify = action === 'verify' && covered.some(({ Backups }) => Backups.length > 0)
  const unverified = canVerify ? covered.filter(({ Backups }) => Backups.length === 0) : []
  const leftOut = withoutCovered(gaps, reports)
  const lacking = [...leftOut.filter((it) => !it.IsExcluded), ...unverified.map(gapOfUnverified)]

  // The API refuses a request that selects nothing, which would hide what is lacking.
  const hasOnlyGaps = covered.length === 0 && lacking.length > 0 && (await hasTarget(session))
  for (const { Service, Mount, Reason } of leftOut.filter((it) => it.IsExcluded)) {
    io.out(`left out ${Mount} of ${Service}: ${Reason}\n`)
  }
  await forEachItem([...(hasOnlyGaps ? [] : [null]), ...lacking], session, async (gap) => {
    if (gap === null) return runAll(action, session, name, flags)
    const what = `no backup holds ${gap.Mount}${gap.Service && ` of ${gap.Service}`}`
    throw new CommandError(exitCodes.error, { what, why: gap.Reason, hint: gap.Remedy })
  })
}

const hasTarget = async ({ client }: Session): Promise<boolean> =>
  (await client.call('GET /mesh/backup-targets')).length > 0

const gapOfUnverified = (report: BackupReport): SkippedMount => ({
  Service: report.Services.join(', '),
  Mount: subjectOf(report),
  Reason: `target ${report.Target} has none of it yet`,
  Remedy: 'take one with `meshctl backup run`',
})

async function runAll(
  action: BackupAction,
  session: Session,
  name: string | undefined,
  { target, detach, accept }: RunFlags,
): Promise<void> {
  const endpoint = action === 'backup' ? 'POST /mesh/backups/run' : 'POST /mesh/backups/verify'
  const query = { name, target, 'accept-size': accept === 'backup:size' }
  const requested = await session.client.call(endpoint, { query })
  if (detach) session.io.out('requested; see meshctl backup ls\n')

  await forEachItem(requested, session, async (before) => {
    const subject = before.Volume?.Name ?? "the cluster's state"
    const run = action === 'backup' ? `backup of ${subject} to` : `trial restore of ${subject} from`
    const cannotStart = ({ what: why, hint = 'see `meshctl volume ls`' }: Problem): CommandError =>
      new CommandError(exitCodes.error, {
        what: `the ${run} ${before.Target} cannot start`,
        why,
        hint,
      })
    if (before.Obstacle) throw cannotStart(before.Obstacle)
    if (detach) return

    const [report, outcome] = await waitForRun(session, before, action, requested.length)
    const hasSucceeded = outcome?.Result === 'succeeded'
    const shrinkage = hasSucceeded ? explainShrinkage(report) : undefined
    if (hasSucceeded && shrinkage === undefined) {
      return printSuccess(session, report, subject, action)
    }

    const last = report.Interruptions?.[action]
    const wasInterrupted = outcome === undefined && last?.Count === 0
    const error = runErrorOf(wasInterrupted ? last : outcome)

    // The leader drops a request when an obstacle appears, such as a home that has just lost power.
    const wasDropped = outcome === undefined && !wasInterrupted
    if (wasDropped && report.Obstacle) throw cannotStart(report.Obstacle)

    const cancelled =
      'it was cancelled, because the volume is being moved, its home or its target is down, or it is no longer backed up'
    const cause = error
      ? readRunError(error, report)
      : readBackupProblem({ Problem: cancelled, ...report })
    const what = `the ${run} ${report.Target} ${wasInterrupted ? 'was interrupted' : 'failed'}`
    throw new CommandError(exitCodes.error, { what, ...(shrinkage ?? cause) })
  })
}

function printSuccess(
  { io }: Session,
  report: BackupReport,
  subject: string,
  action: BackupAction,
): void {
  const { Target, Backups, Outcomes } = report
  const [backup] = Backups
  const facts = `${backup?.ID}, ${sizeOf(backup)}`
  if (action === 'backup') io.out(`backed up ${subject} to ${Target}: ${facts}\n`)
  else {
    const isVerified = backup?.VerifiedAtMs !== undefined
    const age = humanDuration(io.nowMs() - (backup?.AtMs ?? 0))
    io.out(
      `${isVerified ? 'verified' : 'read'} the backup of ${subject} on ${Target}: ${facts}, ${age} old\n`,
    )
    const why = 'its service was removed, or it is not of the kind that mesh.backup.verify expects'
    if (!isVerified) io.err(`warning: the backup was not checked, because ${why}\n`)
  }
  const unpaused = action === 'backup' && explainUnpaused(report)
  if (unpaused) io.err(`warning: ${unpaused.what}; ${unpaused.hint}\n`)
  const warning = runErrorOf(Outcomes[action])
  if (warning !== undefined) io.err(`warning: ${formatCause(readRunError(warning, report))}\n`)
}

/**
 * Waits for the end of a run that began after the request. There is no outcome if it was cancelled.
 * An interrupted run can wait for minutes for a node that is down, so the wait names that obstacle.
 *
 * @param runCount - How many runs the command has requested.
 */
export async function waitForRun(
  { client, io }: Session,
  before: BackupReport,
  action: BackupRun['Action'],
  runCount = 1,
): Promise<readonly [BackupReport, BackupOutcome | undefined]> {
  const earlierRuns = [before.Outcomes[action]?.RunID, before.Running?.ID]
  let failedAtMs: number | null = null
  let namedObstacle: string | undefined
  const pauseMs = pauseAfterPollMs(runCount, pollIntervalMs)
  for (; ; await io.sleep(failedAtMs === null ? pauseMs : 2000)) {
    let report: BackupReport | undefined
    try {
      const query = { name: before.Name, target: before.Target }
      ;[report] = await client.call('GET /mesh/backups', { query })
      failedAtMs = null
    } catch (error) {
      const isTransient = toCommandError(error).exitCode === exitCodes.unreachable
      if (!isTransient || io.nowMs() - (failedAtMs ??= io.nowMs()) > maxOutageMs) throw error
      continue
    }

    if (report === undefined) return [before, undefined]
    const outcome = report.Outcomes[action]
    if (outcome && !earlierRuns.includes(outcome.RunID)) return [report, outcome]
    const isPending =
      report.Running?.Action === action || report.Requested?.some((it) => it === action)
    if (!isPending) return [report, undefined]

    const obstacle = report.Obstacle?.what
    if (obstacle !== undefined && obstacle !== namedObstacle) {
      io.err(`waiting for ${subjectOf(report)} on ${report.Target}: ${obstacle}\n`)
      namedObstacle = obstacle
    }
  }
}
