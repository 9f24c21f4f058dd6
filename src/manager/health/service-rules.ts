// The rules for services: whether the tasks that should run do.
import { asData, quote, withRemedy } from '#mesh/base/mesh-error.ts'
import { hasDefaultRestart } from '#model/default-restart.ts'
import { findAmbiguousNames } from '#model/diagnosis/ambiguous-names.ts'
import { edgeSettingsOf, usedRoutePorts } from '#model/cluster/edge.ts'
import { nodesOfServices, unservedOf, type Examination } from '#model/diagnosis/observations.ts'
import { summarizeError } from '#model/diagnosis/redaction.ts'
import { countOf } from '#model/formats/words.ts'
import { findUnfinishedMoves } from '#model/diagnosis/unfinished-moves.ts'
import { parseRfc3339 } from '#model/formats/rfc3339.ts'
import { problemsOfJob } from '#model/jobs/job-problems.ts'
import { nodeById, nodesOf } from '#model/node.ts'
import { hasProcess, taskRecordOf, type ClusterView } from '#model/observed.ts'
import { isInPortRange, parsePortList } from '#model/formats/port-list.ts'
import { isScaledToZero } from '#model/service-mode.ts'
import { activeServicesOf, serviceByName, servicesOf, type ServiceView } from '#model/service.ts'
import { isPortOpen, portsOfTask } from '#model/task-ports.ts'
import {
  endedAtMs,
  holdsSlot,
  hasCrashed,
  hasEndedByItself,
  newestFirst,
  runningAtMs,
  runTimeMs,
  seenFromSlot,
  tasksOfService,
  type TaskView,
  wasInterrupted,
} from '#model/task.ts'
import { trafficStateOf } from '#model/traffic/state.ts'
import { reportVolumes } from '#model/volumes/report.ts'
import { isUnrestored } from '#model/volumes/stack-restore.ts'
import { isHeld, volumesOf } from '#model/volumes/volume.ts'
import { findVolumeProblem } from '../homes/locate.ts'
import { explainPending } from '../orchestrator/dry-run/dry-run.ts'
import { decideRestart, minStableRunMs } from '../orchestrator/restart.ts'
import { hasCurrentContainer } from '../orchestrator/task-dirty.ts'
import { isUpdating } from '../orchestrator/update-progress.ts'
import { describeCause } from '#model/data-rollback.ts'
import { failureOfUpdate } from '../orchestrator/update.ts'
import type { Explanation } from '../scheduler/explain.ts'
import { gapOf, listTasks, type DoctorCheck } from './check.ts'
import {
  defaultHoldMs,
  detailOfError,
  eventConditionMs,
  isCondition,
  maintenanceMs,
  undecided,
  type Condition,
  type Verdict,
} from './condition.ts'
import { jobConditions } from './job-rules.ts'
import { oomFindings, oomNotes } from './oom-rules.ts'
import { unknownNode } from './reference-rules.ts'
import {
  awaitsRelease,
  releaseFindings,
  releaseNotes,
  wasStartedByRelease,
} from './release-rules.ts'
import { heldCanary } from './traffic-control-rules.ts'

/** What the rules for services read. */
export interface ServiceFacts {
  readonly view: ClusterView
  readonly nowMs: number
  /** The leader's reasons for missing tasks, by task id and by service id. */
  readonly explanations: ReadonlyMap<string, Explanation>
}

/** What the rules for services share in one pass over them. */
export interface ServiceContext extends Omit<ServiceFacts, 'explanations'> {
  /** Returns the scheduler's reasons why `task` waits, or why a global service lacks tasks. */
  readonly explain: (service: ServiceView, task?: TaskView) => Explanation | null
  /** Whether a node was drained a short time ago. */
  readonly isInMaintenance: boolean
  /** The names of the services that wait for a move or a backup of a volume. */
  readonly heldServices: ReadonlySet<string>
}

