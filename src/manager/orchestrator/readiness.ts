// Judges whether a service of a release has come up, and whether its time for that has passed.
import { parseRfc3339 } from '#model/formats/rfc3339.ts'
import { defaultUpdateDeadlineMs } from '#model/labels/service-labels.ts'
import type { ServiceView } from '#model/service.ts'
import { checkCondition, type AwaitedService } from '#model/start-conditions.ts'
import {
  endedAtMs,
  hasEndedByItself,
  holdsSlot,
  newestFirst,
  runningAtMs,
  type TaskView,
} from '#model/task.ts'
import { canaryOnTrial, replicasOf } from '#model/traffic/state.ts'
import type { ChangeSet } from './change-set.ts'
import { copiedAtMs, isSuspended } from './restore-points/gates.ts'
import { hasCurrentContainer } from './task-dirty.ts'
import { hasLasted } from './time-limits.ts'
import { deadlineMs } from './update-progress.ts'
import { allTasksOf } from './deploys/members.ts'

/** Longest wait while no task has a node, which waiting is unlikely to change. */
const maxUnplacedMs = 60_000

/** Time by which a release outlasts a step of an update, so that the update's own verdict comes first. */
const verdictMarginMs = 60_000

/** Lists the tasks of a service's current spec, or of a job's latest run. */
function currentTasksOf(changeSet: ChangeSet, service: ServiceView): TaskView[] {
  const { JobStatus } = service.body
  const isCurrent = (task: TaskView): boolean =>
    JobStatus
      ? task.body.JobIteration?.Index === JobStatus.JobIteration.Index
      : hasCurrentContainer(task, service)
  return allTasksOf(changeSet, service).filter((task) => holdsSlot(task) && isCurrent(task))
}

const isLive = ({ isRunnable, body }: TaskView): boolean => isRunnable && body.IsLost !== true

/** Lists the task that stands for each slot, unless meshd has stopped it. */
function slotTasksOf(changeSet: ChangeSet, service: ServiceView): TaskView[] {
  const bySlot = Map.groupBy(
    currentTasksOf(changeSet, service),
    (it) => it.slot || it.node || it.id,
  )
  return [...bySlot.values()]
    .flatMap(
      (tasks) =>
        tasks.find((it) => isLive(it) && it.state === 'running') ?? newestFirst(tasks)[0] ?? [],
    )
    .filter((task) => isLive(task) || hasEndedByItself(task))
}

/** Describes a service for those that wait for it. */
export function awaitedOf(changeSet: ChangeSet, service: ServiceView): AwaitedService {
  const { id, mode, mesh, body } = service
  const tasks = slotTasksOf(changeSet, service).map((task) => task.body)
  if (mode.kind === 'replicated') {
    return { needed: replicasOf(changeSet.trafficOf(id), service), tasks }
  }
  if (body.JobStatus === undefined) return { needed: Math.max(1, tasks.length), tasks }

  const { IsRequested, State } = body.JobStatus
  const isAwaited = mesh.schedule === null && (IsRequested === true || State === 'running')
  return { needed: isAwaited ? 1 : 0, run: State, tasks }
}

/** Whether each replica has a task that is ready, or that has completed. */
export const isUp = (changeSet: ChangeSet, service: ServiceView): boolean =>
  checkCondition('service_healthy', awaitedOf(changeSet, service)) === 'met'

/** Whether the tasks of a service that is up have run for `monitor`. Otherwise it asks for a pass at that time. */
export function hasProved(changeSet: ChangeSet, service: ServiceView): boolean {
  if (service.updateStatus?.State.endsWith('completed')) return true
  const running = slotTasksOf(changeSet, service).filter(({ hasEnded }) => !hasEnded)
  const sinceMs = Math.max(0, ...running.map((task) => runningAtMs(task) ?? task.createdAtMs))
  return hasLasted(changeSet, service, sinceMs, service.rollout.monitorMs)
}

/**
 * Whether a release has waited long enough for a service. The time begins anew with each first attempt of a task,
 * and stands still while a job works or a canary is on trial.
 */
export function isOverdue(changeSet: ChangeSet, service: ServiceView, sinceMs: number): boolean {
  const { id, body, rollout } = service
  if (isSuspended(changeSet, service)) return false
  const startMs = Math.max(sinceMs, changeSet.leadsSinceMs)

  const live = allTasksOf(changeSet, service).filter(isLive)
  if (live.every(({ node }) => node === null)) {
    const createdAtMs = live.length > 0 ? Math.min(...live.map((it) => it.createdAtMs)) : 0
    return hasLasted(changeSet, service, Math.max(startMs, createdAtMs), maxUnplacedMs)
  }

  // A task that fails quickly and is restarted for ever must not keep the release waiting.
  const attempts = currentTasksOf(changeSet, service).filter((it) => it.body.Restarts === undefined)
  const isJobWorking = body.JobStatus !== undefined && attempts.some((it) => it.state === 'running')
  if (isJobWorking || canaryOnTrial(changeSet.trafficOf(id), service) !== null) return false

  const steps = attempts.map((it) =>
    it.hasEnded ? endedAtMs(it) : (runningAtMs(it) ?? it.createdAtMs),
  )
  const completedAtMs = parseRfc3339(body.UpdateStatus?.CompletedAt ?? '') ?? 0
  const lastStepMs = Math.max(startMs, copiedAtMs(changeSet, service), completedAtMs, ...steps)
  const stepMs =
    Math.max(deadlineMs(service), defaultUpdateDeadlineMs) + rollout.delayMs + rollout.monitorMs
  return hasLasted(changeSet, service, lastStepMs, stepMs + verdictMarginMs)
}
