// Keeps an update or a rollback going across a write that replaces no task, such as a scale. Swarm
// ends it, and makes the spec that is being tried the rollback target. Here a spec that has failed, or
// is still on trial, never becomes that.
import type { CatalogReader } from '#mesh/catalog/types.ts'
import { toJson } from '#model/catalog-object.ts'
import type { Amendment, PortConfig, Service, ServiceSpec } from '#model/docker.ts'
import { formatRfc3339 } from '#model/formats/rfc3339.ts'
import { isJob } from '#model/jobs/job.ts'
import { jsonEqual } from '#model/json-equal.ts'
import { hasSameContainerLabels } from '#model/labels/container-options.ts'
import { nodeById, nodesOf } from '#model/node.ts'
import { hasReplicas, isScaledToZero } from '#model/service-mode.ts'
import {
  deployLabel,
  rollbackSpecOf,
  serviceById,
  serviceView,
  servingOf,
  type ServiceView,
} from '#model/service.ts'
import { isSameContainer } from '#model/task-spec.ts'
import { holdsSlot, runningAtMs, tasksOfService, type TaskView } from '#model/task.ts'
import { canaryOnTrial, trafficStateOf } from '#model/traffic/state.ts'
import { checkEligibility } from '../global.ts'
import { minStableRunMs } from '../restart.ts'
import { hasOldTasks, isTaskDirty } from '../task-dirty.ts'
import { isUpdating } from '../update-progress.ts'
import { stablePortsOf } from '#model/traffic/stable-version.ts'
import { stableTasksOf } from '../canary.ts'
import { withRenewedRollbackAuth } from '#model/rollback.ts'
import { isEdgeLabel } from '#model/cluster/edge.ts'
import { routeLabel } from '#model/edge/read/mesh-route.ts'
import {
  hasNeverWorked,
  isStopOrStart,
  isUnproven,
  withSamePreviousSpec,
} from './rollback-target.ts'
import { namedAnonymousMountsOf } from '#model/anonymous-volumes.ts'

/**
 * Returns the service to store after a write, with the status and rollback target of any update
 * that goes on across the write.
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
  if (before === undefined) return next

  // The service to store if no update begins or goes on.
  const isSameVersion = isStopOrStart(before.body.Spec, next.Spec)
  const settled = isSameVersion ? withSamePreviousSpec(before.body, next) : next
  if (isJob(next.Spec.Mode)) return settled

  const after = viewWith(before, next)
  const tasks = tasksOfService(catalog, id).filter(({ isRunnable }) => isRunnable)
  const isDirty = (task: TaskView, service: ServiceView): boolean =>
    isTaskDirty(task, service, nodeById(catalog, task.node ?? ''))
  const replacesTasks =
    !isSameContainer(before.body.Spec.TaskTemplate, next.Spec.TaskTemplate) ||
    !hasSameContainerLabels(before.labels, after.labels) ||
    tasks.some((task) => isDirty(task, after) && !isDirty(task, before))

  const hasDirtyTasks = tasks.some((task) => isDirty(task, before))
  const state = before.updateStatus?.State
  const hasRecovered =
    !hasDirtyTasks &&
    !hasGivenUp(before, tasks) &&
    tasks.every((task) => isStable(task, before, nowMs))
  const isStuck = state?.endsWith('paused') === true && !hasRecovered

  if (replacesTasks) {
    const hasFailed = state === 'paused' && isStuck
    return beginUpdate(catalog, next, { before, after, tasks, hasFailed, nowMs })
  }

  // The leader sets the status shortly after the write that begins an update.
  if (isUpdating(before) || (state === undefined && hasDirtyTasks)) {
    const amended = amend(before, next)
    if (before.stable === null) return amended
    return withStable(catalog, before, amended, before.body.Stable?.IsSuperseded)
  }

  // With `failure_action: continue`, an update completes although all of its tasks have failed.
  if (state === 'completed' && isUnproven(catalog, before, nowMs)) return amend(before, next)

  if (!isStuck) {
    return hasNeverWorked(catalog, before, nowMs)
      ? withSamePreviousSpec(before.body, next)
      : settled
  }
  const isEmpty = isScaledToZero(after.mode)
  const isAmended = !jsonEqual(amendableOf(before.body.Spec), amendableOf(next.Spec))
  // `mesh.volume.cache` is the remedy for an update that a kept anonymous volume has paused.
  const hasOtherVolumes = !jsonEqual(
    namedAnonymousMountsOf(before.body),
    namedAnonymousMountsOf(next),
  )
  if (isAmended && !isEmpty && !hasOtherVolumes) return amend(before, next)
  return state === 'paused' ? resume(amend(before, next), isEmpty) : settled
}

/** A write that replaces tasks, and the state in which it finds the service. */
interface ReplacingWrite {
  readonly before: ServiceView
  readonly after: ServiceView
  /** The runnable tasks of the service. */
  readonly tasks: TaskView[]
  /** Whether the previous update has paused, and its tasks have not recovered. */
  readonly hasFailed: boolean
  readonly nowMs: number
}

