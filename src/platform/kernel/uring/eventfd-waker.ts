import { readdirSync, readFileSync, readlinkSync } from 'node:fs'
import { Socket } from 'node:net'
import { KernelError, O_NONBLOCK_CLOEXEC, type Syscalls } from '../syscalls.ts'
import type { Mapping } from '../mapping.ts'

const O_CLOEXEC = 0x80000

/**
 * An eventfd through which io_uring wakes Node's event loop.
 *
 * This relies on undocumented behaviour of Node. `net.Socket` accepts a pipe but not an eventfd, so
 * the socket is created on a pipe, and `dup3` replaces the descriptor before libuv first polls it.
 * libuv's epoll descriptor is then found through `/proc`. `eventfd-waker.test.ts` checks both.
 */
export class EventfdWaker {
  readonly fd: number
  readonly #socket: Socket
  /** Undefined until the first wake-up. Null if it was not found. */
  #epollFd: number | null | undefined

  /** @param scratch - Memory for the two descriptors that `pipe2` returns. */
  constructor(calls: Syscalls, scratch: Mapping, onWake: () => void) {
    const words = new Int32Array(scratch.buffer, 0, 2)
    const piped = calls.pipe2(scratch.address, O_NONBLOCK_CLOEXEC)
    const [readFd = -1, writeFd = -1] = words
    const eventFd = calls.eventfd(0, O_NONBLOCK_CLOEXEC)
    if (piped < 0 || eventFd < 0) throw new KernelError('eventfd', calls.errno())
    const callback = (): boolean => {
      this.#epollFd ??= findEpollFd(readFd)
      onWake()
      return true
    }
    const onread = { buffer: new Uint8Array(8), callback }
    this.#socket = new Socket({ fd: readFd, readable: true, writable: false, onread })
    calls.dup3(eventFd, readFd, O_CLOEXEC)
    calls.close(eventFd)
    calls.close(writeFd)
    this.fd = readFd
  }

  /** libuv's epoll descriptor, which is readable when Node has events. Null while it is unknown. */
  get epollFd(): number | null {
    return this.#epollFd ?? null
  }

  destroy(): void {
    this.#socket.destroy()
  }
}

/**
 * Finds the epoll instance that watches `fd`. Nearby numbers come first, as it was opened shortly
 * before.
 */
function findEpollFd(fd: number): number | null {
  try {
    const candidates = readdirSync('/proc/self/fd').map(Number)
    candidates.sort((a, b) => Math.abs(a - fd) - Math.abs(b - fd))
    const watched = new RegExp(`^tfd:\\s+${fd} `, 'm')
    return candidates.find((candidate) => isEpollWatching(candidate, watched)) ?? null
  } catch {
    return null
  }
}

function isEpollWatching(fd: number, watched: RegExp): boolean {
  try {
    if (readlinkSync(`/proc/self/fd/${fd}`) !== 'anon_inode:[eventpoll]') return false
    return watched.test(readFileSync(`/proc/self/fdinfo/${fd}`, 'utf8'))
  } catch {
    // The descriptor was closed after the directory was listed.
    return false
  }
}
