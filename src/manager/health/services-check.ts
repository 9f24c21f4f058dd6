// The doctor's check `services`: whether the tasks that should run do.
import { nodesOfServices, observedNodes } from '#model/diagnosis/observations.ts'
import type { Examination } from '#model/diagnosis/observations.ts'
import { countOf, type Finding } from '#model/diagnosis/report.ts'
import { problemsOfJob } from '#model/jobs/job-problems.ts'
import { hasProcess, type ClusterView } from '#model/observed.ts'
import { servicesOf, type ServiceView } from '#model/service.ts'
import { tasksOfService } from '#model/task.ts'
import { reportVolumes } from '#model/volumes/report.ts'
import { findVolumeProblem } from '../homes/locate.ts'
import { explainPending } from '../orchestrator/dry-run/dry-run.ts'
import { gapOf, type DoctorCheck } from './check.ts'
import { unknownNode } from './reference-rules.ts'
import { serviceConditions } from './service-conditions.ts'

const lastingServices = ({ catalog }: ClusterView): ServiceView[] =>
  servicesOf(catalog).filter(({ mode }) => mode.kind === 'replicated' || mode.kind === 'global')

/** Reports the services that a notification would. One that is short of tasks for a moment is a gap. */
export const servicesCheck: DoctorCheck = {
  name: 'services',
  needsManager: true,
  findings(examination) {
    const { catalog } = examination.view
    const dangling = servicesOf(catalog).flatMap((service) => {
      // The check `jobs` names the constraint that an overdue run waits for.
      const isOverdue = problemsOfJob(catalog, service, examination.nowMs)?.overdue
      return isOverdue ? [] : (unknownNode(catalog, service) ?? [])
    })
    return [
      ...failingServices(examination),
      ...dangling.map((problem): Finding => ({ Severity: 'warning', Nodes: [], ...problem })),
    ]
  },
  gaps({ view }) {
    const names = lastingServices(view).flatMap((it) => (isConfirmed(view, it) ? [] : it.name))
    return gapOf('', names, 'not every task is known to run; see `meshctl service ps`')
  },
  summary({ view }) {
    const { length } = lastingServices(view)
    return length > 0
      ? `the tasks of ${countOf(length, 'service')}`
      : { skipped: 'there is no service' }
  },
}

/** Whether a live node reports a process for each slot. A task that waits out its restart delay has none. */
function isConfirmed({ catalog, observed }: ClusterView, { id, mode, mesh }: ServiceView): boolean {
  const wanted = tasksOfService(catalog, id).filter(({ isRunnable }) => isRunnable)
  const mayHaveNone =
    (mode.kind === 'replicated' && mode.replicas === 0) ||
    mesh.isStopped ||
    mesh.traffic.sleep !== null
  if (wanted.length === 0) return mayHaveNone
  return wanted.every((task) => hasProcess(observed, task))
}

/** A global service has no pending task that says why it is missing. Unmet constraints have their own finding. */
const explainGlobalServices = (view: ClusterView) =>
  new Map(
    servicesOf(view.catalog).flatMap((service) => {
      const isDue = service.mode.kind === 'global' && unknownNode(view.catalog, service) === null
      const explanation = isDue ? explainPending(view, service) : null
      return explanation === null ? [] : [[service.id, explanation] as const]
    }),
  )

/** Leaves out a service whose ports are reported as unserved, and one that waits for its volume. */
function failingServices(examination: Examination): Finding[] {
  const { view, nowMs, self } = examination
  const ports = observedNodes(examination).find(({ id }) => id === self)?.observation.ports ?? []
  const unserved = new Set(ports.flatMap(({ service, tasks }) => (tasks === 0 ? service : [])))
  const waiting = new Set(
    reportVolumes(view, findVolumeProblem).flatMap(({ Problems, Services }) =>
      Problems.some(({ Severity }) => Severity === 'error') ? Services : [],
    ),
  )
  const explanations = explainGlobalServices(view)
  const conditions = [...serviceConditions({ view, nowMs, explanations })].flat()
  return conditions.flatMap(({ problem }) => {
    if (problem?.Kind !== 'service-failing' && problem?.Kind !== 'service-unplaced') return []
    const { Kind, Subject, Severity, Title, Detail, Remedy } = problem
    const isUnplaced = Kind === 'service-unplaced'
    if (unserved.has(Subject) || (isUnplaced && waiting.has(Subject))) return []
    const Problem = `${Title.charAt(0).toLowerCase()}${Title.slice(1)}${Detail && `: ${Detail}`}`
    const Nodes = isUnplaced ? nodesOfServices(examination, [Subject]) : []
    return { Severity, Nodes, Problem, Remedy, followsOutage: true }
  })
}
