import QuickLRU from 'quick-lru'

const windowSize = 1024n
const windowMask = (1n << windowSize) - 1n

interface Window {
  highest: bigint
  /** Bit n is set if the packet with counter `highest - n` was accepted. */
  seen: bigint
}

/**
 * A sliding anti-replay window for each sender, as in IPsec (RFC 4303 §3.4.3). A packet may arrive
 * up to 1,023 counters late; an older one is rejected.
 */
export class ReplayWindows {
  readonly #windows: QuickLRU<string, Window>

  /** @param capacity - At least this many of the most recently accepted senders are remembered. */
  constructor(capacity: number) {
    this.#windows = new QuickLRU({ maxSize: capacity })
  }

  /**
   * Whether a packet with this counter is neither a replay nor too old. It changes nothing, so that
   * an unauthenticated packet cannot affect eviction.
   */
  isFresh(sender: string, counter: bigint): boolean {
    const window = this.#windows.peek(sender)
    if (window === undefined || counter > window.highest) return true
    const age = window.highest - counter
    return age < windowSize && ((window.seen >> age) & 1n) === 0n
  }

  /** Records a packet that passed `isFresh` and was then authenticated. */
  accept(sender: string, counter: bigint): void {
    const window = this.#windows.peek(sender) ?? { highest: counter, seen: 0n }
    if (counter > window.highest) {
      const step = counter - window.highest
      window.seen = step < windowSize ? (window.seen << step) & windowMask : 0n
      window.highest = counter
    }
    window.seen |= 1n << (window.highest - counter)
    this.#windows.set(sender, window)
  }
}
