// Reports how a release has ended, by its stored state, and throws its failure.
import { listOf } from '#model/formats/words.ts'
import { isJob } from '#model/jobs/job.ts'
import { isGoingOn } from '#model/releases/release.ts'
import { rollbackCommand } from '#model/releases/rollback-target.ts'
import type { ReleaseProgress, ServiceProgressReport } from '#model/responses/releases.ts'
import { hasFailed } from '../output/progress.ts'
import { errorsOf } from '../rollout/convergence.ts'
import { dataRollbackError } from '../rollout/data-rollback.ts'
import { printDisruptions } from '../rollout/disruptions.ts'
import type { RouteWatch } from '../rollout/route-watch.ts'
import { throwIfFailed, type ServiceWait } from '../rollout/service-wait.ts'
import type { WaitOptions } from '../rollout/wait.ts'
import { CommandError, exitCodes, toCommandError } from '../session/command-error.ts'
import type { Session } from '../session/session.ts'
import { decidePausedDeploy, returnedError, type RollBack } from './failed-deploy.ts'
import { abortError } from './restore-point-lines.ts'

/** A service that a command waits for. */
export interface WatchedService {
  readonly name: string
  /** Its part in the release, if there is one. */
  part: ServiceProgressReport | undefined
  /** Null until its turn has come. */
  wait: ServiceWait | null
}

/** What a command has seen by the end of its wait. */
interface RolloutOutcome {
  readonly stack: string
  /** Null if the deploy has changed nothing. */
  readonly release: ReleaseProgress | null
  readonly services: readonly WatchedService[]
  readonly routes: RouteWatch
  readonly rollBack: RollBack | undefined
}

const waitsOf = (services: readonly WatchedService[]): ServiceWait[] =>
  services.flatMap(({ wait }) => wait ?? [])

const isJobOf = ({ wait }: WatchedService): boolean => isJob(wait?.state?.service.Spec.Mode)

/** Whether a release gives a long-running service that served before another spec. */
const isUpdated = (service: WatchedService): boolean =>
  service.part?.Action === 'update' && !service.part.IsNew && !isJobOf(service)

/**
 * Prints what the release has cost its visitors, and what has become of the stack after a failure.
 *
 * @throws CommandError for the first failure.
 */
export async function reportOutcome(
  session: Session,
  outcome: RolloutOutcome,
  options: WaitOptions,
): Promise<void> {
  const { stack, release, services, routes, rollBack } = outcome
  if (release?.State === 'replaced' || release?.IsNewest === false) throw replacedError(release)

  // Its visitors wait for the answer.
  const paused = release === null ? undefined : findUndecided(release)
  if (paused === undefined) {
    await printDisruptions(session, waitsOf(services.filter(isUpdated)), options)
  }
  if (release === null || release.State === 'succeeded') {
    return throwIfFailed(session.io, waitsOf(services), routes).catch((error: unknown) => {
      for (const line of release ? describeStaying(release, services) : []) {
        session.io.err(`${line}\n`)
      }
      throw error
    })
  }

  if (release.Cause?.Code === 'restore-point') {
    throw release.Rollback
      ? dataRollbackError(`stack ${stack}`, release.RestorePoint)
      : abortError(stack, release.RestorePoint)
  }
  for (const line of describeRest(release, services)) session.io.err(`${line}\n`)

  const failed = failedWaitsOf(release, services)
  if (paused !== undefined && release.State === 'paused') {
    for (const wait of failed) await wait.release.printLog()
    const { what, why } = (failed[0]?.failure?.error ?? causeError(release)).text
    throw await decidePausedDeploy(
      session,
      { release, paused, why: why ? `${what}: ${why}` : what },
      rollBack,
    )
  }

  const failure = await throwIfFailed(session.io, failed, routes).then(
    () => causeError(release),
    toCommandError,
  )
  if (release.HasReturned) {
    const command = rollbackCommand(stack, { To: release.WayBack })
    const hint = `what ran before this deploy fails too; \`${command}\` goes further back`
    throw new CommandError(failure.exitCode, { ...failure.text, hint })
  }
  const changesService = services.some((it) => it.part?.Action === 'update' && !isJobOf(it))
  throw release.State === 'went back' && changesService ? returnedError(failure, release) : failure
}

