// Decides whether the former version of a service may start again, and starts it.
// It may not if its data has changed since it stopped, or if that is not known.
import { listOf } from '#model/formats/words.ts'
import type { UpdateCause } from '#model/docker.ts'
import { maxChangedFiles } from '#model/observed.ts'
import {
  awaitsReturn,
  digestPartOf,
  isBeingChecked,
  type DeployMember,
} from '#model/service-deploy.ts'
import { hasVisitors } from '#model/volumes/restore-point.ts'
import { mayRun } from '#model/task.ts'
import type { ChangeSet } from '../change-set.ts'
import { stopTask } from '../task-lifecycle.ts'
import { pauseUpdate, rollBackUpdate } from '../update.ts'
import { newComparison, resultOf, type ComparisonResult } from './comparison.ts'
import {
  beginCheck,
  withDeploy,
  formerTasksOf,
  hasWaited,
  membersBeside,
  membersNamed,
  sharersOf,
} from './members.ts'
import { needsComparison } from './gates.ts'
import { isDataUntouched } from './untouched-data.ts'

/** Longest wait of a failed service for the tasks of other services on its data to stop. */
const maxSharedStopMs = 15_000

/** Longest time for a verdict. It is enough for a home to reboot. */
const maxCheckMs = 5 * 60_000

/** Takes the next step for a service that is `failing` or `returning`. */
export function advanceCheck(changeSet: ChangeSet, service: DeployMember): void {
  const { Comparison, Compared, Digest, Data = [], HadEnded, IsListing } = service.body.Deploy
  if (HadEnded) return keep(changeSet, service, 'its former version would run once more')
  if (!needsComparison(changeSet, service)) return goBack(changeSet, service)

  if (isDataUntouched(changeSet, service)) return goBack(changeSet, service)
  if (IsListing) return

  // Without a digest, no task of the release has run except beside the former version.
  if (Digest === undefined) return goBack(changeSet, service)
  if (Digest === null || Compared === undefined || hasWaited(changeSet, service, maxCheckMs)) {
    return keep(changeSet, service, describeUnknown(Data))
  }

  if (Comparison === undefined) {
    if (isStopping(changeSet, service)) return
    const asked = newComparison(changeSet, Compared)
    const next = isQuiet(changeSet, service) ? { ...asked, IsFinal: true as const } : asked
    return void withDeploy(changeSet, service, { ...service.body.Deploy, Comparison: next })
  }

  const result = resultOf(changeSet, service)
  if (result === undefined) return
  if (result.digest !== Digest) keep(changeSet, service, describeResult(Data, result))
  else if (!Comparison.IsFinal) stopWriters(changeSet, service)
  else if (!awaitsWorkers(changeSet, service)) goBack(changeSet, service)
}

/**
 * Compares the data of a replaced service while its successors still serve, so that these do not stop in vain.
 *
 * @returns Why it could not start again, null if it may, or undefined until the homes have answered.
 */
export function findObstacleEarly(
  changeSet: ChangeSet,
  service: DeployMember,
): string | null | undefined {
  const { Deploy } = service.body
  const { Comparison, Compared, Digest, Data } = Deploy
  if (Deploy.IsListing) return undefined
  if (Data === undefined || Digest === undefined || isDataUntouched(changeSet, service)) return null
  if (Digest === null || Compared === undefined) return describeUnknown(Data)

  if (Comparison === undefined) {
    const asked = newComparison(changeSet, Compared)
    withDeploy(changeSet, service, { ...Deploy, Comparison: asked, SinceMs: changeSet.nowMs })
    return undefined
  }

  const result = resultOf(changeSet, service)
  if (result !== undefined) return result.digest === Digest ? null : describeResult(Data, result)
  return hasWaited(changeSet, service, maxCheckMs) ? describeUnknown(Data) : undefined
}

const describeUnknown = (data: readonly string[]): string =>
  `meshd cannot tell whether ${listOf(data)} has changed`

function describeResult(data: readonly string[], { digest, changed }: ComparisonResult): string {
  if (digest === null) return describeUnknown(data)
  const fact = `${data.length === 1 ? data[0] : 'its data'} has changed since its former version stopped`

  // A task chooses the names, and they must not pass for a part of a message or a command.
  const names = changed.map((path) => path.replaceAll(/[^\p{L}\p{N}./@+=_~-]/gu, '?'))
  const start = names.length === maxChangedFiles ? 'for example ' : ''
  return names.length === 0 ? fact : `${fact} (${start}${names.join(', ')})`
}

/**
 * Lists the workers on the data of a failed service that go back with it. They are judged at the same time,
 * because the writes of its former version would count as changes afterwards.
 */
const workersBeside = (changeSet: ChangeSet, service: DeployMember): DeployMember[] =>
  service.body.Deploy.State !== 'failing'
    ? []
    : sharersOf(changeSet, service).filter(
        (other) =>
          mayReturn(other) &&
          (awaitsReturn(other.body.Deploy) || isBeingChecked(other.body.Deploy)) &&
          typeof other.body.Deploy.Digest === 'string' &&
          !hasVisitors(changeSet.catalog, other),
      )

