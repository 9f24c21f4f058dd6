import { nodesOfServices, type Examination } from '#model/diagnosis/observations.ts'
import { toFinding, type CausedFinding, countOf, type Finding } from '#model/diagnosis/report.ts'
import { problemsOfJob, type JobProblem, type JobProblems } from '#model/jobs/job-problems.ts'
import { hasProcess } from '#model/observed.ts'
import { servicesOf } from '#model/service.ts'
import { tasksOfService } from '#model/task.ts'
import { gapOf, type DoctorCheck } from './check.ts'
import { unknownNode } from './reference-rules.ts'

/** Lists the jobs that are not stopped. */
const jobsOf = ({ view: { catalog }, nowMs }: Examination) =>
  servicesOf(catalog).flatMap((service) => {
    const problems = problemsOfJob(catalog, service, nowMs)
    return problems === null ? [] : { service, problems }
  })

/** Reports jobs whose runs fail, are overdue or are skipped. */
export const jobsCheck: DoctorCheck = {
  name: 'jobs',
  needsManager: true,
  findings: (examination) =>
    jobsOf(examination).flatMap(({ service, problems }) => {
      const { failed, overdue, skipped } = checkJob(service.name, problems)
      const findings = [failed, overdue].flatMap((it) => (it ? toFinding(it) : []))
      // A run that has no node is the cause of the skipped ones, and has its own finding.
      if (!skipped || overdue || unknownNode(examination.view.catalog, service)) return findings
      const Nodes = nodesOfServices(examination, [service.name])
      return [...findings, { ...toFinding(skipped), Nodes, followsOutage: true }]
    }),
  gaps(examination) {
    const { catalog, observed } = examination.view
    const names = jobsOf(examination).flatMap(({ service: { id, name } }) => {
      const isUnknown = tasksOfService(catalog, id).some(
        (it) =>
          it.isRunnable && (it.state === 'running' ? !hasProcess(observed, it) : it.node === null),
      )
      return isUnknown ? name : []
    })
    return gapOf('', names, 'not every task is known to run; see `meshctl service ps`')
  },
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
      skipped?.cause ? `see ${ps}` : `see ${ps}; the label mesh.job.timeout ends a run that hangs`,
    ),
  }
}
