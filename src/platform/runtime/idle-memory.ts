import type { Clock } from '#mesh/base/clock.ts'
import { trimMalloc } from '../kernel/malloc.ts'

const periodMs = 10_000
/** A thread that used less of a core than this during a period is idle. */
const maxIdleShare = 0.04
/** After a collection, the next one is due when the thread has been busy for this much CPU time. */
const busyMsPerCollection = 2000
/** It then also waits for this many idle periods, so that bursts of traffic find a warm heap. */
const quietPeriods = 12
/** A larger heap is left to V8, because collecting it in one go would block the thread too long. */
const maxHeapBytes = 32 * 2 ** 20

/** The thread whose memory `releaseMemoryWhenIdle` releases. */
export interface CollectedThread {
  cpuMs(): number
  heapBytes(): number
  collect(): void
}

/** The CPU time that the calling thread has used, in user and kernel mode. */
export function threadCpuMs(): number {
  const { user, system } = process.threadCpuUsage()
  return (user + system) / 1000
}

const currentThread: CollectedThread = {
  cpuMs: threadCpuMs,
  heapBytes: () => process.memoryUsage().heapUsed,
  // `--expose-gc`, like most V8 flags, would invalidate the code cache of Node's own modules. This
  // session is within the thread, and opens no port.
  collect() {
    if (!process.features.inspector) return
    const session = new (process.getBuiltinModule('node:inspector').Session)()
    session.connect()
    session.post('HeapProfiler.collectGarbage', () => {
      setImmediate(() => {
        session.disconnect()
        trimMalloc()
      })
    })
  },
}

/**
 * Compacts the thread's heap once it is idle after its start, and again after heavy work. By itself,
 * V8 keeps the young generation of an idle thread at the size that it had when it was busy.
 *
 * @returns A function that stops the checks.
 */
export function releaseMemoryWhenIdle(clock: Clock, thread = currentThread): () => void {
  let lastCpuMs = thread.cpuMs()
  let busyMs = busyMsPerCollection
  let idlePeriods = 0
  let neededPeriods = 1
  return clock.every(periodMs, () => {
    const usedMs = thread.cpuMs() - lastCpuMs
    lastCpuMs += usedMs
    if (usedMs > maxIdleShare * periodMs) {
      busyMs += usedMs
      idlePeriods = 0
      return
    }
    if (++idlePeriods < neededPeriods || busyMs < busyMsPerCollection) return
    if (thread.heapBytes() > maxHeapBytes) return
    busyMs = 0
    neededPeriods = quietPeriods
    thread.collect()
  })
}
