import type { Clock } from '#mesh/base/clock.ts'

/** Longest delay that `setTimeout` takes (24.8 days). It replaces a longer delay by 1 ms. */
const maxTimeoutMs = 2 ** 31 - 1
/**
 * Most by which one period of a timer is lengthened to align its ticks with those of other timers.
 * See `nextTickMs`.
 */
const maxAlignStepMs = 100

/** The real clock. A timer keeps the process alive until it fires or is cancelled. */
export const systemClock: Clock = {
  nowMs: () => Date.now(),
  monotonicMs: () => performance.now(),
  after,
  every(periodMs, action) {
    const roundedMs = Math.max(1, Math.ceil(periodMs))
    let dueMs = Math.ceil(performance.now()) + roundedMs
    const tick = (): void => {
      const nowMs = performance.now()
      dueMs = nextTickMs(roundedMs, dueMs, nowMs)
      cancel = after(Math.ceil(dueMs - nowMs), tick)
      action()
    }
    let cancel = after(roundedMs, tick)
    return () => cancel()
  },
}

const delayListeners = new Set<(delayMs: number) => void>()

/** Reports how late each timer of `systemClock` runs. Returns a function that unsubscribes. */
export function onTimerDelay(listener: (delayMs: number) => void): () => void {
  delayListeners.add(listener)
  return () => void delayListeners.delete(listener)
}

/**
 * Wraps a timer's action so that it reports how late it runs. Without a listener the action is not
 * wrapped, so only a process that measures the delay pays for it.
 */
function measured(delayMs: number, action: () => void): () => void {
  if (delayListeners.size === 0) return action
  const dueMs = performance.now() + Math.max(0, delayMs)
  return () => {
    const lateMs = Math.max(0, performance.now() - dueMs)
    for (const listener of delayListeners) listener(lateMs)
    action()
  }
}

function after(delayMs: number, action: () => void): () => void {
  let timer: NodeJS.Timeout
  const wait = (leftMs: number): void => {
    timer =
      leftMs > maxTimeoutMs
        ? setTimeout(() => wait(leftMs - maxTimeoutMs), maxTimeoutMs)
        : setTimeout(measured(leftMs, action), Math.max(0, leftMs))
  }
  wait(delayMs)
  return () => clearTimeout(timer)
}

/**
 * Returns when a periodic timer fires next, after the tick that was due at `dueMs` and ran at
 * `nowMs`.
 *
 * Ticks move towards multiples of the period, by at most a tenth of it each, so that the timers of
 * an idle process wake it together. Ticks that were missed are skipped, not made up for.
 */
export function nextTickMs(periodMs: number, dueMs: number, nowMs: number): number {
  const toMultipleMs = (periodMs - (dueMs % periodMs)) % periodMs
  const nextMs =
    dueMs + periodMs + Math.min(toMultipleMs, Math.floor(periodMs / 10), maxAlignStepMs)
  const missed = Math.max(0, Math.ceil((nowMs + periodMs / 4 - nextMs) / periodMs))
  return nextMs + missed * periodMs
}
