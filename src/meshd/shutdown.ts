import type { Clock } from '../../mesh/base/clock.ts'
import type { Log } from '../../mesh/base/log.ts'

/** For a part that only closes sockets and files; handing over leadership takes up to 2 s of it. */
export const closeTimeoutMs = 5000

/** Runs the steps of a shutdown, each with a deadline, so that one that hangs delays the rest by no more. */
export class ShutdownSteps {
  readonly #clock: Clock
  readonly #log: Log

  constructor(clock: Clock, log: Log) {
    this.#clock = clock
    this.#log = log
  }

  /** Settles with `work`, or resolves with a warning after `timeoutMs`. */
  run(step: string, work: PromiseLike<void>, timeoutMs = closeTimeoutMs): Promise<void> {
    const { promise, resolve, reject } = Promise.withResolvers<void>()
    const cancel = this.#clock.after(timeoutMs, () => {
      this.#log.warn({ step, timeoutMs }, 'a shutdown step timed out; continuing without it')
      resolve()
    })
    work.then(resolve, reject)
    return promise.finally(cancel)
  }

  /** The same resource, with a deadline on its disposal. */
  bound(step: string, resource: AsyncDisposable): AsyncDisposable {
    return { [Symbol.asyncDispose]: () => this.run(step, resource[Symbol.asyncDispose]()) }
  }
}
