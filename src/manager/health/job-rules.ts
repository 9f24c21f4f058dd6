// The rules for jobs.
import { quote, type Problem } from '#mesh/base/mesh-error.ts'
import { nodesOfServices, type Examination } from '#model/diagnosis/observations.ts'
import { countOf } from '#model/formats/words.ts'
import { problemsOfJob, type JobProblems } from '#model/jobs/job-problems.ts'
import { isRunning, runsOf } from '#model/jobs/job.ts'
import { hasProcess } from '#model/observed.ts'
import { servicesOf, type ServiceView } from '#model/service.ts'
import { tasksOfService, type TaskView } from '#model/task.ts'
import { gapOf, listTasks, type DoctorCheck } from './check.ts'
import { defaultHoldMs, detailOfError, maintenanceMs, undecided } from './condition.ts'
import type { Condition, Verdict } from './condition.ts'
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
      const { failed, overdue, skipped } = checkJob(service, problems)
      const findings = [failed, overdue].filter((it) => it !== null)
      // A run that has no node is the cause of the skipped runs, and has its own finding.
      if (!skipped || overdue || unknownNode(examination.view.catalog, service)) return findings
      const nodes = nodesOfServices(examination, [service.name])
      return [...findings, { ...skipped, nodes, followsOutage: true }]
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

/**
 * Converts each problem of one job (failed, overdue, skipped) to a condition with its text and
 * hint.
 */
export function checkJob(
  { id, name }: ServiceView,
  { failed, overdue, skipped }: JobProblems,
): Record<keyof JobProblems, Condition | null> {
  const about = ({ what, why }: Problem) =>
    ({
      kind: 'job-overdue',
      id,
      subject: name,
      severity: 'error',
      what: `job ${name} ${what}`,
      why,
    }) as const
  const ps = listTasks(name)

  return {
    failed: failed && {
      ...about(failed),
      kind: 'job-failed',
      why: failed.why && quote(failed.why),
      detail: detailOfError(failed.why ?? '', '`meshctl doctor`'),
      hint: `read \`meshctl service logs ${name}\`, then run \`meshctl service run ${name}\``,
    },
    overdue: overdue && {
      ...about(overdue),
      hint: `check that the cluster has a leader, and see ${ps}`,
    },
    skipped: skipped && {
      ...about(skipped),
      severity: 'warning',
      hint: `see ${ps}${skipped.why ? '' : '; the label mesh.job.timeout ends a run that hangs'}`,
      // One run that takes longer than its interval makes a job skip the next.
      holdMs: maintenanceMs,
    },
  }
}

/**
 * Returns the alerts of one job. A failure is over when a run completes. Retries may end by
 * themselves, as when a database has started.
 */
export function jobConditions(
  service: ServiceView,
  problems: JobProblems,
  tasks: readonly TaskView[],
): Verdict[] {
  const { JobStatus } = service.body
  const { failed, overdue, skipped } = checkJob(service, problems)
  const late = [overdue ?? skipped].filter((it) => it !== null)
  const lastEnd = JobStatus && runsOf(JobStatus).find((run) => !isRunning(run))?.State
  if (failed === null && lastEnd === 'completed') return late
  const isRetrying = lastEnd !== 'failed' && lastEnd !== 'replaced'
  const mayRecover = isRetrying && tasks.every((it) => !it.isRunnable || it.state === 'running')
  if (failed === null || mayRecover) {
    return [undecided('job-failed', service.id), ...late]
  }
  return [{ ...failed, holdMs: isRetrying ? defaultHoldMs : 0 }, ...late]
}
