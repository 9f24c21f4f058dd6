// Time limits as abort signals, on the injected clock.
import { addAbortListener } from 'node:events'
import { afterRunning, type Clock } from '#mesh/base/clock.ts'

/** The default reason of a deadline that has expired. */
export class DeadlineError extends Error {}

/** A time limit. Disposal releases its timer; `signal` then follows only the parent. */
export interface Deadline extends Disposable {
  /** Aborts at the limit, or with the parent and its reason. */
  readonly signal: AbortSignal
  /** The limit has passed. An abort of the parent does not count. */
  readonly isExpired: boolean
}

/**
 * Starts a time limit. Declare it with `using`, because its timer keeps the process alive. A pause of
 * this process extends it; see `afterRunning`.
 *
 * @param reason - Returns the reason of the signal at the limit. Default: a `DeadlineError`.
 */
export function deadline(
  clock: Clock,
  timeoutMs: number,
  parent?: AbortSignal,
  reason = (): Error => new DeadlineError(`no response within ${timeoutMs / 1000} s`),
): Deadline {
  const expiry = new AbortController()
  return {
    signal: parent === undefined ? expiry.signal : AbortSignal.any([parent, expiry.signal]),
    get isExpired() {
      return expiry.signal.aborted
    },
    [Symbol.dispose]: afterRunning(clock, timeoutMs, () => expiry.abort(reason())),
  }
}

/**
 * Runs `work`, and stops waiting for it when `signal` aborts, even if it ignores the signal.
 *
 * @throws The reason of `signal`, or the error of `work`.
 */
export async function untilAborted<T>(
  signal: AbortSignal,
  work: (signal: AbortSignal) => Promise<T>,
): Promise<T> {
  signal.throwIfAborted()
  const { promise, resolve, reject } = Promise.withResolvers<T>()
  using _ = addAbortListener(signal, () => reject(signal.reason))
  work(signal).then(resolve, reject)
  return await promise
}

/**
 * Runs `work` under a deadline of its own.
 *
 * @throws DeadlineError at the limit, the reason of `parent`, or the error of `work`.
 */
export async function withDeadline<T>(
  clock: Clock,
  timeoutMs: number,
  work: (signal: AbortSignal) => Promise<T>,
  parent?: AbortSignal,
): Promise<T> {
  using limit = deadline(clock, timeoutMs, parent)
  return await untilAborted(limit.signal, work)
}
