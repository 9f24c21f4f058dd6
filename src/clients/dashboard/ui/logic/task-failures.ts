// Words the errors of a service's tasks.
import type { ServiceSummary, TaskSummary } from '#model/cluster/watch.ts'
import { hasEnded, isWanted } from './health.ts'

/** Groups the tasks that the API calls crashed by their error, the latest first. */
export function groupCrashes(
  { CrashedTasks = [] }: ServiceSummary,
  tasks: readonly TaskSummary[],
): [string, TaskSummary[]][] {
  const ids = new Set(CrashedTasks)
  const crashed = tasks
    .filter(({ ID }) => ids.has(ID))
    .sort((a, b) => b.UpdatedAtMs - a.UpdatedAtMs)
  return [
    ...Map.groupBy(
      crashed,
      ({ Err, ExitCode }) =>
        Err ?? (ExitCode === undefined ? 'its tasks keep exiting' : `exited with code ${ExitCode}`),
    ),
  ]
}

/** Says what is behind the state of a service. A task's own error comes first, because a finding shortens it. */
export function describeTrouble(service: ServiceSummary, tasks: readonly TaskSummary[]): string {
  const { Health, Job, ConfirmedTasks, DesiredTasks, FailingTasks } = service
  if (Job !== undefined) return Health.Problem ?? ''

  const count = `${ConfirmedTasks}/${DesiredTasks} running`
  const isShort = ConfirmedTasks < DesiredTasks
  const crash = groupCrashes(service, tasks)[0]?.[0]
  if (crash !== undefined && isShort) return `${count}: ${crash}`
  if (crash !== undefined && FailingTasks) return `${count}, but keeps crashing: ${crash}`
  const error = tasks.find((it) => isWanted(it) && !hasEnded(it) && it.Err)?.Err
  const cause = error ?? Health.Problem
  return cause === undefined ? count : `${count}: ${cause}`
}
