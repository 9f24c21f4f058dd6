import type { Clock } from './clock.ts'
import { sourceKeyOf } from './ip-address.ts'

export interface AdmissionLimits {
  readonly whole: number
  /** Less than the whole: one address must not shut the others out. */
  readonly perAddress: number
}

/**
 * Concurrent connections of unauthenticated peers on a cluster port (2377, 7946, 4789). The limit per
 * address is high because members that start together may share one address behind a NAT.
 */
export const handshakeLimits: AdmissionLimits = { whole: 512, perAddress: 128 }

interface Stay {
  /** Ends it for the sake of somebody else's; false when it is too late for that. */
  readonly end: () => boolean
}

/**
 * How many strangers are attended to at once: altogether, and from one address. Where all places are
 * taken, the address that holds most of them gives its oldest to a newcomer from another one.
 */
export class ConcurrencyLimiter {
  readonly #limits: AdmissionLimits
  /** Of each address the stays, the oldest first. */
  readonly #byAddress = new Map<string, Set<Stay>>()
  #running = 0

  constructor(limits: AdmissionLimits) {
    this.#limits = limits
  }

  /** Ends this one's stay, once, however often it is called; null when there is no room for it. */
  enter(host: string, end: Stay['end'] = () => false): (() => void) | null {
    const address = sourceKeyOf(host)
    const known = this.#byAddress.get(address)?.size ?? 0
    if (known >= this.#limits.perAddress) return null
    if (this.#running >= this.#limits.whole && !this.#makeRoom(known)) return null
    const stay = { end }
    const stays = this.#byAddress.get(address) ?? new Set()
    this.#byAddress.set(address, stays.add(stay))
    this.#running++
    return () => this.#leave(address, stay)
  }

  /** For an address that holds so many places already. */
  #makeRoom(known: number): boolean {
    let greediest: [string, ReadonlySet<Stay>] | null = null
    for (const one of this.#byAddress) {
      if (one[1].size > (greediest?.[1].size ?? known)) greediest = one
    }
    if (greediest === null) return false
    const [address, stays] = greediest
    for (const stay of stays) {
      if (!stay.end()) continue
      this.#leave(address, stay)
      return true
    }
    return false
  }

  #leave(address: string, stay: Stay): void {
    const stays = this.#byAddress.get(address)
    if (stays?.delete(stay) !== true) return
    this.#running--
    if (stays.size === 0) this.#byAddress.delete(address)
  }
}

export interface Rates {
  /** What may come in one moment. */
  readonly burst: AdmissionLimits
  /** What may come in the long run. */
  readonly perSecond: AdmissionLimits
}

interface Bucket {
  readonly left: number
  readonly atMs: number
}

/** Of addresses that were heard lately; who is forgotten begins anew, within the whole. */
const maxRemembered = 1024

/** How often strangers may ask: altogether, and from one address. */
export class RateLimiter {
  readonly #rates: Rates
  readonly #clock: Clock
  readonly #byAddress = new Map<string, Bucket>()
  #whole: Bucket

  constructor(rates: Rates, clock: Clock) {
    this.#rates = rates
    this.#clock = clock
    this.#whole = { left: rates.burst.whole, atMs: clock.monotonicMs() }
  }

  /** False when it comes too soon; then it does not count. */
  take(host: string): boolean {
    const address = sourceKeyOf(host)
    const atMs = this.#clock.monotonicMs()
    const { burst } = this.#rates
    const whole = this.#filled(this.#whole, 'whole', atMs)
    const known = this.#byAddress.get(address) ?? { left: burst.perAddress, atMs }
    const own = this.#filled(known, 'perAddress', atMs)
    if (whole.left < 1 || own.left < 1) return false
    this.#whole = { left: whole.left - 1, atMs }
    this.#remember(address, { left: own.left - 1, atMs })
    return true
  }

  #filled({ left, atMs }: Bucket, of: keyof AdmissionLimits, nowMs: number): Bucket {
    const { burst, perSecond } = this.#rates
    const gained = ((nowMs - atMs) / 1000) * perSecond[of]
    return { left: Math.min(burst[of], left + gained), atMs: nowMs }
  }

  #remember(address: string, bucket: Bucket): void {
    this.#byAddress.delete(address)
    this.#byAddress.set(address, bucket)
    if (this.#byAddress.size <= maxRemembered) return
    const [oldest] = this.#byAddress.keys()
    if (oldest !== undefined) this.#byAddress.delete(oldest)
  }
}
