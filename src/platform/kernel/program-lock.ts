// Keeps a process's program in memory. When memory is short and there is no swap, the kernel drops the
// pages of programs long before it kills a process, and each request then waits for the disk.

import { rawSyscall, syscallNumber, unlessRefused } from './sandbox/raw-syscall.ts'
import { getSyscalls, readProcFile } from './syscalls.ts'

const MLOCK_ONFAULT = 1
/** A line of proc_pid_maps(5) for a private, read-only mapping of a file: the start and the end. */
const programMapping = /^([0-9a-f]+)-([0-9a-f]+) r-.p .* \//gm

/**
 * Locks the code and the constants of Node and its libraries (mlock2(2)). A page is locked only once
 * it is used, so the process does not grow. Call it in each thread: V8 maps its builtins again for each.
 *
 * @returns False if a part is not locked. The whole size of the files counts against RLIMIT_MEMLOCK,
 *   unless the process has CAP_IPC_LOCK.
 */
export function lockProgram(): boolean {
  const maps = readProcFile('/proc/self/maps')
  if (maps === null || getSyscalls() === null || syscallNumber('mlock2') === null) return false

  const results = Array.from(maps.matchAll(programMapping), ([, first, last]) => {
    const start = BigInt(`0x${first}`)
    const end = BigInt(`0x${last}`)
    return unlessRefused(() => rawSyscall('mlock2', start, end - start, MLOCK_ONFAULT))
  })
  return !results.includes(null)
}
