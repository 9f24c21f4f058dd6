import type { JobProblems } from '../jobs/job-problems.ts'
import type { Examination } from './observations.ts'
import type { Finding } from './report.ts'

/** Reports jobs whose runs fail, are overdue or are skipped. */
export const checkJobs = ({ jobs }: Examination): Finding[] =>
  jobs.flatMap(({ name, problems }) =>
    Object.values(checkJob(name, problems)).flatMap((it) => it ?? []),
  )

/** Words each problem of one job. */
export function checkJob(
  name: string,
  { failed, overdue, skipped }: JobProblems,
): Record<keyof JobProblems, Finding | null> {
  const finding = (
    text: string | null,
    Severity: Finding['Severity'],
    Remedy: string,
  ): Finding | null =>
    text === null
      ? null
      : { Check: 'jobs', Severity, Nodes: [], Problem: `job ${name} ${text}`, Remedy }
  const ps = `\`meshctl service ps --no-trunc ${name}\``
  return {
    failed: finding(
      failed,
      'error',
      `read \`meshctl service logs ${name}\`, then run \`meshctl service run ${name}\``,
    ),
    overdue: finding(overdue, 'error', `check that the cluster has a leader, and see ${ps}`),
    skipped: finding(
      skipped,
      'warning',
      `see ${ps}; the label mesh.job.timeout ends a run that hangs`,
    ),
  }
}
