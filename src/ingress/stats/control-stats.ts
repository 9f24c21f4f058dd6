// The counters of the upstreams whose traffic the orchestrator acts on. Other upstreams have none.
import {
  latencyBucketOf,
  latencyBuckets,
  versionSeriesId,
  type VersionCount,
} from '#model/traffic/figures.ts'
import type { IngressCounts } from '#wire/ingress-counts.ts'
import type { UpstreamControl } from '#wire/tables/route-table.ts'

/** The attempts that one version of a service got. See `VersionCount` for the fields. */
class VersionStats {
  #requests = 0
  #errors = 0
  readonly #latencies = new Float64Array(latencyBuckets)

  /** @param latencyMs - Null for a connection. */
  record(isError: boolean, latencyMs: number | null): void {
    this.#requests += 1
    if (isError) this.#errors += 1
    if (isError || latencyMs === null) return
    const bucket = latencyBucketOf(latencyMs)
    this.#latencies[bucket] = (this.#latencies[bucket] ?? 0) + 1
  }

  snapshot(id: string): VersionCount {
    return { id, requests: this.#requests, errors: this.#errors, latencies: [...this.#latencies] }
  }
}

/** The counters of one canary. */
export type SplitStats = Readonly<Record<'stable' | 'canary', VersionStats>>

/** One worker's counters, for the controls of its current route table. */
export class ControlStats {
  readonly #splits = new Map<string, SplitStats>()

  /** @param id - That of a `TrafficSplit`. */
  ofSplit(id: string): SplitStats {
    return this.#splits.getOrInsertComputed(id, createSplitStats)
  }

  /** Drops the counters of all other controls. */
  keepOnly(controls: readonly UpstreamControl[]): void {
    const ids = new Set(controls.map(({ split }) => split?.id))
    for (const id of this.#splits.keys()) if (!ids.has(id)) this.#splits.delete(id)
  }

  counts(): Pick<IngressCounts, 'versions'> {
    const versions = [...this.#splits].flatMap(([id, { stable, canary }]) => [
      stable.snapshot(versionSeriesId(id, 'stable')),
      canary.snapshot(versionSeriesId(id, 'canary')),
    ])
    return { ...(versions.length > 0 && { versions }) }
  }
}

const createSplitStats = (): SplitStats => ({
  stable: new VersionStats(),
  canary: new VersionStats(),
})
