import type { Syscalls } from './syscalls.ts'

/** The flags of each splice(2): `SPLICE_F_MOVE | SPLICE_F_NONBLOCK`. */
const spliceFlags = 3

/** A kernel pipe that carries bytes from one socket to another with splice(2), without a copy. */
export class Pipe {
  /** The number of bytes in the pipe. */
  bytes = 0
  readonly #calls: Syscalls
  readonly #readFd: number
  readonly #writeFd: number
  readonly #capacity: number

  constructor(
    calls: Syscalls,
    options: { readonly readFd: number; readonly writeFd: number; readonly capacity: number },
  ) {
    this.#calls = calls
    this.#readFd = options.readFd
    this.#writeFd = options.writeFd
    this.#capacity = options.capacity
    calls.tracker?.trackFd(options.readFd)
    calls.tracker?.trackFd(options.writeFd)
  }

  /**
   * Splices from a socket. Returns the byte count, 0 at EOF or urgent data, or a negative errno.
   */
  fill(fd: number): number {
    const moved = this.#splice(fd, this.#writeFd, this.#capacity)
    if (moved > 0) this.bytes += moved
    return moved
  }

  /** Splices to a socket. Returns the byte count or a negative errno. */
  drain(fd: number): number {
    const moved = this.#splice(this.#readFd, fd, this.bytes)
    if (moved > 0) this.bytes -= moved
    return moved
  }

  close(): void {
    this.#calls.close(this.#readFd)
    this.#calls.close(this.#writeFd)
  }

  #splice(from: number, to: number, length: number): number {
    const moved = this.#calls.splice(from, 0n, to, 0n, length, spliceFlags)
    return moved < 0 ? -this.#calls.errno() : moved
  }
}
