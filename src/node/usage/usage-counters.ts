// Reads CPU time and memory from proc(5). Its files are in memory, as those of cgroups are, and a
// synchronous read costs a fraction of an asynchronous one.
import { readdirSync } from 'node:fs'
import { setImmediate as yieldToLoop } from 'node:timers/promises'
import * as z from 'zod'
import type { MachineMemory } from '#model/stats/overload.ts'
import {
  checked,
  fieldOf,
  read,
  residentBytesOf,
  type UsageCounters,
} from '#platform/kernel/counters.ts'

/** The CPU time of a machine, in ticks that are summed over all CPUs. */
export interface MachineCpu {
  readonly busyTicks: number
  readonly allTicks: number
  readonly cpus: number
}

/**
 * The length of a clock tick in proc(5). `USER_HZ` is 100 on every architecture that meshd
 * supports.
 */
const tickMs = 10
/** How many processes or containers are read between two turns of the event loop. */
const batchSize = 16
/** The wait that one major page fault stands for on a kernel without pressure stall information. */
const majorFaultMs = 2

/** Calls `visit` for each item, without holding up the event loop. */
export async function visitInBatches<T>(items: Iterable<T>, visit: (item: T) => void) {
  let visited = 0
  for (const item of items) {
    if (++visited % batchSize === 0) await yieldToLoop()
    visit(item)
  }
}

/** Reads the machine's CPU ticks. Returns null if proc(5) is not available. */
export function readMachineCpu(root = ''): MachineCpu | null {
  const stat = read(`${root}/proc/stat`)
  // user, nice, system, idle, iowait, irq, softirq and steal. Guest time is part of the first two.
  const ticks = stat.split(/\s+/, 9).slice(1).map(Number)
  const allTicks = ticks.reduce((sum, each) => sum + each, 0)
  if (!(allTicks > 0)) return null
  const busyTicks = allTicks - (ticks[3] ?? 0) - (ticks[4] ?? 0)
  return { busyTicks, allTicks, cpus: stat.match(/^cpu\d/gm)?.length ?? 1 }
}

/** Reads the machine's memory. Returns null if proc(5) is not available. */
export function readMachineMemory(root = ''): MachineMemory | null {
  const meminfo = read(`${root}/proc/meminfo`)
  const totalBytes = fieldOf(meminfo, 'MemTotal:') * 1024
  const usedBytes = totalBytes - fieldOf(meminfo, 'MemAvailable:') * 1024
  if (Number.isNaN(usedBytes)) return null

  // The kernels of RHEL and the Raspberry Pi have no pressure file by default.
  const waitedUs = /^some .*total=(\d+)/.exec(read(`${root}/proc/pressure/memory`))?.[1]
  const waitedMs =
    waitedUs === undefined
      ? majorFaultMs * fieldOf(read(`${root}/proc/vmstat`), 'pgmajfault')
      : Number(waitedUs) / 1000
  return { usedBytes, totalBytes, waitedMs }
}

const engineStatsSchema = z.object({
  cpu_stats: z.object({ cpu_usage: z.object({ total_usage: z.number() }) }),
  memory_stats: z.object({ usage: z.number(), stats: z.record(z.string(), z.number()) }).partial(),
})

/** Reads a response of the engine's `GET /containers/{id}/stats`. Null if it has no figures. */
export function parseEngineStats(response: unknown): UsageCounters | null {
  const { data } = engineStatsSchema.safeParse(response)
  // A container that has ended has neither figure, and one without the memory controller has only CPU time.
  if (!data?.cpu_stats.cpu_usage.total_usage && data?.memory_stats.usage === undefined) return null
  const { usage = 0, stats = {} } = data.memory_stats
  const inactive = stats['total_inactive_file'] ?? stats['inactive_file'] ?? 0
  return checked(data.cpu_stats.cpu_usage.total_usage / 1e6, usage - inactive)
}

/**
 * Sums the processes of each session in `leaders`, with the children that they have waited for.
 * Memory is the resident set, so pages that they share count more than once.
 */
export async function readSessions(
  leaders: ReadonlySet<number>,
): Promise<Map<number, UsageCounters>> {
  const sums = new Map<number, UsageCounters>()
  if (leaders.size === 0) return sums
  const pids = readdirSync('/proc').filter((name) => /^\d+$/.test(name))
  await visitInBatches(pids, (pid) => {
    const stat = read(`/proc/${pid}/stat`)
    // The fields after the command name; see proc_pid_stat(5).
    const fields = stat.slice(stat.lastIndexOf(')') + 2).split(' ', 15)
    const session = Number(fields[3])
    if (!leaders.has(session)) return
    const ticks = fields.slice(11).reduce((sum, each) => sum + Number(each), 0)
    const residentBytes = residentBytesOf(pid)
    const { cpuMs = 0, memoryBytes = 0 } = sums.get(session) ?? {}
    sums.set(session, { cpuMs: cpuMs + ticks * tickMs, memoryBytes: memoryBytes + residentBytes })
  })
  return sums
}
