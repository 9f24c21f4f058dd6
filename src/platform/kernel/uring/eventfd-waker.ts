import { readdirSync, readFileSync, readlinkSync } from 'node:fs'
import type { Socket } from 'node:net'
import { orNull } from '#mesh/base/mesh-error.ts'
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
  /**
   * The descriptor of libuv's epoll instance. Undefined until the first wake-up. Null if it was not
   * found.
   */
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
  const candidates = orNull(() => readdirSync('/proc/self/fd').map(Number)) ?? []
  candidates.sort((a, b) => Math.abs(a - fd) - Math.abs(b - fd))
  const watched = new RegExp(`^tfd:\\s+${fd} `, 'm')
  const isWatching = (candidate: number): boolean =>
    readlinkSync(`/proc/self/fd/${candidate}`) === 'anon_inode:[eventpoll]' &&
    watched.test(readFileSync(`/proc/self/fdinfo/${candidate}`, 'utf8'))
  // A descriptor may have been closed after the directory was listed.
  return candidates.find((candidate) => orNull(() => isWatching(candidate))) ?? null
}
