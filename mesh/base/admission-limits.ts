import QuickLRU from 'quick-lru'
import type { Clock } from './clock.ts'
import { sourceKeyOf } from './ip-address.ts'
import { TokenBucket } from './rate-limit.ts'

/** A limit on unauthenticated peers, for all of them together and for each source address. */
export interface AdmissionLimits {
  readonly total: number
  /**
   * The limit for one source address. It is lower than `total`, so that one address cannot exclude
   * the others.
   */
  readonly perAddress: number
}

/**
 * Concurrent connections of unauthenticated peers on a cluster port (2377, 7946, 4789). The limit per
 * address is high because members that start together may share one address behind a NAT.
 */
export const handshakeLimits: AdmissionLimits = { total: 512, perAddress: 128 }

interface Admission {
  /** Closes the connection to free its slot. Returns false if it can no longer be closed. */
  readonly evict: () => boolean
}

/**
 * Limits the concurrent connections of unauthenticated peers, in total and per source address. When
 * the total is reached, the oldest connection of the address that has the most is evicted in favour
 * of an address that has fewer.
 */
export class ConcurrencyLimiter {
  readonly #limits: AdmissionLimits
  /** The admissions of each source key, oldest first. */
  readonly #byAddress = new Map<string, Set<Admission>>()
  #active = 0

  constructor(limits: AdmissionLimits) {
    this.#limits = limits
  }

  /**
   * Admits a connection from `host`, which is an IP address or a member's name.
   *
   * @returns An idempotent function that frees the slot, or null if a limit is reached.
   */
  enter(host: string, evict: Admission['evict'] = () => false): (() => void) | null {
    const address = sourceKeyOf(host)
    const held = this.#byAddress.get(address)?.size ?? 0
    if (held >= this.#limits.perAddress) return null
    if (this.#active >= this.#limits.total && !this.#evictFor(held)) return null
    const admission = { evict }
    const admissions = this.#byAddress.get(address) ?? new Set()
    this.#byAddress.set(address, admissions.add(admission))
    this.#active++
    return () => this.#leave(address, admission)
  }

  /** Evicts one connection of the address that has the most, if that is more than `held`. */
  #evictFor(held: number): boolean {
    let largest: [string, ReadonlySet<Admission>] | null = null
    for (const entry of this.#byAddress) {
      if (entry[1].size > (largest?.[1].size ?? held)) largest = entry
    }
    if (largest === null) return false
    const [address, admissions] = largest
    for (const admission of admissions) {
      if (!admission.evict()) continue
      this.#leave(address, admission)
      return true
    }
    return false
  }

  #leave(address: string, admission: Admission): void {
    const admissions = this.#byAddress.get(address)
    if (admissions?.delete(admission) !== true) return
    this.#active--
    if (admissions.size === 0) this.#byAddress.delete(address)
  }
}

/** The parameters of a `RateLimiter`, in requests. */
export interface AdmissionRates {
  /** The capacity of the token buckets. */
  readonly burst: AdmissionLimits
  /** The refill rate of the token buckets. */
  readonly perSecond: AdmissionLimits
}

/**
 * Most source addresses whose token buckets are cached. An address that is dropped from the cache
 * gets a full bucket again, but the total still applies.
 */
const maxAddresses = 1024

/** Limits the request rate of unauthenticated peers, in total and per source address. */
export class RateLimiter {
  readonly #rates: AdmissionRates
  readonly #clock: Clock
  readonly #byAddress = new QuickLRU<string, TokenBucket>({ maxSize: maxAddresses })
  readonly #total: TokenBucket

  constructor(rates: AdmissionRates, clock: Clock) {
    this.#rates = rates
    this.#clock = clock
    this.#total = new TokenBucket(rates.burst.total, rates.perSecond.total)
  }

  /**
   * Counts a request from the IP address `host`. Returns false, and counts nothing, over a limit.
   */
  take(host: string): boolean {
    const address = sourceKeyOf(host)
    const nowMs = this.#clock.monotonicMs()
    const { burst, perSecond } = this.#rates
    const bucket =
      this.#byAddress.get(address) ?? new TokenBucket(burst.perAddress, perSecond.perAddress)
    if (!this.#total.hasToken(nowMs) || !bucket.take(nowMs)) return false
    this.#byAddress.set(address, bucket)
    return this.#total.take(nowMs)
  }
}
