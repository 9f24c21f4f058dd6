// Orderly shutdown of a process: the signal that starts it, and timeouts for its steps.

import { withTimeout, type Clock } from '#mesh/base/clock.ts'
import type { Log } from '#mesh/base/log.ts'

/**
 * Default timeout of a step that only closes sockets and files. It includes up to 2 s for a
 * leadership transfer.
 */
export const closeTimeoutMs = 5000

/**
 * Runs the steps of a shutdown, each with a timeout, so that a hung step cannot block the later
 * ones.
 */
export class ShutdownSteps {
  readonly #clock: Clock
  readonly #log: Log

  constructor(clock: Clock, log: Log) {
    this.#clock = clock
    this.#log = log
  }

  /** Waits for `work`. After `timeoutMs` it logs a warning and resolves. */
  run(step: string, work: PromiseLike<void>, timeoutMs = closeTimeoutMs): Promise<void> {
    return withTimeout(this.#clock, timeoutMs, work, () => {
      this.#log.warn({ step, timeoutMs }, 'a shutdown step timed out; continuing without it')
    })
  }

  /** Wraps `resource` so that its disposal runs as a step with the default timeout. */
  withDeadline(step: string, resource: AsyncDisposable): AsyncDisposable {
    return { [Symbol.asyncDispose]: () => this.run(step, resource[Symbol.asyncDispose]()) }
  }
}

/**
 * Resolves with the first of `signals` that this process receives. The handlers are then removed,
 * so a second signal has its default effect and ends the process.
 */
export function waitForSignal(signals: readonly NodeJS.Signals[]): Promise<NodeJS.Signals> {
  return new Promise((resolve) => {
    const onSignal = (signal: NodeJS.Signals): void => {
      for (const each of signals) process.off(each, onSignal)
      resolve(signal)
    }
    for (const signal of signals) process.on(signal, onSignal)
  })
}
