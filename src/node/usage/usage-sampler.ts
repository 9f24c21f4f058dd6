import pMap from 'p-map'
import { sleep, withTimeout } from '#mesh/base/clock.ts'
import type { DriverDeps } from '#mesh/base/log.ts'
import type { MeshNode } from '#mesh/node/mesh-node.ts'
import type { ClusterView, TaskRecord } from '#model/observed.ts'
import type { MachineMemory } from '#model/stats/overload.ts'
import { Cgroups, type SharedLimit } from '#platform/kernel/cgroups.ts'
import type { UsageCounters } from '#platform/kernel/counters.ts'
import {
  parseEngineStats,
  readMachineCpu,
  readMachineMemory,
  readSessions,
  visitInBatches,
} from './usage-counters.ts'
import { usageBetween, type NodeUsage, type CounterSample } from './usage-sample.ts'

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
/** Longest wait of a sample for the names of new containers. Without a name, a container has its short id. */
const maxNameWaitMs = 500
/** Most containers whose names one request asks for. It bounds the length of the URL. */
const maxNamesPerRequest = 128

const noUsage: NodeUsage = { machine: null, tasks: new Map(), others: [] }

/** What a measurement needs of the daemon. */
export interface SamplerDeps extends DriverDeps {
  readonly node: Pick<MeshNode, 'self'>
  readonly view: () => ClusterView
  /** The folder that has `proc` and `sys`, in tests. */
  readonly root?: string
}

/** What the sampler asks the engine. Each call resolves with null if the engine does not respond promptly. */
export interface SampledEngine {
  /** Returns the response of `GET /containers/{id}/stats`. */
  stats(containerId: string): Promise<unknown>
  /** Returns the names of those containers that the engine has, by id. */
  names(containerIds: string[]): Promise<ReadonlyMap<string, string> | null>
}

/** Measures the CPU and memory of the machine, its tasks, its other containers and its builds. */
export class UsageSampler {
  readonly #deps: SamplerDeps
  readonly #engine: SampledEngine | null
  readonly #cgroups: Cgroups
  /** The names of the containers that are no tasks, by id. Null for a container of another engine. */
  readonly #names = new Map<string, string | null>()
  #naming: Promise<void> | null = null
  #sharedLimit: SharedLimit | null = null
  #last: CounterSample | null = null
  #usage = noUsage
  #measuring: Promise<void> | null = null

  /**
   * Creates a sampler, which measures only when it is asked.
   *
   * @param engine - Null with the `process` runtime.
   */
  constructor(deps: SamplerDeps, engine: SampledEngine | null) {
    this.#deps = deps
    this.#engine = engine
    this.#cgroups = new Cgroups(deps.root)
  }

