// The steps of a pass that concern releases.
import type { CatalogReader, Change } from '#mesh/catalog/types.ts'
import { deleteChange } from '#model/catalog-object.ts'
import { deleteOtherSpecs, stacksWithSpecs } from '#model/releases/release-spec.ts'
import {
  activeReleasesOf,
  goesBackOnFailure,
  isLeftOut,
  isUnfinished,
  releaseIdOf,
  releaseKind,
  releasesOf,
  type ReleaseCause,
} from '#model/releases/release.ts'
import {
  digestPartOf,
  hasFailedDeploy,
  isBeingChecked,
  isDeployMember,
  membersInStack,
  type DeployMember,
} from '#model/service-deploy.ts'
import { serviceByName, servicesInStack, stackOfService } from '#model/service.ts'
import { isRollingBack } from '#model/volumes/restore-point.ts'
import { maxChangesPerPass, type ChangeSet } from '../change-set.ts'
import { advanceDeploys } from '../deploys/advance.ts'
import { hasLiveTasks, isUnscheduledJob } from '../deploys/members.ts'
import { deactivate } from '../specs/write-spec.ts'
import { adoptStacks } from './adopt.ts'
import { finishRelease, otherUsersOf } from './finish.ts'
import { endOfGoingBack, goBack } from './going-back.ts'
import { ReleasePass } from './release-pass.ts'
import { awaitsFirstCopy, takeTurn, type TurnRefusal } from './take-turn.ts'
import {
  advanceStopper,
  checkTurn,
  findFailedDependency,
  followsOther,
  pendingOf,
} from './turns.ts'

const passesOf = (changeSet: ChangeSet): ReleasePass[] =>
  activeReleasesOf(changeSet.catalog).map((release) => new ReleasePass(changeSet, release))

/** Adds the services to the scope that a release may write. */
export function includeReleases(changeSet: ChangeSet): void {
  const { catalog } = changeSet
  const services = activeReleasesOf(catalog).flatMap((release) => {
    const entries = release.Services.filter(
      ({ Action }) => Action !== undefined || release.State === 'going back',
    )
    const own = entries.flatMap(({ Name }) => serviceByName(catalog, Name) ?? [])
    return [...own, ...membersInStack(catalog, release.Stack), ...otherUsersOf(catalog, release)]
  })
  const ids = new Set(services.map(({ id }) => id))
  changeSet.include([...ids].filter((id) => !changeSet.includes(id)))
}

/** Takes failed releases back. It runs before the pass stops or starts tasks. */
export function takeBackReleases(changeSet: ChangeSet): void {
  const passes = passesOf(changeSet)
  for (const pass of passes) noteFailure(pass)
  advanceDeploys(changeSet)
  for (const pass of passes) if (pass.release.State === 'going back') goBack(pass)
}

/** Takes the next turns of each release, and ends it. It runs after the pass has reconciled the services. */
export function advanceReleases(changeSet: ChangeSet): void {
  for (const pass of passesOf(changeSet)) {
    noteFailure(pass)
    if (pass.release.State === 'deploying') deploy(pass)

    const ended = pass.release.State === 'going back' ? endOfGoingBack(pass) : null
    if (ended === 'failed') pass.update({ ...pass.release, HasReturned: true })
    if (ended !== null) pass.end(ended, pass.release.Cause)

    if (pass.release.State !== 'succeeded') continue
    const { IsFinishing: _was, ...finished } = pass.release
    if (finishRelease(pass)) pass.update(finished)
    else pass.update({ ...pass.release, IsFinishing: true })
  }

  adoptStacks(changeSet)
  for (const service of changeSet.services().filter(isDeployMember)) {
    leaveRelease(changeSet, service)
  }
}