const minFailures = 3
/** Longest run of a failed task that still counts toward a crash loop. */
const maxLoopRunMs = 3_600_000
/** A task that exits with 0 counts as failed if it is started this often. */
const maxExitLoopMs = 15_000
/** How long a task that reports an error, such as a silent registry, may take to start. */
const maxStartMs = 10 * 60_000
/**
 * The time that the scheduler gets to assign a task once its obstacle is gone. It needs much less.
 */
const assignmentMs = 10_000

const isLasting = ({ mode }: ServiceView): boolean =>
  mode.kind === 'replicated' || mode.kind === 'global'

const lastingServices = ({ catalog }: ClusterView): ServiceView[] =>
  activeServicesOf(catalog).filter(isLasting)

/**
 * Reports the releases that have paused or failed, and the services whose tasks fail or cannot be placed. A
 * service that is short of tasks for a moment is only a gap.
 */
export const servicesCheck: DoctorCheck = {
  name: 'services',
  needsManager: true,
  findings(examination) {
    const { catalog } = examination.view
    const dangling = servicesOf(catalog).flatMap((service) => {
      // The check `jobs` names the constraint that an overdue run waits for.
      const isOverdue = problemsOfJob(catalog, service, examination.nowMs)?.overdue
      return isOverdue ? [] : (unknownNode(catalog, service) ?? [])
    })
    // The finding about a port or a route without a task names the cause.
    const unserved = new Set(unservedOf(examination).map(({ service }) => service))
    const failing = failingServices(examination).filter((it) => !unserved.has(it.subject))
    return [
      ...releaseFindings(catalog),
      ...findUnfinishedMoves(examination),
      ...failing,
      ...oomFindings(examination),
      ...dangling,
      ...findAmbiguousNames(catalog),
    ]
  },
  notes: (examination) => [...releaseNotes(examination.view.catalog), ...oomNotes(examination)],
  gaps({ view }) {
    const names = lastingServices(view).flatMap((it) => (isConfirmed(view, it) ? [] : it.name))
    return gapOf('', names, 'not every task is known to run; see `meshctl service ps`')
  },
  summary({ view }) {
    const { length } = lastingServices(view)
    return length > 0
      ? `the tasks of ${countOf(length, 'service')}`
      : { skipped: 'there is no service' }
  },
}

/** Whether a live node reports a process for each slot. A task that waits out its restart delay has none. */
function isConfirmed({ catalog, observed }: ClusterView, service: ServiceView): boolean {
  const { id, mesh } = service
  const wanted = tasksOfService(catalog, id).filter(({ isRunnable }) => isRunnable)
  if (wanted.length === 0) {
    return isScaledToZero(service.mode) || mesh.isStopped || mesh.traffic.sleep !== null
  }
  return wanted.every((task) => hasProcess(observed, task))
}

/** Lists the services whose tasks fail or cannot be placed, except those that wait for a volume. */
export function failingServices(examination: Examination): Condition[] {
  const { view, nowMs } = examination
  const withoutVolume = new Set(
    reportVolumes(view, findVolumeProblem).flatMap(({ Problems, Services }) =>
      Problems.some(({ Severity }) => Severity === 'error') ? Services : [],
    ),
  )
  const context = doctorContextOf(view, nowMs)
  return lastingServices(view).flatMap((service) => {
    if (isScaledToZero(service.mode)) return []
    const tasks = slotTasksOf(view, service)
    const missing = withoutVolume.has(service.name) ? null : unplaced(context, service, tasks)
    return [
      failing(context, service, tasks),
      missing && { ...missing, nodes: nodesOfServices(examination, [service.name]) },
    ].flatMap((it) => (it && isCondition(it) ? { ...it, followsOutage: true } : []))
  })
}

/** Returns the context of a manager that need not lead, which asks the scheduler itself why a task waits. */
export const doctorContextOf = (view: ClusterView, nowMs: number): ServiceContext =>
  contextOf(view, nowMs, (service) =>
    // Unmet constraints of a global service have their own finding.
    unknownNode(view.catalog, service) === null ? explainPending(view, service) : null,
  )

