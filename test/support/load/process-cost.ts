import { readdirSync, readFileSync } from 'node:fs'
import { availableParallelism } from 'node:os'
import { orNull } from '#mesh/base/mesh-error.ts'

/** `USER_HZ`, which is 100 on every Linux platform that Node supports (proc_pid_stat(5)). */
const ticksPerSecond = 100

/** Seconds of CPU, in user and kernel mode, that a process has used so far. */
export const cpuSeconds = (pid: number): number => statSeconds(pid, 11)

/** The CPU seconds of all child processes of a process that have exited. */
export const exitedChildrenSeconds = (pid: number = process.pid): number => statSeconds(pid, 13)

function statSeconds(pid: number, field: number): number {
  const stat = readFileSync(`/proc/${pid}/stat`, 'utf8')
  // The command name is in parentheses and may contain any character.
  const fields = stat.slice(stat.lastIndexOf(')') + 2).split(' ')
  return (Number(fields[field]) + Number(fields[field + 1])) / ticksPerSecond
}

/** The CPU seconds of each thread with that name, or of all, oldest first, at nanosecond resolution. */
export function threadSeconds(pid: number, name?: string): number[] {
  const folders = readdirSync(`/proc/${pid}/task`).map((thread) => `/proc/${pid}/task/${thread}`)
  return folders
    .filter(
      (folder) => name === undefined || readFileSync(`${folder}/comm`, 'utf8').trim() === name,
    )
    .map((folder) => Number(readFileSync(`${folder}/schedstat`, 'utf8').split(' ')[0]) / 1e9)
}

/** How often the threads of a process have slept and been woken. */
export function countWakeUps(pid: number): number {
  const counts = readdirSync(`/proc/${pid}/task`).map((thread) => {
    const status = orNull(() => readFileSync(`/proc/${pid}/task/${thread}/status`, 'utf8'))
    return Number(/^voluntary_ctxt_switches:\s+(\d+)/m.exec(status ?? '')?.[1] ?? 0)
  })
  return counts.reduce((sum, count) => sum + count, 0)
}

export const residentBytes = (pid: number): number => statusBytes(pid, 'VmRSS')

/** The resident memory that no file backs. */
export const anonymousBytes = (pid: number): number => statusBytes(pid, 'RssAnon')

function statusBytes(pid: number, field: string): number {
  const status = readFileSync(`/proc/${pid}/status`, 'utf8')
  return Number(new RegExp(`^${field}:\\s+(\\d+) kB`, 'm').exec(status)?.[1]) * 1024
}

/** The memory that only this process maps (its unique set size). */
export function privateBytes(pid: number): number {
  const rollup = readFileSync(`/proc/${pid}/smaps_rollup`, 'utf8')
  const found = [...rollup.matchAll(/^Private_\w+:\s+(\d+) kB/gm)]
  return found.reduce((sum, [, kilobytes]) => sum + Number(kilobytes) * 1024, 0)
}

/**
 * Measures how many cores the whole machine has used since construction, to show whether other
 * processes disturbed a benchmark.
 */
export class MachineLoad {
  readonly #startedMs = performance.now()
  readonly #startedBusy = busySeconds()

  get seconds(): number {
    return (performance.now() - this.#startedMs) / 1000
  }

  get busyCores(): number {
    return (busySeconds() - this.#startedBusy) / this.seconds
  }

  describe(oursSeconds: number): string {
    const ours = oursSeconds / this.seconds
    const others = Math.max(0, this.busyCores - ours)
    const cores = availableParallelism()
    return `of ${cores} cores we used ${ours.toFixed(2)}, others ${others.toFixed(2)}`
  }
}

/** The CPU time of the whole computer since its start. */
export function busySeconds(): number {
  const [line = ''] = readFileSync('/proc/stat', 'utf8').split('\n')
  const [user = 0, nice = 0, system = 0, , , irq = 0, softirq = 0, steal = 0] = line
    .split(/\s+/)
    .slice(1)
    .map(Number)
  return (user + nice + system + irq + softirq + steal) / ticksPerSecond
}
