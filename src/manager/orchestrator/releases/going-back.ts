// Takes the services of a failed release back to what ran before it. `../deploys` decides for each whether its
// former version may start.
import type { DeployState, ServiceDeploy, UpdateCause } from '#model/docker.ts'
import type { ReleaseEntry, ReleaseState } from '#model/releases/release.ts'
import { awaitsReturn, isBeingChecked, type DeployMember } from '#model/service-deploy.ts'
import type { ServiceView } from '#model/service.ts'
import { specChanges } from '#model/spec-changes.ts'
import { mayRun } from '#model/task.ts'
import { findObstacleEarly, mayReturn } from '../deploys/former-version.ts'
import {
  beginCheck,
  cancelRun,
  causeOfReturn,
  dataPartOf,
  isUnscheduledJob,
  withDeploy,
  withoutOpenComparison,
} from '../deploys/members.ts'
import { isOverdue, isUp } from '../readiness.ts'
import { deactivate, writeSpec } from '../specs/write-spec.ts'
import type { ReleasePass } from './release-pass.ts'
import { sharesPlace } from './take-turn.ts'

const isIn = (state: DeployState) => (service: DeployMember) => service.body.Deploy.State === state

const isReplaced = ({ body }: DeployMember): boolean => body.Deploy.IsReplaced === true

/**
 * Takes the next step for each service, once those that have failed have gone back. Beside a paused service
 * nothing goes back.
 */
export function goBack(pass: ReleasePass): void {
  if (pass.members.some(isIn('failing')) || pass.members.some(isIn('paused'))) return
  for (const entry of pass.release.Services) takeOverChange(pass, entry)

  const cause = causeOfReturn(pass.release)
  const undecided = pass.members
    .filter((it) => isReplaced(it) && hasYetToReturn(it))
    .flatMap((it) => judgeSuccessors(pass, it))
  for (const service of pass.members.filter((it) => !isReplaced(it) && hasYetToReturn(it))) {
    if (!undecided.includes(service.name)) returnService(pass, service, cause)
  }

  // A replaced service needs its port and its route again.
  if (pass.members.some(holdsPlace)) return
  for (const service of pass.members.filter((it) => isReplaced(it) && hasYetToReturn(it))) {
    bringBack(pass, service, cause)
  }
}

const holdsPlace = (it: DeployMember): boolean =>
  !isReplaced(it) && (hasYetToReturn(it) || isBeingChecked(it.body.Deploy))

const isAtWork = ({ body: { Deploy } }: DeployMember): boolean =>
  Deploy.StartsAfter === undefined && awaitsReturn(Deploy)

/**
 * Lets the services stay that work in the place of a replaced one, if that could not start on its data again.
 * Returns their names while that is not known.
 */
function judgeSuccessors(pass: ReleasePass, replaced: DeployMember): string[] {
  const { changeSet, id: ID } = pass
  const { StopsBefore = [] } = replaced.body.Deploy
  const successors = pass.members.filter(
    (it) =>
      it.body.Deploy.IsSuccessor &&
      !isUnscheduledJob(it) &&
      (StopsBefore.includes(it.name) || sharesPlace(it, replaced)),
  )
  const isTakenOver = successors.length > 0 && StopsBefore.every((name) => pass.member(name))
  if (!isTakenOver || !successors.every(isAtWork)) return []

  const Obstacle = findObstacleEarly(changeSet, replaced)
  if (Obstacle === undefined) return successors.map(({ name }) => name)
  if (Obstacle === null) return []
  for (const it of [replaced, ...successors]) {
    withDeploy(changeSet, it, { ID, State: 'stays', Obstacle })
  }
  return []
}

/** A failed update has its former version already, but a failed job and a failed new service do not. */
const hasYetToReturn = (service: DeployMember): boolean =>
  awaitsReturn(service.body.Deploy) ||
  (isIn('failed')(service) && (service.body.Deploy.IsNew === true || isUnscheduledJob(service)))

/** Makes a service a part of the release if only a replaced release has changed it. */
function takeOverChange(pass: ReleasePass, entry: ReleaseEntry): void {
  const { changeSet } = pass
  const service = pass.service(entry.Name)
  if (service === undefined || pass.member(entry.Name) || entry.ByHand?.IsKept) return
  if (!changeSet.includes(service.id) || !differsFromBefore(pass, entry, service)) return

  const before = pass.read(entry, 'Before')
  const { Inactive, Deploy: earlier } = service.body
  const Deploy: ServiceDeploy = {
    ID: pass.id,
    State: earlier?.StartsAfter ? 'updating' : 'completed',
    ...(entry.HasFailureAction && { HasFailureAction: true }),
    ...(earlier?.StartsAfter && { StartsAfter: earlier.StartsAfter }),
    ...(earlier?.StopsBefore && { StopsBefore: earlier.StopsBefore }),
    ...(before ? dataPartOf(changeSet, service, before.Spec) : { IsNew: true }),
    ...(Inactive !== undefined && { IsReplaced: true }),
  }
  pass.beginWrite()
  changeSet.replaceService(service, { ...service.body, Deploy })
}

