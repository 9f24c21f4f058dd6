// Takes a restore point from `copying` to `ready`. Only a lasting reason leaves data out. Any other failure
// ends the deploy, unless that has accepted to go on without a restore point.
import type { NodeId } from '#mesh/base/ids.ts'
import { isStopped } from '#model/labels/service-labels.ts'
import { isPresent, presenceOf } from '#model/observed.ts'
import { isSameContainer } from '#model/task-spec.ts'
import { mayRun, type TaskView } from '#model/task.ts'
import {
  isInPlace,
  hasVisitors,
  homesOf,
  inPhase,
  type MakingPhase,
  type OmittedData,
  type RestorePoint,
  type RestorePointObstacle,
} from '#model/volumes/restore-point.ts'
import { groupOf } from '#model/volumes/transfer-groups.ts'
import { awaitsOtherServices } from '../deploys/gates.ts'
import { stopTask } from '../task-lifecycle.ts'
import { mountsCopy } from './gates.ts'
import { awaitsPredecessor, isPrepared, OwnerPass } from './owner-pass.ts'

/** Longest wait for the first copy, and for the last changes while no task waits. It is enough for a home to reboot. */
const maxCopyMs = 5 * 60_000

/** Longest wait for a task of the deploy, and then for its predecessor to stop. */
const maxTaskWaitMs = 15 * 60_000

/** How long a change that needs no task, as that of a stopped service, waits for the rest of its deploy. */
const idleMs = 5000

/**
 * Longest time for which a restore point keeps a service from serving, in all its phases, while a home is
 * silent. It is half of what visitors wait, and a daemon has time to restart.
 */
const maxHoldMs = 15_000

/** The same while each home that is awaited works on the last changes. A busy disk can take long to flush them. */
const maxBusyHoldMs = 120_000

/** The part of `maxHoldMs` in which the other tasks on its data may stop. */
const maxStopWaitMs = 5000

/** The step of each phase. It returns the restore point afterwards. */
const steps: Readonly<Record<MakingPhase, (pass: OwnerPass) => RestorePoint | null>> = {
  copying: afterCopying,
  stopping: afterStopping,
  finishing: afterFinishing,
}

/** Returns the restore point after the next step, or null if no deploy has followed its start. */
export function advanceMaking(before: OwnerPass, phase: MakingPhase): RestorePoint | null {
  const pass = new OwnerPass(before.changeSet, before.owner, withHoldTime(before))
  const moved = pass.point.Volumes.find((volume) => !isInPlace(pass.changeSet, volume))
  if (moved === undefined) return steps[phase](pass)
  return giveUp(pass, { Reason: `volume ${moved.Name} was moved or restored` })
}

function afterStopping(pass: OwnerPass): RestorePoint {
  const { changeSet, point } = pass
  // Any task that still runs is paused, so the wait is only until one new task could start.
  const isEarly = point.HeldAtMs === undefined && laterTasksOf(pass).some(isPrepared)
  if (isEarly && !pass.hasLasted(maxTaskWaitMs)) return point
  stopIdleWriters(pass)
  const isStopping = tasksOnCopies(pass).some((task) => !task.isRunnable && mayRun(task))
  const isDue = !isStopping || hasHeld(pass, maxStopWaitMs) || pass.hasLasted(maxTaskWaitMs)
  return isDue ? inPhase(point, 'finishing', changeSet.nowMs) : point
}

/**
 * Notes since when a new task could start, but for the restore point. During the first copy that counts only in an
 * outage, or for a site whose old task has since crashed or made room. It does not count while the task's own node is dead,
 * so a restore point outlasts a reboot.
 */
function withHoldTime(pass: OwnerPass): RestorePoint {
  const { changeSet, point } = pass
  const isHeld = (task: TaskView): boolean => {
    if (!isPrepared(task) || awaitsPredecessor(changeSet, task)) return false
    if (!task.node || !isPresent(presenceOf(changeSet.observed, task.node))) return false
    if (awaitsOtherServices(changeSet, task)) return false
    return point.Phase !== 'copying' || point.HasOutage === true || isSiteDown(pass, task.serviceId)
  }
  const { HeldAtMs = changeSet.nowMs, ...free } = point
  return laterTasksOf(pass).some(isHeld) ? { ...point, HeldAtMs } : free
}

