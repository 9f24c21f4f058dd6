// Reads the counters in the text files of proc(5) and of cgroups.
import { readProcFile } from './syscalls.ts'

/** The totals of a container or a process group. */
export interface UsageCounters {
  readonly cpuMs: number
  readonly memoryBytes: number
}

/** Returns the resident set of a process, or 0 if it has gone. */
export const residentBytesOf = (pid: string, root = ''): number =>
  fieldOf(read(`${root}/proc/${pid}/status`), 'VmRSS:') * 1024 || 0

/** Returns the totals, or null if one could not be read. */
export const checked = (cpuMs: number, memoryBytes: number): UsageCounters | null =>
  Number.isNaN(cpuMs + memoryBytes) ? null : { cpuMs, memoryBytes: Math.max(0, memoryBytes) }

/** Returns the number after `name` at the start of a line, or NaN. */
export const fieldOf = (text: string, name: string): number =>
  Number(new RegExp(`^${name}\\s+(\\d+)`, 'm').exec(text)?.[1])

/** Reads a file of the kernel. It is empty if its process or cgroup has gone, or the daemon may not see it. */
export function read(path: string): string {
  return readProcFile(path) ?? ''
}
