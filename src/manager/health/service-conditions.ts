// The conditions of services and jobs.
import { selectRemedy } from '#mesh/base/mesh-error.ts'
import { summarizeError } from '#model/diagnosis/redaction.ts'
import { countOf } from '#model/diagnosis/report.ts'
import { parseRfc3339 } from '#model/formats/rfc3339.ts'
import { problemsOfJob, type JobProblems } from '#model/jobs/job-problems.ts'
import { isRunning, runsOf } from '#model/jobs/job.ts'
import { nodeById, nodesOf } from '#model/node.ts'
import { taskPausedMessage, taskRecordOf, type ClusterView } from '#model/observed.ts'
import { servicesOf, type ServiceView } from '#model/service.ts'
import {
  holdsSlot,
  hasEndedByItself,
  interruptedErr,
  newestFirst,
  runningAtMs,
  runTimeMs,
  seenFromSlot,
  tasksOfService,
  type TaskView,
} from '#model/task.ts'
import { canaryOnTrial, trafficStateOf } from '#model/traffic/state.ts'
import { isHeld, volumesOf } from '#model/volumes/volume.ts'
import { decideRestart, minStableRunMs } from '../orchestrator/restart.ts'
import { hasCurrentContainer } from '../orchestrator/task-dirty.ts'
import { isUpdating } from '../orchestrator/update-progress.ts'
import { describeCause, failureOfUpdate } from '../orchestrator/update.ts'
import type { Explanation } from '../scheduler/explain.ts'
import {
  detailOfError,
  defaultHoldMs,
  maintenanceMs,
  present,
  textOf,
  undecided,
} from './condition.ts'
import type { AlertCondition } from './condition.ts'
import { checkJob } from './job-rules.ts'

/** What the rules for services read. */
export interface ServiceFacts {
  readonly view: ClusterView
  readonly nowMs: number
  /** The leader's reasons for missing tasks, by task id and by service id. */
  readonly explanations: ReadonlyMap<string, Explanation>
}

interface ServiceContext extends ServiceFacts {
  /** A node was drained a short time ago. */
  readonly isInMaintenance: boolean
  /** The names of the services that wait for a move or a backup of a volume. */
  readonly heldServices: ReadonlySet<string>
}

const minFailures = 3
/** Failures that are further apart than this are not a loop. */
const maxLoopRunMs = 3_600_000
/** A task that exits with 0 counts as failed if it is started this often. */
const maxExitLoopMs = 15_000
/** How long a task that reports an error, such as a silent registry, may take to start. */
const maxStartMs = 10 * 60_000
/** The scheduler has assigned a task well within this time after an obstacle is gone. */
const assignmentMs = 10_000

/** Lists the conditions of each service. */
export function* serviceConditions(facts: ServiceFacts): Generator<AlertCondition[]> {
  const { view, nowMs } = facts
  const { catalog } = view
  const context: ServiceContext = {
    ...facts,
    isInMaintenance: nodesOf(catalog).some(
      (node) => node.availability === 'drain' && Math.abs(nowMs - node.updatedAtMs) < maintenanceMs,
    ),
    heldServices: new Set(
      volumesOf(catalog).flatMap((it) => (isHeld(it) || it.body.Transfer ? it.body.Services : [])),
    ),
  }
  for (const service of servicesOf(catalog)) {
    if (service.mode.kind === 'replicated' && service.mode.replicas === 0) continue
    const problems = problemsOfJob(catalog, service, nowMs)
    const tasks = tasksOfService(catalog, service.id).filter(holdsSlot).map(seenFromSlot)
    yield problems === null
      ? [
          ...failedUpdate(service),
          ...heldCanary(view, service),
          ...lostContainer(facts, service),
          ...failing(context, service, tasks),
          ...unplaced(context, service, tasks),
          ...notListening(view, service, tasks),
        ]
      : [...failedJob(service, problems, tasks), ...lateJob(service, problems)]
  }
}

const listTasks = ({ name }: Pick<ServiceView, 'name'>): string =>
  `\`meshctl service ps --no-trunc ${name}\``

const isUp = ({ isRunnable, state }: TaskView): boolean => isRunnable && state === 'running'