/** Whether a service has visitors and no task, although no operator had stopped it. */
function isSiteDown({ changeSet, point }: OwnerPass, id: string): boolean {
  const service = changeSet.service(id)
  const saved = point.Specs[id]
  if (service === undefined || saved === undefined || isStopped(saved.Labels)) return false
  return hasVisitors(changeSet.catalog, service) && !changeSet.tasksOf(id).some(mayRun)
}

const hasHeld = (pass: OwnerPass, limitMs: number): boolean =>
  pass.point.HeldAtMs !== undefined && pass.hasPassed(pass.point.HeldAtMs, limitMs)

const describeDelay = (pass: OwnerPass, node: NodeId, limitMs = maxHoldMs): string =>
  `${pass.nameOf(node)} was not ready within the ${limitMs / 1000} s that visitors may wait`

function afterCopying(pass: OwnerPass): RestorePoint | null {
  const { changeSet, point, services } = pass
  const failure = findFailure(pass)
  if (failure !== null) return giveUp(pass, failure)
  const lackOfRoom = point.IsRequired ? findLackOfRoom(pass) : null
  if (lackOfRoom !== null) return abort(pass, lackOfRoom)

  const silent = homesOf(point).find((home) => pass.reportOf(home) === undefined)
  if (silent !== undefined) {
    // No former version serves, so the wait would only hold up the remedy.
    if (hasHeld(pass, maxHoldMs)) return skip(pass, { Reason: describeDelay(pass, silent) })
    const Reason = `${pass.nameOf(silent)} has not copied the data within ${maxCopyMs / 60_000} minutes`
    return pass.hasLasted(maxCopyMs) ? giveUp(pass, { Reason }) : point
  }

  // The copies are finished as late as possible: when the first task of the deploy could start.
  const later = laterTasksOf(pass)
  const hasNewCode = services.some(({ id, body }) => {
    const saved = point.Specs[id]?.TaskTemplate
    return saved === undefined || !isSameContainer(saved, body.Spec.TaskTemplate)
  })
  const idleAtMs = Math.max(...services.map(({ updatedAtMs }) => updatedAtMs)) + idleMs
  const isIdle = hasNewCode && later.length === 0 && changeSet.nowMs >= idleAtMs
  if (changeSet.nowMs < idleAtMs) changeSet.requeueAt(null, idleAtMs)
  const isDue = (task: TaskView): boolean =>
    isPrepared(task) && changeSet.service(task.serviceId)?.body.Deploy?.StartsAfter === undefined
  if (!later.some(isDue) && !isIdle) {
    if (!pass.hasLasted(maxTaskWaitMs)) return point
    if (!hasNewCode && later.length === 0) return null
  }

  const SizeBytes = homesOf(point).reduce((sum, it) => sum + (pass.reportOf(it)?.bytes ?? 0), 0)
  const reduced = { ...withoutRefusedVolumes(pass), ...(SizeBytes > 0 && { SizeBytes }) }
  return inPhase(reduced, reduced.Volumes.length > 0 ? 'stopping' : 'skipped', changeSet.nowMs)
}

const laterTasksOf = ({ tasks, point }: OwnerPass): TaskView[] =>
  tasks.filter(({ isRunnable, specVersion }) => isRunnable && specVersion > point.Index)

/** Finds a home that has failed in this phase. */
function findFailure(pass: OwnerPass): RestorePointObstacle | null {
  for (const home of homesOf(pass.point)) {
    const Err = pass.reportOf(home)?.error
    if (Err !== undefined) return { Reason: `${pass.nameOf(home)} cannot copy the data`, Err }
  }
  return null
}

