import type { NodeId } from '#mesh/base/ids.ts'
import type { CatalogReader, Change, StoredObject } from '#mesh/catalog/types.ts'
import { deleteChange, memoize } from '#model/catalog-object.ts'
import { clusterOf } from '#model/cluster/cluster.ts'
import { parseRfc3339 } from '#model/formats/rfc3339.ts'
import { hasTrafficLabel } from '#model/labels/traffic-labels.ts'
import { taskRecordOf } from '#model/observed.ts'
import type { ApiTrafficStatus } from '#model/responses/traffic.ts'
import {
  serviceById,
  servicesOf,
  serviceView,
  servingOf,
  type ServiceView,
} from '#model/service.ts'
import { runningAtMs, tasksOfService, type TaskView } from '#model/task.ts'
import { endStep, failCanary, holdCanary, stepOf } from '#model/traffic/canary.ts'
import {
  canaryIdOf,
  emptyVersionCount,
  toVersionFigures,
  versionSeriesId,
  type ServiceLoad,
  type TrafficReport,
  type VersionCount,
} from '#model/traffic/figures.ts'
import {
  canaryOnTrial,
  replicasOf,
  storeTrafficState,
  trafficKind,
  trafficStateOf,
  withDecision,
  withdrawnTaskOf,
  type CanaryState,
  type TrafficState,
} from '#model/traffic/state.ts'
import { isUpdating } from '../orchestrator/update-progress.ts'
import { Autoscaler } from './autoscaler.ts'
import { CanaryJudge } from './canary-judge.ts'
import { sumPairs, type VersionPair } from './canary-outcomes.ts'
import { ClusterFigures, type ControlRound, type FigureRound } from './cluster-figures.ts'
import { Rebalancer } from './rebalancer.ts'
import { isPausedWithOldTasks, Sleeper } from './sleeper.ts'

/** The time between two rounds. */
export const controlPeriodMs = 2000

/**
 * How long after its start a task's CPU use is ignored. While it starts, a task uses more CPU than
 * its load explains.
 */
const cpuWarmUpMs = 30_000

/** Everything that a round depends on. */
export interface ControlInput extends Omit<ControlRound, 'figures' | 'elapsedMs'> {
  /** The traffic reports of the nodes that responded. Null if `figuresNeeded` was `none`. */
  readonly reports: ReadonlyMap<NodeId, TrafficReport> | null
}

/**
 * Decides about canaries, sleep, autoscaling and rebalancing during one Raft term. It reads no
 * clock and does no I/O.
 */
export class TrafficController {
  #clusterFigures = new ClusterFigures()
  #last: { readonly figures: FigureRound; readonly monotonicMs: number } | null = null
  readonly #sleeper = new Sleeper()
  #rebalancer = new Rebalancer()
  /** The judge of each running canary, by service id. */
  readonly #judges = new Map<string, { readonly version: number; readonly judge: CanaryJudge }>()
  readonly #autoscalers = new Map<string, Autoscaler>()

  /** Returns what the next round must ask of the nodes. */
  figuresNeeded(catalog: CatalogReader): 'none' | 'recent' | 'fresh' {
    if (!controlledServices(catalog).some((service) => isMeasured(catalog, service))) return 'none'
    return this.#sleeper.needsFreshFigures ? 'fresh' : 'recent'
  }