const decided = (verdict: Verdict | null): Condition | null =>
  verdict !== null && isCondition(verdict) ? verdict : null

/** Applies each rule for a service that is no job. A rule without a finding gives null. */
export function checkService(
  context: ServiceContext,
  service: ServiceView,
): Record<'failing' | 'unplaced' | 'notServing' | 'failedUpdate' | 'heldCanary', Condition | null> {
  const tasks = slotTasksOf(context.view, service)
  return {
    failing: decided(failing(context, service, tasks)),
    unplaced: decided(unplaced(context, service, tasks)),
    notServing: decided(notServing(context, service, tasks, false)),
    failedUpdate: describeFailedUpdate(service),
    heldCanary: heldCanary(context.view, service),
  }
}

/** Lists the conditions of each service and job, except those for which the alert about a release stands. */
export function* serviceConditions(facts: ServiceFacts): Generator<Verdict[]> {
  const { view, nowMs, explanations } = facts
  const context = contextOf(
    view,
    nowMs,
    (service, task) => explanations.get((task ?? service).id) ?? null,
  )
  for (const service of servicesOf(view.catalog)) {
    if (isScaledToZero(service.mode)) continue
    const problems = problemsOfJob(view.catalog, service, nowMs)
    const tasks = slotTasksOf(view, service)
    if (problems !== null) {
      const verdicts = jobConditions(service, problems, tasks)
      const isOfRelease =
        verdicts.length > 0 &&
        service.mesh.schedule === null &&
        wasStartedByRelease(view.catalog, service, service.body.JobStatus?.LastExecution)
      yield isOfRelease ? verdicts.map(asUndecided) : verdicts
      continue
    }
    const causes = [failing(context, service, tasks), unplaced(context, service, tasks)]
    const isExplained = causes.some((it) => it !== null && isCondition(it))
    const lacks = [...causes, notServing(context, service, tasks, isExplained)].filter(
      (it) => it !== null,
    )
    const isOfRelease = lacks.some(isCondition) && awaitsRelease(view.catalog, service, nowMs)
    yield [
      failedUpdate(view, service),
      heldCanary(view, service),
      lostContainer(context, service),
      ...(isOfRelease ? lacks.map(asUndecided) : lacks),
    ].filter((it) => it !== null)
  }
}

const asUndecided = ({ kind, id }: Verdict): Verdict => undecided(kind, id)

const contextOf = (
  view: ClusterView,
  nowMs: number,
  explain: ServiceContext['explain'],
): ServiceContext => ({
  view,
  nowMs,
  explain,
  isInMaintenance: nodesOf(view.catalog).some(
    (node) => node.availability === 'drain' && Math.abs(nowMs - node.updatedAtMs) < maintenanceMs,
  ),
  heldServices: new Set(
    volumesOf(view.catalog).flatMap((it) =>
      (isHeld(it) && !isUnrestored(view.catalog, it)) || it.body.Transfer ? it.body.Services : [],
    ),
  ),
})

const slotTasksOf = ({ catalog }: ClusterView, { id }: ServiceView): TaskView[] =>
  tasksOfService(catalog, id).filter(holdsSlot).map(seenFromSlot)

const isUp = ({ isRunnable, state }: TaskView): boolean => isRunnable && state === 'running'

/**
 * Reports an update that has failed, and is paused or was rolled back. The alert is over when a
 * later update completes. A rollback on request is no problem.
 */
function failedUpdate({ catalog }: ClusterView, service: ServiceView): Verdict | null {
  const failure = describeFailedUpdate(service)
  const isOpen =
    failure === null
      ? isUpdating(service)
      : wasStartedByRelease(catalog, service, service.updateStatus?.StartedAt)
  return isOpen ? undecided('update-failed', service.id) : failure
}

