// Takes the digest of a service's data once its former version has stopped.
import { holdsForDigest, type DeployMember } from '#model/service-deploy.ts'
import { stackOfService } from '#model/service.ts'
import { mayRun } from '#model/task.ts'
import { hasVisitors, restorePointOf, type RestorePoint } from '#model/volumes/restore-point.ts'
import type { ChangeSet } from '../change-set.ts'
import { hasCurrentContainer } from '../task-dirty.ts'
import { isOnlyListing, newComparison, planComparison, resultOf } from './comparison.ts'
import { formerTasksOf, hasFormerTasks, hasWaited, sharersOf, withDeploy } from './members.ts'

/** Longest wait of a new task for a home. Its visitors wait meanwhile. */
const maxHoldMs = 10_000

/** How long a new task waits for a listing that has begun. A longer one goes on beside the task. */
const maxListingHoldMs = 1000

/** Longest time for a listing. */
const maxListingMs = 5 * 60_000

/** Notes the homes' answer, or lets the new tasks start without it. */
function awaitDigest(changeSet: ChangeSet, service: DeployMember): void {
  const { Comparison: _answered, IsListing, ...deploy } = service.body.Deploy
  const result = resultOf(changeSet, service)
  const record = (Digest: string | null): void =>
    void withDeploy(changeSet, service, { ...deploy, Digest })
  if (result !== undefined) return record(result.digest)

  const mayStart =
    !IsListing &&
    hasWaited(changeSet, service, maxListingHoldMs) &&
    isOnlyListing(changeSet, service)
  if (mayStart) withDeploy(changeSet, service, { ...service.body.Deploy, IsListing: true })
  else if (hasWaited(changeSet, service, IsListing ? maxListingMs : maxHoldMs)) record(null)
}

/** Takes the next step for a service that lacks its digest. */
export function recordDigest(changeSet: ChangeSet, service: DeployMember): void {
  const deploy = service.body.Deploy
  if (deploy.Comparison !== undefined) return awaitDigest(changeSet, service)

  if (keepsTasks(changeSet, service)) {
    return void withDeploy(changeSet, service, { ...deploy, Digest: null })
  }
  if (hasFormerTasks(changeSet, service) || awaitsSite(changeSet, service)) return
  const point = pointOfRelease(changeSet, service)
  if (point !== undefined && isUndecided(point)) return

  // The homes finish the copies only after they have seen this pass, so those will not differ.
  const isCopyToCome = point?.Phase === 'stopping' && point.IsRequired === true
  const hasCopies = isCopyToCome || point?.Phase === 'ready'
  const Compared = planComparison(changeSet, service, hasCopies ? point : undefined)
  if (Compared === null) return void withDeploy(changeSet, service, { ...deploy, Digest: null })

  const asked = isCopyToCome ? { ...Compared, Volumes: [] } : Compared
  const next =
    asked.Volumes.length === 0 && asked.Listed === undefined
      ? { Digest: '' }
      : {
          Comparison: { ...newComparison(changeSet, asked), IsFirst: true as const },
          SinceMs: changeSet.nowMs,
        }
  withDeploy(changeSet, service, { ...deploy, Compared, ...next })
}

/** Whether a service's new spec replaces no task. Its former version then never stops. */
const keepsTasks = (changeSet: ChangeSet, service: DeployMember): boolean =>
  service.body.Inactive === undefined &&
  changeSet
    .tasksOf(service.id)
    .some(
      (it) =>
        mayRun(it) && it.specVersion < service.updateVersion && hasCurrentContainer(it, service),
    )

/** Looks up the restore point of a service's release, as the homes know it. */
function pointOfRelease(changeSet: ChangeSet, service: DeployMember): RestorePoint | undefined {
  const point = restorePointOf(changeSet.catalog, stackOfService(service) ?? '')
  const release = changeSet.releaseOf(service.body.Deploy.ID)
  return point?.Id === release?.RestorePoint ? point : undefined
}

/** Whether it is open which copies a restore point will have. No new task starts meanwhile. */
const isUndecided = ({ Phase, IsRequired }: RestorePoint): boolean =>
  Phase === 'finishing' || Phase === 'aborted' || (Phase === 'copying' && IsRequired === true)

/** Whether a worker waits for the stop of a site on its data, whose last writes must not count as changes. */
const awaitsSite = (changeSet: ChangeSet, service: DeployMember): boolean =>
  !hasVisitors(changeSet.catalog, service) &&
  sharersOf(changeSet, service).some(
    (other) =>
      holdsForDigest(other.body.Deploy) &&
      other.body.Deploy.StartsAfter === undefined &&
      hasVisitors(changeSet.catalog, other) &&
      formerTasksOf(changeSet, other).length > 0,
  )