/** It is over when a run completes. Retries may end by themselves, as when a database has started. */
function failedJob(
  { id, name, body: { JobStatus } }: ServiceView,
  problems: JobProblems,
  tasks: readonly TaskView[],
): AlertCondition[] {
  const { failed } = checkJob(name, problems)
  const lastEnd = JobStatus && runsOf(JobStatus).find((run) => !isRunning(run))?.State
  if (failed === null) return lastEnd === 'completed' ? [] : [undecided('job-failed', id)]
  const isRetrying = lastEnd !== 'failed' && lastEnd !== 'replaced'
  if (isRetrying && tasks.every((it) => !it.isRunnable || isUp(it)))
    return [undecided('job-failed', id)]
  const text = textOf(failed, detailOfError(failed.cause, '`meshctl doctor`'))
  const holdMs = isRetrying ? defaultHoldMs : 0
  return [present(id, { ...text, Kind: 'job-failed', Subject: name, holdMs })]
}

function lateJob({ id, name }: ServiceView, problems: JobProblems): AlertCondition[] {
  const { overdue, skipped } = checkJob(name, problems)
  const late = overdue ?? skipped
  if (late === null) return []
  // One run that takes longer than its interval makes a job skip the next.
  const holdMs = overdue === null ? maintenanceMs : defaultHoldMs
  return [present(id, { ...textOf(late, late.cause), Kind: 'job-overdue', Subject: name, holdMs })]
}

/** It is over when a later update completes. A rollback on request is no problem. */
function failedUpdate(service: ServiceView): AlertCondition[] {
  const { id, name, updateStatus } = service
  const failure = failureOfUpdate(service)
  if (failure === null) return isUpdating(service) ? [undecided('update-failed', id)] : []
  const { isPaused, cause } = failure
  const subject = updateStatus?.State === 'rollback_paused' ? 'rollback' : 'update'
  const reason = describeCause({ ...cause, Err: summarizeError(cause.Err ?? '') })
  const condition = present(id, {
    Kind: 'update-failed',
    Subject: name,
    Severity: isPaused ? 'error' : 'warning',
    Title: `The update of service ${name} failed, and ${isPaused ? 'is paused' : 'was rolled back'}`,
    Detail: `${subject} ${isPaused ? 'paused' : 'rolled back'} ${reason}`,
    Remedy: `see ${listTasks(service)} and \`meshctl service logs ${name}\`, then deploy a correction`,
    Occurrence: updateStatus?.StartedAt ?? '',
    holdMs: 0,
  })
  return [condition]
}

/** It is over when the step ends, or the canary. */
function heldCanary({ catalog }: ClusterView, service: ServiceView): AlertCondition[] {
  const { id, name } = service
  const canary = canaryOnTrial(trafficStateOf(catalog, id), service)
  if (canary?.Hold === undefined) return []
  const condition = present(id, {
    Kind: 'canary-held',
    Subject: name,
    Severity: 'warning',
    Title: `The canary of service ${name} waits for an operator`,
    Detail: `step ${canary.Step + 1} stays at ${canary.Percent}% of the traffic, because ${canary.Hold}`,
    Remedy: `read \`meshctl service logs ${name}\`, then run \`meshctl service rollback ${name}\` or \`meshctl service promote ${name}\``,
    Occurrence: `${canary.Version}/${canary.Step}`,
    holdMs: 0,
  })
  return [condition]
}

/** A loss stays a condition for this long, so that the next leader reports it if this one does not. */
const lossConditionMs = 5 * 60_000

/** The wake that follows has its own alert if the image or a volume with a home is missing. */
function lostContainer({ view, nowMs }: ServiceFacts, { id, name }: ServiceView): AlertCondition[] {
  const lost = trafficStateOf(view.catalog, id).LostContainer
  if (!lost || Math.abs(nowMs - (parseRfc3339(lost.At) ?? 0)) >= lossConditionMs) return []
  const condition = present(id, {
    Kind: 'container-lost',
    Subject: name,
    Severity: 'warning',
    Title: `The last container of the sleeping service ${name} was removed on ${lost.Node}`,
    Detail:
      'its logs are gone, and a prune can also have removed its image and its volumes; it was woken to see whether it starts',
    Remedy: `check its data and ${listTasks({ name })}; give a prune on the engine's own socket \`--filter 'label!=mesh.task'\``,
    Occurrence: lost.At,
    holdMs: 0,
  })
  return [condition]
}

