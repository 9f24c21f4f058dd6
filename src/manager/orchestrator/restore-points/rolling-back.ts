// Takes a stack back to its restore point: its tasks stop, its specs and data return, and its tasks start.
import { imageSetOf } from '#model/backup/image-sets.ts'
import { findReturnObstacle, returnToRestorePoint } from '#model/data-rollback.ts'
import { dependsOn } from '#model/dependencies.ts'
import { readCarried } from '#model/releases/by-hand.ts'
import {
  hasTurn,
  isLeftOut,
  releaseById,
  releaseIdOf,
  type Release,
} from '#model/releases/release.ts'
import { findRollbackObstacle } from '#model/rollback.ts'
import { serviceByName, type ServiceView } from '#model/service.ts'
import { tasksOfNode } from '#model/task.ts'
import { describeOperation, findRefusing } from '#model/volumes/operations.ts'
import {
  isInPlace,
  homesOf,
  inPhase,
  restorePointsOf,
  volumesByRollback,
  type RestorePoint,
  type RestorePointObstacle,
  type RollbackPhase,
} from '#model/volumes/restore-point.ts'
import type { ChangeSet } from '../change-set.ts'
import { awaitsDependents } from '../stop-order.ts'
import { stopTask } from '../task-lifecycle.ts'
import { deadlineMs, isUpdatePaused } from '../update-progress.ts'
import { awaitsBackend, isBackend, isReplacedByRollback } from './gates.ts'
import { removeForRoom, type OwnerPass } from './owner-pass.ts'

/** Longest time of each phase before `installing`. It is enough for a node to reboot. */
const maxPhaseMs = 10 * 60_000

/** Takes a step in one phase, and returns the restore point after it. */
type Step = (pass: OwnerPass) => RestorePoint

const steps: Readonly<Record<RollbackPhase, Step>> = {
  checking: unlessGivenUp(check),
  draining: unlessGivenUp(drain),
  holding: unlessGivenUp(hold),
  preparing: unlessGivenUp(prepare),
  installing: install,
  starting: start,
}

/** Returns the restore point after the next step of its rollback. */
export const advanceRollback = (pass: OwnerPass, phase: RollbackPhase): RestorePoint =>
  steps[phase](pass)

/** Wraps the step of a phase in which nothing has changed yet, so that an obstacle ends the rollback. */
function unlessGivenUp(step: Step): Step {
  return (pass) => {
    const { changeSet, point } = pass
    const crowding = findCrowdingPoints(pass)
    for (const [id, other] of crowding) removeForRoom(changeSet, id, other)
    if (crowding.length > 0) return inPhase(point, point.Phase, changeSet.nowMs)

    const obstacle = findObstacle(pass)
    return obstacle === null ? step(pass) : giveUp(pass, obstacle)
  }
}

function check(pass: OwnerPass): RestorePoint {
  const { changeSet, point } = pass
  const isChecked = homesOf(point).every((home) => pass.reportOf(home))
  return isChecked ? inPhase(point, 'draining', changeSet.nowMs) : point
}

/** Lets the requests in flight end before the database stops. */
function drain(pass: OwnerPass): RestorePoint {
  const { changeSet, point } = pass
  if (!stopTasks(pass, { isBackendStopped: false })) return point
  holdVolumes(pass)
  stopTasks(pass, { isBackendStopped: true })
  return inPhase(point, 'holding', changeSet.nowMs)
}

function hold(pass: OwnerPass): RestorePoint {
  const { changeSet, point } = pass
  return quietVolumes(pass) ? inPhase(point, 'preparing', changeSet.nowMs) : point
}

function prepare(pass: OwnerPass): RestorePoint {
  return quietVolumes(pass) ? commit(pass) : pass.point
}

function start(pass: OwnerPass): RestorePoint {
  const { changeSet, point, services } = pass
  const isWaiting = services.some((it) => awaitsBackend(changeSet, point, it))
  const isDue = !isWaiting || pass.hasLasted(Math.max(...services.map(deadlineMs)))
  return isDue ? inPhase(point, 'restored', changeSet.nowMs) : point
}

/** Keeps all tasks from the volumes, and returns whether none uses them any more. */
function quietVolumes(pass: OwnerPass): boolean {
  if (!stopTasks(pass, { isBackendStopped: true })) return false
  holdVolumes(pass)
  return areVolumesUnused(pass)
}

