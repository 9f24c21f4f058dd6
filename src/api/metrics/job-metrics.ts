import type { CatalogReader } from '#mesh/catalog/types.ts'
import { problemsOfJob, type JobProblems } from '#model/jobs/job-problems.ts'
import { servicesOf } from '#model/service.ts'
import { gaugeOver, type Metric } from '../server/exposition.ts'

/**
 * Returns metrics for the failed, overdue and skipped runs of the jobs that are not stopped, as
 * this manager sees them.
 */
export function jobMetrics(catalog: CatalogReader, nowMs: number): Metric[] {
  const jobs = servicesOf(catalog).flatMap((service) => {
    const problems = problemsOfJob(catalog, service, nowMs)
    const skips = service.body.JobStatus?.Skipped?.Count ?? 0
    return problems === null ? [] : { labels: { service: service.name }, problems, skips }
  })
  const gauge = (name: string, help: string, kind: keyof JobProblems): Metric =>
    gaugeOver(jobs)(name, help, ({ problems }) => Number(problems[kind] !== null))
  return [
    gauge(
      'meshd_job_failed',
      'Whether the latest run of a job failed, or keeps failing.',
      'failed',
    ),
    gauge('meshd_job_overdue', 'Whether a run of a job is over a minute late.', 'overdue'),
    {
      name: 'meshd_job_skipped_runs_total',
      help: 'Times of a schedule that started no run.',
      type: 'counter',
      samples: jobs.map(({ labels, skips }) => ({ labels, value: skips })),
    },
    gauge('meshd_job_skipped', 'Whether the latest time of a schedule started no run.', 'skipped'),
  ]
}
