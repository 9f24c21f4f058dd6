import type { Calls } from './syscalls.ts'

/** Never waits, and moves pages instead of bytes where it can. */
const spliceFlags = 3

/** A way from one socket to another for bytes that nobody looks at. */
export class Pipe {
  /** What lies in it. */
  bytes = 0
  readonly #calls: Calls
  readonly #out: number
  readonly #in: number
  readonly #room: number

  constructor(
    calls: Calls,
    of: { readonly out: number; readonly in: number; readonly room: number },
  ) {
    this.#calls = calls
    this.#out = of.out
    this.#in = of.in
    this.#room = of.room
    calls.estate?.opened(of.out)
    calls.estate?.opened(of.in)
  }

  /** Takes what a socket has; 0 at its end or at an urgent byte, negative: an errno. */
  fill(fd: number): number {
    const taken = this.#splice(fd, this.#in, this.#room)
    if (taken > 0) this.bytes += taken
    return taken
  }

  /** Gives a socket what it takes; negative: an errno. */
  empty(fd: number): number {
    const given = this.#splice(this.#out, fd, this.bytes)
    if (given > 0) this.bytes -= given
    return given
  }

  close(): void {
    this.#calls.close(this.#out)
    this.#calls.close(this.#in)
  }

  #splice(from: number, to: number, length: number): number {
    const moved = this.#calls.splice(from, 0n, to, 0n, length, spliceFlags)
    return moved < 0 ? -this.#calls.errno() : moved
  }
}
