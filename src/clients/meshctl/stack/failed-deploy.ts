// Ends a deploy that has failed: says how its data can return too, or lets a person decide about changed data.
import { listOf } from '#model/formats/words.ts'
import { rollbackCommand } from '#model/releases/rollback-target.ts'
import type { ReleaseProgress, ServiceProgressReport } from '#model/responses/releases.ts'
import type { RestorePointReport } from '#model/responses/restore-points.ts'
import {
  describeReturnedData,
  isComplete,
  readStackRestorePoint,
} from '../../api-client/restore-point.ts'
import { CommandError, exitCodes } from '../session/command-error.ts'
import type { Session } from '../session/session.ts'

/** Returns the error of a deploy that has gone back. Its last line says that the data has not. */
export function returnedError(
  failure: CommandError,
  { Stack, WayBack, RestorePoint: point }: ReleaseProgress,
): CommandError {
  const command = rollbackCommand(Stack, { To: WayBack, HasData: true })
  const data =
    point?.Phase === 'ready' &&
    `The stack's data stays as this deploy has left it; \`${command}\` returns ${describeReturnedData(point)}`
  const hint = [failure.text.hint, data].filter(Boolean).join('. ')
  return new CommandError(exitCodes.rolledBack, { ...failure.text, hint })
}

/** Rolls a stack back without a question, and waits for that. */
export type RollBack = (hasData: boolean) => Promise<void>

/** A release that waits for a decision about the data of one service. */
interface PausedDeploy {
  readonly release: ReleaseProgress
  readonly paused: ServiceProgressReport
  /** The failure of the update or the job. */
  readonly why: string
}

/**
 * Asks at a terminal whether code and data go back, only the code, or neither, and does that.
 *
 * @returns The error to end with. Without an answer, it has the commands.
 */
export async function decidePausedDeploy(
  session: Session,
  { release, paused, why }: PausedDeploy,
  rollBack: RollBack | undefined,
): Promise<CommandError> {
  const { io } = session
  const { Stack: stack } = release
  const point = await readStackRestorePoint(session, stack)
  const data = point !== null && isComplete(point) ? describeLoss(point) : null
  const fact = paused.IsOwn ? 'has failed, and was not rolled back' : 'was not started again'
  const what = `${paused.Name} ${fact}, because ${paused.Obstacle}`

  // Some CI runners give a job a terminal, and standard input has ended if the file came from there.
  const isAttended = io.isTerminal && !io.env['CI'] && !io.input().readableEnded
  const choice = isAttended && rollBack ? await ask(session, what, data) : null
  if (choice === null) {
    return new CommandError(exitCodes.error, { what, why, hint: describeWayBack(release, point) })
  }

  await rollBack?.(choice === 'data')
  return new CommandError(exitCodes.rolledBack, { what: `stack ${stack} was rolled back`, why })
}

/** Words the two commands. That which replaces no data comes first. */
function describeWayBack(
  { Stack, WayBack: To }: ReleaseProgress,
  point: RestorePointReport | null,
): string {
  const codeOnly = `\`${rollbackCommand(Stack, { To })}\` returns only the code, which may not work with that data`
  if (point?.Phase !== 'ready') return codeOnly
  return `${codeOnly}; \`${rollbackCommand(Stack, { To, HasData: true })}\` also returns ${describeLoss(point)}`
}

/** Words what a rollback with data returns, and whose writes it takes out. */
const describeLoss = (point: RestorePointReport): string =>
  `${describeReturnedData(point)}, and takes out every later write to ${listOf(point.Volumes.map(({ Name }) => Name))}`

async function ask(
  { io }: Session,
  what: string,
  data: string | null,
): Promise<'data' | 'code' | null> {
  const choices = [
    '  c  only the code, which may not work with that data',
    data === null ? [] : `  d  the code and ${data}; those are set aside for seven days`,
    '  n  neither',
  ].flat()
  io.err(`${what}\n${choices.join('\n')}\n`)

  const answer = await io.readLine(`What is to be rolled back? [c/${data === null ? '' : 'd/'}N] `)
  if (data !== null && /^d(?:ata)?$/i.test(answer.trim())) return 'data'
  return /^c(?:ode)?$/i.test(answer.trim()) ? 'code' : null
}
