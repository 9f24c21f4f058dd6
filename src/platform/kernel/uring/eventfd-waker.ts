import { readdirSync, readFileSync, readlinkSync } from 'node:fs'
import type { Socket } from 'node:net'
import { readInEventLoop } from '../readable-descriptor.ts'
import { KernelError, O_NONBLOCK_CLOEXEC, type Syscalls } from '../syscalls.ts'

/**
 * An eventfd through which io_uring wakes Node's event loop.
 *
 * This relies on undocumented behaviour of Node: `readInEventLoop`, and libuv's epoll descriptor, which
 * is found through `/proc`. `eventfd-waker.test.ts` checks both.
 */
export class EventfdWaker {
  readonly fd: number
  readonly #socket: Socket
  /** Undefined until the first wake-up. Null if it was not found. */
  #epollFd: number | null | undefined

  constructor(calls: Syscalls, onWake: () => void) {
    const eventFd = calls.eventfd(0, O_NONBLOCK_CLOEXEC)
    if (eventFd < 0) throw new KernelError('eventfd', calls.errno())
    const callback = (): boolean => {
      this.#epollFd ??= findEpollFd(this.fd)
      onWake()
      return true
    }
    const { socket, fd } = readInEventLoop(calls, eventFd, { buffer: new Uint8Array(8), callback })
    this.#socket = socket
    this.fd = fd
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
