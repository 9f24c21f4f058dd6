// `service rollback --data`: returns the code and the data to the restore point. `stack rollback --data` shares its words.
import { describeObstacle, partialRollbackHint } from '#model/diagnosis/restore-point-rules.ts'
import { listOf } from '#model/formats/words.ts'
import { isJob } from '#model/jobs/job.ts'
import type { ApiService } from '#model/responses/objects.ts'
import type { RestorePointReport } from '#model/responses/restore-points.ts'
import { describeRollback, planReturn } from '../../compose/stack/rollback-plan.ts'
import { checkChange } from '../access/check.ts'
import { CommandError, exitCodes } from '../session/command-error.ts'
import type { NamedRisk } from '../access/risk-texts.ts'
import { confirm, type CliIo, type Session } from '../session/session.ts'
import { convergeEach } from './converge.ts'
import {
  describeAge,
  describeOmitted,
  describeSetAside,
  readRestorePoint,
} from '../../api-client/restore-point.ts'
import {
  defaultTimeoutMs,
  nullIfTransient,
  pollUntil,
  waitOptions,
  type WaitFlags,
} from './wait.ts'

/** The flags of a rollback. */
export interface RollbackFlags extends WaitFlags {
  readonly data?: boolean
  readonly yes?: boolean
  readonly dryRun?: boolean
}

/** The service that is rolled back. */
export interface RollbackSubject {
  /** Such as `service shop_db`. */
  readonly title: string
  /** The id of the service. */
  readonly owner: string
  readonly services: readonly ApiService[]
}

/**
 * Shows the plan, asks, and waits until the services run again. If such a rollback is in progress, it only waits.
 *
 * @throws CommandError (conflict) without a restore point.
 */
export async function rollBackWithData(
  session: Session,
  subject: RollbackSubject,
  flags: RollbackFlags,
): Promise<void> {
  const { client, io } = session
  const { title, owner, services } = subject
  const wait = waitOptions(flags)
  const point = await readRestorePoint(session, owner)
  const isInProgress = point?.SetAside !== undefined && !hasEnded(point)
  const hasFailed = point?.Phase === 'failed'
  if (point === null || (point.Phase !== 'ready' && !isInProgress && !hasFailed)) {
    throw noRestorePoint(title, point)
  }

  if (!isInProgress) {
    // A rollback that has failed goes on with the volumes that it has left without a task.
    const goesOn = hasFailed ? !flags.dryRun : await confirmPlan(session, subject, point, flags)
    if (!goesOn) return
    await client.call('POST /mesh/restore-points/{}/rollback', owner, { body: { ID: point.ID } })
  }
  if (flags.detach === true || flags.dryRun === true) return

  const restored = await waitForData(session, subject, wait.timeoutMs ?? defaultTimeoutMs)
  if (!wait.isQuiet) io.out(`${describeSetAside(restored)}\n`)
  const lasting = services.filter(({ Spec }) => !isJob(Spec.Mode))
  await convergeEach(session, new Map(lasting.map(({ ID }) => [ID, 'rollback'])), wait)
  if (!wait.isQuiet) io.out(`${title} rolled back, with its data\n`)
}

const hasEnded = ({ Phase }: RestorePointReport): boolean =>
  Phase === 'restored' || Phase === 'failed'

/** Prints what a rollback does, and asks. Returns false for a dry run. */
async function confirmPlan(
  session: Session,
  { owner, services }: RollbackSubject,
  point: RestorePointReport,
  flags: RollbackFlags,
): Promise<boolean> {
  const { client, io } = session
  const steps = planReturn(services, point.Specs, await client.call('GET /networks'))
  const isShown = flags.dryRun === true || flags.yes !== true || !waitOptions(flags).isQuiet
  for (const line of isShown ? describeRollback(steps) : []) io.out(`${line}\n`)

  const style = { listsOn: 'out', risks: announceDataReturn(io, owner, point, isShown) } as const
  if (!(await checkChange(session, { Services: point.Specs }, flags, style))) {
    return false
  }
  if (flags.yes !== true) await confirm(session, 'Roll back the code and the data?')
  return true
}

/** Prints what a rollback does to the data, and returns its risk if the restore point lacks some. */
export function announceDataReturn(
  io: CliIo,
  owner: string,
  point: RestorePointReport,
  isShown: boolean,
): NamedRisk[] {
  const volumes = listOf(point.Volumes.map(({ Name }) => Name))
  const lines = [
    `return ${volumes} to the restore point ${describeAge(point)}`,
    '  every write since then is taken out, and set aside for seven days',
    ...(point.OtherUsers ?? []).map((name) => `  ${name} uses that data too, and restarts on it`),
  ]
  if (isShown) io.out(`${lines.join('\n')}\n`)
  for (const text of describeOmitted(point)) io.err(`warning: ${text}; that data stays as it is\n`)

  const lacking = point.Omitted.filter(({ IsExcluded }) => !IsExcluded).map(({ Name }) => Name)
  if (lacking.length === 0) return []
  const text = `${listOf(lacking)} would stay newer than ${volumes}`
  return [{ id: `data:partial-rollback:${owner}`, text, remedy: 'roll back without --data' }]
}

/** Returns the error of a rollback whose data has not returned, or only in part. */
export function dataRollbackError(
  title: string,
  point: RestorePointReport | null | undefined,
): CommandError {
  const why = point?.Obstacle ? describeObstacle(point.Obstacle) : ''
  if (point?.Phase !== 'failed') {
    return new CommandError(exitCodes.error, { what: `${title} was not rolled back`, why })
  }
  const what = `the code of ${title} was rolled back, but only a part of its data`
  return new CommandError(exitCodes.error, { what, why, hint: partialRollbackHint })
}

/** Waits until the data has returned. */
async function waitForData(
  session: Session,
  { title, owner }: RollbackSubject,
  timeoutMs: number,
): Promise<RestorePointReport> {
  const { io } = session
  const deadlineMs = io.nowMs() + timeoutMs
  let point = null as RestorePointReport | null
  const isOver = (): boolean => point !== null && (hasEnded(point) || point.Phase === 'ready')
  const wasWatched = await pollUntil(io, async () => {
    point = (await readRestorePoint(session, owner).catch(nullIfTransient)) ?? point
    return isOver() || io.nowMs() >= deadlineMs
  })
  if (point?.Phase === 'restored') return point

  if (isOver()) throw dataRollbackError(title, point)
  throw new CommandError(wasWatched ? exitCodes.notConverged : exitCodes.interrupted, {
    what: `stopped waiting; the rollback of ${title} continues in the background`,
    why: point?.Obstacle ? describeObstacle(point.Obstacle) : '',
    hint: 'repeat the command to wait again',
  })
}

function noRestorePoint(title: string, point: RestorePointReport | null): CommandError {
  const why =
    point === null
      ? 'an update of its image makes one, and it stays for seven days'
      : ({
          restored: 'its data has already returned to it',
          skipped: describeOmitted(point).join('; '),
        }[point.Phase as string] ?? 'it is still being made')
  return new CommandError(exitCodes.conflict, {
    what: `${title} has no restore point`,
    why,
    hint: '`meshctl volume restore` returns the data of a backup',
  })
}
