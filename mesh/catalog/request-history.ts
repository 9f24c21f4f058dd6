import type { ApplyResult } from './types.ts'

/**
 * Length of one window of the request history, in log entries. A result is retained for at least
 * this many log entries, and fewer than twice as many. That is far more than can be in flight, so a
 * retry always finds the original result.
 */
export const requestWindowEntries = 10_000

/** A request id and the result of its transaction, as stored in snapshots. */
export interface RecordedRequest {
  readonly request: string
  readonly result: ApplyResult
}

/** Results by request id, in log order. */
type Results = Map<string, ApplyResult>

/** Returns the number of the window that holds a log index. All windows have the same length. */
const windowOf = (index: number): number => Math.floor(index / requestWindowEntries)

/**
 * The results of recent transactions by request id, which makes retries idempotent. It is part of
 * the replicated state, so eviction depends only on the index: the current window and the previous
 * one are retained.
 *
 * A history is immutable. Successive histories share append-only maps, and each one ignores the
 * results after its own last index.
 */
export class RequestHistory {
  static readonly empty: RequestHistory = new RequestHistory(0, new Map(), new Map())

  readonly #lastIndex: number
  readonly #current: Results
  /** The results of the previous window. */
  readonly #previous: Results
  /** The number of results in `#current` that belong to this history. */
  readonly #count: number

  private constructor(lastIndex: number, current: Results, previous: Results) {
    this.#lastIndex = lastIndex
    this.#current = current
    this.#previous = previous
    this.#count = current.size
  }

  resultOf(request: string): ApplyResult | undefined {
    const current = this.#current.get(request)
    if (current !== undefined && current.index <= this.#lastIndex) return current
    return this.#previous.get(request)
  }

  /** Returns a history that includes this result. Results must be recorded in log order. */
  record(request: string, result: ApplyResult): RequestHistory {
    const { index } = result
    const windowsAdvanced = windowOf(index) - windowOf(this.#lastIndex)
    if (windowsAdvanced > 0) {
      const previous: Results = new Map(windowsAdvanced === 1 ? this.#writableCurrent() : [])
      return new RequestHistory(index, new Map([[request, result]]), previous)
    }
    const current = this.#writableCurrent()
    current.set(request, result)
    return new RequestHistory(index, current, this.#previous)
  }

  /** Yields the results, oldest first. Results recorded during the iteration are not included. */
  *entries(): Generator<RecordedRequest> {
    for (const [request, result] of this.#previous) yield { request, result }
    for (const [request, result] of this.#current) {
      if (result.index > this.#lastIndex) return
      yield { request, result }
    }
  }

  /** Returns the shared map, or a copy if another history has already appended to it. */
  #writableCurrent(): Results {
    if (this.#current.size === this.#count) return this.#current
    return new Map([...this.#current].slice(0, this.#count))
  }
}
