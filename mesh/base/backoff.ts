import type { Random } from './random.ts'

/**
 * Truncated exponential back-off: `initialMs` for attempt 0, doubled for each further attempt, and
 * never more than `maxMs`.
 *
 * @param attempt - Zero-based. A negative value counts as 0.
 */
export function backoffMs(attempt: number, initialMs: number, maxMs: number): number {
  return Math.min(maxMs, initialMs * 2 ** Math.max(0, attempt))
}

/**
 * Returns a random delay from half of `delayMs` up to `delayMs`, so that nodes that failed together
 * do not retry together. This is "equal jitter" (Brooker, Exponential Backoff and Jitter, 2015).
 */
export function jitterMs(delayMs: number, random: Random): number {
  return delayMs / 2 + random.below(Math.floor(delayMs / 2) + 1)
}

/** Repeats `action` at once while it fails with a retryable error, `maxAttempts` times in all. */
export async function retryWhile<T>(
  isRetryable: (error: unknown) => boolean,
  maxAttempts: number,
  action: () => Promise<T>,
): Promise<T> {
  for (let attempt = 1; ; attempt++) {
    try {
      return await action()
    } catch (error) {
      if (attempt === maxAttempts || !isRetryable(error)) throw error
    }
  }
}