function describeFailedUpdate(service: ServiceView): Condition | null {
  const { id, name, updateStatus } = service
  const failure = failureOfUpdate(service)
  if (failure === null) return null

  const { isPaused, cause } = failure
  const subject = updateStatus?.State === 'rollback_paused' ? 'rollback' : 'update'
  const summary = summarizeError(cause.Err ?? '')
  const reason = describeCause({ ...cause, Err: summary && quote(summary) })
  return {
    kind: 'update-failed',
    id,
    subject: name,
    severity: isPaused ? 'error' : 'warning',
    what: `the update of service ${name} failed, and ${isPaused ? 'is paused' : 'was rolled back'}`,
    why: `${subject} ${isPaused ? 'paused' : 'rolled back'} ${reason}`,
    hint: `see ${listTasks(name)} and \`meshctl service logs ${name}\`, then deploy a correction`,
    occurrence: updateStatus?.StartedAt ?? '',
    holdMs: 0,
  }
}

/**
 * Reports that the last container of a sleeping service was removed a short time ago. The wake that
 * follows has its own alert if the image or a volume with a home is missing.
 */
function lostContainer({ view, nowMs }: ServiceContext, { id, name }: ServiceView): Verdict | null {
  const lost = trafficStateOf(view.catalog, id).LostContainer
  if (!lost || Math.abs(nowMs - (parseRfc3339(lost.At) ?? 0)) >= eventConditionMs) return null
  return {
    kind: 'container-lost',
    id,
    subject: name,
    severity: 'warning',
    what: `the last container of the sleeping service ${name} was removed on ${lost.Node}`,
    why: 'its logs are gone, and a prune can also have removed its image and its volumes; it was woken to see whether it starts',
    hint: `check its data and ${listTasks(name)}; give a prune on the engine's own socket \`--filter 'label!=mesh.task'\``,
    occurrence: lost.At,
    holdMs: 0,
  }
}

/**
 * The health of one slot. A slot whose tasks do not stay running has a title and an error.
 * `recovering` means that its task has outlived its predecessors.
 */
type SlotHealth = SlotFailure | 'recovering' | 'healthy'

interface SlotFailure {
  readonly title: string
  readonly error: string
  /** The task that has the error, or its successor if the history no longer has that task. */
  readonly task: TaskView
  readonly hint?: string
}

const isSteady = ({ state, body }: TaskView): boolean => state === 'running' && !body.Restarts

/** Groups tasks by their slots, or returns no slot if all tasks are steady. */
const unsteadySlots = (tasks: readonly TaskView[]): TaskView[][] =>
  tasks.every(isSteady) ? [] : [...Map.groupBy(tasks, (it) => it.slot || it.node).values()]

/** Returns the id of the newest task of each slot for which the doctor calls a service failing. */
export function failingTaskIds(view: ClusterView, service: ServiceView, nowMs: number): string[] {
  if (!isLasting(service) || isScaledToZero(service.mode)) return []
  return unsteadySlots(slotTasksOf(view, service))
    .filter((slot) => typeof healthOfSlot({ view, nowMs }, service, slot) !== 'string')
    .flatMap((slot) => newestFirst(slot)[0]?.id ?? [])
}

/**
 * Lists the last crashed task of each slot, until its successor has run for so long that a further crash would
 * begin a new series.
 */
export function latestCrashedTasks(
  view: ClusterView,
  service: ServiceView,
  nowMs: number,
): TaskView[] {
  if (!isLasting(service) || isScaledToZero(service.mode)) return []
  return unsteadySlots(slotTasksOf(view, service)).flatMap((slot) => {
    const [newest, before] = newestFirst(slot)
    if (newest === undefined) return []
    const health = healthOfSlot({ view, nowMs }, service, slot)
    if (typeof health !== 'string') return health.task

    const last = newest.hasEnded ? newest : before
    const isRecent = last !== undefined && nowMs - endedAtMs(last) < maxLoopRunMs
    return isRecent && hasCrashed(last) && hasCurrentContainer(last, service) ? last : []
  })
}

