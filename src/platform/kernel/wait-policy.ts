import { mapAnonymous } from './mapping.ts'
import { hasForeignSeccompFilter, readThreadStatus, type Syscalls } from './syscalls.ts'

/**
 * How long the ring waits for CQEs before Node's event loop runs. Node's timers are late by as
 * much.
 */
const tickNs = 4_000_000n
/**
 * The number of completions from which a tick counts as busy, and the longer tick that then
 * follows. A pass of Node's loop costs as much as a few requests.
 */
const busy = { completions: 16, tickNs: 20_000_000n } as const
/**
 * The completions in a tick, in all and for each iteration, from which the load counts as high,
 * because work has queued up. A single client never reaches them.
 */
const highLoad = { completions: 64, perIteration: 3 } as const
const timespecBytes = 16
/** SCHED_OTHER and SCHED_BATCH of sched(7). */
const policy = { normal: 0, batch: 3 } as const
const thisThread = 0

/**
 * Chooses the tick length and the scheduling policy of an engine's thread from the load in the last
 * tick.
 *
 * If no core is free, a woken thread preempts the one that woke it. That is often a task with more
 * responses to write, so the engine runs one iteration for each response. Under high load SCHED_BATCH
 * lets the task finish first: the thread gets the same CPU share and does more with it. With a free
 * core the policy has no effect.
 */
export class WaitPolicy {
  readonly #calls: Syscalls
  /** The address of two timespecs: the short tick and the long tick. */
  readonly #timespecs: number
  /** A `struct sched_param` of priority 0. */
  readonly #schedParam: bigint
  /** The current policy. Null if the operator has set another one, or it may not be changed. */
  #policy: number | null = null
  #completions = 0
  #iterations = 0
  /** The length of the current tick. */
  tickMs = 0

  constructor(calls: Syscalls, status: string = readThreadStatus()) {
    const { address, buffer } = mapAnonymous(calls, 4096)
    new BigUint64Array(buffer).set([0n, tickNs, 0n, busy.tickNs])
    this.#calls = calls
    this.#timespecs = Number(address)
    this.#schedParam = address + BigInt(2 * timespecBytes)
    // A seccomp filter may kill the process for trying, as systemd's `SystemCallFilter=~@resources`
    // does.
    if (!hasForeignSeccompFilter(status)) this.#policy = policy.normal
  }

  /** Whether the thread runs under SCHED_BATCH. */
  get isBatching(): boolean {
    return this.#policy === policy.batch
  }

  countIteration(completions: number): void {
    this.#completions += completions
    if (completions > 0) this.#iterations += 1
  }

  /** Starts a tick and returns the address of its timespec. */
  startTick(): number {
    const completions = this.#completions
    const isHighLoad =
      completions >= Math.max(highLoad.completions, highLoad.perIteration * this.#iterations)
    this.#switchPolicy(isHighLoad ? policy.batch : policy.normal)
    this.#completions = 0
    this.#iterations = 0
    const isBusy = completions >= busy.completions
    this.tickMs = Number(isBusy ? busy.tickNs : tickNs) / 1e6
    return this.#timespecs + (isBusy ? timespecBytes : 0)
  }

  /**
   * Restores the normal policy when the engine goes idle, so that the next client is served at once.
   */
  goIdle(): void {
    this.#completions = 0
    this.#iterations = 0
    this.#switchPolicy(policy.normal)
  }

  #switchPolicy(wanted: number): void {
    if (this.#policy === null || this.#policy === wanted) return
    const isSet =
      this.#calls.sched_getscheduler(thisThread) === this.#policy &&
      this.#calls.sched_setscheduler(thisThread, wanted, this.#schedParam) === 0
    this.#policy = isSet ? wanted : null
  }
}