  /**
   * Runs one round, and returns the changes to the services' traffic states. They are independent
   * of each other, and need not be committed.
   */
  decide({ reports, ...input }: ControlInput): Change[] {
    const { view, monotonicMs } = input
    const { catalog } = view
    const services = controlledServices(catalog)
    const removals = this.#forgetRemoved(catalog)
    if (reports === null) {
      this.#clusterFigures = new ClusterFigures()
      this.#last = null
    }
    if (services.length === 0) {
      this.#rebalancer = new Rebalancer()
      return removals
    }

    const figures = this.#clusterFigures.read(view, reports ?? new Map())
    const elapsedMs = monotonicMs - (this.#last?.monotonicMs ?? monotonicMs)
    const round = { ...input, figures, elapsedMs }
    if (reports !== null) this.#last = { figures, monotonicMs }
    this.#sleeper.observe(round, services.map(servingOf))
    this.#rebalancer.observe(round, services)

    const changes = services.flatMap((service) => {
      const before = trafficStateOf(catalog, service.id)
      let state = this.#judgeCanary(round, service, before)
      state = this.#sleeper.decide(round, servingOf(service), state)
      state = this.#scale(round, service, state)
      state = this.#rebalancer.decide(round, service, state)
      return state === before ? [] : storeTrafficState(catalog, service.id, state)
    })
    return [...changes, ...removals]
  }

  /** Returns what the last round knows about a service. */
  figuresOf(
    catalog: CatalogReader,
    service: ServiceView,
  ): Pick<ApiTrafficStatus, 'Versions' | 'Missing'> {
    if (this.#last === null || !isMeasured(catalog, service)) return { Missing: [] }
    const { missing: Missing, nodes } = this.#last.figures
    const canary = canaryOnTrial(trafficStateOf(catalog, service.id), service)
    if (canary === null) return { Missing }
    const totals = sumPairs(
      nodes.map(({ versionTotals }) => pairOf(versionTotals, service, canary)),
    )
    const Stable = toVersionFigures(totals.stable)
    const Canary = toVersionFigures(totals.canary)
    return { Versions: { Stable, Canary }, Missing }
  }

  /** Returns the deletions of the states whose service is gone. */
  #forgetRemoved(catalog: CatalogReader): Change[] {
    const isGone = (id: string): boolean => catalog.get('service', id) === undefined
    for (const byService of [this.#judges, this.#autoscalers]) {
      for (const id of byService.keys()) if (isGone(id)) byService.delete(id)
    }
    return catalog
      .list(trafficKind)
      .filter(({ id }) => isGone(id))
      .map(({ kind, id }) => deleteChange(kind, id, null))
  }

  #judgeCanary(round: ControlRound, service: ServiceView, state: TrafficState): TrafficState {
    const { figures, elapsedMs, nowMs } = round
    const canary = canaryOnTrial(state, service)
    const settings = service.mesh.traffic.canary
    if (canary === null || this.#judges.get(service.id)?.version !== canary.Version) {
      this.#judges.delete(service.id)
    }
    if (canary === null || settings === null || canary.Failure !== undefined) return state

    const { judge } = this.#judges.getOrInsertComputed(service.id, () => ({
      version: canary.Version,
      judge: new CanaryJudge(),
    }))
    const step = stepOf(canary, service)
    const startedAtMs = parseRfc3339(canary.StartedAt ?? '')
    const result = judge.judge({
      elapsedMs,
      nodes: figures.nodes.map(({ id, name, versions, versionTotals }) => ({
        id,
        name,
        counts: pairOf(versions, service, canary),
        totals: pairOf(versionTotals, service, canary),
      })),
      isComplete: figures.isComplete,
      lacksListener: lacksListener(round, service, canary),
      isLastStep: canary.Step === settings.steps.length - 1,
      isHeld: canary.Hold !== undefined,
      checks: settings.checks,
      percent: canary.Percent,
      step:
        step && startedAtMs ? { ...step, index: canary.Step, ageMs: nowMs - startedAtMs } : null,
      tasks: tasksOfService(round.view.catalog, service.id).flatMap((task) =>
        isRunning(task) && task.body.Canary === canary.Version ? task.id : [],
      ),
    })

    if (result === null) return state
    if (result.kind === 'hold') return holdCanary(state, canary, result.reason, nowMs)
    return result.kind === 'fail'
      ? failCanary(state, canary, result.reason, nowMs)
      : endStep(state, canary, service, { reason: result.reason, nowMs })
  }

  #scale(round: ControlRound, service: ServiceView, state: TrafficState): TrafficState {
    const { figures, elapsedMs, nowMs } = round
    const { id, mesh, body, template } = servingOf(service)
    const { scale } = mesh.traffic
    const replicas = replicasOf(state, service)
    if (scale === null || replicas === 0) {
      this.#autoscalers.delete(id)
      const isOff = scale === null || body.Spec.Mode?.Replicated?.Replicas === 0
      return isOff && state.Replicas !== undefined ? { ...state, Replicas: undefined } : state
    }

    const tasks = tasksOfService(round.view.catalog, id).filter(({ isRunnable }) => isRunnable)
    const running = tasks.filter(isRunning)
    const connections = running.map(
      (task) => figures.tasks.get(task.id)?.overlayConnections ?? null,
    )
    const { cpu } = scale.targets
    const cores = scale.isCpuRelative ? template.limits.nanoCpus / 1e9 || 1 : 1
    const knowsConnections = scale.targets.connections === undefined || !connections.includes(null)
    const loads = new Map<string, ServiceLoad>()
    for (const node of figures.nodes) {
      const load = node.loads.get(id)
      if (load !== undefined) loads.set(node.id, load)
    }

    const isInUpdate = isUpdating(service) || isPausedWithOldTasks(service, tasks)
    const autoscaler = this.#autoscalers.getOrInsertComputed(id, () => new Autoscaler())
    const result = autoscaler.scale({
      ...scale,
      elapsedMs,
      loads,
      overlayConnections: connections.reduce<number>((sum, open) => sum + (open ?? 0), 0),
      cpus: isUpdating(service) ? null : cpusOf(round, running),
      replicas,
      targets: { ...scale.targets, ...(cpu !== undefined && { cpu: cpu * cores }) },
      mayShrink: figures.isComplete && knowsConnections && !isInUpdate,
      mayGrow: tasks.every(({ node }) => node !== null),
    })
    if (result === null) return state

    const kind = result.replicas > replicas ? 'scale-up' : 'scale-down'
    const text = `${replicas} → ${result.replicas}: ${result.reason}`
    return withDecision({ ...state, Replicas: result.replicas }, kind, text, nowMs)
  }
}

