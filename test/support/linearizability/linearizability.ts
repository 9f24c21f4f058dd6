/**
 * Checks whether a history of concurrent register operations is linearizable, with the algorithm of
 * Wing and Gong and Lowe's cache of configurations. Linearizability is a local property, so each
 * key is checked separately.
 */

/** The value of a register. Null means absent. */
export type RegisterValue = string | null

/** An operation on a register, with its result. */
export type RegisterAction =
  | { readonly kind: 'read'; readonly value: RegisterValue }
  | { readonly kind: 'write'; readonly value: RegisterValue }
  /** `isSwapped` is null if the outcome is unknown. */
  | {
      readonly kind: 'compare-and-set'
      readonly expected: RegisterValue
      readonly value: RegisterValue
      readonly isSwapped: boolean | null
    }

/** One call in a history. */
export interface Operation {
  readonly key: string
  readonly calledAt: number
  /** Infinity if the outcome is unknown: it may have taken effect at any later time, or never. */
  readonly returnedAt: number
  readonly action: RegisterAction
}

/** The result of `checkLinearizable`. */
export type LinearizabilityResult =
  | { readonly kind: 'linearizable' }
  /** No order explains the results for `key`. The longest one found ends before `stuckAt`. */
  | { readonly kind: 'anomaly'; readonly key: string; readonly stuckAt: readonly Operation[] }
  /** The time limit was reached before all orders were tried. */
  | { readonly kind: 'undecided'; readonly key: string }

/** Options of `checkLinearizable`. */
export interface LinearizabilityOptions {
  /** The value before the first write. Defaults to null. */
  readonly initial?: RegisterValue
  /** The CPU time limit of this thread, for all keys together. Defaults to 10 s. */
  readonly limitMs?: number
}

/** Searches for a sequential order of the history that respects real time. */
export function checkLinearizable(
  history: readonly Operation[],
  { initial = null, limitMs = 10_000 }: LinearizabilityOptions = {},
): LinearizabilityResult {
  const deadlineMs = cpuMs() + limitMs
  for (const [key, operations] of Map.groupBy(history, (operation) => operation.key)) {
    const search = new Search(operations, initial, deadlineMs)
    const outcome = search.run()
    if (outcome === 'undecided') return { kind: 'undecided', key }
    if (outcome === 'none') return { kind: 'anomaly', key, stuckAt: search.stuckAt() }
  }
  return { kind: 'linearizable' }
}

function cpuMs(): number {
  const { user, system } = process.threadCpuUsage()
  return (user + system) / 1000
}

/** Returns the value after the action, or undefined if its result is impossible in `state`. */
function step(state: RegisterValue, action: RegisterAction): RegisterValue | undefined {
  switch (action.kind) {
    case 'read':
      return action.value === state ? state : undefined
    case 'write':
      return action.value
    case 'compare-and-set': {
      const holds = action.expected === state
      if (action.isSwapped !== null && action.isSwapped !== holds) return undefined
      return holds ? action.value : state
    }
  }
}

/** A call or return in a doubly linked list, from which the search removes and restores pairs. */
interface Event {
  readonly operation: number
  readonly isCall: boolean
  /** The return of this call; null when there is none. */
  match: Event | null
  previous: Event | null
  next: Event | null
}

interface Choice {
  readonly call: Event
  readonly before: RegisterValue
}

const stepsPerTimeCheck = 1024

class Search {
  readonly #operations: readonly Operation[]
  readonly #deadlineMs: number
  readonly #head: Event
  readonly #done: OperationSet
  readonly #seen = new Set<string>()
  readonly #choices: Choice[] = []
  #state: RegisterValue
  /** The number of completed operations that are not linearized yet. The search succeeds at 0. */
  #unexplained: number
  #fewestUnexplained: number
  #stuckAt: Event | null = null

  constructor(operations: readonly Operation[], initial: RegisterValue, deadlineMs: number) {
    this.#operations = operations
    this.#deadlineMs = deadlineMs
    this.#head = listOf(operations)
    this.#done = new OperationSet(operations.length)
    this.#state = initial
    this.#unexplained = operations.filter(isKnown).length
    this.#fewestUnexplained = this.#unexplained
  }

