// The totals of one moment, and the use of CPU and memory that follows from two such samples.
import { rounded } from '#model/stats/load.ts'
import type { MachineMemory } from '#model/stats/overload.ts'
import type { NamedUsage, NodeStats, UsageStats } from '#model/stats/stats-api.ts'
import { sumUsage } from '#model/stats/usage-history.ts'
import type { UsageCounters } from '#platform/kernel/counters.ts'
import type { MachineCpu } from './usage-counters.ts'

const shortIdLength = 12

interface TimedCounters extends UsageCounters {
  /** The monotonic time of the read. */
  readonly atMs: number
  /** The name of a container that is no task, once the engine has told it. */
  readonly name?: string
}

/** The totals of the machine, and of each task, other container and step of a build by its id. */
export interface CounterSample {
  readonly atMs: number
  readonly cpu: MachineCpu | null
  readonly memory: MachineMemory | null
  readonly tasks: Map<string, TimedCounters>
  readonly containers: Map<string, TimedCounters>
  readonly builds: Map<string, TimedCounters>
}

/** The CPU and memory of this node's machine, of its running tasks by id, and of all else on it. */
export interface NodeUsage {
  readonly machine: {
    readonly Usage: UsageStats
    readonly Capacity: NonNullable<NodeStats['Capacity']>
  } | null
  readonly tasks: ReadonlyMap<string, UsageStats>
  /** Each container that is no task, all builds together, and the rest of the machine. */
  readonly others: readonly NamedUsage[]
}

/** Returns the memory of `after`, with the mean use of CPU since `before`. */
export function usageBetween(before: CounterSample | null, after: CounterSample): NodeUsage {
  const machine = machineUsage(before?.cpu, after)
  const usageOf = (list: 'tasks' | 'containers' | 'builds', id: string, now: TimedCounters) => {
    const last = before?.[list].get(id)
    const Cpus = last ? ratio(now.cpuMs - last.cpuMs, now.atMs - last.atMs) : cpusOfNew(now)
    return { Cpus, MemoryBytes: now.memoryBytes }
  }
  /** A new cgroup has used all its CPU time since `before`. If that cannot be, it was only not seen before. */
  const cpusOfNew = ({ cpuMs, atMs }: TimedCounters): number | null => {
    const cpus = before && ratio(cpuMs, atMs - before.atMs)
    return cpus !== null && cpus <= (machine?.Usage.Cpus ?? 0) ? cpus : null
  }

  const tasks = new Map([...after.tasks].map(([id, now]) => [id, usageOf('tasks', id, now)]))
  const others = [...after.containers].map(([id, now]): NamedUsage => {
    const Name = now.name ?? id.slice(0, shortIdLength)
    return { Kind: 'container', Name, Usage: usageOf('containers', id, now) }
  })
  const builds = sumUsage([...after.builds].map(([id, now]) => usageOf('builds', id, now)))
  if (builds !== null) others.push({ Kind: 'builds', Name: '', Usage: builds })

  if (machine !== null) {
    const counted = sumUsage([...tasks.values(), ...others.map(({ Usage }) => Usage)])
    others.push({ Kind: 'rest', Name: '', Usage: restOf(machine.Usage, counted) })
  }
  return { machine, tasks, others }
}

function machineUsage(
  last: MachineCpu | null | undefined,
  { cpu, memory }: CounterSample,
): NodeUsage['machine'] {
  if (cpu === null || memory === null) return null
  const { cpus, busyTicks, allTicks } = cpu
  const Cpus = last ? ratio(cpus * (busyTicks - last.busyTicks), allTicks - last.allTicks) : null
  return {
    Usage: { Cpus, MemoryBytes: memory.usedBytes },
    Capacity: { Cpus: cpus, MemoryBytes: memory.totalBytes },
  }
}

/** Subtracts the containers from the machine. Their active page cache can make them seem larger than the machine. */
const restOf = ({ Cpus, MemoryBytes }: UsageStats, counted: UsageStats | null): UsageStats => ({
  Cpus: Cpus === null ? null : rounded(Math.max(0, Cpus - (counted?.Cpus ?? 0))),
  MemoryBytes: Math.max(0, MemoryBytes - (counted?.MemoryBytes ?? 0)),
})

const ratio = (used: number, elapsed: number): number | null =>
  elapsed > 0 ? rounded(Math.max(0, used) / elapsed) : null
