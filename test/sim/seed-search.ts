/**
 * The parts that all seeded simulations share: violations, fault counts and the loop over seeds.
 */

/** A violated invariant, and the simulated time at which it was detected. */
export interface Violation {
  readonly rule: string
  readonly detail: string
  readonly atMs: number
}

/** Records that the named invariant was violated. */
export type ReportViolation = (rule: string, detail: string) => void

/** Counts events, such as injected faults, by kind. */
export class EventCounts {
  readonly #counts = new Map<string, number>()

  count(kind: string): void {
    this.#counts.set(kind, (this.#counts.get(kind) ?? 0) + 1)
  }

  add(other: EventCounts): void {
    for (const [kind, count] of other.entries()) {
      this.#counts.set(kind, (this.#counts.get(kind) ?? 0) + count)
    }
  }

  get total(): number {
    return this.entries().reduce((sum, [, count]) => sum + count, 0)
  }

  /** Returns the counts in descending order. */
  entries(): [string, number][] {
    return [...this.#counts].sort((one, other) => other[1] - one[1])
  }
}

/** The result of simulating one seed. */
export interface SeedResult {
  readonly seed: number
  readonly simulatedMs: number
  readonly elections: number
  readonly faults: EventCounts
  /** A hash of all events. It is equal for two runs of a seed. */
  readonly trace: string
  /** The first violations. Empty if the seed passed. */
  readonly violations: readonly Violation[]
}

/** When a search stops: after `seeds` seeds, `cpuSeconds` or `failuresWanted` failed seeds. */
export interface SeedSearchOptions<Outcome> {
  readonly firstSeed: number
  /** Defaults to no limit. */
  readonly seeds?: number
  /** A seed that starts within this time runs to its end. */
  readonly cpuSeconds: number
  readonly failuresWanted: number
  readonly onSeed?: (outcome: Outcome) => void
}

/** Simulates consecutive seeds and accumulates their results. */
export abstract class SeedSearch<Outcome extends SeedResult> {
  readonly #options: SeedSearchOptions<Outcome>
  readonly #startedAt = process.cpuUsage()
  readonly faults = new EventCounts()
  readonly failed: Outcome[] = []
  /** The CPU time at which each failure was found. */
  readonly failedAtCpuSeconds: number[] = []
  seeds = 0
  elections = 0
  simulatedMs = 0

  constructor(options: SeedSearchOptions<Outcome>) {
    this.#options = options
  }

  protected abstract simulate(seed: number): Promise<Outcome>

  /** Accumulates the counters that are specific to the simulation. */
  protected abstract count(outcome: Outcome): void

  /** Returns the simulation's own summary lines. The fault counts follow the last one. */
  protected abstract summaryLines(): readonly string[]

  get cpuSeconds(): number {
    const { user, system } = process.cpuUsage(this.#startedAt)
    return (user + system) / 1e6
  }

  async run(): Promise<void> {
    const { firstSeed, seeds = Infinity, cpuSeconds, failuresWanted, onSeed } = this.#options
    while (this.seeds < seeds && this.failed.length < failuresWanted) {
      const outcome = await this.simulate(firstSeed + this.seeds)
      this.#add(outcome)
      onSeed?.(outcome)
      if (this.cpuSeconds >= cpuSeconds) return
    }
  }

  describe(): string {
    const hours = this.simulatedMs / 3_600_000
    const perMinute = (hours * 60) / this.cpuSeconds
    const first = this.#options.firstSeed
    const failed = this.failed.map(({ seed }) => seed).join(', ')
    return [
      `seeds ${first} to ${first + this.seeds - 1} in ${this.cpuSeconds.toFixed(1)} CPU seconds`,
      `${hours.toFixed(2)} hours simulated: ${perMinute.toFixed(2)} per CPU minute`,
      ...this.summaryLines(),
      ...this.faults.entries().map(([kind, count]) => `  ${kind}: ${count}`),
      failed === '' ? 'no violation' : `violations in seeds ${failed}`,
    ].join('\n')
  }

  #add(outcome: Outcome): void {
    this.seeds++
    this.elections += outcome.elections
    this.simulatedMs += outcome.simulatedMs
    this.faults.add(outcome.faults)
    this.count(outcome)
    if (outcome.violations.length === 0) return
    this.failed.push(outcome)
    this.failedAtCpuSeconds.push(this.cpuSeconds)
  }
}
