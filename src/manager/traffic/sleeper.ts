// Decides which services with `mesh.sleep` are idle.
import type { CatalogReader } from '#mesh/catalog/types.ts'
import { repositoriesOf } from '#model/backup/repository.ts'
import { memoize } from '#model/catalog-object.ts'
import { compiledEdgeOf } from '#model/cluster/edge.ts'
import { stopGroups } from '#model/dependencies.ts'
import type { CompiledEdge } from '#model/edge/compile.ts'
import { formatRfc3339 } from '#model/formats/rfc3339.ts'
import { formatGoDuration } from '#model/formats/units.ts'
import { taskRecordOf } from '#model/observed.ts'
import { isScaledToZero } from '#model/service-mode.ts'
import type { ServiceView } from '#model/service.ts'
import { tasksOfService, type TaskView } from '#model/task.ts'
import { hasDirectClients } from '#model/traffic/figures.ts'
import { neededBy, wakeUp } from '#model/traffic/sleep.ts'
import {
  isAsleep,
  replicasOf,
  trafficStateOf,
  withDecision,
  type TrafficState,
} from '#model/traffic/state.ts'
import { hasOldTasks } from '../orchestrator/task-dirty.ts'
import { isUpdating } from '../orchestrator/update-progress.ts'
import type { ControlRound } from './cluster-figures.ts'

/** Since when a service has had no traffic, on the leader's monotonic clock. */
interface IdleTimer {
  readonly sinceMs: number
  readonly specVersion: number
  /** `SleepState.At`. A service may sleep and wake between two rounds. */
  readonly wokeAt: string | undefined
}

/**
 * Decides when idle services go to sleep, from the idle timers of one Raft term. A new leader waits
 * for the whole period again.
 */
export class Sleeper {
  /** The idle timer of each service that is awake, by service id. */
  #timers = new Map<string, IdleTimer>()
  /** The services that sleep if this round's figures are fresh and complete. */
  #due = new Set<string>()
  #needed: ReturnType<typeof neededBy> = new Map()

  /** Whether the next round may put a service to sleep. */
  get needsFreshFigures(): boolean {
    return this.#due.size > 0
  }

  /**
   * Begins a round: updates the idle timers, and finds the services that are due to sleep.
   * `services` includes all that have the label `mesh.sleep`.
   */
  observe(round: ControlRound, services: readonly ServiceView[]): void {
    const { catalog } = round.view
    const timers = new Map<string, IdleTimer>()
    const idle = new Set<string>()
    const busy = [] as ServiceView[]
    for (const service of services) {
      const { id, specVersion, mesh } = service
      const state = trafficStateOf(catalog, id)
      if (mesh.traffic.sleep === null || replicasOf(state, service) === 0) continue
      const wokeAt = state.Sleep?.At
      const before = this.#timers.get(id)
      const isSamePeriod = before?.specVersion === specVersion && before.wokeAt === wokeAt
      const knownMs = isSamePeriod ? before.sinceMs : round.monotonicMs
      const sinceMs = Math.max(knownMs, round.monotonicMs - idleMsOf(round, service))
      timers.set(id, { sinceMs, specVersion, wokeAt })
      if (round.monotonicMs - sinceMs >= mesh.traffic.sleep.idleMs) idle.add(id)
      else busy.push(service)
    }
    this.#timers = timers
    this.#needed = neededBy(catalog, busy)
    this.#due = firstToStop(catalog, services, idle.difference(this.#needed))
  }

