// CPU time at the scheduler's resolution. A round can cost only a few of the ticks in /proc/PID/stat.
import { readdirSync, readFileSync } from 'node:fs'
import { orNull } from '#mesh/base/mesh-error.ts'
import { sleep } from '#test/support/daemon.ts'

export interface CpuCost {
  /** CPU microseconds for a unit of work. */
  readonly value: number
  /** The share of V8's compiler and collector threads. It falls as the code warms up. */
  readonly v8Share: number
}

/** Time for a proxy to close the connections of the work. */
const closingMs = 20

/** Measures what the processes spend during `work`, which consists of `units` equal parts. */
export async function cpuCostOf(
  pids: readonly number[],
  units: number,
  work: () => Promise<unknown>,
): Promise<CpuCost> {
  const before = new Map(threadsOf(pids).map((thread) => [thread, runtimeUs(thread)]))
  await work()
  await sleep(closingMs)

  let totalUs = 0
  let v8Us = 0
  for (const thread of threadsOf(pids)) {
    const usedUs = Math.max(0, runtimeUs(thread) - (before.get(thread) ?? 0))
    totalUs += usedUs
    if (read(`${thread}/comm`).includes('V8Worker')) v8Us += usedUs
  }
  return { value: totalUs / units, v8Share: v8Us / totalUs }
}

const threadsOf = (pids: readonly number[]): string[] =>
  pids.flatMap((pid) => readdirSync(`/proc/${pid}/task`).map((id) => `/proc/${pid}/task/${id}`))

const runtimeUs = (thread: string): number =>
  Number(read(`${thread}/schedstat`).split(' ')[0]) / 1000

/** Reads a file of a thread. The text is empty if the thread has just ended. */
const read = (path: string): string => orNull(() => readFileSync(path, 'utf8')) ?? ''