/** Finds a volume whose copy does not fit. Unlike the other reasons to leave data out, that comes unannounced. */
function findLackOfRoom(pass: OwnerPass): RestorePointObstacle | null {
  for (const { ID, Name, Home } of pass.point.Volumes) {
    const { withoutRoom = [], refused = {} } = pass.reportOf(Home) ?? {}
    const Err = withoutRoom.includes(ID) ? refused[ID] : undefined
    if (Err !== undefined) return { Reason: `${pass.nameOf(Home)} cannot copy ${Name}`, Err }
  }
  return null
}

/**
 * Leaves out the volumes that their homes cannot copy, and the other volumes of their tasks. A program
 * may need all its files from one instant.
 */
function withoutRefusedVolumes(pass: OwnerPass): RestorePoint {
  const { changeSet, point } = pass
  const omitted = new Map<string, OmittedData>()
  for (const { ID, Name, Home } of point.Volumes) {
    const Err = pass.reportOf(Home)?.refused?.[ID]
    const volume = changeSet.volumes.get(ID)
    if (Err === undefined || volume === undefined) continue

    omitted.set(ID, { Name, Reason: `${pass.nameOf(Home)} cannot copy it`, Err })
    for (const { id, name } of groupOf(changeSet.catalog, volume).volumes) {
      omitted.getOrInsert(id, { Name: name, Reason: `it belongs with ${Name}` })
    }
  }

  const added = point.Volumes.flatMap(({ ID }) => omitted.get(ID) ?? [])
  if (added.length === 0) return point
  const Volumes = point.Volumes.filter(({ ID }) => !omitted.has(ID))
  return { ...point, Volumes, Omitted: [...point.Omitted, ...added] }
}

/** Lists the tasks of the services that mount a volume of the restore point. */
const tasksOnCopies = ({ changeSet, point, services }: OwnerPass): TaskView[] =>
  services
    .filter((service) => mountsCopy(changeSet.catalog, point, service))
    .flatMap(({ id }) => changeSet.tasksOf(id))

/** Stops the writers that do not serve, as in a crash loop, if the deploy replaces them. The others are paused. */
function stopIdleWriters(pass: OwnerPass): void {
  for (const task of tasksOnCopies(pass)) {
    const next = pass.changeSet.service(task.serviceId)?.body.Spec.TaskTemplate
    if (next !== undefined && isSameContainer(task.body.Spec, next)) continue
    const isIdle = task.isRunnable && mayRun(task) && task.state !== 'running'
    if (isIdle && task.body.JobIteration === undefined) stopTask(pass.changeSet, task, 'superseded')
  }
}

function afterFinishing(pass: OwnerPass): RestorePoint {
  const { changeSet, point } = pass
  const failure = findFailure(pass)
  if (failure !== null) return giveUp(pass, failure)

  const awaited = homesOf(point).filter((home) => pass.reportOf(home) === undefined)
  if (awaited.length === 0) {
    return { ...inPhase(point, 'ready', changeSet.nowMs), FinishedAtMs: changeSet.nowMs }
  }

  for (const home of awaited) {
    const limitMs = isWorking(pass, home) && !point.HasOutage ? maxBusyHoldMs : maxHoldMs
    const isLate = hasHeld(pass, limitMs) || pass.hasLasted(maxCopyMs)
    if (isLate) return giveUp(pass, { Reason: describeDelay(pass, home, limitMs) })
  }
  return point
}

/** Whether a home is up, and has begun the current phase. */
const isWorking = ({ changeSet: { observed }, point }: OwnerPass, home: NodeId): boolean =>
  observed.restorePoints?.get(home)?.get(point.Id)?.begunStep === point.Step &&
  isPresent(presenceOf(observed, home))

const giveUp = (pass: OwnerPass, obstacle: RestorePointObstacle): RestorePoint =>
  pass.point.IsRequired ? abort(pass, obstacle) : skip(pass, obstacle)

const skip = ({ point, changeSet }: OwnerPass, Obstacle: RestorePointObstacle): RestorePoint =>
  inPhase({ ...point, Obstacle }, 'skipped', changeSet.nowMs)

/** Ends a restore point without which its release does not go on. No later code has run, so that goes back. */
const abort = (pass: OwnerPass, obstacle: RestorePointObstacle): RestorePoint => ({
  ...skip(pass, obstacle),
  Phase: 'aborted',
})
