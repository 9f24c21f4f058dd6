import { readdirSync, readFileSync, readlinkSync } from 'node:fs'
import { Socket } from 'node:net'
import { KernelError, nonBlockingOnExec, type Calls } from '../syscalls.ts'
import type { Mapping } from '../mapping.ts'

const closeOnExec = 0x80000

/**
 * An eventfd that wakes Node's own loop. Node watches pipes but no eventfd: so the eventfd takes the
 * place of a pipe's descriptor before Node looks at it for the first time.
 */
export class EventfdWaker {
  readonly fd: number
  readonly #socket: Socket
  /** Unknown while undefined; null: not to be found. */
  #poller: number | null | undefined

  /** Writes two descriptors into the room. */
  constructor(calls: Calls, room: Mapping, onRing: () => void) {
    const words = new Int32Array(room.buffer, 0, 2)
    const piped = calls.pipe2(room.address, nonBlockingOnExec)
    const [readable = -1, other = -1] = words
    const event = calls.eventfd(0, nonBlockingOnExec)
    if (piped < 0 || event < 0) throw new KernelError('eventfd', calls.errno())
    const callback = (): boolean => {
      this.#poller ??= pollerOf(readable)
      onRing()
      return true
    }
    const onread = { buffer: new Uint8Array(8), callback }
    this.#socket = new Socket({ fd: readable, readable: true, writable: false, onread })
    calls.dup3(event, readable, closeOnExec)
    calls.close(event)
    calls.close(other)
    this.fd = readable
  }

  /** What Node sleeps on, all that it watches: readable when there is something for it. */
  get poller(): number | null {
    return this.#poller ?? null
  }

  destroy(): void {
    this.#socket.destroy()
  }
}

/** The epoll instance that watches a descriptor; its own was made shortly before. */
function pollerOf(fd: number): number | null {
  try {
    const candidates = readdirSync('/proc/self/fd').map(Number)
    candidates.sort((a, b) => Math.abs(a - fd) - Math.abs(b - fd))
    const watched = new RegExp(`^tfd:\\s+${fd} `, 'm')
    return candidates.find((each) => isPoller(each, watched)) ?? null
  } catch {
    return null
  }
}

function isPoller(fd: number, watched: RegExp): boolean {
  try {
    if (readlinkSync(`/proc/self/fd/${fd}`) !== 'anon_inode:[eventpoll]') return false
    return watched.test(readFileSync(`/proc/self/fdinfo/${fd}`, 'utf8'))
  } catch {
    // Closed since the list was made.
    return false
  }
}