/** A slot whose tasks do not stay running. `recovering`: its task has outlived its predecessors. */
type SlotHealth = { readonly title: string; readonly error: string } | 'recovering' | 'healthy'

const isSteady = ({ state, body }: TaskView): boolean => state === 'running' && !body.Restarts

function failing(
  context: ServiceContext,
  service: ServiceView,
  tasks: readonly TaskView[],
): AlertCondition[] {
  const { id, name } = service
  const slots = tasks.every(isSteady) ? [] : Map.groupBy(tasks, (it) => it.slot || it.node).values()
  const healths = Array.from(slots, (slot) => healthOfSlot(context, service, slot))
  const failure = healths.find((health) => typeof health !== 'string')
  if (failure === undefined) {
    const paused = pausedTask(context.view, service, tasks)
    if (paused !== null) return [paused]
    const isOpen = healths.includes('recovering') || isUpdating(service)
    return isOpen ? [undecided('service-failing', id)] : []
  }
  const condition = present(id, {
    Kind: 'service-failing',
    Subject: name,
    Severity: 'error',
    Title: `Service ${name} ${failure.title}`,
    Detail: detailOfError(failure.error, listTasks(service)),
    Remedy: `see ${listTasks(service)} and \`meshctl service logs ${name}\``,
    holdMs: defaultHoldMs,
  })
  return [condition]
}

/** A task that a backup has paused is not reported as paused. */
function pausedTask(
  { catalog, observed }: ClusterView,
  { id, name }: ServiceView,
  tasks: readonly TaskView[],
): AlertCondition | null {
  const task = tasks.find(
    (it) => isUp(it) && taskRecordOf(observed, it)?.message === taskPausedMessage,
  )
  if (task === undefined) return null
  return present(id, {
    Kind: 'service-failing',
    Subject: name,
    Severity: 'warning',
    Title: `Service ${name} has a paused task on ${nodeById(catalog, task.node ?? '')?.name}`,
    Detail: '',
    Remedy:
      'find its container there with `docker ps --filter status=paused`, and run `docker unpause`',
    holdMs: defaultHoldMs,
  })
}

/** A program without a health check may take minutes to open its port. */
const maxListenDelayMs = 5 * 60_000

function notListening(
  { observed }: ClusterView,
  { id, name }: ServiceView,
  tasks: readonly TaskView[],
): AlertCondition[] {
  const [closed, ...others] = tasks
    .filter(isUp)
    .map((it) => taskRecordOf(observed, it)?.closedPorts)
  if (!closed || others.some((ports) => ports !== closed)) return []
  const condition = present(id, {
    Kind: 'port-closed',
    Subject: name,
    Severity: 'warning',
    Title: `No task of service ${name} listens on port ${closed}`,
    Detail: '',
    Remedy:
      'correct the target port, and let the program listen on all addresses, not on 127.0.0.1',
    holdMs: maxListenDelayMs,
  })
  return [condition]
}

