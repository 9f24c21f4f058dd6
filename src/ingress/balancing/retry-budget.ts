import { TokenBucket } from '#mesh/base/rate-limit.ts'

/**
 * The credit that each request adds to the budget: retries may add a fifth to the number of
 * requests.
 */
const retriesPerRequest = 0.2
/**
 * Retries that are allowed regardless of the number of requests, so that a service with little
 * traffic can retry too.
 */
const minRetriesPerSecond = 10
const maxBurst = 100

/**
 * Limits the retries of one upstream to a share of its requests, like Finagle's `RetryBudget`.
 * Without a budget, retries would overload a service that is only slow.
 */
export class RetryBudget {
  readonly #bucket = new TokenBucket(maxBurst, minRetriesPerSecond)

  /** Credits the budget for one request. Retries are not requests. */
  recordRequest(): void {
    this.#bucket.add(retriesPerRequest)
  }

  /**
   * Withdraws one retry.
   *
   * @param nowMs - Monotonic time.
   * @returns False if the budget is exhausted.
   */
  tryRetry(nowMs: number): boolean {
    return this.#bucket.take(nowMs)
  }
}
