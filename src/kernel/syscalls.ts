import { getSystemErrorName } from 'node:util'
import type { ThreadResources } from './thread-resources.ts'
import { native, type Native } from './native.ts'

/** Of a new descriptor: no call waits for it, and no other program inherits it. */
export const nonBlockingOnExec = 0x80800
/** -EAGAIN: nothing now, perhaps later. */
export const tryAgain = -11

export type Calls = ReturnType<typeof bindCalls>

export const nativeCalls: () => Calls | null = native(bindCalls)

/** This thread writes down what it opens from here on; null: no more. */
export function keepEstate(estate: ThreadResources | null): void {
  const calls = nativeCalls()
  if (calls !== null) calls.estate = estate
}

function bindCalls(from: Native) {
  const libc = from.functionsOf('libc')
  const { view } = from
  const errno = new Int32Array(view(libc['__errno_location'](), 4))
  const calls = {
    ...libc,
    /** Null: nobody would settle it. */
    estate: null as ThreadResources | null,
    close: (fd: number): number => {
      calls.estate?.closed(fd)
      return libc.close(fd)
    },
    setup: from.functionsOf('io_uring_setup').syscall,
    register: from.functionsOf('io_uring_register').syscall,
    enter: from.functionsOf('io_uring_enter').syscall,
    /** Of the call just made. */
    errno: (): number => errno[0] ?? 0,
    view,
  }
  return calls
}

export function errorName(errno: number): string {
  return getSystemErrorName(-errno)
}

/** A call that failed, by the kernel's name for why. */
export class KernelError extends Error {
  override readonly name = 'KernelError'
  readonly code: string

  constructor(call: string, errno: number) {
    const code = errorName(errno)
    super(`${call}: ${code}`)
    this.code = code
  }
}
