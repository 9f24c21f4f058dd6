// The steps of a pass that follow each service of a release from its turn on.
import type { DeployState } from '#model/docker.ts'
import { formerSpecOf } from '#model/releases/by-hand.ts'
import { hasTurn, isGoingOn } from '#model/releases/release.ts'
import {
  isBeingChecked,
  isDeployMember,
  lacksDigest,
  unsettledMembersOf,
  type DeployMember,
} from '#model/service-deploy.ts'
import { isScaledToZero } from '#model/service-mode.ts'
import { stackOfService } from '#model/service.ts'
import { isSameContainer } from '#model/task-spec.ts'
import { endedAtMs, hasCrashed, mayRun, newestFirst, type TaskView } from '#model/task.ts'
import type { ChangeSet } from '../change-set.ts'
import { hasProved, isOverdue, isUp } from '../readiness.ts'
import { decideRestart } from '../restart.ts'
import { hasCurrentContainer, hasOldTasks } from '../task-dirty.ts'
import { hasLasted } from '../time-limits.ts'
import { isUpdatePaused, isUpdating } from '../update-progress.ts'
import { recordDigest } from './first-digest.ts'
import { advanceCheck } from './former-version.ts'
import { answerMs, followsDeploy } from './gates.ts'
import {
  allTasksOf,
  beginCheck,
  cancelRun,
  causeOfReturn,
  isUnscheduledJob,
  membersNamed,
  withDeploy,
} from './members.ts'

/** Adds the services to the scope that wait for other services of their release, or for a comparison. */
export function includeDeploys(changeSet: ChangeSet): void {
  const unsettled = unsettledMembersOf(changeSet.catalog).flatMap((it) => [
    it,
    ...membersNamed(changeSet, it, it.body.Deploy.StopsBefore),
  ])
  const ids = new Set(unsettled.map(({ id }) => id))
  changeSet.include([...ids].filter((id) => !changeSet.includes(id)))
}

/** Runs a step for each service of a release. Each sees the edits that the step has made to the others. */
function forEachMember(changeSet: ChangeSet, step: (service: DeployMember) => void): void {
  for (const { id } of changeSet.services().filter(isDeployMember)) {
    const service = changeSet.service(id)
    if (isDeployMember(service)) step(service)
  }
}

/** Takes the next step of each service. It runs before the pass stops or starts tasks. */
export function advanceDeploys(changeSet: ChangeSet): void {
  forEachMember(changeSet, (it) => {
    if (lacksDigest(it.body.Deploy)) recordDigest(changeSet, it)
  })
  forEachMember(changeSet, (it) => endEarlyStop(changeSet, it))
  forEachMember(changeSet, (it) => {
    if (isBeingChecked(it.body.Deploy)) advanceCheck(changeSet, it)
  })
}

/** Takes a service back that has stopped for a job or a database, if no release is going to start it. */
function endEarlyStop(changeSet: ChangeSet, service: DeployMember): void {
  const { ID, State, StartsAfter, StopsBefore } = service.body.Deploy
  const release = changeSet.releaseOf(ID)
  if (StartsAfter === undefined || State !== 'updating' || release === undefined) return

  const newest = changeSet.newestReleaseOf(stackOfService(service) ?? '') ?? release
  const hasTurnThere = newest.Services.some((it) => it.Name === service.name && hasTurn(it))
  const isTakenOver = newest.Number !== release.Number && isGoingOn(newest) && hasTurnThere
  if (release.State === 'deploying' || isTakenOver) return

  const awaited = membersNamed(changeSet, service, StopsBefore)
  const jobs = awaited.filter(isUnscheduledJob)
  if (jobs.some((job) => allTasksOf(changeSet, job).some(mayRun))) return

  // Visitors rather wait for a person's answer than get a site without its database.
  const states = awaited.map(({ body }) => body.Deploy.State)
  if (states.includes('failing')) return
  const pausedAtMs = release.EndedAtMs ?? changeSet.nowMs
  if (states.includes('paused') && !hasLasted(changeSet, service, pausedAtMs, answerMs)) return

  const cause = causeOfReturn(release)
  for (const job of jobs) cancelRun(changeSet, job, cause)
  beginCheck(changeSet, service, 'failing', cause)
}

