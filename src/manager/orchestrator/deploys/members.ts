// Reads and changes the services of a release in a pass.
import { isInFuture } from '#mesh/base/clock.ts'
import { toJson } from '#model/catalog-object.ts'
import type { ServiceDeploy, ServiceSpec, UpdateCause } from '#model/docker.ts'
import type { Release } from '#model/releases/release.ts'
import { hasReplicas } from '#model/service-mode.ts'
import { isSameContainer } from '#model/task-spec.ts'
import { withKeptFolders } from '#model/volumes/kept-folders.ts'
import { writesData } from '#model/volumes/mounts.ts'
import { mountsOfSlots } from '#model/volumes/users.ts'
import {
  digestPartOf,
  isDeployMember,
  holdsForDigest,
  membersOfDeploy,
  type DeployMember,
} from '#model/service-deploy.ts'
import { serviceByName, serviceView, type ServiceView } from '#model/service.ts'
import { holdsSlot, mayRun, tasksOfService, type TaskView } from '#model/task.ts'
import type { ChangeSet } from '../change-set.ts'
import { hasCurrentContainer } from '../task-dirty.ts'

/** Lists the services of a service's release, with the edits of the pass. */
export const membersBeside = (changeSet: ChangeSet, { body }: DeployMember): DeployMember[] =>
  membersOfDeploy(changeSet.catalog, body.Deploy.ID)
    .map(({ id }) => changeSet.service(id))
    .filter(isDeployMember)

/** Looks up the services of the same release whose turn has come, by their names. */
export const membersNamed = (
  changeSet: ChangeSet,
  { body }: DeployMember,
  names: readonly string[] = [],
): DeployMember[] =>
  names.flatMap((name) => {
    const other = changeSet.service(serviceByName(changeSet.catalog, name)?.id ?? '')
    return isDeployMember(other) && other.body.Deploy.ID === body.Deploy.ID ? other : []
  })

/** Lists the other services of a release that write to a service's data. */
export const sharersOf = (changeSet: ChangeSet, service: DeployMember): DeployMember[] =>
  membersBeside(changeSet, service).filter(
    ({ id, body }) =>
      id !== service.id && body.Deploy.Data?.some((it) => service.body.Deploy.Data?.includes(it)),
  )

/** Lists the tasks of a service, also if it is not in the scope of the pass. */
export const allTasksOf = (changeSet: ChangeSet, { id }: ServiceView): TaskView[] =>
  changeSet.includes(id) ? changeSet.tasksOf(id) : tasksOfService(changeSet.catalog, id)

/** Whether a task of a service may run on a node that is not lost. */
export const hasLiveTasks = (changeSet: ChangeSet, service: ServiceView): boolean =>
  allTasksOf(changeSet, service).some((it) => mayRun(it) && changeSet.nodeOf(it)?.state !== 'down')

/** Whether a service is a job that runs only when a deploy or a person starts it. */
export const isUnscheduledJob = ({ body, mesh }: ServiceView): boolean =>
  body.JobStatus !== undefined && mesh.schedule === null

/** Lists the tasks of a service's former version that may still run. For an inactive service, that is all. */
export const formerTasksOf = (changeSet: ChangeSet, service: ServiceView): TaskView[] =>
  allTasksOf(changeSet, service).filter(
    (it) =>
      mayRun(it) && (service.body.Inactive !== undefined || !hasCurrentContainer(it, service)),
  )

/** Whether a wait has lasted for `limitMs`. Otherwise it asks for a pass at that time. */
export function hasWaited(changeSet: ChangeSet, service: DeployMember, limitMs: number): boolean {
  const { nowMs } = changeSet
  const { SinceMs = 0 } = service.body.Deploy
  if (nowMs - SinceMs >= limitMs || isInFuture(SinceMs, nowMs)) return true
  changeSet.requeueAt(service.id, SinceMs + limitMs)
  return false
}

/** Whether a service's former version may run on a node that is not lost. */
export const hasFormerTasks = (changeSet: ChangeSet, service: ServiceView): boolean =>
  formerTasksOf(changeSet, service).some((task) => changeSet.nodeOf(task)?.state !== 'down')

