import type { Clock } from '#mesh/base/clock.ts'

/**
 * Equal to the Raft tick, so that both timers fire together and an idle process wakes only once.
 */
const tickMs = 100
/** One minute of history: `sample` is called once a second. */
const maxSamples = 60

/** Measures how late the event loop runs its timers. Dispose it to stop the measurement. */
export interface EventLoopDelay extends Disposable {
  /** Returns the largest delay since the previous call, in milliseconds. */
  sample(): number
  /** Returns the largest delay of the last 60 samples and of the time since the last one. */
  recentMs(): number
}

/** Starts measuring the delay of this thread's event loop with a 100 ms timer. */
export function watchEventLoopDelay(clock: Clock): EventLoopDelay {
  const samples: number[] = []
  let maxDelayMs = 0
  let lastTickMs = clock.monotonicMs()
  const stop = clock.every(tickMs, () => {
    const nowMs = clock.monotonicMs()
    maxDelayMs = Math.max(maxDelayMs, nowMs - lastTickMs - tickMs)
    lastTickMs = nowMs
  })
  return {
    sample() {
      const delayMs = maxDelayMs
      maxDelayMs = 0
      samples.push(delayMs)
      if (samples.length > maxSamples) samples.shift()
      return delayMs
    },
    recentMs: () => Math.max(maxDelayMs, ...samples),
    [Symbol.dispose]: stop,
  }
}