/** Finds the service that waits for a person's decision about its data. */
const findUndecided = ({ Services }: ReleaseProgress): ServiceProgressReport | undefined =>
  Services.find((it) => it.State === 'paused' && it.Obstacle !== undefined)

/** Lists the waits that have a failure of their own, that of the release's cause first. */
function failedWaitsOf(
  release: ReleaseProgress,
  services: readonly WatchedService[],
): ServiceWait[] {
  const { Code, Service } = release.Cause ?? {}
  const culprit = Code === 'by-hand' ? undefined : services.find(({ name }) => name === Service)
  if (culprit?.wait?.failure === null && !isGoingOn(release)) {
    const errors = errorsOf(culprit.wait.state?.tasks.filter(hasFailed))
    culprit.wait.fail('tasks', causeError(release, errors[0]))
  }

  // The rollback of a service that has not failed itself is no further error.
  const others = services.filter(
    ({ name, part, wait }) =>
      name !== Service &&
      (part?.State !== 'returned' ||
        wait?.state?.service.UpdateStatus?.State === 'rollback_paused'),
  )
  return waitsOf(culprit ? [culprit, ...others] : others).filter(({ failure }) => failure !== null)
}

/** Words the stored cause of a release, if no service has shown a more exact one. */
function causeError(
  { Stack, Number, State, Cause }: ReleaseProgress,
  taskError?: string,
): CommandError {
  const hasTasks =
    Cause?.Service !== undefined && Cause.Code !== 'refused' && Cause.Code !== 'by-hand'
  const ending =
    State === 'went back' ? 'went back' : State === 'paused' ? 'has paused' : 'has failed'
  return new CommandError(Cause?.Code === 'timeout' ? exitCodes.notConverged : exitCodes.error, {
    what: `release ${Number} of stack ${Stack} ${ending}`,
    why: [Cause?.Reason, taskError].filter(Boolean).join(': '),
    hint: hasTasks ? `meshctl service ps --no-trunc ${Cause.Service}` : undefined,
  })
}

const replacedError = ({ Stack, Number }: ReleaseProgress): CommandError =>
  new CommandError(exitCodes.error, {
    what: `release ${Number} of stack ${Stack} was replaced by a later deploy`,
    hint: `see what runs now with \`meshctl stack history ${Stack}\``,
  })

const namesOf = (services: readonly WatchedService[]): string =>
  listOf(services.map(({ name }) => name))

/** Names the services that keep the new version although the command fails. */
function describeStaying(release: ReleaseProgress, services: readonly WatchedService[]): string[] {
  const staying = services.filter((it) => isUpdated(it) && it.wait?.failure === null)
  if (staying.length === 0 || release.Rollback) return []
  const fact = `the new version stays in ${namesOf(staying)}`

  // The error about changed data has the commands.
  if (findUndecided(release) !== undefined) return [fact]
  const command = rollbackCommand(release.Stack, { To: release.WayBack })
  return [`warning: ${fact}; to undo that, run \`${command}\``]
}

/** Words what has become of the services that have not failed, and names those whose turn has not come. */
function describeRest(release: ReleaseProgress, services: readonly WatchedService[]): string[] {
  if (isGoingOn(release)) return [`warning: release ${release.Number} continues in the background`]

  const skipped = services.flatMap(({ name, part }) => {
    if (!part?.Action || part.State !== undefined) return []
    const [awaited] = part.Awaited
    const why = awaited === undefined ? 'the deploy has failed' : `it depends on ${awaited}`
    return `warning: ${name} was not ${part.IsNew ? 'started' : 'updated'}, because ${why}`
  })

  const others = services.filter((it) => it.name !== release.Cause?.Service && !isJobOf(it))
  const returned = others.filter(({ part }) => part?.State === 'returned')
  const stopped = returned.filter(({ part }) => part?.IsNew)
  const rolledBack = returned.filter(({ part }) => !part?.IsNew)
  const completed = others.filter(
    ({ part }) => part?.State === 'completed' || part?.State === 'updating',
  )
  return [
    rolledBack.length > 0 ? `also rolled back: ${namesOf(rolledBack)}` : [],
    stopped.length > 0 ? `stopped, because this deploy has created it: ${namesOf(stopped)}` : [],
    describeStaying(release, completed),
    others.flatMap(({ name, part }) =>
      part?.State === 'stays'
        ? `warning: ${name} keeps its new version, because ${part.Obstacle}`
        : [],
    ),
    skipped,
  ].flat()
}
