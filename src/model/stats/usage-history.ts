// A day of the five-minute peaks of CPU and memory on one node.
import { rounded } from './load.ts'
import { largestUsers } from './overload.ts'
import type { NamedUsage, UsagePeaks, UsageSeries, UsageStats } from './stats-api.ts'

/** The length of one step of the history. */
export const usageStepMs = 300_000
/** The steps of the history: a day. */
export const usageSteps = 288
/** Most services and containers with a history. Each takes 2.3 kB. */
export const maxUsageHistories = 1024

const figureOffsets = { Cpus: 0, MemoryBytes: usageSteps }

/** Adds up the use of several tasks or containers. Returns null if there is none. */
export function sumUsage(usages: readonly UsageStats[]): UsageStats | null {
  if (usages.length === 0) return null
  const cpus = usages.flatMap(({ Cpus }) => Cpus ?? [])
  return {
    Cpus: cpus.length === 0 ? null : rounded(cpus.reduce((sum, each) => sum + each)),
    MemoryBytes: usages.reduce((sum, { MemoryBytes }) => sum + MemoryBytes, 0),
  }
}

/** The peaks of one subject, in a ring of steps for each figure. -1 stands for a step without a sample. */
class PeakRing {
  readonly #peaks = new Float32Array(2 * usageSteps).fill(-1)
  lastStep = -1

  add(step: number, usage: UsageStats): void {
    for (const figure of ['Cpus', 'MemoryBytes'] as const) {
      const at = (each: number): number => figureOffsets[figure] + (each % usageSteps)
      const firstNew = Math.max(this.lastStep + 1, step - usageSteps + 1)
      for (let each = firstNew; each <= step; each++) this.#peaks[at(each)] = -1
      this.#peaks[at(step)] = Math.max(this.#peaks[at(step)] ?? -1, usage[figure] ?? -1)
    }
    this.lastStep = step
  }

  /** Returns the peaks of the day that ends with `endStep`, oldest first. */
  series(figure: keyof UsageStats, endStep: number): (number | null)[] {
    return Array.from({ length: usageSteps }, (_, index) => {
      const peak = this.#peakAt(figure, endStep - usageSteps + 1 + index)
      return peak < 0 ? null : rounded(peak)
    })
  }

  /** Returns the highest of those peaks. */
  highest(figure: keyof UsageStats, endStep: number): number {
    let highest = 0
    for (let step = endStep - usageSteps + 1; step <= endStep; step++) {
      highest = Math.max(highest, this.#peakAt(figure, step))
    }
    return highest
  }

  #peakAt(figure: keyof UsageStats, step: number): number {
    if (step < 0 || step > this.lastStep) return -1
    return this.#peaks[figureOffsets[figure] + (step % usageSteps)] ?? -1
  }
}

type UsageSubject = Pick<NamedUsage, 'Kind' | 'Name'>

const keyOf = ({ Kind, Name }: UsageSubject): string => `${Kind}/${Name}`

/** Keeps the peaks of the machine, and of each service and container on it. Times are monotonic. */
export class UsageHistory {
  readonly #machine = new PeakRing()
  readonly #subjects = new Map<string, UsageSubject & { readonly ring: PeakRing }>()
  readonly #offsetMs: number
  #firstAtMs: number | null = null

  /** @param offsetMs - The wall clock minus the monotonic one. With it, the steps of all nodes begin together. */
  constructor(offsetMs = 0) {
    this.#offsetMs = offsetMs
  }

  /** Adds one sample. If the history is full, it forgets the subjects that ended first. */
  add(atMs: number, machine: UsageStats | null, usages: readonly NamedUsage[]): void {
    const step = this.#stepAt(atMs)
    this.#firstAtMs ??= atMs
    if (machine !== null) this.#machine.add(step, machine)

    const added: NamedUsage[] = []
    for (const usage of usages) {
      const known = this.#subjects.get(keyOf(usage))
      if (known === undefined) added.push(usage)
      else known.ring.add(step, usage.Usage)
    }

    const ended = [...this.#subjects]
      .filter(([, { ring }]) => ring.lastStep < step)
      .sort(([, left], [, right]) => left.ring.lastStep - right.ring.lastStep)
    for (const [key, { ring }] of ended) {
      const isFull = this.#subjects.size + added.length > maxUsageHistories
      if (isFull || ring.lastStep <= step - usageSteps) this.#subjects.delete(key)
    }

    for (const { Kind, Name, Usage } of added.slice(0, maxUsageHistories - this.#subjects.size)) {
      const ring = new PeakRing()
      ring.add(step, Usage)
      this.#subjects.set(keyOf({ Kind, Name }), { Kind, Name, ring })
    }
  }

  /** Returns the machine's day, with the three users that had the highest peaks. */
  ofMachine(nowMs: number): UsagePeaks {
    const step = this.#stepAt(nowMs)
    const seriesOf = (figure: keyof UsageStats): UsageSeries => {
      const largest = largestUsers([...this.#subjects.values()], ({ ring }) =>
        ring.highest(figure, step),
      )
      return {
        Total: this.#machine.series(figure, step),
        Largest: largest.map(({ ring, ...user }) => ({
          ...user,
          Peaks: ring.series(figure, step),
        })),
      }
    }
    return this.#peaksOf(seriesOf, nowMs)
  }

  /** Returns the day of a service's tasks on this node. Its lists are empty if there was none. */
  ofService(Name: string, nowMs: number): UsagePeaks {
    const ring = this.#subjects.get(keyOf({ Kind: 'service', Name }))?.ring
    const seriesOf = (figure: keyof UsageStats): UsageSeries => ({
      Total: ring?.series(figure, this.#stepAt(nowMs)) ?? [],
      Largest: [],
    })
    return this.#peaksOf(seriesOf, nowMs)
  }

  #stepAt(atMs: number): number {
    return Math.floor((atMs + this.#offsetMs) / usageStepMs)
  }

  #peaksOf(seriesOf: (figure: keyof UsageStats) => UsageSeries, nowMs: number): UsagePeaks {
    const RecordedSeconds = Math.round((nowMs - (this.#firstAtMs ?? nowMs)) / 1000)
    return { Cpus: seriesOf('Cpus'), MemoryBytes: seriesOf('MemoryBytes'), RecordedSeconds }
  }
}
