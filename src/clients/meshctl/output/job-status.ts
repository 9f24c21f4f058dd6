// The status of a job in `service inspect --pretty`.
import type { ApiService } from '#model/responses/objects.ts'
import type { JobRun } from '#model/docker.ts'
import { runsOf } from '#model/jobs/job.ts'
import { toSeconds } from './format.ts'

/** Formats a job's next run, its skipped runs and its recent runs. */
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
