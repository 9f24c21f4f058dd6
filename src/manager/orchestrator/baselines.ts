// Finds out how an old task answers a request that a new task has failed. An old task that stops first
// is asked beforehand. The two tasks may run on nodes that cannot reach each other, so the leader passes on
// the request and the answer.
import type { Baseline, BaselineRequest, ProbeRequest, ProbeStatus } from '#model/docker.ts'
import { jsonEqual } from '#model/json-equal.ts'
import { isPresent, presenceOf } from '#model/observed.ts'
import type { ServiceView } from '#model/service.ts'
import { isPortOpen, portsOfTask } from '#model/task-ports.ts'
import type { TaskView } from '#model/task.ts'
import type { ChangeSet } from './change-set.ts'
import { awaitsProbeRequests, requestsBeforeStop } from './probe-requests.ts'
import { isTaskDirty } from './task-dirty.ts'

/** Longest wait for the report of an old task's node. Two requests that time out take 63 s. */
const maxBaselineWaitMs = 70_000

/** A status that a new task has answered, and for which it has no baseline yet. */
interface UnjudgedStatus {
  readonly task: TaskView
  readonly request: ProbeRequest
  /** Undefined while the task waits for the old task to stop. */
  readonly status: ProbeStatus | undefined
}

/**
 * Gives the new tasks their baselines. A service has one `BaselineRequest` at a time, and all tasks
 * that wait with the same status share its answer, so that an old task gets few requests.
 */
export function syncBaselines(changeSet: ChangeSet): void {
  for (const service of changeSet.services()) {
    collectBaseline(changeSet, service)
    requestBaseline(changeSet, service)
  }
}

/** Ends the service's `BaselineRequest` if it is answered, overdue, or no longer of use. */
function collectBaseline(changeSet: ChangeSet, service: ServiceView): void {
  const old = changeSet.tasksOf(service.id).find(({ body }) => body.BaselineRequest)
  const asked = old?.body.BaselineRequest
  if (old === undefined || asked === undefined) return

  const waiting = unjudgedStatusesOf(changeSet, service).filter((it) => isAbout(asked, it))
  const answer = changeSet.recordOf(old)?.baseline
  const dueAtMs = asked.AtMs + maxBaselineWaitMs
  if (answer?.id === asked.ID) {
    for (const each of waiting) addBaseline(changeSet, each, answer.status)
  } else if (changeSet.nowMs >= dueAtMs) {
    for (const each of waiting) addBaseline(changeSet, each, undefined)
  } else if (waiting.length > 0 && canAnswer(changeSet, service, old)) {
    changeSet.waitFor(service.id, 'nodes')
    return changeSet.requeueAt(service.id, dueAtMs)
  }
  changeSet.removeBaselineRequest(old)
}

/** Sends the next `BaselineRequest` to an old task. Without such a task, the baseline has no old status. */
function requestBaseline(changeSet: ChangeSet, service: ServiceView): void {
  const tasks = changeSet.tasksOf(service.id)
  if (tasks.some(({ body }) => body.BaselineRequest)) return

  for (const unjudged of unjudgedStatusesOf(changeSet, service)) {
    const [old] = tasks.flatMap((task) => {
      const port = canAnswer(changeSet, service, task) && openPortOf(changeSet, task, unjudged)
      return port ? { task, port } : []
    })
    if (old === undefined) {
      const { task, request } = unjudged
      addBaseline(changeSet, unjudged, task.body.OldAnswers?.[request.TargetPort] ?? undefined)
      continue
    }

    const { request, status: NewStatus } = unjudged
    const AtMs = changeSet.nowMs
    const BaselineRequest = {
      ID: `${AtMs}/${request.TargetPort}/${NewStatus ?? ''}`,
      AtMs,
      ...(NewStatus !== undefined && { NewStatus }),
      Request: withoutBaselines(request),
      OldPort: old.port,
    }
    changeSet.patchTask(old.task, { BaselineRequest })
    return changeSet.requeueAt(service.id, AtMs + maxBaselineWaitMs)
  }
}

function unjudgedStatusesOf(changeSet: ChangeSet, service: ServiceView): UnjudgedStatus[] {
  return changeSet.tasksOf(service.id).flatMap((task): UnjudgedStatus[] => {
    if (!awaitsProbeRequests(task, service)) return []
    const failed = changeSet.recordOf(task)?.failedProbe
    if (!failed) {
      return requestsBeforeStop(task).map((request) => ({ task, request, status: undefined }))
    }

    const { port, status } = failed
    const request = task.body.ProbeRequests?.find(({ TargetPort }) => TargetPort === port)
    const lacksBaseline = request?.Baselines?.every(({ NewStatus }) => NewStatus !== status)
    return request && lacksBaseline ? [{ task, request, status }] : []
  })
}

const withoutBaselines = ({ Baselines: _known, ...request }: ProbeRequest): ProbeRequest => request

const isAbout = (asked: BaselineRequest, { request, status }: UnjudgedStatus): boolean =>
  asked.NewStatus === status && jsonEqual(asked.Request, withoutBaselines(request))

/** Whether a task serves an earlier version, on a node that is up. */
function canAnswer(changeSet: ChangeSet, service: ServiceView, task: TaskView): boolean {
  const node = changeSet.nodeOf(task)
  const isOld = task.isRunnable && task.state === 'running' && isTaskDirty(task, service, node)
  if (!isOld || node === undefined) return false
  return isPresent(presenceOf(changeSet.observed, node.id))
}

/** Returns the port at which an old task serves the route of a request, or null if it has no such open port. */
function openPortOf(
  changeSet: ChangeSet,
  old: TaskView,
  { task, request }: UnjudgedStatus,
): number | null {
  const record = changeSet.recordOf(old)
  if (record === undefined) return null

  // A release may change the port of its route.
  const oldPorts = (task.body.RoutePorts ?? [])
    .filter(({ TargetPort }) => TargetPort === request.TargetPort)
    .flatMap(({ Name }) => portsOfTask(old.body).routes.get(Name) ?? [])
    .flatMap(({ TargetPort, FormerPort }) => [TargetPort, FormerPort ?? TargetPort])
  return [...oldPorts, request.TargetPort].find((port) => isPortOpen(record, port)) ?? null
}

function addBaseline(
  changeSet: ChangeSet,
  { task, request, status }: UnjudgedStatus,
  OldStatus: ProbeStatus | undefined,
): void {
  if (status === undefined) {
    const known = changeSet.task(task.id)?.body.OldAnswers
    changeSet.patchTask(task, { OldAnswers: { ...known, [request.TargetPort]: OldStatus ?? null } })
    return
  }

  const baseline: Baseline = { NewStatus: status, ...(OldStatus !== undefined && { OldStatus }) }
  const ProbeRequests = (task.body.ProbeRequests ?? []).map((each) =>
    each === request ? { ...each, Baselines: [...(each.Baselines ?? []), baseline] } : each,
  )
  changeSet.patchTask(task, { ProbeRequests })
}