/** Lists the other restore points that give way, because a home has found that the rollback fits only without them. */
function findCrowdingPoints(pass: OwnerPass): [string, RestorePoint][] {
  const cramped = pass.point.Volumes.filter(({ ID, Home }) =>
    pass.reportOf(Home)?.withoutRoom?.includes(ID),
  ).map(({ ID }) => ID)
  return restorePointsOf(pass.changeSet.catalog).filter(
    ([, { Phase, Volumes }]) => Phase === 'ready' && Volumes.some(({ ID }) => cramped.includes(ID)),
  )
}

/** Finds what ends a rollback that has changed nothing yet. */
function findObstacle(pass: OwnerPass): RestorePointObstacle | null {
  const { changeSet, point } = pass
  for (const volume of point.Volumes) {
    const { ID, Name, Home } = volume
    const present = changeSet.volumes.get(ID)
    const other = present && findRefusing('rollback', present)
    if (other !== undefined) return { Reason: `volume ${Name} is ${describeOperation(other)}` }
    if (!isInPlace(changeSet, volume)) {
      return { Reason: `volume ${Name} is being moved or restored` }
    }

    const Err = pass.reportOf(Home)?.error
    if (Err !== undefined) return { Reason: `${pass.nameOf(Home)} cannot restore its data`, Err }
  }

  if (!pass.hasLasted(maxPhaseMs)) return null
  const awaitsNode = point.Phase === 'checking' || point.Phase === 'preparing'
  const awaited = awaitsNode ? 'a node has not answered' : 'a task has not stopped'
  return { Reason: `${awaited} within ${maxPhaseMs / 60_000} minutes` }
}

/** Ends a rollback before it has changed anything. The tasks start again. */
function giveUp({ point, changeSet }: OwnerPass, Obstacle: RestorePointObstacle): RestorePoint {
  const { Rollback: _ended, ...rest } = point
  return inPhase({ ...rest, Obstacle }, 'ready', changeSet.nowMs)
}

/** Stops the tasks that the rollback replaces, and returns whether all of those have ended. */
function stopTasks(
  pass: OwnerPass,
  { isBackendStopped }: { readonly isBackendStopped: boolean },
): boolean {
  const { changeSet, point, services } = pass
  const replaced = services.filter((service) => isReplacedByRollback(changeSet, point, service))
  const first = replaced.filter((service) => !isBackend(changeSet, point, service))
  const stopsFirst = (service: ServiceView): boolean =>
    first.some((it) => it === service || dependsOn(service.body.Spec, it.body.Spec))
  const tasks = replaced
    .filter((service) => isBackendStopped || stopsFirst(service))
    .flatMap(({ id }) => changeSet.tasksOf(id))
  for (const task of tasks) {
    const isDue = task.isRunnable && !task.hasEnded && !awaitsDependents(changeSet, task)
    if (isDue) stopTask(changeSet, task, 'volume-moved')
  }
  return tasks.every(({ node, hasEnded }) => node === null || hasEnded || pass.isDown(node))
}

/** Holds the volumes, which also stops the tasks of other stacks on them. */
function holdVolumes({ changeSet, point, owner }: OwnerPass): void {
  for (const copied of point.Volumes) {
    const volume = changeSet.volumes.get(copied.ID)
    if (volume === undefined || !isInPlace(changeSet, copied)) continue
    changeSet.volumes.replace(volume, { ...volume.body, HeldForRollback: owner })
  }
}

/** Lets the tasks start on each volume whose rollback has ended. */
export function releaseVolumes(changeSet: ChangeSet): void {
  const { catalog, volumes } = changeSet
  for (const owner of catalog.keys(volumesByRollback)) {
    const phase = changeSet.restorePointOf(owner)?.Phase
    if (phase === 'holding' || phase === 'preparing' || phase === 'installing') continue

    for (const volume of catalog
      .lookup(volumesByRollback, owner)
      .flatMap(({ id }) => volumes.get(id) ?? [])) {
      const { HeldForRollback: _ended, ...body } = volume.body
      volumes.replace(volume, body)
    }
  }
}

const areVolumesUnused = ({ changeSet, point }: OwnerPass): boolean =>
  point.Volumes.every(({ ID, Home }) =>
    tasksOfNode(changeSet.catalog, Home)
      .flatMap(({ id }) => changeSet.task(id) ?? [])
      .every(({ hasEnded, body }) => hasEnded || !body.KeptVolumes?.includes(ID)),
  )