  run(): 'found' | 'none' | 'undecided' {
    let event = this.#head.next
    for (let steps = 1; this.#unexplained > 0; steps++) {
      if (steps % stepsPerTimeCheck === 0 && cpuMs() > this.#deadlineMs) {
        return 'undecided'
      }
      if (event?.isCall === true) {
        event = this.#tryNext(event) ? this.#head.next : event.next
        continue
      }
      // An operation returned before it was linearized, so backtrack.
      this.#recordStuck(event)
      const choice = this.#choices.pop()
      if (choice === undefined) return 'none'
      this.#undo(choice)
      event = choice.call.next
    }
    return 'found'
  }

  /** Returns the operation at which the best order failed, and those concurrent with it. */
  stuckAt(): readonly Operation[] {
    const stuck = this.#operations[this.#stuckAt?.operation ?? -1]
    if (stuck === undefined) return []
    return this.#operations.filter(
      ({ calledAt, returnedAt }) => calledAt <= stuck.returnedAt && returnedAt >= stuck.calledAt,
    )
  }

  #tryNext(call: Event): boolean {
    const operation = this.#operations[call.operation] as Operation
    const after = step(this.#state, operation.action)
    if (after === undefined) return false
    // An operation of unknown outcome that changes nothing need not be linearized.
    if (!isKnown(operation) && after === this.#state) return false
    this.#done.add(call.operation)
    if (!this.#isNew(after)) {
      this.#done.remove(call.operation)
      return false
    }
    this.#choices.push({ call, before: this.#state })
    this.#state = after
    if (call.match !== null) this.#unexplained--
    lift(call)
    return true
  }

  #isNew(state: RegisterValue): boolean {
    const configuration = `${this.#done.text()} ${JSON.stringify(state)}`
    if (this.#seen.has(configuration)) return false
    this.#seen.add(configuration)
    return true
  }

  #undo({ call, before }: Choice): void {
    this.#done.remove(call.operation)
    this.#state = before
    if (call.match !== null) this.#unexplained++
    unlift(call)
  }

  #recordStuck(event: Event | null): void {
    if (this.#unexplained > this.#fewestUnexplained) return
    this.#fewestUnexplained = this.#unexplained
    this.#stuckAt = event
  }
}

const isKnown = ({ returnedAt }: Operation): boolean => returnedAt !== Infinity

/** Links all calls and returns by time. At equal times calls come first, as they may overlap. */
function listOf(operations: readonly Operation[]): Event {
  const timed = operations.flatMap((operation, at) => {
    const call: Event = { operation: at, isCall: true, match: null, previous: null, next: null }
    if (!isKnown(operation)) return [{ atMs: operation.calledAt, event: call }]
    const end: Event = { operation: at, isCall: false, match: null, previous: null, next: null }
    call.match = end
    return [
      { atMs: operation.calledAt, event: call },
      { atMs: operation.returnedAt, event: end },
    ]
  })
  timed.sort((a, b) => a.atMs - b.atMs || Number(b.event.isCall) - Number(a.event.isCall))
  const head: Event = { operation: -1, isCall: true, match: null, previous: null, next: null }
  let last = head
  for (const { event } of timed) {
    last.next = event
    event.previous = last
    last = event
  }
  return head
}

function lift(call: Event): void {
  for (const event of [call, call.match]) {
    if (event === null) continue
    if (event.previous !== null) event.previous.next = event.next
    if (event.next !== null) event.next.previous = event.previous
  }
}

/** Undoes `lift`, in reverse order because the two events may be adjacent. */
function unlift(call: Event): void {
  for (const event of [call.match, call]) {
    if (event === null) continue
    if (event.previous !== null) event.previous.next = event
    if (event.next !== null) event.next.previous = event
  }
}

/** A bit set of linearized operations. Its text omits the leading run of set bits. */
class OperationSet {
  readonly #bits: Uint32Array

  constructor(size: number) {
    this.#bits = new Uint32Array(Math.ceil(size / 32))
  }

  add(operation: number): void {
    const at = operation >>> 5
    this.#bits[at] = (this.#bits[at] ?? 0) | (1 << (operation & 31))
  }

  remove(operation: number): void {
    const at = operation >>> 5
    this.#bits[at] = (this.#bits[at] ?? 0) & ~(1 << (operation & 31))
  }

  text(): string {
    const bits = this.#bits
    let from = 0
    while (bits[from] === 0xffffffff) from++
    let to = bits.length
    while (to > from && bits[to - 1] === 0) to--
    return `${from}:${bits.subarray(from, to).join(',')}`
  }
}
