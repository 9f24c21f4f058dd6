import type { NodeId } from '../base/ids.ts'
import type { MemberUpdate } from './message.ts'

interface QueuedUpdate {
  readonly update: MemberUpdate
  readonly bytes: number
  transmits: number
}

/**
 * The member updates that this node still has to gossip, like memberlist's `TransmitLimitedQueue`.
 *
 * An update is piggybacked on outgoing messages until it reaches the retransmit limit. The least
 * transmitted update goes first, so a new update never waits behind an old one.
 */
export class BroadcastQueue {
  readonly #capacity: number
  readonly #bytesOf: (update: MemberUpdate) => number
  #queued: QueuedUpdate[] = []

  constructor(capacity: number, bytesOf: (update: MemberUpdate) => number) {
    this.#capacity = capacity
    this.#bytesOf = bytesOf
  }

  get length(): number {
    return this.#queued.length
  }

  /**
   * Whether an update was never transmitted. It should be sent without waiting for the gossip
   * period.
   */
  get hasUnsent(): boolean {
    return this.#queued[0]?.transmits === 0
  }

  /**
   * Queues `update` and drops the updates that it invalidates. Suspicions of one member by
   * different nodes are all kept, because each is a confirmation.
   */
  add(update: MemberUpdate): void {
    this.#queued = this.#queued.filter(({ update: old }) => !isObsolete(old, update))
    this.#queued.unshift({ update, bytes: this.#bytesOf(update), transmits: 0 })
    // The last update has the most transmits.
    if (this.#queued.length > this.#capacity) this.#queued.pop()
  }

  removeFor(node: NodeId): void {
    this.#queued = this.#queued.filter(({ update }) => update.node !== node)
  }

  /**
   * Returns as many updates as fit into `budgetBytes`, and counts a transmit for each.
   *
   * @param priority - Updates for this recipient only. They go first, and are not counted.
   * @param limit - An update leaves the queue after this many transmits.
   */
  take(budgetBytes: number, priority: readonly MemberUpdate[], limit: number): MemberUpdate[] {
    const taken: MemberUpdate[] = []
    let remainingBytes = budgetBytes
    for (const update of priority) {
      const bytes = this.#bytesOf(update)
      if (bytes > remainingBytes) continue
      taken.push(update)
      remainingBytes -= bytes
    }
    for (const queued of this.#queued) {
      if (queued.bytes > remainingBytes || isCoveredBy(queued.update, priority)) continue
      taken.push(queued.update)
      remainingBytes -= queued.bytes
      queued.transmits++
    }
    this.#prune(limit)
    return taken
  }

  #prune(limit: number): void {
    this.#queued = this.#queued.filter(({ transmits }) => transmits < limit)
    this.#queued.sort((left, right) => left.transmits - right.transmits)
  }
}

function isObsolete(old: MemberUpdate, newer: MemberUpdate): boolean {
  if (old.node !== newer.node) return false
  if (old.kind !== 'suspect' || newer.kind !== 'suspect') return true
  return old.by === newer.by || old.incarnation < newer.incarnation
}

const isCoveredBy = (update: MemberUpdate, priority: readonly MemberUpdate[]): boolean =>
  priority.some((other) => other.node === update.node && other.kind === update.kind)

/**
 * How many times each member transmits an update, so that it reaches all members with high
 * probability (SWIM §4.1).
 */
export function retransmitLimit(mult: number, members: number): number {
  return mult * Math.ceil(Math.log10(members + 1))
}
