import type { Clock } from '#mesh/base/clock.ts'
import { lazyNative } from './native.ts'

const trimPeriodMs = 60_000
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
