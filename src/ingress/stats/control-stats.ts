// The counters of the upstreams whose traffic the orchestrator acts on. Other upstreams have none.
import { noLoad, type ServiceLoad } from '#model/traffic/figures.ts'
import type { IngressCounts } from '#wire/ingress-counts.ts'
import type { UpstreamControl } from '#wire/tables/route-table.ts'
import { SplitStats } from './canary-attempt.ts'

/** The load of one service. */
export class ServiceLoadStats {
  readonly #load: { -readonly [Field in keyof ServiceLoad]: ServiceLoad[Field] }

  constructor(serviceId: string) {
    this.#load = noLoad(serviceId)
  }

  /**
   * Counts the start of a request or a connection.
   *
   * @param isRequest - False for a TCP connection or a UDP flow.
   */
  begin(isRequest: boolean): void {
    this.#load[isRequest ? 'requests' : 'opened'] += 1
    this.#load[isRequest ? 'inFlight' : 'open'] += 1
  }

  end(isRequest: boolean, durationMs: number): void {
    this.#load[isRequest ? 'inFlight' : 'open'] -= 1
    if (!isRequest) return
    this.#load.finished += 1
    this.#load.busyMs += durationMs
  }

  snapshot(): ServiceLoad {
    return { ...this.#load }
  }
}

/** One worker's counters, for the controls of its current route table. */
export class ControlStats {
  readonly #splits = new Map<string, SplitStats>()
  readonly #loads = new Map<string, ServiceLoadStats>()

  ofService(id: string): ServiceLoadStats {
    return this.#loads.getOrInsertComputed(id, createLoad)
  }

  /**
   * Returns the counters of the `TrafficSplit` with this id, and creates them on first use.
   *
   * @param id - That of a `TrafficSplit`.
   */
  ofSplit(id: string): SplitStats {
    return this.#splits.getOrInsertComputed(id, createSplitStats)
  }

  /** Drops the counters of the splits and services that are not in `controls`. */
  keepOnly(controls: readonly UpstreamControl[]): void {
    const ids = new Set(controls.map(({ split }) => split?.id))
    for (const id of this.#splits.keys()) if (!ids.has(id)) this.#splits.delete(id)
    const services = new Set(controls.map(({ serviceId }) => serviceId))
    for (const id of this.#loads.keys()) if (!services.has(id)) this.#loads.delete(id)
  }

  counts(): Pick<IngressCounts, 'versions' | 'loads'> {
    const versions = [...this.#splits].flatMap(([id, stats]) => stats.counts(id))
    const loads = [...this.#loads.values()].map((load) => load.snapshot())
    return { ...(versions.length > 0 && { versions }), ...(loads.length > 0 && { loads }) }
  }
}

const createLoad = (id: string): ServiceLoadStats => new ServiceLoadStats(id)

const createSplitStats = (): SplitStats => new SplitStats()
