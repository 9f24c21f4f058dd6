// What releases ask of the other rules of a pass.
import {
  earlyStoppersOf,
  isBeingChecked,
  isDeployMember,
  holdsForDigest,
  type DeployMember,
} from '#model/service-deploy.ts'
import { formerSpecOf } from '#model/releases/by-hand.ts'
import type { ServiceView } from '#model/service.ts'
import { isSameContainer } from '#model/task-spec.ts'
import { compareTaskStates, runningAtMs, type TaskView } from '#model/task.ts'
import { classifyMounts } from '#model/volumes/mounts.ts'
import type { ChangeSet } from '../change-set.ts'
import { hasCurrentContainer } from '../task-dirty.ts'
import { hasLasted } from '../time-limits.ts'
import { allTasksOf, formerTasksOf, hasFormerTasks, hasWaited, membersNamed } from './members.ts'

/**
 * How long a paused service with changed data gets no new task. Visitors wait that long for a person's
 * answer, but not for a task that keeps crashing.
 */
export const answerMs = 30_000

/** Whether the failure of a service's update follows the rules of its deploy, and not its spec. */
export const followsDeploy = (service: ServiceView): service is DeployMember =>
  service.body.Deploy?.State === 'updating' &&
  !service.body.Deploy.HasFailureAction &&
  service.mesh.traffic.canary === null

/** Whether a rollback would start a service's former version on data that may have changed. */
export function needsComparison(changeSet: ChangeSet, service: DeployMember): boolean {
  const { Spec, Deploy } = service.body
  if (Deploy.IsReplaced) return Deploy.Data !== undefined

  const former = formerSpecOf(changeSet.catalog, service.body)?.TaskTemplate
  if (!Deploy.Data || former === undefined || isSameContainer(former, Spec.TaskTemplate)) {
    return false
  }

  // A failed pull and a failed start-first update leave the former version running. So do replicas on one node.
  const running = formerTasksOf(changeSet, service).filter(({ isRunnable }) => isRunnable)
  const isPerSlot = classifyMounts(Spec).some((mount) => mount.isPerSlot)
  const isServed = (task: TaskView): boolean =>
    running.some(
      ({ slot, node }) => (slot > 0 && slot === task.slot) || (node === task.node && !isPerSlot),
    )
  return running.length === 0 || !allTasksOf(changeSet, service).every(isServed)
}

/** Whether a deploy keeps a service from getting tasks. The pass then leaves that service alone. */
export function isHeldByDeploy(changeSet: ChangeSet, service: ServiceView): boolean {
  if (!isDeployMember(service)) return false
  const { Deploy } = service.body
  if (Deploy.State !== 'paused') return isBeingChecked(Deploy)

  // It has the former spec already, or its job has failed.
  const mayNotRetry = Deploy.IsReplaced === true || Deploy.StartsAfter !== undefined
  return mayNotRetry || !hasWaited(changeSet, service, answerMs)
}

/** Whether a task may not start yet, because of other services of its deploy. */
export function awaitsOtherServices(changeSet: ChangeSet, { serviceId }: TaskView): boolean {
  const service = changeSet.service(serviceId)
  if (!isDeployMember(service)) return false
  return service.body.Deploy.StartsAfter !== undefined || awaitsEarlyStop(changeSet, service)
}

/** Whether another service has yet to stop before this one. */
function awaitsEarlyStop(changeSet: ChangeSet, { name, body }: DeployMember): boolean {
  if (body.Deploy.State !== 'updating') return false
  return earlyStoppersOf(changeSet.catalog, body.Deploy.ID)
    .map(({ id }) => changeSet.service(id))
    .filter(isDeployMember)
    .filter((it) => it.body.Deploy.StopsBefore?.includes(name))
    .some((it) => hasFormerTasks(changeSet, it) || holdsForDigest(it.body.Deploy))
}

/** Whether a service's new tasks wait for the digest of its data. Beside the former version, they do not. */
const awaitsDigest = (changeSet: ChangeSet, service: DeployMember): boolean =>
  holdsForDigest(service.body.Deploy) &&
  !formerTasksOf(changeSet, service).some((it) => it.isRunnable && it.state === 'running')

/** Whether a task may not start yet, because of its deploy. */
export function awaitsDeploy(changeSet: ChangeSet, task: TaskView): boolean {
  const service = changeSet.service(task.serviceId)
  if (!isDeployMember(service)) return false
  const { Deploy } = service.body
  const lacksRestorePoint =
    Deploy.State === 'updating' &&
    changeSet.releaseOf(Deploy.ID)?.State === 'going back' &&
    changeSet.releaseOf(Deploy.ID)?.Cause?.Code === 'restore-point'
  return (
    lacksRestorePoint ||
    awaitsDigest(changeSet, service) ||
    isHeldByDeploy(changeSet, service) ||
    awaitsOtherServices(changeSet, task)
  )
}

/** Whether a service's former version must go on serving, because other services of its deploy come first. */
export function awaitsTurn(changeSet: ChangeSet, service: ServiceView): boolean {
  if (!isDeployMember(service)) return false
  if (awaitsEarlyStop(changeSet, service)) return true
  if (service.body.Deploy.StartsAfter === undefined) return false

  const isDue = (job: DeployMember): boolean =>
    job.body.Deploy.StartsAfter === undefined &&
    allTasksOf(changeSet, job).some(
      ({ specVersion, state }) =>
        specVersion >= job.updateVersion &&
        state !== 'rejected' &&
        compareTaskStates(state, 'ready') >= 0,
    )
  return !membersNamed(changeSet, service, service.body.Deploy.StopsBefore).some(isDue)
}

/**
 * Whether the last old replica on some data goes on serving until a new one has run for `monitor`. While it runs,
 * a failure goes back whatever was written.
 */
export function awaitsProof(changeSet: ChangeSet, service: ServiceView, task: TaskView): boolean {
  if (!followsDeploy(service) || service.body.Deploy.Data === undefined) return false
  const others = changeSet
    .tasksOf(service.id)
    .filter((it) => it.slot !== task.slot && it.isRunnable && it.state === 'running')
  if (others.length === 0 || !others.every((it) => hasCurrentContainer(it, service))) return false

  const sinceMs = Math.min(...others.map((it) => runningAtMs(it) ?? it.createdAtMs))
  return !hasLasted(changeSet, service, sinceMs, service.rollout.monitorMs)
}

/** Returns when the wait of a service's new tasks for other services has ended, or now if it goes on. */
export const releasedAtMs = ({ nowMs }: ChangeSet, { body }: ServiceView): number =>
  body.Deploy?.StartsAfter === undefined ? (body.Deploy?.SinceMs ?? 0) : nowMs

/** Whether the routes of a service keep a guard that its spec has removed, because its release has not succeeded. */
export const holdsGuardForDeploy = ({ body: { Deploy } }: ServiceView): boolean =>
  Deploy !== undefined && Deploy.State !== 'failed' && Deploy.State !== 'returned'
