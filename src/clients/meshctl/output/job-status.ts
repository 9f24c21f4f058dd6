// The status of a job in `service ls` and `service inspect --pretty`.
import type { ApiService } from '#model/responses/objects.ts'
import type { JobRun } from '#model/docker.ts'
import { runsOf } from '#model/jobs/job.ts'

/**
 * What follows the task counts of a job in a listing: Docker's ` (2/3 completed)`, with the failure
 * and the next time of a schedule added. Empty for another service.
 */
export function jobSummary({ Spec, JobStatus: job, ServiceStatus: counts }: ApiService): string {
  if (job === undefined) return ''
  const completed = counts?.CompletedTasks ?? 0
  const total =
    Spec.Mode?.ReplicatedJob?.TotalCompletions ?? completed + (counts?.DesiredTasks ?? 0)
  const parts = [
    job.State === 'scheduled' ? 'not run yet' : `${completed}/${total} completed`,
    ...(job.State === 'failed' ? ['failed'] : []),
    ...(job.NextExecution === undefined ? [] : [`next ${toSeconds(job.NextExecution)}`]),
  ]
  return ` (${parts.join(', ')})`
}

/** Formats the next run of a job, those that were skipped, and the recent ones. */
export function jobLines({ JobStatus: job }: ApiService): string[] {
  if (job === undefined) return []
  const { NextExecution: next, Skipped: skipped } = job
  return [
    'JobStatus:',
    ...(next === undefined ? [] : [` Next run:\t${toSeconds(next)}`]),
    ...(skipped === undefined
      ? []
      : [` Skipped:\t${skipped.Count}, last at ${toSeconds(skipped.At)}: ${skipped.Reason}`]),
    ...runsOf(job).map(runLine),
  ]
}

const runLine = ({ JobIteration, LastExecution = '', State, Message }: JobRun): string =>
  ` Run ${JobIteration.Index}:\t\t${toSeconds(LastExecution)} ${State}${Message ? `: ${Message}` : ''}`

const toSeconds = (time: string): string => time.replace(/\.\d+/, '')
