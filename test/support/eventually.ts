import assert from 'node:assert/strict'

/** Only ends what is hopeless: on a busy machine a second of work has taken more than twenty. */
const patienceMs = 60_000

/** Tries until it does not throw; gives up, with the last reason, after `withinMs`. */
export async function eventually<T>(
  attempt: () => T | Promise<T>,
  withinMs = patienceMs,
  pauseMs = 20,
): Promise<T> {
  const deadline = performance.now() + withinMs
  for (;;) {
    try {
      return await attempt()
    } catch (error) {
      if (performance.now() > deadline) throw error
      await new Promise((resolve) => setTimeout(resolve, pauseMs))
    }
  }
}

/** Waits for a condition; fails with `what` when it never holds. */
export const comesTrue = (what: string, check: () => Promise<boolean> | boolean): Promise<void> =>
  eventually(async () => assert.ok(await check(), what))