/** Fails a release for what has happened beside its turns. */
function noteFailure(pass: ReleasePass): void {
  const { release, point } = pass
  if (release.State !== 'deploying' || isReturningData(pass)) return

  const kept = release.Services.find(({ ByHand }) => ByHand?.IsKept)?.Name
  const failed = pass.members.find(({ body }) => hasFailedDeploy(body.Deploy))
  if (point?.Phase === 'aborted') {
    const why = point.Obstacle ? `: ${point.Obstacle.Reason}` : ''
    fail(pass, { Code: 'restore-point', Reason: `the restore point could not be made${why}` })
  } else if (release.Rollback?.HasData && point?.Phase !== 'restored') {
    const what = point?.Phase === 'failed' ? 'only a part of the data has' : 'the data has not'
    fail(pass, { Code: 'restore-point', Reason: `${what} returned` })
  } else if (kept !== undefined) {
    fail(pass, { Code: 'by-hand', Reason: `${kept} was changed by hand`, Service: kept })
  } else if (failed !== undefined && goesBackOnFailure(release)) fail(pass, causeOf(failed))
}

const isReturningData = ({ release, point }: ReleasePass): boolean =>
  release.Rollback?.HasData === true && point !== undefined && isRollingBack(point)

function causeOf(service: DeployMember): ReleaseCause {
  const { name: Service } = service
  if (service.body.Deploy.State === 'overdue') return timeoutOf(Service)
  if (isUnscheduledJob(service)) {
    return { Code: 'job', Reason: `job ${Service} has failed`, Service }
  }
  return { Code: 'update', Reason: `${Service} has failed`, Service }
}

const timeoutOf = (Service: string): ReleaseCause => ({
  Code: 'timeout',
  Reason: `${Service} did not come up`,
  Service,
})

const causeOfRefusal = ({ name, problem }: TurnRefusal): ReleaseCause => ({
  Code: 'refused',
  Reason: `${name} cannot get its spec: ${problem}`,
  Service: name,
})

/** Lets a release go back if it can. Otherwise a rollback pauses, and a deploy stays as it is. */
function fail(pass: ReleasePass, Cause: ReleaseCause): void {
  const { FollowsSwarm: _swarm, ...whole } = pass.release
  // Without its restore point, no deploy may start its code.
  const goesBack = goesBackOnFailure(Cause.Code === 'restore-point' ? whole : pass.release)
  if (goesBack && Cause.Code !== 'timeout') {
    pass.update({ ...pass.release, State: 'going back', Cause })
  } else pass.end(whole.Rollback ? 'paused' : 'failed', Cause)
}

/** Takes the turns that have come, and ends the release once nothing moves. */
function deploy(pass: ReleasePass): void {
  if (isReturningData(pass)) return returnSpecsWithData(pass)

  let isMoving = false
  for (const entry of pendingOf(pass)) {
    if (pass.member(entry.Name) || followsOther(pass, entry)) continue
    const state = checkTurn(pass, entry)
    isMoving ||= state === 'waiting' || state === 'met'
    if (state !== 'met' || awaitsFirstCopy(pass, entry) || awaitsEarlierWork(pass, entry.Name)) {
      continue
    }

    const refusal = takeTurn(pass, entry)
    if (refusal !== null) return fail(pass, causeOfRefusal(refusal))
  }

  for (const service of pass.members.filter(({ body }) => body.Deploy.State === 'updating')) {
    const state = service.body.Deploy.StartsAfter ? advanceStopper(pass, service) : 'waiting'
    isMoving ||= state === 'waiting' || state === 'met'
  }
  if (isMoving || pass.members.some(({ body }) => isBeingChecked(body.Deploy))) return

  const unfinished = pass.members.filter(({ body }) => body.Deploy.State !== 'completed')
  const [pending] = pendingOf(pass)
  const failed = unfinished.find(({ body }) => body.Deploy.State !== 'updating')
  const blocked = pending?.Name ?? unfinished[0]?.name
  if (failed !== undefined) fail(pass, causeOf(failed))
  else if (blocked !== undefined) fail(pass, timeoutOf(findFailedDependency(pass) ?? blocked))
  else if (pass.release.Cause?.Code === 'ended') pass.end('failed', pass.release.Cause)
  else pass.end('succeeded', undefined)
}

