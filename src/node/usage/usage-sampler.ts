import { sleep, withTimeout } from '#mesh/base/clock.ts'
import type { DriverDeps } from '#mesh/base/log.ts'
import type { MeshNode } from '#mesh/node/mesh-node.ts'
import type { ClusterView, TaskRecord } from '#model/observed.ts'
import { rounded } from '#model/stats/load.ts'
import type { NodeStats, UsageStats } from '#model/stats/stats-api.ts'
import {
  parseEngineStats,
  readContainer,
  readMachine,
  readSessions,
  visitInBatches,
  type MachineCounters,
  type UsageCounters,
} from './usage-counters.ts'

/** The CPU and memory of this node's machine, and of its running tasks by id. */
export interface NodeUsage {
  readonly machine: {
    readonly Usage: UsageStats
    readonly Capacity: NonNullable<NodeStats['Capacity']>
  } | null
  readonly tasks: ReadonlyMap<string, UsageStats>
}

interface UsageSample {
  readonly atMs: number
  readonly machine: MachineCounters | null
  readonly tasks: ReadonlyMap<string, UsageCounters & { readonly atMs: number }>
}

/** A measurement is reused for this long, however many managers ask. */
const freshMs = 1500
/**
 * How old the last sample may be to serve as the start of a CPU mean. An older sample says little
 * about the present, so a new pair is taken.
 */
const maxSampleAgeMs = 30_000
const firstIntervalMs = 500
/**
 * Longest wait of a request for a measurement. A slower measurement serves the next request. A
 * manager waits 3 s for the whole report.
 */
const maxWaitMs = 2000
const maxEngineRequests = 16
/** After this time, a sample asks the engine about no further containers. */
const maxEngineMs = 10_000

const noUsage: NodeUsage = { machine: null, tasks: new Map() }

/** What a measurement needs of the daemon. */
export interface SamplerDeps extends DriverDeps {
  readonly node: Pick<MeshNode, 'self'>
  readonly view: () => ClusterView
}

/** Resolves with the engine's statistics of a container, or with null if it does not give them promptly. */
type EngineStats = (containerId: string) => Promise<unknown>

/** Measures CPU and memory when it is asked, and at no other time. */
export class UsageSampler {
  readonly #deps: SamplerDeps
  readonly #engine: EngineStats | null
  #last: UsageSample | null = null
  #usage = noUsage
  #measuring: Promise<void> | null = null

  /**
   * Creates a sampler, which measures nothing before the first `read`.
   *
   * @param engine - Null with the `process` runtime.
   */
  constructor(deps: SamplerDeps, engine: EngineStats | null) {
    this.#deps = deps
    this.#engine = engine
  }

  /**
   * Returns the CPU and memory of the machine and its tasks. It resolves within 2 s, and never
   * rejects. CPU is the mean since the previous measurement.
   */
  async read(): Promise<NodeUsage> {
    const { clock, log } = this.#deps
    const ageMs = clock.monotonicMs() - (this.#last?.atMs ?? -Infinity)
    if (ageMs > maxSampleAgeMs) [this.#last, this.#usage] = [null, noUsage]
    if (ageMs > freshMs) {
      this.#measuring ??= this.#measure()
        .catch((error: unknown) => log.debug({ err: error }, 'cannot measure CPU and memory'))
        .finally(() => (this.#measuring = null))
    }
    if (this.#measuring !== null) await withTimeout(clock, maxWaitMs, this.#measuring, () => {})
    return this.#usage
  }

  async #measure(): Promise<void> {
    const isFirst = this.#last === null
    await this.#update()
    if (!isFirst) return
    await sleep(this.#deps.clock, firstIntervalMs)
    await this.#update()
  }

  async #update(): Promise<void> {
    const { clock, view, node } = this.#deps
    const records = [...(view().observed.tasks.get(node.self) ?? [])].filter(
      ([, { state, pid }]) => state === 'running' && pid > 0,
    )
    const tasks = new Map<string, UsageCounters & { atMs: number }>()
    const add = (task: string, counters: UsageCounters | null | undefined): void => {
      if (counters) tasks.set(task, { ...counters, atMs: clock.monotonicMs() })
    }

    if (this.#engine === null) {
      const sessions = await readSessions(new Set(records.map(([, { pid }]) => pid)))
      for (const [task, { pid }] of records) add(task, sessions.get(pid))
    } else {
      await visitInBatches(records, ([task, { pid, containerId }]) =>
        add(task, readContainer(pid, containerId)),
      )
      await this.#readFromEngine(
        records.filter(([task]) => !tasks.has(task)),
        add,
      )
    }

    const sample = { atMs: clock.monotonicMs(), machine: readMachine(), tasks }
    this.#usage = usageBetween(this.#last, sample)
    this.#last = sample
  }

  /** Asks the engine about the containers whose cgroups the daemon cannot see, which is slower. */
  async #readFromEngine(
    records: [string, TaskRecord][],
    add: (task: string, counters: UsageCounters | null) => void,
  ): Promise<void> {
    const { clock } = this.#deps
    const deadlineMs = clock.monotonicMs() + maxEngineMs
    while (records.length > 0 && clock.monotonicMs() < deadlineMs) {
      const requests = records.splice(0, maxEngineRequests).map(async ([task, { containerId }]) => {
        add(task, parseEngineStats(await this.#engine?.(containerId)))
      })
      await Promise.all(requests)
    }
  }
}

function usageBetween(before: UsageSample | null, { machine, tasks }: UsageSample): NodeUsage {
  const taskUsage = [...tasks].map(([task, { cpuMs, memoryBytes, atMs }]): [string, UsageStats] => {
    const last = before?.tasks.get(task)
    const Cpus = last ? ratio(cpuMs - last.cpuMs, atMs - last.atMs) : null
    return [task, { Cpus, MemoryBytes: memoryBytes }]
  })
  return { machine: machine && machineUsage(before?.machine, machine), tasks: new Map(taskUsage) }
}

function machineUsage(
  last: MachineCounters | null | undefined,
  { busyTicks, allTicks, cpus, memoryBytes, totalMemoryBytes }: MachineCounters,
): NodeUsage['machine'] {
  const Cpus = last ? ratio(cpus * (busyTicks - last.busyTicks), allTicks - last.allTicks) : null
  return {
    Usage: { Cpus, MemoryBytes: memoryBytes },
    Capacity: { Cpus: cpus, MemoryBytes: totalMemoryBytes },
  }
}

const ratio = (used: number, elapsed: number): number | null =>
  elapsed > 0 ? rounded(Math.max(0, used) / elapsed) : null
