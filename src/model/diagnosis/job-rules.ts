import { problemsOfJob, type JobProblem, type JobProblems } from '../jobs/job-problems.ts'
import { servicesOf } from '../service.ts'
import type { DoctorCheck } from './check.ts'
import type { Examination } from './observations.ts'
import { toFinding, type CausedFinding, countOf, type Finding } from './report.ts'

/** Lists the jobs that are not stopped. */
const jobsOf = ({ view: { catalog }, nowMs }: Examination) =>
  servicesOf(catalog).flatMap((service) => {
    const problems = problemsOfJob(catalog, service, nowMs)
    return problems === null ? [] : { name: service.name, problems }
  })

/** Reports jobs whose runs fail, are overdue or are skipped. */
export const jobsCheck: DoctorCheck = {
  name: 'jobs',
  needsManager: true,
  findings: (examination) =>
    jobsOf(examination).flatMap(({ name, problems }) =>
      Object.values(checkJob(name, problems)).flatMap((it) => (it ? toFinding(it) : [])),
    ),
  summary(examination) {
    const { length } = jobsOf(examination)
    return length > 0 ? countOf(length, 'job') : { skipped: 'there is no job' }
  },
}

/** Words each problem of one job. */
export function checkJob(
  name: string,
  { failed, overdue, skipped }: JobProblems,
): Record<keyof JobProblems, CausedFinding | null> {
  const finding = (
    problem: JobProblem | null,
    Severity: Finding['Severity'],
    Remedy: string,
  ): CausedFinding | null =>
    problem && {
      Severity,
      Nodes: [],
      Problem: `job ${name} ${problem.what}`,
      cause: problem.cause,
      Remedy,
    }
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