/** Changes a service's part in its release. */
export const withDeploy = (
  changeSet: ChangeSet,
  service: DeployMember,
  Deploy: ServiceDeploy,
): DeployMember => changeSet.replaceService(service, { ...service.body, Deploy }) as DeployMember

/** Returns a service's part without the comparison that is under way. Only the listing of the first digest goes on. */
export function withoutOpenComparison(deploy: ServiceDeploy): ServiceDeploy {
  const { Comparison: _abandoned, ...rest } = deploy
  return deploy.IsListing ? deploy : rest
}

/** Begins to decide whether a service goes back. It is `failing` after its own failure. */
export function beginCheck(
  changeSet: ChangeSet,
  service: DeployMember,
  State: 'failing' | 'returning',
  Cause: UpdateCause,
): DeployMember {
  const deploy = withoutOpenComparison(service.body.Deploy)
  return withDeploy(changeSet, service, { ...deploy, State, Cause, SinceMs: changeSet.nowMs })
}

/** Words why the services of a release go back that have not failed themselves. */
export const causeOfReturn = ({ Cause }: Release): UpdateCause => ({
  Reason: `because ${Cause?.Reason ?? 'its release was replaced'}`,
})

/** Fails the run of a job that has no task at work. The next deploy runs it. */
export function cancelRun(
  changeSet: ChangeSet,
  job: DeployMember,
  { Reason }: UpdateCause,
): DeployMember {
  const { JobStatus: status, Deploy } = job.body
  if (status?.State !== 'running') return job
  const { IsRequested: _cancelled, ...run } = status
  return changeSet.replaceService(job, {
    ...job.body,
    JobStatus: { ...run, State: 'failed', Message: `it did not start, ${Reason}` },
    Deploy: { ...Deploy, State: 'failed' },
  }) as DeployMember
}

/**
 * Returns what decides whether a service's former version may start again. If an earlier release has replaced
 * that version already, only that release can have seen its data at the stop.
 */
export function dataPartOf(
  changeSet: ChangeSet,
  service: ServiceView,
  former: ServiceSpec,
): Pick<ServiceDeploy, 'Data' | 'Digest' | 'Compared' | 'HadEnded'> {
  // A job that runs once is never started again, so nothing of it is compared.
  if (isUnscheduledJob(service)) return {}

  const { Spec, Deploy: earlier, Inactive } = service.body
  const body = toJson({ ...service.body, Spec: former })
  const view = serviceView({ ...service, kind: 'service', claims: [], body })
  const mounts = withKeptFolders(changeSet.catalog, view, mountsOfSlots(view, writesData))
  const Data = [...new Set(mounts.map(({ source }) => source))]

  const isGone =
    Inactive !== undefined ||
    earlier?.IsReplaced === true ||
    !isSameContainer(
      { ...Spec.TaskTemplate, ForceUpdate: 0 },
      { ...former.TaskTemplate, ForceUpdate: 0 },
    ) ||
    earlier?.StartsAfter !== undefined
  const HadEnded = isGone ? earlier?.HadEnded : hasRunToEnd(changeSet, service)
  if (Data.length === 0) return { ...(HadEnded && { HadEnded }) }

  // One digest cannot tell of data that each replica or node has for itself.
  const isSingle = view.mode.kind === 'replicated' && view.mode.replicas <= 1
  const isCommon = mounts.every(
    (it) => ['kept', 'shared'].includes(it.class) && (isSingle || !it.isPerSlot),
  )
  const isToCome = !isGone || (earlier !== undefined && holdsForDigest(earlier))
  const part = { Data, ...(HadEnded && { HadEnded }) }
  if (isCommon && isToCome) return part

  const inherited = isGone && earlier ? digestPartOf(earlier) : {}
  return { Digest: null, ...inherited, ...part }
}

/** Whether the tasks of a service have ended, and its restart policy has started no others, as after a script. */
function hasRunToEnd(changeSet: ChangeSet, service: ServiceView): boolean {
  const { mode, template } = service
  const tasks = allTasksOf(changeSet, service).filter(holdsSlot)
  const isDone = tasks.length > 0 && !tasks.some(({ isRunnable }) => isRunnable)
  return (
    isDone && template.restart.condition !== 'any' && (mode.kind === 'global' || hasReplicas(mode))
  )
}
