import type { Calls } from '../syscalls.ts'
import { mapAnonymous } from '../mapping.ts'
import { isFiltered, threadStatus } from '../proc.ts'

/** How long the ring waits for more before Node sleeps: its timers are late by as much. */
const tickNs = 4_000_000n
/** After a tick in which so much was done: a round of Node's loop costs as much as a few requests. */
const busy = { completions: 16, tickNs: 20_000_000n } as const
/** Of a tick in which work waited for the thread anyway. One client alone never gets there. */
const crowded = { completions: 64, perTurn: 3 } as const
const timespecBytes = 16
/** SCHED_OTHER and SCHED_BATCH of sched(7). */
const policy = { usual: 0, batch: 3 } as const
const thisThread = 0

/**
 * How promptly the thread of a ring reacts, by how much there was to do in the last tick.
 *
 * Where no core is free, a thread that is woken takes that of whoever woke it, often a task with more
 * answers to give, and makes a turn for each. In a crowd it lets them finish: it has the same share of
 * the machine, and does more with it. Where a core is free nothing changes.
 */
export class WaitPolicy {
  readonly #calls: Calls
  /** Where the kernel reads how long a tick is: the short one, then the long one. */
  readonly #ticks: number
  /** A `struct sched_param` of priority 0. */
  readonly #priority: bigint
  /** Null: the operator has chosen one, or none may be chosen. */
  #policy: number | null = null
  #completions = 0
  #turns = 0

  constructor(calls: Calls, status: string = threadStatus()) {
    const { address, buffer } = mapAnonymous(calls, 4096)
    new BigUint64Array(buffer).set([0n, tickNs, 0n, busy.tickNs])
    this.#calls = calls
    this.#ticks = Number(address)
    this.#priority = address + BigInt(2 * timespecBytes)
    // A filter may kill for the attempt: `SystemCallFilter=~@resources` of systemd does.
    if (!isFiltered(status)) this.#policy = policy.usual
  }

  countTurn(completions: number): void {
    this.#completions += completions
    if (completions > 0) this.#turns += 1
  }

  /** Begins a tick; the address of its length. */
  tick(): number {
    const done = this.#completions
    const isCrowded = done >= Math.max(crowded.completions, crowded.perTurn * this.#turns)
    this.#follow(isCrowded ? policy.batch : policy.usual)
    this.#completions = 0
    this.#turns = 0
    return this.#ticks + (done >= busy.completions ? timespecBytes : 0)
  }

  /** No tick follows: whoever comes next is served at once. */
  rest(): void {
    this.#follow(policy.usual)
  }

  #follow(wanted: number): void {
    if (this.#policy === null || this.#policy === wanted) return
    if (this.#calls.sched_getscheduler(thisThread) === this.#policy) this.#set(wanted)
    else this.#policy = null
  }

  #set(wanted: number): void {
    const isSet = this.#calls.sched_setscheduler(thisThread, wanted, this.#priority) === 0
    this.#policy = isSet ? wanted : null
  }
}