/** Returns the service to store for a new update, with its rollback target and any stable version. */
function beginUpdate(
  catalog: CatalogReader,
  next: Service,
  { before, after, tasks, hasFailed, nowMs }: ReplacingWrite,
): Service {
  if (hasNeverWorked(catalog, before, nowMs)) return withSamePreviousSpec(before.body, next)

  const keepsTarget =
    hasFailed || isUnproven(catalog, before, nowMs) || isUntried(catalog, before, tasks)
  const targeted = keepsTarget ? withSameTarget(before, next) : next

  const isEarly = awaitsFirstTasks(catalog, before) && awaitsFirstTasks(catalog, after)
  const started = isEarly && !keepsTarget ? startWithoutTasks(next, nowMs) : targeted
  return beginsCanary(catalog, after, isEarly) ? withStable(catalog, before, started) : started
}

const viewWith = (service: ServiceView, body: Service): ServiceView =>
  serviceView({ ...service, kind: 'service', claims: [], body: toJson(body) })

/**
 * Whether the leader will begin a canary for this update. If it does not, it ends the stable version.
 *
 * @param isEarly - The service has no tasks yet. If it sleeps, both versions start.
 */
function beginsCanary(catalog: CatalogReader, service: ServiceView, isEarly: boolean): boolean {
  if (service.mesh.traffic.canary === null) return false
  const { Canary, Sleep } = trafficStateOf(catalog, service.id)
  if (isEarly && Sleep !== undefined) return true
  return stableTasksOf(service, tasksOfService(catalog, service.id), Canary).length > 0
}

/**
 * Sets `Stable` on the next service, so that the rollback target stays in service with its ports.
 */
function withStable(
  catalog: CatalogReader,
  { id, body }: ServiceView,
  next: Service,
  IsSuperseded?: true,
): Service {
  const spec = rollbackSpecOf(next)
  if (spec === undefined) return next
  const known = [body.Stable, body.Endpoint, next.Endpoint].flatMap((one) => one?.Ports ?? [])
  const Ports = stablePortsOf(spec, known, (claim) => (catalog.holder(claim)?.id ?? id) === id)
  return { ...next, Stable: { Ports, ...(IsSuperseded && { IsSuperseded }) } }
}

/** Whether the spec is that of a canary which has not been promoted, or is about to begin. */
function isUntried(catalog: CatalogReader, service: ServiceView, tasks: TaskView[]): boolean {
  if (canaryOnTrial(trafficStateOf(catalog, service.id), service) !== null) return true
  const isPending = service.mesh.traffic.canary !== null && service.updateStatus === null
  return isPending && hasOldTasks(service, tasks)
}

/** Whether a service should have tasks, but its restart policy starts no more. */
const hasGivenUp = ({ mode }: ServiceView, tasks: TaskView[]): boolean =>
  tasks.length === 0 && hasReplicas(mode)

/**
 * Gives the next service the current rollback target. The next update is then tried against the
 * same stable version, and is rolled back to it.
 */
