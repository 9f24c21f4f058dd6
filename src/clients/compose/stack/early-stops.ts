// Decides which single replicas stop before their turn: before an awaited job that writes to one of their volumes,
// because two programs must not write them, and before the database of a site, whose visitors then wait.
import { declaresRoutes } from '#model/cluster/edge.ts'
import type { ServiceSpec } from '#model/docker.ts'
import { containsPath } from '#model/formats/posix-path.ts'
import { scheduleOf } from '#model/labels/schedule-labels.ts'
import { isStopped } from '#model/labels/service-labels.ts'
import { modeView } from '#model/service-mode.ts'
import type { SpecChange } from '#model/spec-changes.ts'
import { classifyMounts, writesData } from '#model/volumes/mounts.ts'
import type { ServiceDependency } from '#model/dependencies.ts'

/** What these rules read of a plan's step. */
interface OrderedStep {
  readonly spec: ServiceSpec
  readonly dependencies: readonly ServiceDependency[]
  readonly isAwaited: boolean
  readonly action: 'create' | 'update' | 'rerun' | 'keep'
  readonly changes: readonly SpecChange[]
  /** The names of the jobs and databases before which the service stops. */
  readonly stopsBefore?: readonly string[]
}

/** What these rules read of a deployed service. */
interface PresentService {
  readonly Spec: ServiceSpec
  readonly ServiceStatus?: { readonly RunningTasks: number } | undefined
}

/** The fields of a spec whose change leaves its tasks as they are. */
const inPlaceFields =
  /^(?:Labels\.(?!mesh\.container\.)|Replicas|Ports|Placement|(?:Update|Rollback)Config|RestartPolicy)/

/** Whether the changes of a step need new tasks. */
export const replacesTasks = ({ changes }: Pick<OrderedStep, 'changes'>): boolean =>
  changes.some(({ field }) => !inPlaceFields.test(field))

/** Whether a service has run to its end, as a script does. */
const hasEnded = ({ Spec, ServiceStatus }: PresentService): boolean =>
  ServiceStatus?.RunningTasks === 0 &&
  (Spec.TaskTemplate.RestartPolicy?.Condition ?? 'any') !== 'any'

const sourcesOf = (spec: ServiceSpec): string[] =>
  classifyMounts(spec)
    .filter(writesData)
    .map(({ source }) => source)

const overlaps = (left: string, right: string): boolean =>
  left.startsWith('/') && right.startsWith('/')
    ? containsPath(left, right) || containsPath(right, left)
    : left === right

/** Whether a service has one task, which its file does not let run beside another. */
function runsAlone({ Mode, UpdateConfig, Labels }: ServiceSpec): boolean {
  const mode = modeView(Mode)
  const isSingle = mode.kind === 'replicated' && mode.replicas === 1
  return isSingle && UpdateConfig?.Order !== 'start-first' && !isStopped(Labels)
}

/** Returns the names of a step and of all that it waits for, directly or not. */
function reachedFrom(name: string, steps: ReadonlyMap<string, OrderedStep>): Set<string> {
  const reached = new Set([name])
  for (const each of reached) {
    for (const { service } of steps.get(each)?.dependencies ?? []) reached.add(service)
  }
  return reached
}

/**
 * Lists the updated services with data that an updated site with data depends on. There are none if it also waits
 * for a job, through which it is to serve.
 */
function databasesOf(site: OrderedStep, steps: ReadonlyMap<string, OrderedStep>): string[] {
  const stopsWithData = (step: OrderedStep): boolean =>
    replacesTasks(step) && runsAlone(step.spec) && sourcesOf(step.spec).length > 0
  const { Labels = {}, EndpointSpec } = site.spec
  const hasVisitors = declaresRoutes(Labels) || Boolean(EndpointSpec?.Ports?.length)

  const needed = site.dependencies.flatMap(({ service }) => steps.get(service) ?? [])
  if (!hasVisitors || !stopsWithData(site) || needed.some(({ isAwaited }) => isAwaited)) return []
  return needed.filter(stopsWithData).map(({ spec }) => spec.Name)
}

/**
 * Makes each such replica wait for its jobs, and replaces its task even if nothing else of it changes. A
 * service that the job itself depends on keeps running.
 */
export function withEarlyStops<Step extends OrderedStep>(
  steps: readonly Step[],
  deployed: readonly PresentService[],
): Step[] {
  const present = new Map(deployed.map((it) => [it.Spec.Name, it]))
  const byName = new Map(steps.map((step) => [step.spec.Name, step]))
  const runs = steps.filter(
    ({ isAwaited, action, spec }) => isAwaited && action !== 'keep' && !scheduleOf(spec.Labels),
  )

  for (const step of steps) {
    const { Name } = step.spec
    const current = present.get(Name)
    if (current === undefined || hasEnded(current) || !runsAlone(step.spec)) continue

    const own = runs.length > 0 ? sourcesOf(current.Spec) : []
    const jobs = runs
      .filter(({ spec }) => sourcesOf(spec).some((it) => own.some((mine) => overlaps(it, mine))))
      .map(({ spec }) => spec.Name)
      .filter((job) => !reachedFrom(job, byName).has(Name))
    const stopsBefore = jobs.length > 0 ? jobs : databasesOf(step, byName)
    if (stopsBefore.length === 0) continue

    const condition = 'service_completed_successfully'
    const added = jobs.map((service): ServiceDependency => ({
      service,
      condition,
      isRequired: true,
    }))
    const dependencies = [...step.dependencies, ...added]
    byName.set(Name, { ...step, action: 'update', dependencies, stopsBefore })
  }
  return [...byName.values()]
}
