import type { Socket } from 'node:net'
import { POLLIN, POLLOUT, POLLRDHUP } from '../io-engine.ts'
import { mapAnonymous } from '../mapping.ts'
import { readInEventLoop } from '../readable-descriptor.ts'
import { KernelError, type Syscalls } from '../syscalls.ts'

/** The socket has urgent data. */
export const POLLPRI = 2
const EPOLLET = 1 << 31
const watchedEvents = POLLIN | POLLPRI | POLLOUT | POLLRDHUP | EPOLLET

const EPOLL_CLOEXEC = 0x80000
const EPOLL_CTL_ADD = 1
const EPOLL_CTL_DEL = 2
const EPOLL_CTL_MOD = 3
const F_DUPFD_CLOEXEC = 1030

/** The size of `struct epoll_event` and the offset of its data, in 32-bit words. Only x86-64 packs it. */
const eventLayout = process.arch === 'x64' ? { words: 3, data: 1 } : { words: 4, data: 2 }
const pageBytes = 4096
/** As many events as fit a page beside the argument of `epoll_ctl`, in either layout. */
const maxEvents = 255

/**
 * An epoll(7) instance that watches each descriptor for all events, edge-triggered. It never waits:
 * Node's event loop watches the instance, and calls `onWake` while it has events.
 */
export class EpollInstance {
  readonly fd: number
  readonly #calls: Syscalls
  readonly #waker: Socket
  /** One event for `epoll_ctl`, and then the events of `epoll_wait`. */
  readonly #words: Int32Array
  readonly #requestAddress: bigint
  readonly #eventsAddress: bigint

  /** @throws KernelError if the process is out of descriptors or memory. */
  constructor(calls: Syscalls, onWake: () => void) {
    const { address, buffer } = mapAnonymous(calls, pageBytes)
    this.#calls = calls
    this.#words = new Int32Array(buffer)
    this.#requestAddress = address
    this.#eventsAddress = address + BigInt(4 * eventLayout.words)

    this.fd = calls.epoll_create1(EPOLL_CLOEXEC)
    if (this.fd < 0) throw new KernelError('epoll_create1', calls.errno())
    calls.tracker?.trackFd(this.fd)
    this.#waker = watchInEventLoop(calls, this.fd, onWake)
  }

  /**
   * Starts to watch `fd`. If it is ready already, an event follows.
   *
   * @param epollFd - The instance, which may be that of another thread.
   * @returns 0, or a negative errno.
   */
  add(fd: number, epollFd = this.fd): number {
    return this.#control(epollFd, EPOLL_CTL_ADD, fd)
  }

  /** Makes the kernel look at `fd` again. If it is still ready, an event follows. */
  rearm(fd: number): void {
    this.#control(this.fd, EPOLL_CTL_MOD, fd)
  }

  remove(fd: number): void {
    this.#control(this.fd, EPOLL_CTL_DEL, fd)
  }

  /** Fetches events for `fdAt` and `eventsAt`, and returns their number. */
  collect(): number {
    return Math.max(0, this.#calls.epoll_wait(this.fd, this.#eventsAddress, maxEvents, 0))
  }

  eventsAt(index: number): number {
    return this.#words[(index + 1) * eventLayout.words] ?? 0
  }

  fdAt(index: number): number {
    return this.#words[(index + 1) * eventLayout.words + eventLayout.data] ?? -1
  }

  close(): void {
    this.#waker.destroy()
    // `ThreadResources.reclaim` closes a tracked instance, so that hand-offs arrive until then.
    if (this.#calls.tracker === null) this.#calls.close(this.fd)
  }

  #control(epollFd: number, operation: number, fd: number): number {
    const calls = this.#calls
    this.#words[0] = watchedEvents
    this.#words[eventLayout.data] = fd
    return calls.epoll_ctl(epollFd, operation, fd, this.#requestAddress) < 0 ? -calls.errno() : 0
  }
}

/**
 * Makes Node's event loop call `onReadable` while an epoll descriptor has events.
 *
 * This relies on undocumented behaviour of Node. Such a descriptor cannot be read, and with an empty
 * buffer libuv does not try: it reports ENOBUFS and goes on watching. Node's own `onread` would destroy
 * the socket for that error, so it is replaced. `epoll-engine.test.ts` checks that.
 */
function watchInEventLoop(calls: Syscalls, epollFd: number, onReadable: () => void): Socket {
  const duplicate = calls.fcntl(epollFd, F_DUPFD_CLOEXEC, 0)
  if (duplicate < 0) throw new KernelError('fcntl', calls.errno())

  const onread = { buffer: new Uint8Array(0), callback: (): boolean => true }
  const { socket } = readInEventLoop(calls, duplicate, onread)
  const { _handle: handle } = socket as unknown as { readonly _handle: { onread: () => void } }
  // Node would take a returned value for the next buffer.
  handle.onread = () => {
    onReadable()
  }
  return socket
}
