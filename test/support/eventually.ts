import { setTimeout as sleep } from 'node:timers/promises'

/** Generous on purpose: on a busy machine, one second of work has taken more than twenty. */
const defaultTimeoutMs = 60_000

/** The longest pause that a wait chooses by itself. */
const maxPauseMs = 200

/**
 * Retries `attempt` until it does not throw. After `timeoutMs`, it rethrows the last error. A slow attempt
 * is followed by a longer pause than `intervalMs`, because it takes CPU time from what it waits for.
 */
export async function eventually<T>(
  attempt: () => T | Promise<T>,
  timeoutMs = defaultTimeoutMs,
  intervalMs = 20,
): Promise<T> {
  const deadline = performance.now() + timeoutMs
  for (;;) {
    const startedMs = performance.now()
    try {
      return await attempt()
    } catch (error) {
      if (performance.now() > deadline) throw error
      const attemptMs = performance.now() - startedMs
      await sleep(Math.max(intervalMs, Math.min(maxPauseMs, 5 * attemptMs)))
    }
  }
}

/**
 * Polls `check` until it is true. The interval grows from 20 ms to 200 ms, so that a long wait for a
 * daemon does not load the machine.
 *
 * @throws Error with `description` after `timeoutMs`. Its cause is the last error.
 */
export async function waitFor(
  description: string,
  check: () => Promise<boolean> | boolean,
  timeoutMs = defaultTimeoutMs,
): Promise<void> {
  const startedMs = performance.now()
  for (let intervalMs = 20; ; intervalMs = Math.min(maxPauseMs, intervalMs * 1.5)) {
    let cause: unknown
    try {
      if (await check()) return
    } catch (error) {
      cause = error
    }
    if (performance.now() - startedMs > timeoutMs) {
      throw new Error(`timed out after ${timeoutMs} ms: ${description}`, { cause })
    }
    await sleep(intervalMs)
  }
}