function failing(
  context: ServiceContext,
  service: ServiceView,
  tasks: readonly TaskView[],
): Verdict | null {
  const { id, name } = service
  const healths = unsteadySlots(tasks).map((slot) => healthOfSlot(context, service, slot))
  const failure = healths.find((health) => typeof health !== 'string')
  if (failure === undefined) {
    const paused = pausedTask(context.view, service, tasks)
    if (paused !== null) return paused
    const isOpen = healths.includes('recovering') || isUpdating(service)
    return isOpen ? undecided('service-failing', id) : null
  }
  return {
    kind: 'service-failing',
    id,
    subject: name,
    severity: 'error',
    what: `service ${name} ${failure.title}`,
    why: detailOfError(failure.error, listTasks(name)),
    hint:
      failure.hint ??
      adviseOnTakenPort(context.view, failure) ??
      `see ${listTasks(name)} and \`meshctl service logs ${name}\``,
  }
}

/**
 * Returns the remedy if the engine refuses a task's host port, or else null. After a power cut,
 * Engine 20.10 can keep a port that no container has (moby/moby#20486). The error only selects a port
 * of the task's spec, because a worker can report any text.
 */
function adviseOnTakenPort({ catalog }: ClusterView, { error, task }: SlotFailure): string | null {
  const taken = task.spec.hostPorts.find(({ publishedPort }) =>
    error.includes(`:${publishedPort} failed: port is already allocated`),
  )
  const node = nodeById(catalog, task.node ?? '')
  if (taken === undefined || node === undefined) return null

  const port = `${taken.publishedPort}${taken.protocol === 'tcp' ? '' : `/${taken.protocol}`}`
  return `on ${node.name}, \`docker ps --filter publish=${port}\` shows the container that has the port; if there is none, the engine has kept the port after a crash: restart the engine with \`systemctl restart docker\`, which also stops the other containers there`
}

/**
 * Reports a running task whose container is paused. A task that a backup has paused is not reported
 * as paused.
 */
function pausedTask(
  { catalog, observed }: ClusterView,
  { id, name }: ServiceView,
  tasks: readonly TaskView[],
): Verdict | null {
  const task = tasks.find((it) => isUp(it) && taskRecordOf(observed, it)?.isPaused === true)
  if (task === undefined) return null
  return {
    kind: 'service-failing',
    id,
    subject: name,
    severity: 'warning',
    what: `service ${name} has a paused task on ${nodeById(catalog, task.node ?? '')?.name}`,
    hint: 'find its container there with `docker ps --filter status=paused`, and run `docker unpause`',
  }
}

/**
 * How long a port or a route may lack a ready task before its alert fires. A task may take minutes
 * to get its image, to become healthy or to open its port.
 */
export const maxListenDelayMs: number = 5 * 60_000

/** Returns the severity and hint for a list of closed target ports. A range may be opened on demand, and so may a published port beside an open one. */
export function judgeClosedPorts(
  closed: string,
  servesOthers = false,
): Pick<Condition, 'severity' | 'hint'> {
  const hint =
    'name the port inside the container, and let the program listen on all addresses, not on 127.0.0.1'
  const ports = new Set(parsePortList(closed))
  const isRange = ports.size > 0 && [...ports].every((port) => isInPortRange(port, ports))
  const mayBeOnDemand = isRange || servesOthers
  if (mayBeOnDemand) {
    return { severity: 'warning', hint: `unless this is passive FTP, ${hint}` }
  }
  return { severity: 'error', hint }
}

/** Whether a task of a service has an open TCP port, and lacks no port of a route. */
export function servesOtherPorts({ catalog, observed }: ClusterView, name: string): boolean {
  const tasks = tasksOfService(catalog, serviceByName(catalog, name)?.id ?? '')
  return tasks.filter(isUp).some((task) => {
    const record = taskRecordOf(observed, task)
    const isOpen = (port: number): boolean => record !== undefined && isPortOpen(record, port)
    const { probedPorts, routes } = portsOfTask(task.body)
    return probedPorts.some(isOpen) && [...routes.values()].every((it) => isOpen(it.TargetPort))
  })
}

