// Keeps an update or a rollback going across a write that replaces no task, such as a scale. Swarm
// ends it, and makes the spec that is being tried the rollback target.
import type { CatalogReader } from '#mesh/catalog/types.ts'
import { toJson } from '#model/catalog-object.ts'
import type { Amendment, PortConfig, Service, ServiceSpec } from '#model/docker.ts'
import { formatRfc3339 } from '#model/formats/rfc3339.ts'
import { isJob } from '#model/jobs/job.ts'
import { jsonEqual } from '#model/json-equal.ts'
import { hasSameContainerLabels } from '#model/labels/container-options.ts'
import { nodeById, nodesOf } from '#model/node.ts'
import { serviceById, serviceView, type ServiceView } from '#model/service.ts'
import { isSameContainer } from '#model/task-spec.ts'
import { holdsSlot, runningAtMs, tasksOfService, type TaskView } from '#model/task.ts'
import { canaryOnTrial, trafficStateOf } from '#model/traffic/state.ts'
import { checkEligibility } from '#manager/orchestrator/global.ts'
import { minStableRunMs } from '#manager/orchestrator/restart.ts'
import { hasOldTasks, isTaskDirty } from '#manager/orchestrator/task-dirty.ts'
import { isUpdating } from '#manager/orchestrator/update-progress.ts'

/**
 * Returns the service to store after a write.
 *
 * A paused update stays paused if the write changes replicas, labels or ports, because each
 * resumption costs another task. Any other write resumes it, as `docker service update NAME` does in
 * Swarm. Its rollback target stays in both cases.
 *
 * @param next - The service as Swarm would store it: with the current spec as `PreviousSpec`, and
 *   without `UpdateStatus`.
 */
export function continueUpdate(
  catalog: CatalogReader,
  id: string,
  next: Service,
  nowMs: number,
): Service {
  const before = serviceById(catalog, id)
  if (before === undefined || isJob(next.Spec.Mode)) return next
  const after = serviceView({ ...before, kind: 'service', claims: [], body: toJson(next) })
  const tasks = tasksOfService(catalog, id).filter(({ isRunnable }) => isRunnable)
  const isDirty = (task: TaskView, service: ServiceView): boolean =>
    isTaskDirty(task, service, nodeById(catalog, task.node ?? ''))
  const replacesTasks =
    !isSameContainer(before.body.Spec.TaskTemplate, next.Spec.TaskTemplate) ||
    !hasSameContainerLabels(before.labels, after.labels) ||
    tasks.some((task) => isDirty(task, after) && !isDirty(task, before))
  if (replacesTasks) {
    const isTriedAgainstTarget = after.mesh.traffic.canary !== null && hasFailed(before, tasks)
    if (isUntried(catalog, before, tasks) || isTriedAgainstTarget)
      return withSameTarget(before, next)
    const isEarly = awaitsFirstTasks(catalog, before) && awaitsFirstTasks(catalog, after)
    return isEarly ? startWithoutTasks(next, nowMs) : next
  }
  const hasDirtyTasks = tasks.some((task) => isDirty(task, before))
  const state = before.updateStatus?.State
  // The leader sets the status shortly after the write that begins an update.
  if (isUpdating(before) || (state === undefined && hasDirtyTasks)) return amend(before, next)
  const isStuck =
    state?.endsWith('paused') === true &&
    (hasDirtyTasks || !tasks.every((task) => isStable(task, before, nowMs)))
  if (!isStuck) return next
  const wantsTasks = after.mode.kind !== 'replicated' || after.mode.replicas > 0
  const isAmended = !jsonEqual(amendableOf(before.body.Spec), amendableOf(next.Spec))
  if (isAmended && wantsTasks) return amend(before, next)
  return state === 'paused' ? resume(amend(before, next), wantsTasks) : next
}

/** Whether the spec is that of a canary which has not been promoted, or is about to begin. */
function isUntried(catalog: CatalogReader, service: ServiceView, tasks: TaskView[]): boolean {
  if (canaryOnTrial(trafficStateOf(catalog, service.id), service) !== null) return true
  const isPending = service.mesh.traffic.canary !== null && service.updateStatus === null
  return isPending && hasOldTasks(service, tasks)
}

/** Whether the update to the spec is paused, and the version before it still serves. */
const hasFailed = (service: ServiceView, tasks: TaskView[]): boolean =>
  service.updateStatus?.State === 'paused' && hasOldTasks(service, tasks)

/** The next update is tried against the same stable version, and is rolled back to it. */
function withSameTarget(
  { body: { PreviousSpec, Amendment } }: ServiceView,
  next: Service,
): Service {
  return PreviousSpec
    ? { ...next, PreviousSpec: { ...PreviousSpec, ...Amendment?.Rollback } }
    : next
}