/** The services with a traffic label. Cached, so that the cost of a round does not grow with the others. */
const labelledServices = memoize((objects: readonly StoredObject[]) =>
  objects
    .map(serviceView)
    .filter(({ body, mesh }) => body.OneOff === undefined && hasTrafficLabel(mesh.traffic)),
)

/** Returns the services that have a label or a state, or all if the cluster rebalances. */
function controlledServices(catalog: CatalogReader): ServiceView[] {
  if (clusterOf(catalog)?.rebalances === true) return servicesOf(catalog)
  const withState = catalog.list(trafficKind).flatMap(({ id }) => serviceById(catalog, id) ?? [])
  return [...new Set([...labelledServices(catalog.list('service')), ...withState])]
}

function isMeasured(catalog: CatalogReader, service: ServiceView): boolean {
  const state = trafficStateOf(catalog, service.id)
  const { sleep, scale } = service.mesh.traffic
  if ((sleep ?? scale) !== null && replicasOf(state, service) > 0) return true
  return canaryOnTrial(state, service) !== null || withdrawnTaskOf(state) !== undefined
}

const isRunning = ({ isRunnable, state }: TaskView): boolean => isRunnable && state === 'running'

/**
 * Whether the stable version listens on a port, and no task of the canary does. This is all that is
 * known about a version which gets traffic only through a virtual IP.
 */
function lacksListener({ view }: ControlRound, { id }: ServiceView, canary: CanaryState): boolean {
  const running = tasksOfService(view.catalog, id).filter(isRunning)
  const portsOf = (isCanary: boolean) =>
    running
      .filter(({ body }) => (body.Canary === canary.Version) === isCanary)
      .map((task) => taskRecordOf(view.observed, task)?.listeningPorts)
  return portsOf(false).some(Boolean) && portsOf(true).every((ports) => ports === '')
}

/**
 * Returns the cores that the running tasks use together, or null if that is unknown. Tasks that are
 * still starting, or were not measured, count with the mean of the others.
 */
function cpusOf({ figures, nowMs }: ControlRound, running: readonly TaskView[]): number | null {
  const known = running
    .filter((task) => nowMs - (runningAtMs(task) ?? nowMs) >= cpuWarmUpMs)
    .flatMap(({ id }) => figures.tasks.get(id)?.cpus ?? [])
  if (known.length === 0) return null
  return (known.reduce((sum, cpus) => sum + cpus, 0) / known.length) * running.length
}

function pairOf(
  counts: ReadonlyMap<string, VersionCount>,
  { id }: ServiceView,
  { Version }: CanaryState,
): VersionPair {
  const countOf = (version: keyof VersionPair): VersionCount => {
    const series = versionSeriesId(canaryIdOf(id, Version), version)
    return counts.get(series) ?? emptyVersionCount(series)
  }
  return { stable: countOf('stable'), canary: countOf('canary') }
}
