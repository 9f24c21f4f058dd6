import type { JobProblems } from '../jobs/job-problems.ts'
import type { Examination } from './observations.ts'
import type { Finding } from './report.ts'

/** Reports jobs whose runs fail, are overdue or are skipped. */
export function checkJobs({ jobs }: Examination): Finding[] {
  return jobs.flatMap(({ name, problems }) => {
    const finding = (
      kind: keyof JobProblems,
      Severity: Finding['Severity'],
      Remedy: string,
    ): Finding[] =>
      problems[kind] === null
        ? []
        : [{ Check: 'jobs', Severity, Nodes: [], Problem: `job ${name} ${problems[kind]}`, Remedy }]
    const ps = `\`meshctl service ps --no-trunc ${name}\``
    return [
      ...finding(
        'failed',
        'error',
        `read \`meshctl service logs ${name}\`, then run \`meshctl service run ${name}\``,
      ),
      ...finding('overdue', 'error', `check that the cluster has a leader, and see ${ps}`),
      ...finding(
        'skipped',
        'warning',
        `see ${ps}; the label mesh.job.timeout ends a run that hangs`,
      ),
    ]
  })
}