  /**
   * Puts a service to sleep or wakes it if that is due, and returns its traffic state after this
   * round.
   */
  decide(round: ControlRound, service: ServiceView, state: TrafficState): TrafficState {
    const { nowMs, isFresh, figures } = round
    const { sleep, scale } = service.mesh.traffic
    const { Sleep } = state
    if (sleep === null || isScaledToZero(service.mode)) {
      return Sleep === undefined ? state : { ...state, Sleep: undefined }
    }

    if (Sleep?.IsAsleep) {
      // The new spec may have other ports.
      if (!isAsleep(state, service)) {
        const { Ports: _outdated, ...withoutPorts } = Sleep
        return wakeUp(state, withoutPorts, 'for an update', nowMs)
      }
      const by = this.#needed.get(service.id)?.by
      return by === undefined ? state : wakeUp(state, Sleep, `for ${by.name}`, nowMs)
    }

    if (!this.#due.has(service.id) || !isFresh || !figures.isComplete) return state
    if (isBeingDumped(round.view.catalog, service)) return state

    // Remember the ports and the nodes of its tasks, for the wake.
    const tasks = runnableTasksOf(round, service).sort((left, right) => left.slot - right.slot)
    const Ports = tasks
      .map((task) => taskRecordOf(round.view.observed, task)?.listeningPorts)
      .find(Boolean)
    const Nodes = tasks.flatMap(({ node }) => node ?? [])

    const idleMs = round.monotonicMs - (this.#timers.get(service.id)?.sinceMs ?? round.monotonicMs)
    const times = { At: formatRfc3339(nowMs), IdleSince: formatRfc3339(Math.ceil(nowMs - idleMs)) }
    const asleep = {
      ...state,
      ...(scale && { Replicas: scale.min }),
      Sleep: { IsAsleep: true, ...times, Nodes, ...(Ports && { Ports }) },
    }
    const text = `${replicasOf(state, service)} → 0: no traffic for ${formatGoDuration(sleep.idleMs)}`
    return withDecision(asleep, 'sleep', text, nowMs)
  }
}

/**
 * Returns those of the due services that nothing needs which falls asleep too. An application may write
 * to its database while it stops.
 */
function firstToStop(
  catalog: CatalogReader,
  services: readonly ServiceView[],
  due: Set<string>,
): Set<string> {
  if (due.size === 0) return due
  const isStopping = (service: ServiceView): boolean =>
    isAsleep(trafficStateOf(catalog, service.id), service) &&
    tasksOfService(catalog, service.id).some(({ hasEnded, body }) => !hasEnded && !body.IsLost)

  const [first = []] = stopGroups(
    services.filter((it) => due.has(it.id) || isStopping(it)),
    ({ body }) => body.Spec,
    (service) => {
      const needed = [...neededBy(catalog, [service]).values()].map((it) => it.service)
      // Services that need each other fall asleep together.
      return needed
        .filter((it) => !neededBy(catalog, [it]).has(service.id))
        .map(({ body }) => body.Spec)
    },
  )
  return due.intersection(new Set(first.map(({ id }) => id)))
}

/** Whether a paused update has left tasks of the old version. A task that was removed would not return. */
export const isPausedWithOldTasks = (service: ServiceView, tasks: readonly TaskView[]): boolean =>
  service.updateStatus?.State.endsWith('paused') === true && hasOldTasks(service, tasks)

const sharersOf = memoize(
  ({ upstreams }: CompiledEdge) =>
    new Set(
      upstreams.flatMap(({ members }) =>
        members.length > 1 ? members.map(({ serviceId }) => serviceId) : [],
      ),
    ),
)

/**
 * Whether a service shares an upstream of the edge with another service. The ingress counts and
 * wakes only one of them.
 */
export function sharesUpstream(catalog: CatalogReader, { id }: ServiceView): boolean {
  const edge = compiledEdgeOf(catalog)
  return edge !== null && sharersOf(edge).has(id)
}

/**
 * Whether a backup is dumping the service. A dump delays the sleep, but is not traffic, or frequent
 * backups would prevent any sleep.
 */
const isBeingDumped = (catalog: CatalogReader, { id }: ServiceView): boolean =>
  repositoriesOf(catalog).some(({ Run }) => Run?.Dump?.ServiceID === id)

const runnableTasksOf = ({ view }: ControlRound, { id }: ServiceView): TaskView[] =>
  tasksOfService(view.catalog, id).filter(({ isRunnable }) => isRunnable)

/** Returns how long this round's figures allow a service to have been idle. Unknown load is traffic. */
function idleMsOf(round: ControlRound, service: ServiceView): number {
  const { isComplete, nodes, tasks: taskLoads, virtualIpIdleMs } = round.figures
  const loads = nodes.flatMap((node) => node.loads.get(service.id) ?? [])
  const tasks = runnableTasksOf(round, service)
  const isInUse =
    loads.some((load) => load.requests + load.inFlight + load.opened + load.open > 0) ||
    // A task that starts may be restoring its data, and one that fails needs an operator.
    tasks.some(({ id, state }) => state !== 'running' || hasDirectClients(taskLoads.get(id))) ||
    isPausedWithOldTasks(service, tasks) ||
    sharesUpstream(round.view.catalog, service)
  if (!isComplete || isInUse || tasks.length === 0 || isUpdating(service)) return 0
  return virtualIpIdleMs.get(service.id) ?? Infinity
}