function healthOfSlot(
  { view, nowMs }: ServiceContext,
  service: ServiceView,
  slot: readonly TaskView[],
): SlotHealth {
  const history = newestFirst(slot)
  const [newest] = history
  if (newest === undefined) return 'healthy'
  // A global service wants no task on such a node.
  const node = newest.slot === 0 ? nodeById(view.catalog, newest.node ?? '') : undefined
  if (node?.availability === 'drain' || node?.state === 'down') return 'healthy'
  if (newest.hasEnded && decideRestart(history, service, nowMs).kind === 'never') {
    const error = newest.body.Status.Err ?? ''
    const title = 'has a failed task that is not restarted'
    return newest.state === 'complete' ? 'healthy' : { title, error }
  }
  const ended = newest.hasEnded ? history : history.slice(1)
  const end = ended.findIndex((task) => !isCrash(task, service))
  const crashes = end < 0 ? ended : ended.slice(0, end)
  // The history may be shorter than the count that the orchestrator keeps.
  if (Math.max(crashes.length, newest.body.Restarts ?? 0) < minFailures) {
    const isLate = newest.isRunnable && newest.state !== 'running'
    const error = isLate ? (taskRecordOf(view.observed, newest)?.err ?? '') : ''
    const isStuck = error !== '' && nowMs - newest.createdAtMs > maxStartMs
    return isStuck ? { title: 'has a task that does not start', error } : 'healthy'
  }
  const runMs = newest.state === 'running' ? nowMs - (runningAtMs(newest) ?? nowMs) : 0
  const expectedMs = 2 * Math.max(0, ...crashes.slice(0, minFailures).map(runTimeMs))
  if (runMs > Math.max(expectedMs, minStableRunMs)) return 'healthy'
  if (runMs > expectedMs) return 'recovering'
  const error = crashes[0]?.body.Status.Err ?? newest.body.PreviousErr ?? 'its tasks exit at once'
  const isRejected = crashes[0]?.state === 'rejected'
  return { title: isRejected ? 'cannot start its tasks' : 'keeps crashing', error }
}

function isCrash(task: TaskView, service: ServiceView): boolean {
  if (!hasEndedByItself(task) || task.body.Status.Err === interruptedErr) return false
  const isFailed = task.state === 'failed' || task.state === 'rejected'
  const isShort = isFailed
    ? runTimeMs(task) < maxLoopRunMs
    : task.state === 'complete' && runTimeMs(task) + task.spec.restart.delayMs < maxExitLoopMs
  return isShort && hasCurrentContainer(task, service)
}

function unplaced(
  context: ServiceContext,
  service: ServiceView,
  tasks: readonly TaskView[],
): AlertCondition[] {
  const { id, name } = service
  const missing =
    service.mode.kind === 'global' ? missingOnNodes(context, id) : waiting(context, tasks)
  if (missing === null) return []
  const isServing = tasks.some(isUp)
  const isExpected = context.heldServices.has(name) || (isServing && context.isInMaintenance)
  if (missing === 'recent' || isExpected) return [undecided('service-unplaced', id)]
  const condition = present(id, {
    ...missing,
    Kind: 'service-unplaced',
    Subject: name,
    Severity: isServing ? 'warning' : 'error',
    Title: `Service ${name} cannot be placed`,
    Remedy: missing.Remedy || `see ${listTasks(service)}`,
  })
  return [condition]
}

interface MissingTasks {
  readonly Detail: string
  readonly Remedy: string
  readonly holdMs: number
}

/** Each task's own wait counts, because those of a rolling update may wait one after the other. */
function waiting(
  { nowMs, explanations }: ServiceContext,
  tasks: readonly TaskView[],
): MissingTasks | 'recent' | null {
  const pending = tasks.filter(
    ({ isRunnable, node, body }) => isRunnable && node === null && body.Status.Err !== undefined,
  )
  const overdue = pending.find(({ body: { Status } }) => {
    const waitedMs = Math.abs(nowMs - (parseRfc3339(Status.Timestamp) ?? nowMs))
    return waitedMs >= defaultHoldMs - assignmentMs
  })
  if (overdue === undefined) return pending.length > 0 ? 'recent' : null
  const Remedy = explanations.get(overdue.id)?.hint ?? ''
  const { why } = selectRemedy(overdue.body.Status.Err ?? '', [Remedy])
  return { Detail: `${countOf(pending.length, 'task')}: ${why}`, Remedy, holdMs: assignmentMs }
}

/** A global service has no pending tasks. A node that is down or has a bad disk has its own alert. */
function missingOnNodes({ explanations }: ServiceContext, id: string): MissingTasks | null {
  const lines = (explanations.get(id)?.lines ?? []).filter(
    ({ filter }) => filter !== 'readiness' && filter !== 'availability' && filter !== 'disk',
  )
  const [first] = lines
  if (first === undefined) return null
  const Detail = lines.map(({ text }) => text).join('; ')
  return { Detail, Remedy: first.hint, holdMs: defaultHoldMs }
}
