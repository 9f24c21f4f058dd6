import { updateChange } from '#model/catalog-object.ts'
import { isRunning, mayOverlapRuns, runsOf, startRun } from '#model/jobs/job.ts'
import { scheduleOf } from '#model/labels/schedule-labels.ts'
import { findService } from '../server/lookup.ts'
import type { ApiHandler } from '../server/api-context.ts'
import { badRequest, conflict } from '../server/api-error.ts'
import { sendJson } from '../server/request-context.ts'

/**
 * `POST /services/{id}/run`, an extension: starts a run of a job. Unlike an update, it leaves the
 * spec and the rollback target as they are.
 */
export const runJob: ApiHandler<'POST /services/{}/run'> = async (context, request) => {
  const service = findService(await context.linearizableView(), request.reference)
  const { Spec, JobStatus: status } = service.body
  if (status === undefined || service.body.OneOff) {
    throw badRequest(`service ${Spec.Name} is not a job`, 'only a job runs to completion')
  }
  const schedule = scheduleOf(Spec.Labels)
  const mayStart = schedule?.concurrency === 'replace' || mayOverlapRuns(status, schedule)
  if (!mayStart && runsOf(status).some(isRunning)) {
    throw conflict(`job ${Spec.Name} is running`, 'an update with --force replaces that run')
  }
  const nowMs = context.deps.clock.nowMs()
  const JobStatus = startRun(status, { nowMs, schedule, isRequested: true })
  await context.write([updateChange(service, { ...service.body, JobStatus })])
  sendJson(request, 200, { JobIteration: JobStatus.JobIteration })
}