function withSameTarget({ body }: ServiceView, next: Service): Service {
  const PreviousSpec = rollbackSpecOf(body)
  return PreviousSpec ? { ...next, PreviousSpec } : next
}

/** Whether the service should have tasks, but the leader has created none yet. */
function awaitsFirstTasks(catalog: CatalogReader, service: ServiceView): boolean {
  if (tasksOfService(catalog, service.id).some(holdsSlot)) return false
  if (service.mode.kind === 'replicated') return hasReplicas(service.mode)
  return nodesOf(catalog).some((node) => checkEligibility(node, service) === null)
}

/**
 * Marks the update of a service without tasks as in progress. An update at once after `create`
 * finds no task to replace, so the leader would never report it. It is stored like a suspended
 * update, which goes on with the first tasks.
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

/**
 * Whether a task runs, and either follows no quick failure or has run long enough. That shows that
 * the cause of a paused update has gone.
 */
function isStable(task: TaskView, { rollout }: ServiceView, nowMs: number): boolean {
  if (task.state !== 'running') return false
  const ageMs = nowMs - (runningAtMs(task) ?? nowMs)
  return task.body.Restarts === undefined || ageMs >= Math.max(minStableRunMs, rollout.monitorMs)
}

function amend(before: ServiceView, { PreviousSpec: _replaced, ...next }: Service): Service {
  const { Spec, PreviousSpec, UpdateStatus, Amendment } = before.body
  const target = Amendment?.Rollback ?? PreviousSpec
  const merge = servingOf(before) === before ? withChanges : withChangesOfBothVersions
  const amended = {
    ...next,
    ...(PreviousSpec && { PreviousSpec }),
    ...(UpdateStatus && { UpdateStatus }),
    Amendment: {
      ...Amendment,
      SinceVersion: before.updateVersion,
      ...(target && { Rollback: merge(target, Spec, next.Spec) }),
    },
  }
  const isRenewal = viewWith(before, next).template.registryAuth !== before.template.registryAuth
  return isRenewal ? withRenewedRollbackAuth(amended) : amended
}

/**
 * Resumes a paused update. It begins again, so that its earlier failures do not count. The leader
 * sets its status, unless there are no tasks from which it could tell.
 */
const resume = ({ UpdateStatus: paused, ...service }: Service, isEmpty: boolean): Service => ({
  ...service,
  ...(paused &&
    isEmpty && {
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
  labels: { ...spec.Labels, [deployLabel]: undefined },
  ports: portListOf(spec),
})

const portListOf = (spec: Amendable): string[] => portsOf(spec).map(describePort).sort()

/**
 * Formats a port with its defaults filled in, for comparison. Clients differ in whether they send
 * the defaults.
 */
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

/**
 * Returns the key of a label's group. Labels that refer to each other change together: all routes,
 * and all ports' options. Any other label is a group of its own.
 */
function groupOf(label: string): string {
  if (isEdgeLabel(label)) return routeLabel
  return label.startsWith(portsGroup) ? portsGroup : label
}

const portsGroup = 'mesh.ingress.'

/**
 * Applies the changes between `from` and `to` to a stable version that is in service. Where the
 * canary already differs from it, a further change is a correction of the canary, and waits for the
 * promotion too.
 */
function withChangesOfBothVersions(
  stable: Amendable,
  from: ServiceSpec,
  to: ServiceSpec,
): Amendable {
  const names = Object.keys({ ...stable.Labels, ...from.Labels })
  const deferred = new Set(
    names.filter((label) => stable.Labels?.[label] !== from.Labels?.[label]).map(groupOf),
  )
  if (!jsonEqual(portListOf(stable), portListOf(from))) deferred.add(portsGroup)
  const labelsOf = ({ Labels = {} }: ServiceSpec, isDeferred: boolean) =>
    Object.entries(Labels).filter(([label]) => deferred.has(groupOf(label)) === isDeferred)
  return withChanges(stable, from, {
    ...to,
    Labels: Object.fromEntries([...labelsOf(from, true), ...labelsOf(to, false)]),
    ...(deferred.has(portsGroup) && { EndpointSpec: { Ports: portsOf(from) } }),
  })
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
