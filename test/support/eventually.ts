import assert from 'node:assert/strict'

/** Generous on purpose: on a busy machine, one second of work has taken more than twenty. */
const defaultTimeoutMs = 60_000

/** Retries `attempt` until it does not throw. After `timeoutMs`, it rethrows the last error. */
export async function eventually<T>(
  attempt: () => T | Promise<T>,
  timeoutMs = defaultTimeoutMs,
  intervalMs = 20,
): Promise<T> {
  const deadline = performance.now() + timeoutMs
  for (;;) {
    try {
      return await attempt()
    } catch (error) {
      if (performance.now() > deadline) throw error
      await new Promise((resolve) => setTimeout(resolve, intervalMs))
    }
  }
}

/** Polls `check` until it is true. Fails with `description` after the default timeout. */
export const waitFor = (
  description: string,
  check: () => Promise<boolean> | boolean,
): Promise<void> => eventually(async () => assert.ok(await check(), description))
