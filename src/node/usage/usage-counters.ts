// Reads CPU time and memory from proc(5) and from cgroups. These files are in memory, and a
// synchronous read costs a fraction of an asynchronous one.
import { readdirSync } from 'node:fs'
import { setImmediate as yieldToLoop } from 'node:timers/promises'
import * as z from 'zod'
import { readProcFile } from '#platform/kernel/syscalls.ts'

/** The totals of a container or a process group. */
export interface UsageCounters {
  readonly cpuMs: number
  readonly memoryBytes: number
}

/** The totals of a machine. Its CPU time is in ticks, summed over all CPUs. */
export interface MachineCounters {
  readonly busyTicks: number
  readonly allTicks: number
  readonly cpus: number
  readonly memoryBytes: number
  readonly totalMemoryBytes: number
}

/**
 * The length of a clock tick in proc(5). `USER_HZ` is 100 on every architecture that meshd
 * supports.
 */
const tickMs = 10
/** How many processes or containers are read between two turns of the event loop. */
const batchSize = 16
/**
 * Most processes whose memory is summed for a container without the memory controller. It bounds
 * the time of one read.
 */
const maxSummedProcesses = 128

/** Calls `visit` for each item, without holding up the event loop. */
export async function visitInBatches<T>(items: Iterable<T>, visit: (item: T) => void) {
  let visited = 0
  for (const item of items) {
    if (++visited % batchSize === 0) await yieldToLoop()
    visit(item)
  }
}

/** Reads the machine's CPU ticks and memory. Returns null if proc(5) is not available. */
export function readMachine(root = ''): MachineCounters | null {
  const stat = read(`${root}/proc/stat`)
  const meminfo = read(`${root}/proc/meminfo`)
  // user, nice, system, idle, iowait, irq, softirq and steal. Guest time is part of the first two.
  const ticks = stat.split(/\s+/, 9).slice(1).map(Number)
  const allTicks = ticks.reduce((sum, each) => sum + each, 0)
  const totalMemoryBytes = fieldOf(meminfo, 'MemTotal:') * 1024
  const memoryBytes = totalMemoryBytes - fieldOf(meminfo, 'MemAvailable:') * 1024
  if (Number.isNaN(allTicks + memoryBytes)) return null
  const busyTicks = allTicks - (ticks[3] ?? 0) - (ticks[4] ?? 0)
  const cpus = stat.match(/^cpu\d/gm)?.length ?? 1
  return { busyTicks, allTicks, cpus, memoryBytes, totalMemoryBytes }
}

/**
 * Reads the cgroup (version 1 or 2) of the container whose main process is `pid`. Memory excludes
 * inactive page cache, as in `docker stats`. Without the memory controller, it is the sum of the
 * processes' resident sets.
 *
 * @returns Null if the container has ended, or if the daemon does not see its process or cgroup.
 */
export function readContainer(pid: number, containerId: string, root = ''): UsageCounters | null {
  const lines = read(`${root}/proc/${pid}/cgroup`).split('\n')
  /**
   * Returns the container's cgroup directory for a controller, or null. The process may be in a
   * cgroup below that of its container, as systemd in a container is.
   */
  const directoryOf = (controller: string): string | null => {
    const [, controllers, path = ''] =
      lines
        .map((line) => line.split(':'))
        .find(([, names]) => names?.split(',').includes(controller)) ?? []
    const segments = path.split('/')
    const depth = segments.findIndex((segment) => segment.includes(containerId))
    return depth < 0
      ? null
      : `${root}/sys/fs/cgroup/${controllers}${segments.slice(0, depth + 1).join('/')}`
  }
  const [cpu, memory, unified] = ['cpuacct', 'memory', ''].map(directoryOf)

  const memoryOf = (folder: string, usageFile: string, inactiveField: string): number =>
    parseInt(read(`${folder}/${usageFile}`)) - fieldOf(read(`${folder}/memory.stat`), inactiveField)
  const residentIn = (folder: string): number =>
    (read(`${folder}/cgroup.procs`).match(/\d+/g) ?? [])
      .slice(0, maxSummedProcesses)
      .reduce((sum, each) => sum + residentBytesOf(each, root), 0)

  // Only version 1 has the controller `cpuacct`.
  if (cpu) {
    return checked(
      parseInt(read(`${cpu}/cpuacct.usage`)) / 1e6,
      memoryOf(memory ?? cpu, 'memory.usage_in_bytes', 'total_inactive_file') || residentIn(cpu),
    )
  }
  if (!unified) return null
  return checked(
    fieldOf(read(`${unified}/cpu.stat`), 'usage_usec') / 1000,
    memoryOf(unified, 'memory.current', 'inactive_file') || residentIn(unified),
  )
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

const residentBytesOf = (pid: string, root = ''): number =>
  fieldOf(read(`${root}/proc/${pid}/status`), 'VmRSS:') * 1024 || 0

const checked = (cpuMs: number, memoryBytes: number): UsageCounters | null =>
  Number.isNaN(cpuMs + memoryBytes) ? null : { cpuMs, memoryBytes: Math.max(0, memoryBytes) }

/** Returns the number after `name` at the start of a line, or NaN. */
const fieldOf = (text: string, name: string): number =>
  Number(new RegExp(`^${name}\\s+(\\d+)`, 'm').exec(text)?.[1])

function read(path: string): string {
  // The process or cgroup has gone, or the daemon may not see it.
  return readProcFile(path) ?? ''
}
