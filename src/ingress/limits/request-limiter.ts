// The label `mesh.max-requests`: how many requests of a node a service has at a time, and which
// request is next. It is HAProxy's `maxconn` of a server, with its priority classes.
import type { Clock } from '#mesh/base/clock.ts'
import { countTables, type SharedCounts } from './shared-counts.ts'

/** Longest wait of a request above the limit, while a task serves. */
export const maxLimitWaitMs = 10_000
/** How long a request counts while its body has not reached the task. */
const maxUploadMs = 1000
/** How often a thread with waiting requests looks whether another thread has made room. */
const roundMs = 10
/**
 * A thread lets another thread go first if that thread has waited this many rounds longer. Strict turns
 * would leave the service idle for a part of a round after every response.
 */
const maxRoundsAhead = 5
/** What a returning visitor adds to the precedence of a thread. No number of rounds reaches it. */
const returningPrecedence = 100_000

/** A `returning` visitor has a cookie or credentials, and goes before every `new` visitor. */
export type RequestPriority = 'returning' | 'new'

/** A request that may have to wait for the limit. */
export interface LimitedRequest {
  /** Makes the request call `tryActivate` again. */
  retry(): unknown
  /** Fails the request, which must release its permit. */
  refuse(): void
}

/** What a `RequestLimiter` needs from its worker. */
interface RequestLimiterDeps {
  readonly clock: Clock
  readonly counts: SharedCounts
  /** Runs an action after the events of the current loop iteration. */
  defer(action: () => void): void
  /** Whether the service with this key has nearly all the pending requests that it may have. */
  isQueueNearlyFull(key: number): boolean
}

/**
 * One request's claim on the limit of its service. The request is **active** from `tryActivate` until
 * `release`, which is due when the task has sent the head of the response.
 */
export class LimitPermit {
  /** The service's key in the shared counts. */
  readonly key: number
  readonly priority: RequestPriority
  readonly request: LimitedRequest
  readonly #limiter: RequestLimiter
  #state: 'idle' | 'waiting' | 'active' = 'idle'
  #max = Infinity
  /** The task that has the active request, or null. */
  #task: string | null = null
  #cancelUploadCheck: (() => void) | null = null

  constructor(
    limiter: RequestLimiter,
    key: number,
    priority: RequestPriority,
    request: LimitedRequest,
  ) {
    this.#limiter = limiter
    this.key = key
    this.priority = priority
    this.request = request
  }

