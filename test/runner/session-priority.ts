import { writeFileSync } from 'node:fs'

/**
 * Sets the nice value of a process's session. With autogroups, the kernel weighs whole sessions first
 * (sched(7)). It does nothing on a kernel without them, or if the value needs root.
 */
export function setSessionPriority(pid: number, nice: number): void {
  try {
    writeFileSync(`/proc/${pid}/autogroup`, String(nice))
  } catch {
    // The test then shares the CPU evenly.
  }
}