/** Says where the tasks of a service with a closed target port do listen. Empty if that is not known. */
export function describeListeners({ catalog, observed }: ClusterView, name: string): string {
  const [task] = newestFirst(tasksOfService(catalog, serviceByName(catalog, name)?.id ?? ''))
  const listeners = task && taskRecordOf(observed, task)?.listeners?.join(', ')
  return listeners ? `they listen on ${listeners}` : ''
}

/**
 * Reports a service that has no ready task for its ports and routes, or whose tasks do not listen
 * on their target port.
 *
 * @param isExplained - Another alert says why the service lacks tasks.
 */
function notServing(
  { view, heldServices }: ServiceContext,
  service: ServiceView,
  tasks: readonly TaskView[],
  isExplained: boolean,
): Verdict | null {
  const { id, name, ports: published } = service
  // Traefik on Swarm demands a port even for labels that only define a middleware or a redirect.
  const hasNoWayIn = published.length === 0 && usedRoutePorts(view.catalog, service).length === 0
  if (hasNoWayIn && edgeSettingsOf(view.catalog)?.Enabled) return null

  const about = { kind: 'port-closed', id, subject: name, holdMs: maxListenDelayMs } as const
  const running = tasks.filter(isUp)
  if (running.length === 0) {
    // Under `on-failure`, a task that exits with 0 has no successor.
    const [newest] = newestFirst(tasks)
    const wanted = newest?.state === 'complete' ? [newest] : tasks.filter((it) => it.isRunnable)
    if (!wanted.some((it) => portsOfTask(it.body).targetPorts.size > 0)) return null
    if (isExplained || heldServices.has(name)) return undecided('port-closed', id)
    const what = `service ${name} has no ready task for its ports and routes`
    return { ...about, severity: 'error', what, hint: `see why in ${listTasks(name)}` }
  }

  const [closed, ...others] = running.map((it) => taskRecordOf(view.observed, it)?.closedPorts)
  if (!closed || others.some((ports) => ports !== closed)) return null
  const why = describeListeners(view, name)
  const what = `no task of service ${name} listens on port ${closed}`
  const condition = {
    ...about,
    what,
    why,
    ...judgeClosedPorts(closed, servesOtherPorts(view, name)),
  }
  // A program that listens elsewhere has finished its start.
  return why === '' ? condition : { ...condition, holdMs: defaultHoldMs }
}

function healthOfSlot(
  { view, nowMs }: Pick<ServiceContext, 'view' | 'nowMs'>,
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
    return newest.state === 'complete'
      ? healthOfCompleted(view, service, newest)
      : { title, error, task: newest }
  }

  // The history may be shorter than the count that the orchestrator keeps.
  const crashes = latestCrashes(newest.hasEnded ? history : history.slice(1), service)
  const hasLooped = Math.max(crashes.length, newest.body.Restarts ?? 0) >= minFailures
  return hasLooped ? healthAfterCrashes(newest, crashes, nowMs) : healthOfStart(view, newest, nowMs)
}

/** Judges a task that has exited with 0 for good. That is no fault, unless a default policy leaves a server down. */
function healthOfCompleted(view: ClusterView, { body }: ServiceView, task: TaskView): SlotHealth {
  // A task that ended under a leader of 1.4 has left no mark.
  const hasListened = Boolean(taskRecordOf(view.observed, task)?.listeningPorts)
  const isServer = body.IsServer === true || (hasListened && runTimeMs(task) >= minStableRunMs)
  if (!isServer || !hasDefaultRestart(body.Spec)) return 'healthy'
  const hint = 'add `restart: always` to the service in its file, and deploy it'
  return { title: 'is a server that has exited, and is not restarted', error: '', task, hint }
}

/** Returns the unbroken series of crashes with which `ended`, newest first, begins. */
function latestCrashes(ended: readonly TaskView[], service: ServiceView): readonly TaskView[] {
  const end = ended.findIndex((task) => !isCrash(task, service))
  return end < 0 ? ended : ended.slice(0, end)
}

