import type { Clock } from '#mesh/base/clock.ts'
import { lazyNative } from './native.ts'

const trimPeriodMs = 60_000
const workCheckPeriodMs = 2000
/** The CPU time between two trims of `trimMallocAfterWork`, which keeps their share of it small. */
const minWorkMs = 500
const getMalloc = lazyNative((binder) => binder.bindFunctions('malloc'))

/** Returns the free pages of the C heap to the kernel (malloc_trim(3)), where the C library can. */
export function trimMalloc(): void {
  try {
    getMalloc()?.malloc_trim(0n)
  } catch {
    // Only glibc has this function.
  }
}

/**
 * Calls `trimMalloc` every minute, also in a process that is never idle. By itself, glibc keeps the
 * pages of the largest burst of work for good, which were 30 MB in a busy manager.
 *
 * @returns A function that stops the calls.
 */
export const trimMallocRegularly = (clock: Clock): (() => void) =>
  clock.every(trimPeriodMs, trimMalloc)

/**
 * Calls `trimMalloc` within seconds of heavy work, and rarely in a quiet process. Under load, V8's
 * compiler threads leave up to 40 MB in glibc's arenas.
 *
 * @returns A function that stops the calls.
 */
export function trimMallocAfterWork(clock: Clock): () => void {
  let usageAtTrim = process.cpuUsage()
  return clock.every(workCheckPeriodMs, () => {
    const { user, system } = process.cpuUsage(usageAtTrim)
    if ((user + system) / 1000 < minWorkMs) return
    trimMalloc()
    usageAtTrim = process.cpuUsage()
  })
}
