import type { Clock } from '#mesh/base/clock.ts'

const portCount = 2 ** 16
/** The time constant for counting recent closes. A shorter connection is not worth a hand-off. */
const churnDecayMs = 100
/**
 * Number of recent closes on a port that never stops hand-offs. So few may be one client renewing
 * its pool.
 */
const minChurn = 64

/**
 * Balances long-lived connections over worker threads, using per-port counts in shared memory.
 * SO_REUSEPORT alone spreads them by hash: of 64 connections, one of two threads may get 42.
 * Compare Envoy's `exact_balance`.
 */
export class ConnectionBalancer {
  readonly #threads: number
  readonly #thread: number
  /** The descriptor of each thread's engine, to which hand-offs are sent, or 0. */
  readonly #engineFds: Int32Array
  /** Connection counts, indexed by port and then by thread. */
  readonly #clients: Int32Array
  /** Whether each thread accepts on each port, indexed like `#clients`. */
  readonly #isOpen: Uint8Array
  readonly #clock: Clock
  /** For each port, this thread's decayed count of closes at the time of the last one. */
  readonly #recentCloses = new Map<number, { readonly count: number; readonly atMs: number }>()

  constructor(memory: SharedArrayBuffer, thread: number, clock: Clock) {
    this.#threads = memory.byteLength / memoryBytes(1)
    this.#thread = thread
    this.#engineFds = new Int32Array(memory, 0, this.#threads)
    this.#clients = new Int32Array(memory, this.#engineFds.byteLength, this.#threads * portCount)
    this.#isOpen = new Uint8Array(memory, this.#engineFds.byteLength + this.#clients.byteLength)
    this.#clock = clock
  }

  /** Allocates the shared memory. Most of its pages are never touched and cost nothing. */
  static createMemory(threads: number): SharedArrayBuffer {
    return new SharedArrayBuffer(memoryBytes(threads))
  }

  /** Makes this thread a target for hand-offs on `port`. */
  open(port: number, engineFd = 0): void {
    Atomics.store(this.#engineFds, this.#thread, engineFd)
    Atomics.store(this.#isOpen, port * this.#threads + this.#thread, 1)
  }

  close(port: number): void {
    Atomics.store(this.#isOpen, port * this.#threads + this.#thread, 0)
    this.#recentCloses.delete(port)
  }

  /** Resets the entries of a thread that has exited. */
  clear(): void {
    for (let at = this.#thread; at < this.#clients.length; at += this.#threads) {
      if (this.#isOpen[at] !== 0) this.#isOpen[at] = 0
      if (this.#clients[at] !== 0) this.#clients[at] = 0
    }
  }

  countOpened(port: number): void {
    this.#add(port, this.#thread, 1)
  }

  countClosed(port: number): void {
    this.#add(port, this.#thread, -1)
    const nowMs = this.#clock.monotonicMs()
    this.#recentCloses.set(port, { count: this.#countRecentCloses(port, nowMs) + 1, atMs: nowMs })
  }

  /**
   * Returns the least loaded thread if it should take a new connection, or null to keep it here. A
   * hand-off has a cost, so an imbalance of up to an eighth is tolerated. If more connections
   * closed recently than are open, the new one is probably short-lived too, and is kept.
   */
  pickThread(port: number): number | null {
    const first = port * this.#threads
    const ownCount = this.#clients[first + this.#thread] ?? 0
    if (this.#countRecentCloses(port, this.#clock.monotonicMs()) > Math.max(ownCount, minChurn)) {
      return null
    }
    let minCount = ownCount - (ownCount >> 3)
    let target = null
    for (let thread = 0; thread < this.#threads; thread++) {
      const clients = this.#clients[first + thread] ?? 0
      if (clients >= minCount || this.#isOpen[first + thread] === 0) continue
      minCount = clients
      target = thread
    }
    return target
  }

  /**
   * Counts a connection for `thread` while it is being handed off. Returns the descriptor of that
   * thread's engine, or 0.
   */
  reserve(port: number, thread: number): number {
    this.#add(port, thread, 1)
    return this.#engineFds[thread] ?? 0
  }

  /**
   * Undoes another thread's `reserve` when the connection arrives. `countOpened` counts it again.
   */
  releaseReservation(port: number): void {
    this.#add(port, this.#thread, -1)
  }

  /**
   * Returns this thread's count of recent closes on a port, in which each close decays
   * exponentially.
   */
  #countRecentCloses(port: number, nowMs: number): number {
    const closes = this.#recentCloses.get(port)
    return closes === undefined ? 0 : closes.count * Math.exp((closes.atMs - nowMs) / churnDecayMs)
  }

  #add(port: number, thread: number, change: 1 | -1): void {
    Atomics.add(this.#clients, port * this.#threads + thread, change)
  }
}

/**
 * Returns the size of the balancer's shared memory. Each thread needs a descriptor, and for
 * each port a 4-byte count and a 1-byte flag.
 */
const memoryBytes = (threads: number): number => threads * (4 + portCount * 5)