/** Whether a service goes back if another one fails. Its file's `failure_action` wins. */
export const mayReturn = ({ body }: DeployMember): boolean =>
  !body.Deploy.HasFailureAction || body.Spec.UpdateConfig?.FailureAction === 'rollback'

/** Whether no task of a service or of its workers runs, and none will start. */
const isQuiet = (changeSet: ChangeSet, service: DeployMember): boolean =>
  [service, ...workersBeside(changeSet, service)].every(
    ({ id, body }) =>
      isBeingChecked(body.Deploy) &&
      !changeSet.tasksOf(id).some((task) => task.isRunnable && mayRun(task)),
  )

/** Whether a home has yet to compare the data for a worker, before the service's former version writes again. */
function awaitsWorkers(changeSet: ChangeSet, service: DeployMember): boolean {
  const isOpen = (worker: DeployMember): boolean =>
    worker.body.Deploy.Comparison?.IsFinal !== true || resultOf(changeSet, worker) === undefined
  const workers = workersBeside(changeSet, service)
  return workers.some(isOpen) && !hasWaited(changeSet, service, maxSharedStopMs)
}

/** Stops what writes to a service's data, for the final comparison. */
function stopWriters(changeSet: ChangeSet, service: DeployMember): void {
  const workers = workersBeside(changeSet, service)
  const { Comparison: _answered, ...deploy } = service.body.Deploy
  withDeploy(changeSet, service, { ...deploy, SinceMs: changeSet.nowMs })
  for (const worker of workers.filter(({ body }) => awaitsReturn(body.Deploy))) {
    beginCheck(changeSet, worker, 'returning', causeFor(service))
  }

  for (const task of [service, ...workers].flatMap(({ id }) => changeSet.tasksOf(id))) {
    if (task.isRunnable && mayRun(task)) stopTask(changeSet, task, 'updated')
  }
}

/** Whether a comparison must wait for tasks to end. */
function isStopping(changeSet: ChangeSet, service: DeployMember): boolean {
  const hasStoppingTask = ({ id }: DeployMember): boolean =>
    changeSet.tasksOf(id).some((task) => !task.isRunnable && mayRun(task))
  if (hasStoppingTask(service) || hasSuccessorAtWork(changeSet, service)) return true
  const workers = workersBeside(changeSet, service)
  return workers.some(hasStoppingTask) && !hasWaited(changeSet, service, maxSharedStopMs)
}

/** Whether a service that has taken the place of this one may still write to its data. */
const hasSuccessorAtWork = (changeSet: ChangeSet, service: DeployMember): boolean =>
  service.body.Deploy.IsReplaced === true &&
  membersNamed(changeSet, service, service.body.Deploy.StopsBefore).some(
    (it) => it.body.Deploy.State === 'stays' || formerTasksOf(changeSet, it).length > 0,
  )

/** Words why a worker goes back with a failed service. */
const causeFor = ({ name }: DeployMember): UpdateCause => ({
  Reason: `because ${name} has failed`,
})

function goBack(changeSet: ChangeSet, service: DeployMember): void {
  const { ID, IsReplaced } = service.body.Deploy
  if (IsReplaced) {
    const SinceMs = changeSet.nowMs
    return void withDeploy(changeSet, service, { ID, State: 'returned', IsReplaced, SinceMs })
  }

  const problem = rollBackUpdate(changeSet, service, causeOf(service))
  if (problem === null) return

  // A port that its former version had may be free once a later service has gone back.
  const isLater = ({ body, specVersion }: DeployMember): boolean =>
    body.Deploy.State !== 'stays' && specVersion > service.specVersion
  const mayPass =
    service.body.Deploy.State === 'returning' && membersBeside(changeSet, service).some(isLater)
  if (!mayPass || hasWaited(changeSet, service, maxSharedStopMs)) keep(changeSet, service, problem)
}

const causeOf = ({ body }: DeployMember): UpdateCause =>
  body.Deploy.Cause ?? { Reason: 'due to a failure' }

/** Leaves a service at its new version. If that has failed, its update pauses, and only a script needs no decision. */
function keep(changeSet: ChangeSet, service: DeployMember, Obstacle: string): void {
  const { ID, State, StartsAfter, Data, HadEnded, IsReplaced } = service.body.Deploy
  if (State === 'returning') {
    return void withDeploy(changeSet, service, { ID, State: 'stays', Obstacle })
  }

  const paused = withDeploy(changeSet, service, {
    ID,
    State: HadEnded ? 'failed' : 'paused',
    Obstacle,
    ...digestPartOf(service.body.Deploy),
    ...(Data && hasVisitors(changeSet.catalog, service) && { SinceMs: changeSet.nowMs }),
    ...(StartsAfter && { StartsAfter }),
    ...(IsReplaced && { IsReplaced }),
  })
  pauseUpdate(changeSet, paused, causeOf(service))
}