  /** Returns whether the request may be sent: it is active, or it is next and fewer than `max` are. */
  tryActivate(max: number): boolean {
    this.#max = max
    if (this.#state === 'active') return true
    if (!this.#limiter.tryActivate(this, this.#state === 'waiting', max)) return false
    this.#state = 'active'
    return true
  }

  /**
   * Whether a task has its share of the limit already. The other tasks then get the request, or a task
   * that hangs would soon have all active requests, and so stop the whole service.
   */
  hasShare(task: string, taskCount: number): boolean {
    return taskCount > 1 && this.#limiter.countActiveAt(task) >= this.#max / taskCount
  }

  /** Counts the active request for a task, and no longer for its former task. */
  assign(task: string | null): void {
    if (this.#task !== null) this.#limiter.addActiveAt(this.#task, -1)
    if (task !== null) this.#limiter.addActiveAt(task, 1)
    this.#task = task
  }

  /**
   * Releases the permit unless the request's body reaches the task soon. The client sets that pace, so
   * a few idle uploads would otherwise lock the service.
   */
  watchUpload(isSent: () => boolean): void {
    this.#cancelUploadCheck?.()
    this.#cancelUploadCheck = this.#limiter.clock.after(maxUploadMs, () => {
      if (!isSent()) this.release()
    })
  }

  /** Lines up a request that could not become active. It keeps its place if it waits already. */
  wait(): void {
    if (this.#state === 'idle') this.#limiter.enqueue(this)
    this.#state = 'waiting'
  }

  /** Ends the wait, or makes room for the next request. The permit can be used again. */
  release(): void {
    const state = this.#state
    this.#state = 'idle'
    this.assign(null)
    this.#cancelUploadCheck?.()
    if (state === 'waiting') this.#limiter.dequeue(this)
    if (state === 'active') this.#limiter.deactivate(this)
  }
}

/** The requests of one thread that wait for the limit of one service. */
interface Queue {
  readonly key: number
  /** The last is next: the new visitors and then the returning visitors, each from oldest to newest. */
  readonly permits: LimitPermit[]
  /** The rounds since a request of this thread has become active. */
  missedRounds: number
  /** The precedence that the other threads see. */
  precedence: number
  readonly cancelRounds: () => void
}

/**
 * Counts the active requests of each limited service over all threads, and orders the surplus of this
 * thread. Returning visitors go first. Within a priority the newest request goes first, because its
 * client is the most likely to stay for the response. In order of arrival, a flooded service would
 * answer only clients that are about to give up.
 *
 * Threads do not see each other's requests. Each publishes a **precedence**, from the priority of its
 * next request and from how long it has had no turn, and gives way to a thread with a higher precedence.
 */
export class RequestLimiter {
  readonly #deps: RequestLimiterDeps
  readonly #queues = new Map<number, Queue>()

  constructor(deps: RequestLimiterDeps) {
    this.#deps = deps
  }

  /** Returns the permit of a new request, which is neither active nor waiting yet. */
  createPermit(serviceId: string, priority: RequestPriority, request: LimitedRequest): LimitPermit {
    return new LimitPermit(this, this.#deps.counts.keyOf(serviceId), priority, request)
  }

  // Called by the permits.

  get clock(): Clock {
    return this.#deps.clock
  }

  tryActivate(permit: LimitPermit, isWaiting: boolean, max: number): boolean {
    const { counts } = this.#deps
    const { key, priority } = permit
    const queue = this.#queues.get(key)

    const next = queue?.permits.at(-1)
    const isNext = isWaiting
      ? permit === next
      : priority === 'returning' || next?.priority !== 'returning'
    if (!isNext) return false

    const precedence = precedenceOf(priority, queue?.missedRounds ?? 0)
    if (counts.largestPart(countTables.precedence, key) > precedence + maxRoundsAhead) return false
    if (!counts.tryIncrement(countTables.active, key, max)) return false

    if (queue === undefined) return true
    queue.missedRounds = 0
    if (isWaiting) queue.permits.pop()
    this.#onChanged(queue)
    return true
  }

  deactivate({ key }: LimitPermit): void {
    this.#deps.counts.add(countTables.active, key, -1)
    // A codec is on the stack, and another request would overwrite the codec's scratch buffers.
    const queue = this.#queues.get(key)
    if (queue !== undefined) this.#deps.defer(() => this.#giveTurns(queue))
  }

  countActiveAt(task: string): number {
    const { counts } = this.#deps
    return counts.count(countTables.active, counts.keyOf(task))
  }

  addActiveAt(task: string, delta: number): void {
    const { counts } = this.#deps
    counts.add(countTables.active, counts.keyOf(task), delta)
  }

  enqueue(permit: LimitPermit): void {
    const queue = this.#queues.getOrInsertComputed(permit.key, (key) => this.#open(key))
    const { permits } = queue
    if (permit.priority === 'returning') permits.push(permit)
    else permits.splice(permits.findLastIndex((it) => it.priority === 'new') + 1, 0, permit)
    this.#onChanged(queue)
  }

  dequeue(permit: LimitPermit): void {
    const queue = this.#queues.get(permit.key)
    if (queue === undefined) return
    queue.permits.splice(queue.permits.indexOf(permit), 1)
    this.#onChanged(queue)
  }

  #open(key: number): Queue {
    const cancelRounds = this.#deps.clock.every(roundMs, () => this.#runRound(queue))
    const queue: Queue = { key, permits: [], missedRounds: 0, precedence: 0, cancelRounds }
    return queue
  }

  /** Publishes the precedence of a queue, and closes the queue if it is empty. */
  #onChanged(queue: Queue): void {
    const next = queue.permits.at(-1)
    const precedence = next === undefined ? 0 : precedenceOf(next.priority, queue.missedRounds)
    this.#deps.counts.add(countTables.precedence, queue.key, precedence - queue.precedence)
    queue.precedence = precedence

    if (next !== undefined) return
    queue.cancelRounds()
    this.#queues.delete(queue.key)
  }

  #runRound(queue: Queue): void {
    queue.missedRounds += 1
    this.#onChanged(queue)
    this.#giveTurns(queue)

    // A full queue would refuse the requests that should go first, so the last in line make room.
    const { key, permits } = queue
    while (permits[0]?.priority === 'new' && this.#deps.isQueueNearlyFull(key)) {
      permits[0].request.refuse()
    }
  }

  #giveTurns({ permits }: Queue): void {
    for (let next = permits.at(-1); next !== undefined; next = permits.at(-1)) {
      next.request.retry()
      if (permits.at(-1) === next) return
    }
  }
}

const precedenceOf = (priority: RequestPriority, missedRounds: number): number =>
  (priority === 'returning' ? returningPrecedence : 0) +
  Math.min(missedRounds, maxLimitWaitMs / roundMs)
