import type { Clock } from '#mesh/base/clock.ts'
import type { DisruptionTable } from '#model/traffic/disruption.ts'
import { IndexedSet, type Indexed } from '#platform/io/indexed-set.ts'
import type { PendingCount } from '#wire/ingress-counts.ts'

/** A request, a TCP connection or a UDP flow that has no connection to a task yet. */
export interface PendingRequest extends Indexed {
  readonly isDialling: boolean
  /** Looks for a host again, unless it is dialling. Returns whether it has found a host. */
  retry(): boolean
  /** Fails the request if its time is up at this monotonic time. */
  checkDeadline(nowMs: number): void
  /** Ends its dial if the task has left the route table. */
  checkDial(): void
}

/** An upstream, as the queue knows it. Its identity is the key of its queue. */
interface QueueOwner {
  readonly serviceId: string
}

/** How often the queue of an upstream gives turns, and how many requests may dial each time. */
const paces = {
  /** One request finds out for all whether a task accepts. */
  probing: { intervalMs: 200, maxDials: 1 },
  /** A program that has just started has a short accept queue, and would drop most of a burst. */
  releasing: { intervalMs: 10, maxDials: 8 },
} as const

/** While a task leaves dials unanswered, it gets one more than it has accepted in every such round. */
const growthRounds = 5

/** The pending requests of one upstream, the oldest first. */
interface Queue {
  readonly count: { -readonly [Field in keyof PendingCount]: PendingCount[Field] }
  readonly requests: Set<PendingRequest>
  /** The requests that got a turn, and have not been seen to have a result. */
  readonly released: Set<PendingRequest>
  rounds: number
  pace: keyof typeof paces
  cancelRound: () => void
}

/**
 * The clients of one worker that wait for a task: in a restart, in a wake, while a node is silent,
 * or above `mesh.max-requests`. Envoy calls them pending requests. Nothing of them has been sent, so any
 * request may wait.
 *
 * The queue gives turns and keeps the time. Each request knows its own deadline, and takes its place
 * within the limit of its service from `NodeLoad`.
 */
export class PendingRequests {
  /** The requests whose dial has no result yet, whether they have waited or not. */
  readonly dialling = new IndexedSet<PendingRequest>()
  readonly #clock: Clock
  readonly #disruptions: DisruptionTable
  readonly #queues = new Map<QueueOwner, Queue>()
  /** By service id. Only a service that has had a pending request has an entry. */
  readonly #counts = new Map<string, Queue['count']>()

  constructor(clock: Clock, disruptions: DisruptionTable) {
    this.#clock = clock
    this.#disruptions = disruptions
  }

  /** Adds a request that has found no host. It keeps its place while it dials, until `delete`. */
  add(upstream: QueueOwner, request: PendingRequest): void {
    const queue = this.#queues.get(upstream) ?? this.#open(upstream)
    queue.requests.add(request)
    queue.count.open += 1
    this.#disruptions.add({ ServiceID: queue.count.id, BegunWaits: 1 })
  }

  /**
   * Removes a request that is connected, has failed, or whose client has left.
   *
   * @param waitedMs - The time since it began to look for a task.
   */
  delete(upstream: QueueOwner, request: PendingRequest, waitedMs: number): void {
    const queue = this.#queues.get(upstream)
    if (queue?.requests.delete(request) !== true) return
    queue.count.open -= 1
    queue.count.ended += 1
    queue.count.waitSumMs += waitedMs
    this.#disruptions.add({ ServiceID: queue.count.id, EndedWaits: 1, LongestWaitMs: waitedMs })

    if (queue.requests.size > 0) return
    queue.cancelRound()
    this.#queues.delete(upstream)
  }

  /** Takes the result of a dial, which decides whether the requests of the upstream are released. */
  onDialled(upstream: QueueOwner, isAccepted: boolean): void {
    const queue = this.#queues.get(upstream)
    const pace = isAccepted ? 'releasing' : 'probing'
    if (queue === undefined || queue.pace === pace) return
    queue.pace = pace
    this.#schedule(queue)
  }

  /** Lets all requests look at their hosts. Call it after a new table, and when a peer answers again. */
  onHostsChanged(): void {
    for (const request of this.dialling) request.checkDial()
    for (const queue of Array.from(this.#queues.values())) this.#runRound(queue)
  }

  /** Drops the counters of the services that have left the route table. */
  keepOnly(upstreams: ReadonlyMap<string, QueueOwner>): void {
    if (this.#counts.size === 0) return
    const routed = new Set(Array.from(upstreams.values(), ({ serviceId }) => serviceId))
    for (const id of this.#counts.keys()) if (!routed.has(id)) this.#counts.delete(id)
  }

  counts(): { readonly pending?: PendingCount[] } {
    const pending = Array.from(this.#counts.values(), (count) => ({ ...count }))
    return pending.length === 0 ? {} : { pending }
  }

  #open(upstream: QueueOwner): Queue {
    const id = upstream.serviceId
    const count = this.#counts.getOrInsert(id, { id, open: 0, ended: 0, waitSumMs: 0 })
    const queue: Queue = {
      count,
      requests: new Set(),
      released: new Set(),
      rounds: 0,
      pace: 'probing',
      cancelRound() {},
    }
    this.#queues.set(upstream, queue)
    this.#schedule(queue)
    return queue
  }

  #schedule(queue: Queue): void {
    queue.cancelRound()
    queue.cancelRound = this.#clock.after(paces[queue.pace].intervalMs, () => this.#runRound(queue))
  }

  #runRound(queue: Queue): void {
    const maxDials = countTurns(queue)
    let dials = 0
    for (const request of queue.requests) {
      if (dials >= maxDials) break
      if (!request.retry()) continue
      dials += 1
      queue.released.add(request)
    }
    // The task that accepted has gone, or the requests that are left cannot use it.
    if (dials === 0 && maxDials > 0) queue.pace = 'probing'

    // A request that only waits for its turn does not fail.
    if (queue.pace === 'probing') {
      const nowMs = this.#clock.monotonicMs()
      for (const request of queue.requests) request.checkDeadline(nowMs)
    }
    if (queue.requests.size > 0) this.#schedule(queue)
  }
}

/**
 * Returns how many requests may dial in this round. A full accept queue drops a SYN in silence, so
 * while dials are unanswered, the connections that were accepted since the last round set the pace.
 */
function countTurns(queue: Queue): number {
  const { released, requests, pace } = queue
  let accepted = 0
  for (const request of released) {
    if (requests.has(request) && request.isDialling) continue
    released.delete(request)
    if (!requests.has(request)) accepted += 1
  }

  const { maxDials } = paces[pace]
  if (pace === 'probing' || released.size === 0) return maxDials
  queue.rounds += 1
  return Math.min(maxDials, accepted + (queue.rounds % growthRounds === 0 ? 1 : 0))
}
