import { setImmediate as yieldToLoop } from 'node:timers/promises'
import { visibleSlot } from '#model/jobs/job.ts'
import type { Overload, OverloadUser } from '#model/observed.ts'
import {
  describeUsers,
  judgeInterval,
  largestUsers,
  OverloadTracker,
  type MachineMemory,
  type OverloadKind,
} from '#model/stats/overload.ts'
import type { NamedUsage, UsageStats } from '#model/stats/stats-api.ts'
import { sumUsage, UsageHistory } from '#model/stats/usage-history.ts'
import { taskById, type TaskView } from '#model/task.ts'
import { usageBetween, type NodeUsage, type CounterSample } from './usage-sample.ts'
import type { SamplerDeps, UsageSampler } from './usage-sampler.ts'

/** The period of the look at the machine's memory. A shortage can be over in less than a minute. */
const checkPeriodMs = 5000
const checksPerSample = 12
/**
 * The growth of used memory, as a share of all memory, that causes a sample out of turn. So the
 * last sample names a task that has filled the machine, even if the kernel has killed it since.
 */
const maxUnsampledGrowth = 0.05

const logMessages: Readonly<Record<OverloadKind, string>> = {
  memory: 'the machine is short of memory',
  stall: 'the daemon has stalled',
}

/** A service with its tasks on this node, or one of `NodeUsage.others`. */
type GroupedUsage = NamedUsage & { readonly tasks: readonly TaskView[] }

/** What the recorder keeps of a sample. */
interface RecordedUsage {
  readonly sample: CounterSample
  readonly usedBytes: number
  readonly largest: Readonly<Record<OverloadKind, Pick<Overload, 'capacity' | 'users'>>>
}

/** Samples CPU and memory once a minute into a history, and notices stalls and shortages of memory. */
export class UsageRecorder {
  readonly history: UsageHistory
  readonly #deps: SamplerDeps
  readonly #sampler: Pick<UsageSampler, 'sample' | 'readMemory'>
  readonly #overloads = new OverloadTracker()
  #lastCheck: { readonly atMs: number; readonly memory: MachineMemory | null } | null = null
  #last: RecordedUsage | null = null
  #checksSinceSample = 0

  constructor(deps: SamplerDeps, sampler: Pick<UsageSampler, 'sample' | 'readMemory'>) {
    this.history = new UsageHistory(deps.clock.nowMs() - deps.clock.monotonicMs())
    this.#deps = deps
    this.#sampler = sampler
  }

  /**
   * Starts to record, and returns a function that stops it.
   *
   * @param delayMs - Returns the longest delay of the event loop since its last call.
   * @param onOverloads - Gets the overloads of the last day after each check. They seldom change.
   */
  start(delayMs: () => number, onOverloads: (overloads: readonly Overload[]) => void): () => void {
    const { clock, log } = this.#deps
    let checking: Promise<void> | null = null
    const check = async (): Promise<void> => {
      // After a stall, all overdue timers must report it first, or the next check would count it again.
      await yieldToLoop()
      await this.#check(delayMs())
      onOverloads(this.#overloads.list(clock.nowMs()))
    }
    return clock.every(checkPeriodMs, () => {
      checking ??= check()
        .catch((error: unknown) => log.debug({ err: error }, 'cannot record CPU and memory'))
        .finally(() => (checking = null))
    })
  }

  async #check(delayMs: number): Promise<void> {
    const { clock, log } = this.#deps
    const atMs = clock.monotonicMs()
    const nowMs = clock.nowMs()
    const memory = this.#sampler.readMemory()

    const before = this.#lastCheck ?? { atMs: atMs - checkPeriodMs, memory }
    this.#lastCheck = { atMs, memory }
    const elapsedMs = atMs - before.atMs
    const kind = judgeInterval({ before: before.memory, after: memory, elapsedMs, delayMs })
    const isNew = kind !== null && !this.#overloads.isOngoing(kind, nowMs - elapsedMs)

    // Sample once a minute, and out of turn if something has happened.
    const earlier = this.#last
    const growthBytes = (memory?.usedBytes ?? 0) - (earlier?.usedBytes ?? 0)
    const hasGrown = growthBytes > maxUnsampledGrowth * (memory?.totalBytes ?? Infinity)
    const isDue = ++this.#checksSinceSample >= checksPerSample || isNew || hasGrown
    const latest = isDue || earlier === null ? await this.#record() : earlier
    if (kind === null) return

    // The culprit of a shortage may have ended just now, and then only the earlier sample has it.
    const wasFuller = kind === 'memory' && earlier !== null && earlier.usedBytes > latest.usedBytes
    const largest = (wasFuller ? earlier : latest).largest[kind]
    const period = { fromMs: Math.round(nowMs - elapsedMs), toMs: nowMs }
    const stalledMs = kind === 'stall' ? Math.round(delayMs) : 0
    this.#overloads.add({ kind, ...period, stalledMs, ...largest })
    if (!isNew) return

    const users = describeUsers({ kind, ...largest })
    log.warn({ ...(stalledMs > 0 && { stalledMs }), users }, logMessages[kind])
  }

  async #record(): Promise<RecordedUsage> {
    const sample = await this.#sampler.sample()
    const usage = usageBetween(this.#last?.sample ?? null, sample)
    const groups = this.#groupsOf(usage)
    this.history.add(sample.atMs, usage.machine?.Usage ?? null, groups)

    const { Cpus = 0, MemoryBytes = 0 } = usage.machine?.Capacity ?? {}
    const largestBy = (figure: keyof UsageStats) =>
      largestUsers(groups, ({ Usage }) => Usage[figure] ?? 0).map((it) => userOf(it, figure))
    const largest = {
      memory: { capacity: MemoryBytes, users: largestBy('MemoryBytes') },
      stall: { capacity: Cpus, users: largestBy('Cpus') },
    }
    this.#checksSinceSample = 0
    this.#last = { sample, usedBytes: sample.memory?.usedBytes ?? 0, largest }
    return this.#last
  }

  /** Sums the tasks of each service. The history keeps a service under its name, also after its removal. */
  #groupsOf(usage: NodeUsage): GroupedUsage[] {
    const { catalog } = this.#deps.view()
    const known = [...usage.tasks.keys()].flatMap((id) => taskById(catalog, id) ?? [])
    const services = [...Map.groupBy(known, ({ serviceName }) => serviceName)].flatMap(
      ([Name, tasks]): GroupedUsage[] => {
        const Usage = sumUsage(tasks.flatMap(({ id }) => usage.tasks.get(id) ?? []))
        return Usage === null ? [] : [{ Kind: 'service', Name, Usage, tasks }]
      },
    )
    return [...services, ...usage.others.map((other) => ({ ...other, tasks: [] }))]
  }
}

function userOf(
  { Kind, Name, Usage, tasks }: GroupedUsage,
  figure: keyof UsageStats,
): OverloadUser {
  const user = { kind: Kind, name: Name, amount: Usage[figure] ?? 0 }
  const [first] = tasks
  if (first === undefined) return user

  const limit = figure === 'Cpus' ? 'nanoCpus' : 'memoryBytes'
  const hasLimit = tasks.every(({ spec }) => spec.limits[limit] > 0)
  const slot = tasks.length === 1 ? visibleSlot(first.body) : undefined
  return { ...user, hasLimit, ...(slot !== undefined && { slot }) }
}
