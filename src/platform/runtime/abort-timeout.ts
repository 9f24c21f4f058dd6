import { withTimeout, type Clock } from '#mesh/base/clock.ts'

/**
 * Runs `work` with a deadline. After `timeoutMs` it aborts its signal and rejects.
 *
 * @throws Error at the timeout.
 */
export function withAbortTimeout<T>(
  clock: Clock,
  timeoutMs: number,
  work: (signal: AbortSignal) => Promise<T>,
): Promise<T> {
  const controller = new AbortController()
  return withTimeout(clock, timeoutMs, work(controller.signal), () => {
    controller.abort()
    throw new Error(`no response within ${timeoutMs / 1000} s`)
  })
}