/**
 * Whether a turn waits for what an earlier release has begun: for a spec that this pass has given back, or in a
 * rollback for the end of a job that may write the same data.
 */
function awaitsEarlierWork(pass: ReleasePass, name: string): boolean {
  const { changeSet, release } = pass
  const service = pass.service(name)
  if (service === undefined) return false
  if (service.specVersion > changeSet.catalog.index) return true
  if (!release.Rollback || isUnscheduledJob(service)) return false
  return pass.members.some((it) => isUnscheduledJob(it) && hasLiveTasks(changeSet, it))
}

/** Writes all specs while the homes exchange the data. The restore point then starts the services in order. */
function returnSpecsWithData(pass: ReleasePass): void {
  const { changeSet } = pass
  if (pass.point?.Phase !== 'installing') return

  for (const { Name } of pass.release.Services.filter(isLeftOut)) {
    const service = pass.service(Name)
    if (service === undefined || service.body.Inactive !== undefined) continue
    pass.beginWrite()
    deactivate(changeSet, service, `release ${pass.release.Number} has left it out`, undefined)
  }

  // From here on the rollback only goes forward, so it waits until a refusal is repaired.
  const before = pass.release
  const pending = pendingOf(pass)
  const refusals = pending.flatMap((it) => (pass.member(it.Name) ? [] : (takeTurn(pass, it) ?? [])))
  const { Cause: _former, ...release } = refusals.length === pending.length ? before : pass.release
  pass.update({ ...release, ...(refusals[0] && { Cause: causeOfRefusal(refusals[0]) }) })
}

/** Ends a service's part in a release once no release of its stack needs it. */
function leaveRelease(changeSet: ChangeSet, service: DeployMember): void {
  const { Deploy, ...body } = service.body
  const newest = changeSet.newestReleaseOf(stackOfService(service) ?? '')
  if (newest === undefined || isUnfinished(newest)) return
  const isUndecided = Deploy.State === 'paused' || Deploy.StartsAfter !== undefined
  if (isUndecided || isBeingChecked(Deploy)) return

  const hasSucceeded = newest.State === 'succeeded' && releaseIdOf(newest) === Deploy.ID
  const holdsGuard = body.HeldRoutes && Deploy.State !== 'failed' && Deploy.State !== 'returned'
  // A later release may go back to the version before one that has not come up.
  const digest = Deploy.State === 'overdue' || Deploy.State === 'stays' ? digestPartOf(Deploy) : {}
  const stays = { ID: Deploy.ID, State: 'stays', ...digest } as const
  if (hasSucceeded || !(holdsGuard || digest.Data)) changeSet.replaceService(service, body)
  else if (Deploy.State !== 'stays') changeSet.replaceService(service, { ...body, Deploy: stays })
}

/** Builds the changes that delete the releases of a stack that has no services, and the names that 1.4 has reserved. */
export function deleteRemovedStacks(catalog: CatalogReader, nowMs: number): Change[] {
  const changes = stacksWithSpecs(catalog)
    .filter((stack) => servicesInStack(catalog, stack).length === 0)
    .flatMap((stack) => {
      const releases = releasesOf(catalog, stack).map(releaseIdOf)
      // A large first release stores its specs before its services.
      const isOld = ({ ref }: Change & { kind: 'delete' }): boolean =>
        nowMs - (catalog.get(ref.kind, ref.id)?.createdAtMs ?? 0) >= maxStoreMs
      const specs = deleteOtherSpecs(catalog, stack, []).filter(
        (it) => releases.length > 0 || (it.kind === 'delete' && isOld(it)),
      )
      const versionOf = (id: string): number | null => catalog.get(releaseKind, id)?.version ?? null
      return [...releases.map((id) => deleteChange(releaseKind, id, versionOf(id))), ...specs]
    })
  const reserved = catalog.list('reserved-names').map((it) => deleteChange(it.kind, it.id, null))
  return [...changes, ...reserved].slice(0, maxChangesPerPass)
}

/** Longest time that the API takes for the transactions of one release. */
const maxStoreMs = 10 * 60_000
