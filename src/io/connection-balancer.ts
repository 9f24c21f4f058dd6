import type { Clock } from '../../mesh/base/clock.ts'

const ports = 2 ** 16
/** Who stays for less is not worth handing over. */
const briefMs = 100
/** No more than a pool that is closed to be opened anew; to hand so few over costs little. */
const fewLeavers = 64

/**
 * How many clients of each port each thread has, for all of them to see. The kernel spreads clients
 * over the threads that listen by chance: of 64, one of two threads may get 42.
 */
export class ConnectionBalancer {
  readonly #threads: number
  readonly #own: number
  /** By thread, where they have one: clients of others are sent to it. */
  readonly #rings: Int32Array
  /** By port, and then by thread. */
  readonly #clients: Int32Array
  /** The same way: who takes clients there. */
  readonly #isOpen: Uint8Array
  readonly #clock: Clock
  /** By port: how many of this thread had left lately when the last one did. */
  readonly #leavers = new Map<number, { readonly count: number; readonly atMs: number }>()

  constructor(memory: SharedArrayBuffer, own: number, clock: Clock) {
    this.#threads = memory.byteLength / bytesOf(1)
    this.#own = own
    this.#rings = new Int32Array(memory, 0, this.#threads)
    this.#clients = new Int32Array(memory, this.#rings.byteLength, this.#threads * ports)
    this.#isOpen = new Uint8Array(memory, this.#rings.byteLength + this.#clients.byteLength)
    this.#clock = clock
  }

  /** Most of it is never touched, and takes no room. */
  static memory(threads: number): SharedArrayBuffer {
    return new SharedArrayBuffer(bytesOf(threads))
  }

  /** Takes clients of others from now on, by its ring if it has one. */
  open(port: number, ring = 0): void {
    Atomics.store(this.#rings, this.#own, ring)
    Atomics.store(this.#isOpen, port * this.#threads + this.#own, 1)
  }

  close(port: number): void {
    Atomics.store(this.#isOpen, port * this.#threads + this.#own, 0)
  }

  /** The thread has ended, and all its clients with it. */
  clear(): void {
    for (let at = this.#own; at < this.#clients.length; at += this.#threads) {
      if (this.#isOpen[at] !== 0) this.#isOpen[at] = 0
      if (this.#clients[at] !== 0) this.#clients[at] = 0
    }
  }

  came(port: number): void {
    this.#count(port, this.#own, 1)
  }

  left(port: number): void {
    this.#count(port, this.#own, -1)
    const nowMs = this.#clock.monotonicMs()
    this.#leavers.set(port, { count: this.#leftLately(port, nowMs) + 1, atMs: nowMs })
  }

  /**
   * The thread that has the fewest clients of the port, and had better take a new one; null: this one
   * has no more than its share. An eighth more is no reason: to hand a client over costs a little, too.
   * Where many have left lately, more than are here, this one will not stay either.
   */
  fewest(port: number): number | null {
    const first = port * this.#threads
    const own = this.#clients[first + this.#own] ?? 0
    if (this.#leftLately(port, this.#clock.monotonicMs()) > Math.max(own, fewLeavers)) return null
    let least = own - (own >> 3)
    let to = null
    for (let thread = 0; thread < this.#threads; thread++) {
      const clients = this.#clients[first + thread] ?? 0
      if (clients >= least || this.#isOpen[first + thread] === 0) continue
      least = clients
      to = thread
    }
    return to
  }

  /** A client is on its way to that thread, and counts as there; the ring that it goes to, if any. */
  expect(port: number, thread: number): number {
    this.#count(port, thread, 1)
    return this.#rings[thread] ?? 0
  }

  /** A client that another thread has counted for this one is here, and is counted as all are. */
  received(port: number): void {
    this.#count(port, this.#own, -1)
  }

  /** Each counts for less and less. */
  #leftLately(port: number, nowMs: number): number {
    const leavers = this.#leavers.get(port)
    return leavers === undefined ? 0 : leavers.count * Math.exp((leavers.atMs - nowMs) / briefMs)
  }

  #count(port: number, thread: number, change: 1 | -1): void {
    Atomics.add(this.#clients, port * this.#threads + thread, change)
  }
}

/** A ring's number each, and of each port a count and whether it is open. */
const bytesOf = (threads: number): number => threads * (4 + ports * 5)