/** Judges a slot without a crash loop. It fails only if an error keeps its task from starting. */
function healthOfStart(view: ClusterView, newest: TaskView, nowMs: number): SlotHealth {
  const isLate = newest.isRunnable && newest.state !== 'running'
  const error = isLate ? (taskRecordOf(view.observed, newest)?.err ?? '') : ''
  const isStuck = error !== '' && nowMs - newest.createdAtMs > maxStartMs
  return isStuck ? { title: 'has a task that does not start', error, task: newest } : 'healthy'
}

/** Judges a slot with a crash loop, by how far its newest task has outlived the crashed tasks. */
function healthAfterCrashes(
  newest: TaskView,
  crashes: readonly TaskView[],
  nowMs: number,
): SlotHealth {
  const runMs = newest.state === 'running' ? nowMs - (runningAtMs(newest) ?? nowMs) : 0
  const expectedMs = 2 * Math.max(0, ...crashes.slice(0, minFailures).map(runTimeMs))
  if (runMs > Math.max(expectedMs, minStableRunMs)) return 'healthy'
  if (runMs > expectedMs) return 'recovering'

  const error = crashes[0]?.body.Status.Err ?? newest.body.PreviousErr ?? 'its tasks exit at once'
  const isRejected = crashes[0]?.state === 'rejected'
  const title = isRejected ? 'cannot start its tasks' : 'keeps crashing'
  return { title, error, task: crashes[0] ?? newest }
}

function isCrash(task: TaskView, service: ServiceView): boolean {
  if (!hasEndedByItself(task) || wasInterrupted(task)) return false
  const isShort = hasCrashed(task)
    ? runTimeMs(task) < maxLoopRunMs
    : task.state === 'complete' && runTimeMs(task) + task.spec.restart.delayMs < maxExitLoopMs
  return isShort && hasCurrentContainer(task, service)
}

function unplaced(
  context: ServiceContext,
  service: ServiceView,
  tasks: readonly TaskView[],
): Verdict | null {
  const { id, name } = service
  const missing =
    service.mode.kind === 'global'
      ? missingOnNodes(context, service)
      : waiting(context, service, tasks)
  if (missing === null) return null
  const isServing = tasks.some(isUp)
  const isExpected = context.heldServices.has(name) || (isServing && context.isInMaintenance)
  if (missing === 'recent' || isExpected) return undecided('service-unplaced', id)
  return {
    ...missing,
    kind: 'service-unplaced',
    id,
    subject: name,
    severity: isServing ? 'warning' : 'error',
    what: `service ${name} cannot be placed`,
    hint: missing.hint || `see ${listTasks(name)}`,
  }
}

type MissingTasks = Pick<Condition, 'why' | 'hint' | 'holdMs'>

/**
 * Describes the tasks that have waited too long for a node, or returns `recent` if all waits are
 * short. Each task's own wait counts, because the tasks of a rolling update may wait one after the
 * other.
 */
function waiting(
  { nowMs, explain }: ServiceContext,
  service: ServiceView,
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
  // The error may quote a node's record, so the hint comes from the scheduler itself.
  const hint = explain(service, overdue)?.hint ?? ''
  const why = (overdue.body.Status.Err ?? '').replace(withRemedy('', hint), '')
  return { why: `${countOf(pending.length, 'task')}: ${asData(why)}`, hint, holdMs: assignmentMs }
}

/**
 * Says why a global service, which has no pending tasks, lacks a task on some nodes. A node that is
 * down or has a bad disk is left out, because it has its own alert.
 */
function missingOnNodes({ explain }: ServiceContext, service: ServiceView): MissingTasks | null {
  const lines = (explain(service)?.lines ?? []).filter(
    ({ filter }) => filter !== 'readiness' && filter !== 'availability' && filter !== 'disk',
  )
  const [first] = lines
  if (first === undefined) return null
  return { why: lines.map(({ text }) => text).join('; '), hint: first.hint }
}
