import type { NodeId } from '#mesh/base/ids.ts'
import type { CatalogReader, Change } from '#mesh/catalog/types.ts'
import { parseRfc3339 } from '#model/formats/rfc3339.ts'
import type { ClusterView } from '#model/observed.ts'
import type { ApiTrafficStatus } from '#model/responses/traffic.ts'
import { serviceById, type ServiceView } from '#model/service.ts'
import { tasksOfService } from '#model/task.ts'
import {
  canaryOnTrial,
  storeTrafficState,
  trafficKind,
  trafficStateOf,
  type CanaryState,
  type TrafficState,
} from '#model/traffic/state.ts'
import { endStep, failCanary, stepOf } from '#model/traffic/canary.ts'
import {
  canaryIdOf,
  emptyVersionCount,
  toVersionFigures,
  versionSeriesId,
  type TrafficReport,
  type VersionCount,
} from '#model/traffic/figures.ts'
import { CanaryJudge, type VersionPair } from './canary-judge.ts'
import { ClusterFigures, type FigureRound } from './cluster-figures.ts'

/** The time between two rounds. */
export const controlPeriodMs = 2000

/** Everything that a round depends on. */
export interface ControlInput {
  readonly view: ClusterView
  /** Of the nodes that responded. */
  readonly reports: ReadonlyMap<NodeId, TrafficReport>
  /** The leader's wall clock. */
  readonly nowMs: number
  readonly monotonicMs: number
}

interface Round extends ControlInput {
  readonly figures: FigureRound
  readonly elapsedMs: number
}

/** Returns the services whose figures a round needs. Without any, the nodes are not queried. */
export const measuredServices = (catalog: CatalogReader): ServiceView[] =>
  catalog.list(trafficKind).flatMap(({ id }) => {
    const service = serviceById(catalog, id)
    return service && canaryOnTrial(trafficStateOf(catalog, id), service) ? service : []
  })

/** Makes the decisions of one Raft term. It reads no clock and does no I/O. */
export class TrafficController {
  #clusterFigures = new ClusterFigures()
  #figures: FigureRound | null = null
  #lastRoundMs: number | null = null
  /** By canary id. */
  #judges = new Map<string, CanaryJudge>()

  /** Returns changes that are independent of each other. They need not be committed. */
  decide(input: ControlInput): Change[] {
    const { view, monotonicMs } = input
    const { catalog } = view
    const services = measuredServices(catalog)
    const removals = catalog
      .list(trafficKind)
      .filter(({ id }) => catalog.get('service', id) === undefined)
      .map(({ kind, id }): Change => ({ kind: 'delete', ref: { kind, id }, ifVersion: null }))
    if (services.length === 0) {
      this.#forget()
      return removals
    }
    const figures = this.#clusterFigures.read(view, input.reports)
    const round = { ...input, figures, elapsedMs: monotonicMs - (this.#lastRoundMs ?? monotonicMs) }
    this.#figures = figures
    this.#lastRoundMs = monotonicMs
    const judges = this.#judges
    this.#judges = new Map()
    const changes = services.flatMap((service) => {
      const before = trafficStateOf(catalog, service.id)
      const after = this.#judgeCanary(round, service, before, judges)
      return after === before ? [] : storeTrafficState(catalog, service.id, after)
    })
    return [...changes, ...removals]
  }

  /** Returns what the last round knows about a service. */
  figuresOf(
    catalog: CatalogReader,
    service: ServiceView,
  ): Pick<ApiTrafficStatus, 'Versions' | 'Missing'> {
    const canary = canaryOnTrial(trafficStateOf(catalog, service.id), service)
    if (this.#figures === null || canary === null) return { Missing: [] }
    const totals = pairOf(this.#figures.versionTotals, service, canary)
    return {
      Versions: {
        Stable: toVersionFigures(totals.stable),
        Canary: toVersionFigures(totals.canary),
      },
      Missing: this.#figures.missing,
    }
  }

  #forget(): void {
    if (this.#figures === null) return
    this.#clusterFigures = new ClusterFigures()
    this.#figures = null
    this.#lastRoundMs = null
    this.#judges.clear()
  }

  #judgeCanary(
    { view, figures, elapsedMs, nowMs }: Round,
    service: ServiceView,
    state: TrafficState,
    judges: ReadonlyMap<string, CanaryJudge>,
  ): TrafficState {
    const canary = canaryOnTrial(state, service)
    const settings = service.mesh.traffic.canary
    if (canary === null || settings === null || canary.Failure !== undefined) return state
    const id = canaryIdOf(service.id, canary.Version)
    const judge = judges.get(id) ?? new CanaryJudge()
    this.#judges.set(id, judge)
    const [step, startedAtMs] = [stepOf(canary, service), parseRfc3339(canary.StartedAt ?? '')]
    const result = judge.judge({
      elapsedMs,
      counts: pairOf(figures.versions, service, canary),
      baseline: pairOf(figures.versionTotals, service, canary).stable,
      isComplete: figures.missing.length === 0,
      checks: settings.checks,
      percent: canary.Percent,
      step:
        step && startedAtMs ? { ...step, index: canary.Step, ageMs: nowMs - startedAtMs } : null,
      tasks: tasksOfService(view.catalog, service.id)
        .filter((task) => task.body.Canary === canary.Version)
        .flatMap((task) => (task.isRunnable && task.state === 'running' ? task.id : [])),
    })
    if (result === null) return state
    return result.kind === 'fail'
      ? failCanary(state, canary, result.reason, nowMs)
      : endStep(state, canary, service, { reason: result.reason, nowMs })
  }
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
