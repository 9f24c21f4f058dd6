import { lazyNative } from './native.ts'

const getMalloc = lazyNative((binder) => binder.bindFunctions('malloc'))

/** Returns the free pages of the C heap to the kernel (malloc_trim(3)), where the C library can. */
export function trimMalloc(): void {
  try {
    getMalloc()?.malloc_trim(0n)
  } catch {
    // Only glibc has this function.
  }
}