/** Whether the service should have tasks, but the leader has created none yet. */
function awaitsFirstTasks(catalog: CatalogReader, service: ServiceView): boolean {
  if (tasksOfService(catalog, service.id).some(holdsSlot)) return false
  if (service.mode.kind === 'replicated') return service.mode.replicas > 0
  return nodesOf(catalog).some((node) => checkEligibility(node, service) === null)
}

/**
 * An update at once after `create` finds no task to replace, so the leader would never report it. It
 * is stored like a suspended update, which goes on with the first tasks.
 */
const startWithoutTasks = (next: Service, nowMs: number): Service => ({
  ...next,
  UpdateStatus: {
    State: 'updating',
    StartedAt: formatRfc3339(nowMs),
    Message: 'update in progress',
  },
  Amendment: { SinceVersion: next.SpecVersion.Index },
})

/** A task that follows no quick failure, or has run long enough, shows that the cause has gone. */
function isStable(task: TaskView, { rollout }: ServiceView, nowMs: number): boolean {
  if (task.state !== 'running') return false
  const ageMs = nowMs - (runningAtMs(task) ?? nowMs)
  return task.body.Restarts === undefined || ageMs >= Math.max(minStableRunMs, rollout.monitorMs)
}

function amend(before: ServiceView, { PreviousSpec: _replaced, ...next }: Service): Service {
  const { Spec, PreviousSpec, UpdateStatus, Amendment } = before.body
  const target = Amendment?.Rollback ?? PreviousSpec
  return {
    ...next,
    ...(PreviousSpec && { PreviousSpec }),
    ...(UpdateStatus && { UpdateStatus }),
    Amendment: {
      SinceVersion: before.updateVersion,
      ...(target && { Rollback: withChanges(target, Spec, next.Spec) }),
    },
  }
}

/**
 * The update begins again, so that its earlier failures do not count. The leader sets its status,
 * unless there are no tasks from which it could tell.
 */
const resume = ({ UpdateStatus: paused, ...service }: Service, wantsTasks: boolean): Service => ({
  ...service,
  ...(paused &&
    !wantsTasks && {
      UpdateStatus: {
        State: 'updating',
        StartedAt: paused.StartedAt,
        Message: 'update in progress',
      },
    }),
  Amendment: { ...service.Amendment, SinceVersion: service.SpecVersion.Index },
})

type Amendable = NonNullable<Amendment['Rollback']>

const portsOf = ({ EndpointSpec }: Amendable): readonly PortConfig[] => EndpointSpec?.Ports ?? []

const amendableOf = (spec: ServiceSpec): object => ({
  replicas: spec.Mode?.Replicated?.Replicas,
  labels: spec.Labels ?? {},
  ports: portsOf(spec).map(describePort).sort(),
})

/** Clients differ in whether they send the defaults. */
const describePort = (port: PortConfig): string =>
  `${keyOfPort(port)} ${port.TargetPort} ${port.PublishMode || 'ingress'}`

const keyOfPort = ({ PublishedPort, TargetPort, Protocol }: PortConfig): string =>
  `${PublishedPort || `:${TargetPort}`}/${Protocol || 'tcp'}`

/** Applies to `target` what has changed between `from` and `to`: a three-way merge. */
function withChanges(target: Amendable, from: ServiceSpec, to: ServiceSpec): Amendable {
  const { Mode } = jsonEqual(from.Mode, to.Mode) ? target : to
  const labels = mergeItems([target, from, to], ({ Labels = {} }) => Object.entries(Labels), {
    keyOf: ([label]) => label,
    describe: ([, value]) => value,
  })
  const Ports = mergeItems([target, from, to], portsOf, {
    keyOf: keyOfPort,
    describe: describePort,
  })
  return {
    ...(Mode && { Mode }),
    Labels: Object.fromEntries(labels),
    ...((target.EndpointSpec !== undefined || Ports.length > 0) && {
      EndpointSpec: { ...target.EndpointSpec, Ports },
    }),
  }
}

function mergeItems<Item>(
  specs: readonly [target: Amendable, from: Amendable, to: Amendable],
  itemsOf: (spec: Amendable) => readonly Item[],
  { keyOf, describe }: Readonly<Record<'keyOf' | 'describe', (item: Item) => string>>,
): Item[] {
  const [target, from, to] = specs
  const valuesOf = (spec: Amendable): Map<string, string> =>
    new Map(itemsOf(spec).map((item) => [keyOf(item), describe(item)]))
  const former = valuesOf(from)
  const current = valuesOf(to)
  const hasChanged = (item: Item): boolean => former.get(keyOf(item)) !== current.get(keyOf(item))
  return [...itemsOf(target).filter((item) => !hasChanged(item)), ...itemsOf(to).filter(hasChanged)]
}
