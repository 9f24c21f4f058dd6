// Chooses the number of replicas from the load of a service.
import { scaleMetrics, type ScaleMetric } from '#model/labels/traffic-labels.ts'
import { maxFigure } from '#model/stats/sum-counts.ts'
import type { ServiceLoad } from '#model/traffic/figures.ts'

/** One round of figures about a service. */
export interface ScaleRound {
  /** The time since the last round. */
  readonly elapsedMs: number
  /** By node id: the increase of the counters in that time, and the current gauges. */
  readonly loads: ReadonlyMap<string, ServiceLoad>
  readonly overlayConnections: number
  /** The CPU that all tasks use, in cores. Null if it is unknown, or says nothing now. */
  readonly cpus: number | null
  readonly replicas: number
  readonly min: number
  readonly max: number
  /** The load that one task should have. That of `cpu` is in cores. */
  readonly targets: Readonly<Partial<Record<ScaleMetric, number>>>
  /**
   * Whether the count may fall. False while figures are missing, or the service is being updated.
   */
  readonly mayShrink: boolean
  /** Whether the count may rise. False while a task finds no node. */
  readonly mayGrow: boolean
}

/** A new number of replicas. `reason` has the figures, as in `412 requests/s, goal 90 each`. */
export interface ScaleResult {
  readonly replicas: number
  readonly reason: string
}

const stableWindowMs = 30_000
const burstWindowMs = 6000
/** The load of the burst window counts only if it needs this many times the current replicas. */
const burstFactor = 1.5
/** A need up to this share above the current count adds no task. */
const tolerance = 0.1
/**
 * How long a scale-down is held back. The count falls only to the highest result within this time.
 */
const holdMs = 300_000

const units: Readonly<Record<ScaleMetric, string>> = {
  requests: 'requests/s',
  concurrency: 'requests in flight',
  connections: 'connections',
  cpu: 'cores',
}

interface Sample {
  readonly atMs: number
  readonly durationMs: number
  readonly loads: Readonly<Record<ScaleMetric, number | null>>
  /** The load by node id, from `ScaleRound.loads`. Empty without a target for the concurrency. */
  readonly byNode: ReadonlyMap<string, ServiceLoad>
}

/**
 * Scales one service: up at once, and down after five minutes. It combines the two windows of Knative
 * with the tolerance and the hold of Kubernetes.
 */
export class Autoscaler {
  #nowMs = 0
  /** The number of replicas in the last round. */
  #replicas = 0
  /** The samples of the last `holdMs`, oldest first. */
  #samples: readonly Sample[] = []
  #results: readonly (ScaleResult & { readonly atMs: number })[] = []

  /**
   * Takes the next round of figures, and returns the new number of replicas, or null to keep the
   * current number.
   */
  scale(round: ScaleRound): ScaleResult | null {
    const { replicas, min, max, mayGrow, mayShrink } = round
    const atMs = (this.#nowMs += round.elapsedMs)
    const isHeld = (one: { readonly atMs: number }): boolean => one.atMs > atMs - holdMs
    // A new leader knows nothing of the last five minutes, and a scale-up of its predecessor can be
    // committed after its first round.
    const hasRisen = replicas > this.#replicas
    this.#replicas = replicas
    if (round.elapsedMs > 0) this.#samples = [...this.#samples.filter(isHeld), this.#sample(round)]
    const need = this.#highestNeed(round)
    const floor = hasRisen || !mayShrink ? replicas : min
    const current = { ...need, replicas: Math.min(max, Math.max(floor, need.replicas)), atMs }
    this.#results = [...this.#results.filter(isHeld), current]
    if (current.replicas > replicas) return mayGrow ? current : null
    const peak = this.#results.reduce((best, one) => (one.replicas >= best.replicas ? one : best))
    if (peak.replicas >= replicas) return null
    return { replicas: Math.max(min, peak.replicas), reason: peak.reason }
  }

  #sample({ elapsedMs, loads, overlayConnections, cpus, targets }: ScaleRound): Sample {
    const byNode = targets.concurrency === undefined ? new Map<string, ServiceLoad>() : loads
    let requests = 0
    let inFlight = 0
    let open = overlayConnections
    let maxInFlight = 0
    for (const [node, load] of loads) {
      const rate = (1000 * load.requests) / elapsedMs
      requests += rate
      inFlight += load.inFlight
      open += load.open
      if (byNode.has(node)) maxInFlight += this.#maxInFlight(node, rate) ?? load.inFlight
    }
    const concurrency = Math.min(inFlight, maxInFlight)
    return {
      atMs: this.#nowMs,
      durationMs: elapsedMs,
      loads: { requests, concurrency, connections: open + inFlight, cpu: cpus },
      byNode,
    }
  }

  /**
   * Returns twice the requests in flight that a node's rate and usual request time explain, or null if
   * it has finished no request. More are a queue, and more tasks do not help against a stalled
   * database. With one time for all nodes, a node that reports short requests would lower the limit of the others.
   */
  #maxInFlight(node: string, rate: number): number | null {
    const times = this.#samples
      .flatMap(({ byNode }) => byNode.get(node) ?? [])
      .flatMap(({ busyMs, finished }) =>
        finished > 0 ? Math.min(maxFigure, busyMs / finished) : [],
      )
      .sort((a, b) => a - b)
    const usualMs = times[times.length >> 1]
    if (usualMs === undefined) return null
    // Long requests arrive in few rounds, so the limit also follows the mean rate.
    const meanRate = this.#mean(
      stableWindowMs,
      ({ byNode, durationMs }) => (1000 * (byNode.get(node)?.requests ?? 0)) / durationMs,
    )
    return (2 * Math.max(rate, meanRate) * usualMs) / 1000
  }

  #highestNeed({ targets, replicas }: ScaleRound): ScaleResult {
    const needs = scaleMetrics.flatMap((metric): ScaleResult | [] => {
      const target = targets[metric]
      if (target === undefined) return []
      const stable = this.#mean(stableWindowMs, ({ loads }) => loads[metric])
      const burst = this.#mean(burstWindowMs, ({ loads }) => loads[metric])
      const load = burst > burstFactor * replicas * target ? Math.max(stable, burst) : stable
      const reason = `${toThreeDigits(load)} ${units[metric]}, goal ${toThreeDigits(target)} each`
      if (this.#samples.at(-1)?.loads[metric] === null) return { replicas, reason }
      const need = load / target
      const isTolerated = need <= (1 + tolerance) * replicas
      return { replicas: Math.min(Math.ceil(need), isTolerated ? replicas : Infinity), reason }
    })
    return needs.reduce((best, one) => (one.replicas > best.replicas ? one : best))
  }

  /**
   * Returns the time-weighted mean of a value over the last `windowMs`. Time without a sample
   * counts as idle, so a few samples add no task.
   */
  #mean(windowMs: number, valueOf: (sample: Sample) => number | null): number {
    let sum = 0
    for (const sample of this.#samples) {
      const { atMs, durationMs } = sample
      const overlapMs = Math.min(durationMs, atMs - (this.#nowMs - windowMs))
      if (overlapMs > 0) sum += (valueOf(sample) ?? 0) * overlapMs
    }
    return sum / windowMs
  }
}

const toThreeDigits = (value: number): number =>
  value >= 100 ? Math.round(value) : Number(value.toPrecision(3))
