import { fmix32, fnv1a } from '#mesh/base/hash.ts'
import type { NodeId } from '#mesh/base/ids.ts'
import type { Random } from '#mesh/base/random.ts'
import type { Endpoint, RouteOptions } from '#wire/tables/route-table.ts'
import type { HostFailure } from './outlier-detector.ts'

type Balance = RouteOptions['balance']

/** The load measure that `HostPicker` compares. */
export interface HostCosts {
  /** Returns the cost of sending one more connection or request to a task. Lower is better. */
  costOf(task: string, balance: Balance): number
}

/**
 * The load-balancing algorithms. Call `begin`, `offer` each eligible endpoint, then `pick`.
 *
 * Endpoints fall into priority levels, and only the best level is used. From worst to least bad, an
 * endpoint is demoted for being ejected, for having its share of `mesh.max-requests`, for being on a
 * degraded node and, with `mesh.prefer`, for being on another node or site. A demoted endpoint is still
 * picked if there is no better one.
 *
 * One client's requests can cause errors, so those do not override what the user has asked for. With
 * `source-hash` only a refusal demotes, and with `mesh.prefer` error statuses demote least of all.
 *
 * It runs for every request, so it is reused and does not allocate.
 */
export class HostPicker {
  readonly #costs: HostCosts
  readonly #random: Random
  /** The first `#count` entries are the endpoints of the best level. The rest are stale. */
  readonly #candidates: Endpoint[] = []
  #count = 0
  /** The priority level of the candidates. Lower is better. */
  #rank = 0
  #preferredNode: NodeId | null = null
  #hasPreference = false
  #balance: Balance = 'p2c'

  constructor(costs: HostCosts, random: Random) {
    this.#costs = costs
    this.#random = random
  }

  /**
   * Starts a new selection on the node `self`.
   *
   * @param hasSites - Some endpoints are at another site.
   * @param isLongLived - `least` replaces `p2c`, because one slow answer must not decide for hours.
   */
  begin(
    self: NodeId,
    { prefer, balance }: Pick<RouteOptions, 'prefer' | 'balance'>,
    hasSites = false,
    isLongLived = false,
  ): void {
    this.#count = 0
    this.#preferredNode = prefer === 'local' ? self : null
    this.#hasPreference = hasSites || prefer === 'local'
    this.#balance = isLongLived && balance === 'p2c' ? 'least' : balance
  }

  offer(endpoint: Endpoint, ejection: HostFailure | null, hasShare = false): void {
    const isRemote =
      endpoint.isOffSite === true ||
      (this.#preferredNode !== null && endpoint.node !== this.#preferredNode)
    // A node whose daemon restarts, or that is only suspected, still has the state of its clients.
    const isDegraded = !endpoint.preferred && this.#balance !== 'source-hash'
    const isFull = hasShare && this.#balance !== 'source-hash'
    const rank =
      this.#rankOf(ejection) + (isFull ? 8 : 0) + (isDegraded ? 4 : 0) + (isRemote ? 2 : 0)
    if (this.#count > 0 && rank > this.#rank) return
    if (rank < this.#rank) this.#count = 0
    this.#rank = rank
    this.#candidates[this.#count] = endpoint
    this.#count += 1
  }

  /**
   * Returns an endpoint, or null if none was offered.
   *
   * @param source - The client's address, for `source-hash`.
   * @param sequence - The number of earlier picks, for `round-robin`.
   */
  pick(source: string, sequence: number): Endpoint | null {
    if (this.#count < 2) return this.#candidateAt(0)
    switch (this.#balance) {
      case 'p2c':
        return this.#pickPowerOfTwo()
      case 'least':
        return this.#pickLeastLoaded()
      case 'round-robin':
        return this.#candidateAt(sequence % this.#count)
      case 'source-hash':
        return this.#pickRendezvous(source)
    }
  }

  #rankOf(ejection: HostFailure | null): number {
    if (ejection === null || (ejection !== 'refusal' && this.#balance === 'source-hash')) return 0
    return ejection === 'error' && this.#hasPreference ? 1 : 16
  }

  #candidateAt(index: number): Endpoint | null {
    return index < this.#count ? (this.#candidates[index] ?? null) : null
  }

  #costOf({ task }: Endpoint): number {
    return this.#costs.costOf(task, this.#balance)
  }

  /** Power of two choices (Mitzenmacher 2001): almost as even as comparing all hosts. */
  #pickPowerOfTwo(): Endpoint | null {
    const firstIndex = this.#random.below(this.#count)
    // The second index skips the first, so that all pairs of distinct hosts are equally likely.
    const otherIndex = this.#random.below(this.#count - 1)
    const first = this.#candidateAt(firstIndex)
    const second = this.#candidateAt(otherIndex < firstIndex ? otherIndex : otherIndex + 1)
    if (first === null || second === null) return null
    return this.#costOf(second) < this.#costOf(first) ? second : first
  }

  /**
   * Picks the candidate with the lowest cost. The search starts at a random index, so that hosts
   * with equal cost share the load.
   */
  #pickLeastLoaded(): Endpoint | null {
    const start = this.#random.below(this.#count)
    let best: Endpoint | null = null
    let bestCost = Number.POSITIVE_INFINITY
    for (let step = 0; step < this.#count; step++) {
      const endpoint = this.#candidateAt((start + step) % this.#count)
      if (endpoint === null) continue
      const cost = this.#costOf(endpoint)
      if (cost >= bestCost) continue
      best = endpoint
      bestCost = cost
    }
    return best
  }

  /** Rendezvous hashing: a client keeps its task, and only the clients of a removed task move. */
  #pickRendezvous(source: string): Endpoint | null {
    const sourceHash = fnv1a(' ', fnv1a(source))
    let best: Endpoint | null = null
    let bestHash = -1
    for (let index = 0; index < this.#count; index++) {
      const endpoint = this.#candidateAt(index)
      if (endpoint === null) continue
      const hash = fmix32(fnv1a(endpoint.task, sourceHash))
      if (hash <= bestHash) continue
      best = endpoint
      bestHash = hash
    }
    return best
  }
}
