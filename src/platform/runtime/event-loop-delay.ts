import type { Clock } from '#mesh/base/clock.ts'
import { onTimerDelay } from './system-clock.ts'

const historySeconds = 60

/** Measures how late the event loop runs its timers. Dispose it to stop the measurement. */
export interface EventLoopDelay extends Disposable {
  /** Returns the largest delay since the previous call, in milliseconds. */
  sample(): number
  /** Returns the largest delay that ended in the last `windowMs`, rounded up to seconds. The default and limit is a minute. */
  recentMs(windowMs?: number): number
}

/**
 * Starts measuring the delay of this thread's event loop. It observes the timers that run anyway, so
 * it never wakes an idle process. A manager with work has one every 100 ms.
 */
export function watchEventLoopDelay(clock: Clock, subscribe = onTimerDelay): EventLoopDelay {
  /** The largest delay of each second, in a ring. */
  const history = Array.from({ length: historySeconds }, () => ({ second: 0, delayMs: 0 }))
  const currentSecond = (): number => Math.floor(clock.monotonicMs() / 1000)
  let maxDelayMs = 0

  const stop = subscribe((delayMs) => {
    maxDelayMs = Math.max(maxDelayMs, delayMs)
    const second = currentSecond()
    const slot = history[second % historySeconds]
    if (slot === undefined) return
    slot.delayMs = slot.second === second ? Math.max(slot.delayMs, delayMs) : delayMs
    slot.second = second
  })

  return {
    sample() {
      const delayMs = maxDelayMs
      maxDelayMs = 0
      return delayMs
    },
    recentMs(windowMs = Infinity) {
      const oldest = currentSecond() - Math.min(historySeconds, Math.ceil(windowMs / 1000) + 1)
      return Math.max(...history.map(({ second, delayMs }) => (second > oldest ? delayMs : 0)))
    },
    [Symbol.dispose]: stop,
  }
}
