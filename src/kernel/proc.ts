import { readFileSync } from 'node:fs'

/** Of the thread that asks, as in proc_pid_status(5); empty where there is no `/proc`. */
export function threadStatus(): string {
  return textOf('/proc/thread-self/status') ?? ''
}

/** A seccomp filter judges its calls; what it does to which, nobody can ask. */
export function isFiltered(status: string): boolean {
  return /^Seccomp:\s*2$/m.test(status)
}

/** Null when the kernel has no such file. */
export function textOf(path: string): string | null {
  try {
    return readFileSync(path, 'utf8')
  } catch {
    return null
  }
}
