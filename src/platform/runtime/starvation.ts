import { readdirSync, readFileSync } from 'node:fs'
import type { Clock } from '#mesh/base/clock.ts'
import { orNull } from '#mesh/base/mesh-error.ts'

/** The time that a thread has run, and has waited for a processor. */
export interface ThreadTimes {
  readonly ranMs: number
  readonly waitedMs: number
}

/**
 * Most times that a process is reported as starved. Each report renews its time limit, and a
 * process that is also hung must still end.
 */
const maxRenewals = 10

/**
 * Tells a process that gets no CPU time from one that hangs. To kill and restart a starved process would
 * discard its work, and take still more CPU time from the machine.
 *
 * @returns A function that says whether, since its last call or since now, a thread of the process has
 *   waited for a processor for half of the time, and has run for less than a tenth of it. It is false
 *   without Linux's scheduler statistics.
 */
export function watchStarvation(
  clock: Pick<Clock, 'monotonicMs'>,
  pid: number | 'self',
  read = readThreadTimes,
): () => boolean {
  let last = { atMs: clock.monotonicMs(), threads: read(pid) }
  let renewals = 0
  return () => {
    const before = last
    last = { atMs: clock.monotonicMs(), threads: read(pid) }
    const periodMs = last.atMs - before.atMs
    const isStarved = [...last.threads].some(([id, { ranMs, waitedMs }]) => {
      const earlier = before.threads.get(id) ?? { ranMs: 0, waitedMs: 0 }
      const hasMostlyWaited = waitedMs - earlier.waitedMs >= periodMs / 2
      const hasBarelyRun = ranMs - earlier.ranMs < periodMs / 10
      return hasMostlyWaited && hasBarelyRun
    })
    return isStarved && ++renewals <= maxRenewals
  }
}

/**
 * Reads how long each thread of a process has run and waited, by thread id. The `schedstat` file
 * has nanoseconds; see the kernel's `sched-stats.rst`.
 */
function readThreadTimes(pid: number | 'self'): Map<string, ThreadTimes> {
  const threads = new Map<string, ThreadTimes>()
  for (const id of orNull(() => readdirSync(`/proc/${pid}/task`)) ?? []) {
    const text = orNull(() => readFileSync(`/proc/${pid}/task/${id}/schedstat`, 'latin1')) ?? ''
    const [ran = 0, waited = 0] = text.split(' ').map(Number)
    threads.set(id, { ranMs: ran / 1e6, waitedMs: waited / 1e6 })
  }
  return threads
}
