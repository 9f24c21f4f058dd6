import QuickLRU from 'quick-lru'
import type { Clock } from './clock.ts'

/** A token bucket that starts full. Times are monotonic milliseconds. */
export class TokenBucket {
  readonly #capacity: number
  readonly #perSecond: number
  #tokens: number
  #refilledAtMs = 0

  constructor(capacity: number, perSecond: number) {
    this.#capacity = capacity
    this.#perSecond = perSecond
    this.#tokens = capacity
  }

  /** Adds tokens, which may be a fraction, up to the capacity. */
  add(tokens: number): void {
    this.#tokens = Math.min(this.#capacity, this.#tokens + tokens)
  }

  /** Refills the bucket for the elapsed time, and returns whether it holds a whole token. */
  hasToken(nowMs: number): boolean {
    this.add((Math.max(0, nowMs - this.#refilledAtMs) / 1000) * this.#perSecond)
    this.#refilledAtMs = nowMs
    return this.#tokens >= 1
  }

  /** Removes one token. Returns false, and removes nothing, if there is none. */
  take(nowMs: number): boolean {
    if (!this.hasToken(nowMs)) return false
    this.#tokens -= 1
    return true
  }
}

const logIntervalMs = 60_000
const maxLogKeys = 256

/**
 * Limits a repeated log message to one line a minute for each key, such as the address of a peer that
 * retries without end. Memory is bounded: the least recently used keys are dropped.
 */
export class LogThrottle {
  readonly #clock: Clock
  readonly #loggedAtMs = new QuickLRU<string, number>({ maxSize: maxLogKeys })

  constructor(clock: Clock) {
    this.#clock = clock
  }

  /** Returns true at most once a minute for `key`. */
  shouldLog(key: string): boolean {
    const nowMs = this.#clock.monotonicMs()
    const loggedAtMs = this.#loggedAtMs.peek(key)
    if (loggedAtMs !== undefined && nowMs - loggedAtMs < logIntervalMs) return false
    this.#loggedAtMs.set(key, nowMs)
    return true
  }
}
