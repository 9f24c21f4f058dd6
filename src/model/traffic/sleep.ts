// Waking a service and the services that it needs, and what a sleeping one holds.
import type { NodeId } from '#mesh/base/ids.ts'
import type { CatalogReader, Change } from '#mesh/catalog/types.ts'
import { formatRfc3339, parseRfc3339 } from '../formats/rfc3339.ts'
import { formatGoDuration } from '../formats/units.ts'
import { nodeById } from '../node.ts'
import { namespaceLabel } from '../docker.ts'
import { serviceById, serviceByName, type ServiceView } from '../service.ts'
import { isScaledToZero } from '../service-mode.ts'
import { newestFirst, tasksOfNode, type TaskView } from '../task.ts'
import { classifyTaskMounts } from '../volumes/mounts.ts'
import { volumesOfTask } from '../volumes/volume.ts'
import {
  isAsleep,
  storeTrafficState,
  trafficStateOf,
  withDecision,
  type SleepState,
  type TrafficState,
} from './state.ts'

const justWokenMs = 60_000

/** Whether a service woke within the last minute. */
export const hasJustWoken = ({ IsAsleep, At }: SleepState, nowMs: number): boolean =>
  !IsAsleep && Math.abs(nowMs - (parseRfc3339(At) ?? 0)) < justWokenMs

/** Resolves a name of `mesh.sleep.needs`. A service of the same stack comes first. */
export function findNeeded(
  catalog: CatalogReader,
  { labels }: ServiceView,
  name: string,
): ServiceView | undefined {
  const stack = labels[namespaceLabel]
  return (stack && serviceByName(catalog, `${stack}_${name}`)) || serviceByName(catalog, name)
}

/**
 * Returns the services that `services` need through `mesh.sleep.needs`, directly or not, by id.
 * Each comes with a service that needs it.
 */
export function neededBy(
  catalog: CatalogReader,
  services: readonly ServiceView[],
): Map<string, { readonly service: ServiceView; readonly by: ServiceView }> {
  const needed: ReturnType<typeof neededBy> = new Map()
  const queue = [...services]
  for (const by of queue) {
    for (const name of by.mesh.traffic.sleep?.needs ?? []) {
      const service = findNeeded(catalog, by, name)
      if (service === undefined || needed.has(service.id)) continue
      needed.set(service.id, { service, by })
      queue.push(service)
    }
  }
  return needed
}

/**
 * Returns the state of a sleeping service after it has woken, with the decision recorded.
 *
 * @param reason - Completes the sentence "woke after 2h …".
 */
export function wakeUp(
  state: TrafficState,
  sleep: SleepState,
  reason: string,
  nowMs: number,
): TrafficState {
  const sleptMs = Math.max(0, nowMs - (parseRfc3339(sleep.At) ?? nowMs))
  const awake = { ...state, Sleep: { ...sleep, IsAsleep: false, At: formatRfc3339(nowMs) } }
  return withDecision(awake, 'wake', `woke after ${formatGoDuration(sleptMs)} ${reason}`, nowMs)
}

/**
 * Returns the transaction that wakes a service and those that it needs. Empty if all are awake.
 *
 * @param noted - Is added to the state of `service`.
 */
export function planWake(
  catalog: CatalogReader,
  service: ServiceView,
  reason: string,
  nowMs: number,
  noted: Pick<TrafficState, 'LostContainer'> = {},
): Change[] {
  const others = [...neededBy(catalog, [service]).values()].filter((one) => one.service !== service)
  return [{ service, by: null }, ...others].flatMap(({ service, by }) => {
    const state = trafficStateOf(catalog, service.id)
    if (state.Sleep === undefined || !isAsleep(state, service)) return []
    const awake = wakeUp(state, state.Sleep, by === null ? reason : `for ${by.name}`, nowMs)
    return storeTrafficState(catalog, service.id, { ...awake, ...(by === null && noted) })
  })
}

/**
 * Returns the volumes that the last tasks of sleeping services had on a node, each with the name of such a
 * service. No running container keeps the engine from removing them. A worker can tell them too.
 */
export function volumesOfSleepers(catalog: CatalogReader, node: NodeId): Map<string, string> {
  const entries = tasksOfNode(catalog, node).flatMap((task) => {
    const service = serviceById(catalog, task.serviceId)
    if (service === undefined || !isAsleep(trafficStateOf(catalog, service.id), service)) return []
    return classifyTaskMounts(task, service).map(({ source }) => [source, service.name] as const)
  })
  return new Map(entries)
}

/**
 * Returns the tasks on a node whose containers no prune may remove, because they hold the logs, the image and
 * the volumes of a service that is stopped, sleeps, is falling asleep or is waking: of each slot the last one
 * that ran.
 */
export function lastTasksOfIdleServices(catalog: CatalogReader, node: NodeId): TaskView[] {
  const tasks = tasksOfNode(catalog, node).filter(({ serviceId, state, body }) => {
    const service = serviceById(catalog, serviceId)
    if (service === undefined) return false
    if (isScaledToZero(service.mode)) return body.IsVacated === true
    return (state === 'running' || body.IsVacated === true) && service.mesh.traffic.sleep !== null
  })
  const slots = Map.groupBy(tasks, ({ serviceId, slot }) => `${serviceId}.${slot}`)
  return [...slots.values()].flatMap((slot) => newestFirst(slot).slice(0, 1))
}

/** Whether a service sleeps, and had one of its last tasks on the node. */
function sleepsOn(catalog: CatalogReader, service: ServiceView, node: NodeId): boolean {
  const state = trafficStateOf(catalog, service.id)
  return isAsleep(state, service) && state.Sleep?.Nodes.includes(node) === true
}

/**
 * Returns the ids of the sleeping services whose last container on a node is gone, as after a prune on the
 * engine's own socket. A volume that has left the node does not count, because its container may go with it.
 *
 * @param existing - The ids of the tasks that have a container there.
 */
export function sleepersWithoutContainer(
  catalog: CatalogReader,
  node: NodeId,
  existing: ReadonlySet<string>,
): string[] {
  const byService = Map.groupBy(
    lastTasksOfIdleServices(catalog, node),
    ({ serviceId }) => serviceId,
  )
  return [...byService].flatMap(([id, tasks]) => {
    const [last] = newestFirst(tasks)
    const service = serviceById(catalog, id)
    if (!last?.hasEnded || existing.has(last.id) || service === undefined) return []
    const isAtHome = volumesOfTask(catalog, last).every(
      ({ home, body }) => body.IsShared === true || (home === node && body.Transfer === undefined),
    )
    return isAtHome && sleepsOn(catalog, service, node) ? id : []
  })
}

/**
 * Plans the wake of a service whose last container `node` has lost. Only a start shows whether it still has its
 * image and its volumes. A node that had none of its last tasks has no say.
 */
export function planWakeAfterLoss(
  catalog: CatalogReader,
  service: ServiceView,
  node: NodeId,
  nowMs: number,
): Change[] {
  if (!sleepsOn(catalog, service, node)) return []
  const LostContainer = { Node: nodeById(catalog, node)?.name ?? node, At: formatRfc3339(nowMs) }
  const reason = `because its last container on ${LostContainer.Node} was removed`
  return planWake(catalog, service, reason, nowMs, { LostContainer })
}