  /**
   * Returns the current CPU and memory. It resolves within 2 s, and never rejects. CPU is the mean
   * since the previous call.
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

  /** Reads only the machine's memory, which is cheap. Returns null if proc(5) is not available. */
  readMemory(): MachineMemory | null {
    const host = readMachineMemory(this.#deps.root)
    if (host === null || this.#sharedLimit === null) return host
    const usedBytes = this.#cgroups.readUnavailableBytes(this.#sharedLimit.path)
    return usedBytes >= 0 ? { ...host, usedBytes, totalBytes: this.#sharedLimit.bytes } : host
  }

  /** Reads the totals that the kernel shows. It lacks the containers whose cgroups the daemon cannot see. */
  async sample(): Promise<CounterSample> {
    const { clock, root } = this.#deps
    const sample: CounterSample = {
      atMs: clock.monotonicMs(),
      cpu: readMachineCpu(root),
      memory: null,
      tasks: new Map(),
      containers: new Map(),
      builds: new Map(),
    }

    if (this.#engine === null) {
      const records = this.#records().filter(([, record]) => isRunning(record))
      const sessions = await readSessions(new Set(records.map(([, { pid }]) => pid)))
      for (const [task, { pid }] of records) this.#add(sample.tasks, task, sessions.get(pid))
      return { ...sample, memory: this.readMemory() }
    }

    const { tasks, containers, builds } = this.#findCgroups()
    const memory = this.readMemory()
    const readAll = (into: CounterSample['tasks'], paths: Iterable<readonly [string, string]>) =>
      visitInBatches(paths, ([id, path]) => this.#add(into, id, this.#cgroups.read(path)))
    await readAll(sample.tasks, tasks)
    await readAll(sample.containers, containers)
    await readAll(sample.builds, builds)

    await this.#learnNames(containers)
    for (const [id, counters] of sample.containers) {
      const name = this.#names.get(id)
      if (name === null) sample.containers.delete(id)
      else if (name !== undefined) sample.containers.set(id, { ...counters, name })
    }
    return { ...sample, memory }
  }

  #records(): [task: string, record: TaskRecord][] {
    const { view, node } = this.#deps
    return [...(view().observed.tasks.get(node.self) ?? [])]
  }

  #add(into: CounterSample['tasks'], id: string, counters: UsageCounters | null | undefined): void {
    if (counters) into.set(id, { ...counters, atMs: this.#deps.clock.monotonicMs() })
  }

  /** Returns the paths of the cgroups by the id of their task, container or build, and renews the shared limit. */
  #findCgroups() {
    const records = this.#records()
    let { containers, builds } = this.#cgroups.list()
    const unlisted = records.filter(([, it]) => isRunning(it) && !containers.has(it.containerId))
    const added = unlisted.filter(([, it]) => this.#cgroups.addParentOf(it.pid, it.containerId))
    if (added.length > 0) ({ containers, builds } = this.#cgroups.list())

    const tasks = new Map<string, string>()
    for (const [task, { containerId }] of records) {
      const path = containers.get(containerId)
      if (path !== undefined) tasks.set(task, path)
      containers.delete(containerId)
    }

    const hostBytes = readMachineMemory(this.#deps.root)?.totalBytes ?? 0
    this.#sharedLimit = this.#cgroups.findSharedLimit([...tasks.values()], hostBytes)
    return { tasks, containers, builds: builds.map((path) => [path, path] as const) }
  }

  /** Asks the engine for the names of new containers, and forgets those of containers that have ended. */
  async #learnNames(containers: ReadonlyMap<string, unknown>): Promise<void> {
    for (const id of this.#names.keys()) if (!containers.has(id)) this.#names.delete(id)
    const ids = [...containers.keys()]
      .filter((id) => !this.#names.has(id))
      .slice(0, maxNamesPerRequest)
    if (ids.length === 0 || this.#engine === null) return

    this.#naming ??= this.#engine.names(ids).then((names) => {
      if (names !== null) for (const id of ids) this.#names.set(id, names.get(id) ?? null)
      this.#naming = null
    })
    await withTimeout(this.#deps.clock, maxNameWaitMs, this.#naming, () => {})
  }

  async #measure(): Promise<void> {
    const isFirst = this.#last === null
    await this.#update()
    if (!isFirst) return
    await sleep(this.#deps.clock, firstIntervalMs)
    await this.#update()
  }

  async #update(): Promise<void> {
    const sample = await this.sample()
    await this.#addFromEngine(sample)
    this.#usage = usageBetween(this.#last, sample)
    this.#last = { ...sample, atMs: this.#deps.clock.monotonicMs() }
  }

  /** Asks the engine about the tasks whose cgroups the daemon cannot see, which is slower. */
  async #addFromEngine({ tasks }: CounterSample): Promise<void> {
    const { clock } = this.#deps
    const records = this.#records().filter(([task, it]) => isRunning(it) && !tasks.has(task))
    const deadlineMs = clock.monotonicMs() + maxEngineMs
    const ask = async ([task, { containerId }]: (typeof records)[number]): Promise<void> => {
      if (clock.monotonicMs() >= deadlineMs) return
      this.#add(tasks, task, parseEngineStats(await this.#engine?.stats(containerId)))
    }
    await pMap(records, ask, { concurrency: maxEngineRequests })
  }
}

const isRunning = ({ state, pid }: TaskRecord): boolean => state === 'running' && pid > 0