/** Whether a service is not as it was before a release, and before those that this has replaced. */
function differsFromBefore(pass: ReleasePass, entry: ReleaseEntry, { body }: ServiceView): boolean {
  const before = pass.read(entry, 'Before')
  if (before === undefined || body.Inactive !== undefined) {
    return (before === undefined) === (body.Inactive === undefined)
  }
  return specChanges(before.Spec, body.Spec).length > 0
}

function returnService(pass: ReleasePass, service: DeployMember, cause: UpdateCause): void {
  const { changeSet, release, id: ID } = pass
  const { IsNew, StartsAfter } = service.body.Deploy
  // It goes back once the job has ended for which it has stopped.
  if (StartsAfter !== undefined) return

  if (isUnscheduledJob(service)) {
    if (!changeSet.tasksOf(service.id).some(mayRun)) {
      returnJob(pass, cancelRun(changeSet, service, cause))
    }
  } else if (IsNew) leaveOut(pass, service)
  else if (mayReturn(service) || release.Cause?.Code === 'restore-point') {
    beginCheck(changeSet, service, 'returning', cause)
  } else {
    withDeploy(changeSet, service, {
      ID,
      State: 'stays',
      Obstacle: 'its file has a failure_action',
    })
  }
}

function leaveOut(pass: ReleasePass, service: DeployMember): void {
  pass.beginWrite()
  const Deploy = { ID: pass.id, State: 'returned' } as const
  deactivate(pass.changeSet, service, `release ${pass.release.Number} went back`, Deploy)
}

/** Gives a job its earlier spec, which does not run. */
function returnJob(pass: ReleasePass, job: DeployMember): void {
  const { changeSet, id: ID } = pass
  const entry = pass.entry(job.name)
  const before = entry && pass.read(entry, 'Before')
  if (before === undefined) return leaveOut(pass, job)

  pass.beginWrite()
  const Deploy = { ID, State: 'returned' } as const
  const Obstacle = writeSpec(changeSet, job, before.Spec, { Deploy, job: 'rests' })
  if (Obstacle !== null) withDeploy(changeSet, job, { ID, State: 'stays', Obstacle })
}

/** Gives a replaced service its ports and routes again. Its visitors wait, because it gets tasks only after its check. */
function bringBack(pass: ReleasePass, service: DeployMember, Cause: UpdateCause): void {
  const { changeSet, id: ID } = pass
  const entry = pass.entry(service.name)
  const before = entry && pass.read(entry, 'Before')
  if (before === undefined) return void withDeploy(changeSet, service, { ID, State: 'returned' })

  pass.beginWrite()
  const deploy = withoutOpenComparison(service.body.Deploy)
  const Deploy = { ...deploy, State: 'failing', Cause, SinceMs: changeSet.nowMs } as const
  const Obstacle = writeSpec(changeSet, service, before.Spec, { Deploy, job: 'rests' })
  if (Obstacle !== null) withDeploy(changeSet, service, { ID, State: 'paused', Obstacle })
}

const updateStateOf = ({ updateStatus }: DeployMember) => updateStatus?.State

/** Returns the state in which going back has ended, or null while it goes on. */
export function endOfGoingBack(pass: ReleasePass): ReleaseState | null {
  const { changeSet, members, release } = pass
  if (members.some(({ body }) => isBeingChecked(body.Deploy))) return null
  if (members.some(isIn('paused'))) return 'paused'

  const isUntouched = (entry: ReleaseEntry): boolean => {
    const service =
      pass.member(entry.Name) || entry.ByHand?.IsKept ? undefined : pass.service(entry.Name)
    return service !== undefined && differsFromBefore(pass, entry, service)
  }
  if (members.some(hasYetToReturn) || release.Services.some(isUntouched)) return null

  const returned = members.filter((it) => !isIn('stays')(it))
  if (returned.some((it) => updateStateOf(it) === 'rollback_started')) return null

  const restarting = returned.filter((it) => it.body.Deploy.IsReplaced && !isUp(changeSet, it))
  const isLate = (it: DeployMember): boolean =>
    isOverdue(changeSet, it, it.body.Deploy.SinceMs ?? 0)
  if (!restarting.every(isLate)) return null
  const hasFailed =
    restarting.length > 0 || returned.some((it) => updateStateOf(it) === 'rollback_paused')
  return hasFailed ? 'failed' : 'went back'
}