/** Notes how the update or the run of each service has ended. It runs after the pass has reconciled the services. */
export function noteOutcomes(changeSet: ChangeSet): void {
  forEachMember(changeSet, (service) => {
    const { SinceMs: _ended, ...Deploy } = service.body.Deploy
    if (Deploy.State !== 'updating' || Deploy.StartsAfter !== undefined) return

    const lastTask = followsDeploy(service) && findFinalFailure(changeSet, service)
    if (lastTask && !Deploy.IsNew) {
      const Reason = `due to failure or early termination of task ${lastTask.id}`
      return void beginCheck(changeSet, service, 'failing', { Reason })
    }

    const State = lastTask ? 'failed' : outcomeOf(changeSet, service)
    if (State !== null) withDeploy(changeSet, service, { ...Deploy, State })
  })
}

/**
 * Finds the failed task of a service whose restart policy starts no other, as after a script. For a new service
 * in the place of another, and in a retry, any failed task counts, as in an update.
 */
function findFinalFailure(changeSet: ChangeSet, service: DeployMember): TaskView | undefined {
  const { JobStatus, Deploy } = service.body
  const tasks = changeSet.tasksOf(service.id)
  const own = newestFirst(tasks).filter(({ specVersion }) => specVersion >= service.updateVersion)
  if (JobStatus !== undefined) return undefined

  if (Deploy.IsNew && Deploy.IsSuccessor) return own.find(hasCrashed)

  const isOfThisTurn = (it: TaskView): boolean =>
    hasCurrentContainer(it, service) && endedAtMs(it) > (Deploy.TurnAtMs ?? Infinity)
  const crashed = tasks.find((it) => hasCrashed(it) && isOfThisTurn(it))
  if (crashed && isRetry(changeSet, service)) return crashed

  const [last] = own
  if (last?.state !== 'failed' || tasks.some(({ isRunnable }) => isRunnable)) return undefined
  return decideRestart(tasks, service, changeSet.nowMs).kind === 'never' ? last : undefined
}

/** Whether an earlier release has given a service its new container, so that no update judges that now. */
function isRetry({ catalog }: ChangeSet, { body, updateStatus }: DeployMember): boolean {
  const former = body.Deploy.IsNew ? undefined : formerSpecOf(catalog, body)
  return (
    updateStatus === null &&
    former !== undefined &&
    !isSameContainer(former.TaskTemplate, body.Spec.TaskTemplate)
  )
}

function outcomeOf(changeSet: ChangeSet, service: DeployMember): DeployState | null {
  const { Deploy, JobStatus, Inactive } = service.body
  const isRun = isUnscheduledJob(service) && JobStatus?.IsRequested && !service.mesh.isStopped
  if (isRun) {
    const hasEnded = JobStatus.State === 'completed' || JobStatus.State === 'failed'
    return hasEnded ? JobStatus.State : outcomeOfWait(changeSet, service)
  }

  if (Deploy.Comparison !== undefined || (Inactive && lacksDigest(Deploy))) return null
  if (JobStatus !== undefined || isScaledToZero(service.mode)) return 'completed'
  if (isUpdatePaused(service)) return 'paused'

  const runnable = changeSet.tasksOf(service.id).filter(({ isRunnable }) => isRunnable)
  const isReplacing = isUpdating(service) || hasOldTasks(service, runnable)
  if (isReplacing) return outcomeOfWait(changeSet, service)
  if (!isUp(changeSet, service)) {
    return findFinalFailure(changeSet, service) ? 'overdue' : outcomeOfWait(changeSet, service)
  }
  return hasProved(changeSet, service) ? 'completed' : null
}

/** Gives a service up at its deadline. One that has taken another's place fails, so that the other returns. */
function outcomeOfWait(changeSet: ChangeSet, service: DeployMember): DeployState | null {
  const { TurnAtMs = 0, SinceMs = 0, IsNew, IsSuccessor } = service.body.Deploy
  if (!isOverdue(changeSet, service, Math.max(TurnAtMs, SinceMs))) return null
  return IsNew && IsSuccessor ? 'failed' : 'overdue'
}