/** Begins the part that cannot be given up, once every node has agreed. */
function commit(pass: OwnerPass): RestorePoint {
  const { changeSet, point, services } = pass
  const { Rollback } = point
  if (Rollback === undefined || !homesOf(point).every((node) => pass.reportOf(node))) return point

  const release = releaseById(changeSet.catalog, Rollback.Release ?? '')
  const Reason = release
    ? findMissingPart(changeSet, release)
    : findReturnObstacle(point, services, changeSet)
  if (Reason !== null) return giveUp(pass, { Reason })

  const ImageSet = changeSet.addImageSet(imageSetOf(changeSet.catalog, services))
  const SetAside = { Folder: Rollback.Folder, ImageSet }
  for (const volume of point.Volumes.flatMap(({ ID }) => changeSet.volumes.get(ID) ?? [])) {
    changeSet.volumes.replace(volume, { ...volume.body, SetAside })
  }

  const Index = changeSet.catalog.index
  return inPhase({ ...point, Rollback: { ...Rollback, Index } }, 'installing', changeSet.nowMs)
}

/** Names a secret, a config or a network of a release's specs that was removed. */
function findMissingPart({ catalog }: ChangeSet, release: Release): string | null {
  for (const entry of release.Services.filter(hasTurn)) {
    const spec = readCarried(catalog, release, entry, 'Own')?.Spec
    const problem = spec ? findRollbackObstacle(catalog, spec) : null
    if (problem !== null) return `${entry.Name} cannot be rolled back: ${problem}`
  }
  return null
}

/** Whether the catalog has all specs of a release. */
const hasStoredRelease = ({ catalog }: ChangeSet, release: Release): boolean =>
  release.Services.every((entry) => {
    const { body } = serviceByName(catalog, entry.Name) ?? {}
    if (body === undefined) return true
    if (hasTurn(entry)) return body.Deploy?.ID === releaseIdOf(release)
    return !isLeftOut(entry) || body.Inactive !== undefined
  })

/** Returns the specs, unless a release does that, and waits for the homes. An operator's `volume restore` ends the wait for a lost home. */
function install(pass: OwnerPass): RestorePoint {
  const { changeSet, services } = pass
  const { Obstacle: _former, ...point } = pass.point
  holdVolumes(pass)
  stopTasks(pass, { isBackendStopped: true })

  const release = releaseById(changeSet.catalog, point.Rollback?.Release ?? '')
  let hasStoredSpecs = release === undefined || hasStoredRelease(changeSet, release)
  for (const service of services) {
    const isEarlier = service.specVersion <= (point.Rollback?.Index ?? 0)
    const result = isEarlier && !release ? returnToRestorePoint(point, service, changeSet) : null
    if (result === null) {
      if (isEarlier && hasStoredSpecs) clearPause(pass, service)
      continue
    }
    if (result.kind === 'refused') {
      return {
        ...point,
        Obstacle: { Reason: `${service.name} cannot be rolled back: ${result.problem}` },
      }
    }
    changeSet.replaceService(service, result.body, result.claims)
    hasStoredSpecs = false
  }

  const inPlace = point.Volumes.filter((volume) => isInPlace(changeSet, volume))
  for (const { Home } of inPlace) {
    const report = pass.reportOf(Home)
    const name = pass.nameOf(Home)
    if (report === undefined) {
      return pass.isDown(Home) ? { ...point, Obstacle: { Reason: `${name} is down` } } : point
    }
    if (report.error !== undefined) {
      const Obstacle = { Reason: `${name} cannot restore its data`, Err: report.error }
      // A home that has reported keeps tasks from data that it has not restored.
      const isOver = hasStoredSpecs && inPlace.every((volume) => pass.reportOf(volume.Home))
      return isOver
        ? inPhase({ ...point, Obstacle }, 'failed', changeSet.nowMs)
        : { ...point, Obstacle }
    }
  }
  return hasStoredSpecs ? inPhase(point, 'starting', changeSet.nowMs) : point
}

/** Ends the paused update of a service that keeps its spec, and gets new tasks. It failed on other data. */
function clearPause({ changeSet, point }: OwnerPass, service: ServiceView): void {
  if (!isUpdatePaused(service) || !isReplacedByRollback(changeSet, point, service)) return
  const { UpdateStatus: _paused, Amendment: _ended, Deploy: _failed, ...body } = service.body
  changeSet.replaceService(service, {
    ...body,
    SpecVersion: { Index: changeSet.catalog.index + 1 },
  })
}
