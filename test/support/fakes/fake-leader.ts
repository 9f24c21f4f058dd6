// The part of a leader's pass that `FakeMesh` runs: the real rules for releases, around updates that take no time.
import { isRunning } from '#model/jobs/job.ts'
import type { ServiceView } from '#model/service.ts'
import type { ChangeSet } from '#manager/orchestrator/change-set.ts'
import { includeDeploys, noteOutcomes } from '#manager/orchestrator/deploys/advance.ts'
import { releaseHeldRoutes } from '#manager/orchestrator/held-routes.ts'
import {
  advanceReleases,
  includeReleases,
  takeBackReleases,
} from '#manager/orchestrator/releases/advance.ts'
import { isTaskDirty } from '#manager/orchestrator/task-dirty.ts'
import { isUpdating } from '#manager/orchestrator/update-progress.ts'
import { advanceUpdate, failUpdate, startUpdate } from '#manager/orchestrator/update.ts'

/** What becomes of the services of a release. */
interface Outcomes {
  /** The services whose tasks stay pending, by name. */
  readonly pendingServices: ReadonlyMap<string, string>
  /** The images whose updates and runs fail. */
  readonly failingImages: ReadonlySet<string>
  /** If it is false, a test arranges the tasks and the status of each update. */
  readonly runsUpdates: boolean
}

/** Takes the next step of each release. It deletes outdated tasks, and leaves the new ones to its caller. */
export function passOverReleases(changeSet: ChangeSet, outcomes: Outcomes): void {
  includeReleases(changeSet)
  includeDeploys(changeSet)
  takeBackReleases(changeSet)

  for (const service of outcomes.runsUpdates ? changeSet.services() : []) {
    if (service.body.Deploy !== undefined) rollOut(changeSet, service, outcomes)
  }

  noteOutcomes(changeSet)
  advanceReleases(changeSet)
  releaseHeldRoutes(changeSet)
}

function rollOut(changeSet: ChangeSet, service: ServiceView, outcomes: Outcomes): void {
  const { JobStatus: run, Deploy } = service.body
  const isPending = outcomes.pendingServices.has(service.name)
  const fails = outcomes.failingImages.has(service.template.image)
  if (run !== undefined) {
    if (!isRunning(run) || isPending) return
    const JobStatus = { ...run, State: fails ? 'failed' : 'completed' } as const
    return void changeSet.replaceService(service, { ...service.body, JobStatus })
  }

  if (fails) {
    const Reason = 'due to failure or early termination of task t'
    if (Deploy?.State === 'updating') failUpdate(changeSet, service, { Reason })
    return
  }

  const outdated = changeSet.tasksOf(service.id).filter((it) => isTaskDirty(it, service, undefined))
  for (const task of outdated) changeSet.deleteTask(task)

  if (!isUpdating(service)) {
    if (outdated.length > 0) startUpdate(changeSet, service)
  } else if (outdated.length === 0 && !isPending) advanceUpdate(changeSet, service, [])
}
